"""HAProxy with a crt-list. The runtime API replaces certificates, and routes in a map."""

import socket
from typing import ClassVar

from .. import certificates, credentials
from ..certificates import Certificate
from ..system import OPEN_FILES, BenchError
from ..target import MAX_CONNECTIONS, OPENSSL_DEFAULTS, Arguments, Feature, Target

COMMON_FEATURES: tuple[Feature, ...] = (
    "passthrough",
    "rotation",
    "routes",
    "basic-auth",
    "jwt",
    "backend-tls",
    "client-certificate",
)


class HAProxy(Target):
    features: ClassVar[tuple[Feature, ...]] = ("mlkem", "http3", *COMMON_FEATURES)
    version_argument = "-vv"

    def configure(self) -> Arguments:
        passthrough = self.site.backend == "tls"
        protocol = "proto h2" if self.site.backend == "grpc" else ""
        if self.site.option == "backend-tls":
            protocol = f"ssl verify required ca-file {certificates.root()} verifyhost {certificates.identity().host}"
        servers = "\n  ".join(f"server s{index} {address} {protocol}" for index, address in enumerate(self.endpoints))
        config = f"""
global
  nbthread {self.workers}
  maxconn {MAX_CONNECTIONS}
  ulimit-n {OPEN_FILES}
  no strict-limits  # Idle connections need one file descriptor instead of two.
  stats socket {self.folder}/api mode 600 level admin
  {"log stdout format raw local0" if self.site.access_log else ""}
defaults
  mode {"tcp" if passthrough else "http"}
  timeout connect 5s
  timeout client 5m
  timeout server 5m
userlist users
  user {credentials.USER} password '{credentials.PASSWORD_HASH}'
frontend gateway
  {self.passthrough() if passthrough else self.termination()}
backend service
  balance roundrobin
  {"option splice-auto" if passthrough else "http-reuse always"}
  {servers}
"""
        return ["-db", "-f", self.write("haproxy.cfg", config)]

    def environment(self) -> dict[str, str]:
        return OPENSSL_DEFAULTS

    def termination(self) -> str:
        verify = f"verify required ca-file {certificates.root()}" if self.site.option == "client-certificate" else ""
        crt_list = self.write("crt-list", "".join(f"{c.chain_and_key} {c.host}\n" for c in self.certificates))
        return f"""
  bind {self.address} ssl crt-list {crt_list} alpn h2,http/1.1 {verify}
  {f"bind quic4@{self.address} ssl crt-list {crt_list} alpn h3" if self.site.http3 else ""}
  {"log global" if self.site.access_log else ""}
  {"option httplog" if self.site.access_log else ""}
  {self.routing() if self.changing_hosts else ""}
  {self.option()}
  default_backend service"""

    def option(self) -> str:
        match self.site.option:
            case "basic-auth":
                return "http-request auth unless { http_auth(users) }"
            case "jwt":
                key = self.write("issuer.pem", credentials.public_key())
                deny = "http-request deny deny_status 401 unless"
                return f"""
  http-request set-var(txn.now) date
  {deny} {{ http_auth_bearer,jwt_verify(ES256,"{key}") -m int 1 }}
  {deny} {{ http_auth_bearer,jwt_payload_query('$.iss') -m str {credentials.ISSUER} }}
  {deny} {{ http_auth_bearer,jwt_payload_query('$.aud[0]') -m str {credentials.AUDIENCE} }}
  {deny} {{ http_auth_bearer,jwt_payload_query('$.exp','int'),sub(txn.now) -m int gt 0 }}"""
            case _:
                return ""

    def routing(self) -> str:
        """A map has the path that each host serves, or "/" for all paths."""
        paths = self.write("paths.map", "".join(f"{c.host} /\n" for c in self.certificates))
        return f"""
  http-request set-var(txn.served) req.hdr(host),field(1,:),map_str({paths})
  http-request return status 404 unless {{ var(txn.served) -m str / }} || {{ path,strcmp(txn.served) eq 0 }}"""

    def passthrough(self) -> str:
        return f"""
  bind {self.address}
  tcp-request inspect-delay 5s
  tcp-request content accept if {{ req.ssl_hello_type 1 }}
  use_backend service if {{ req.ssl_sni -i {self.certificates[0].host} }}"""

    def rotate(self, certificate: Certificate) -> None:
        name = self.certificates[0].chain_and_key
        self.command(f"set ssl cert {name} <<\n{certificate.chain_and_key.read_text()}", expected="Transaction")
        self.command(f"commit ssl cert {name}", expected="Success")

    def change_path(self, host: str, path: str) -> None:
        self.command(f"set map {self.folder}/paths.map {host} {path}", expected="")

    def command(self, text: str, expected: str) -> None:
        with socket.socket(socket.AF_UNIX) as api, api.makefile() as reader:
            api.settimeout(10)
            api.connect(str(self.folder / "api"))
            api.sendall(f"{text}\n".encode())
            if expected not in (answer := reader.read()):
                raise BenchError(f"runtime API: {answer.strip()}")


class HAProxy2(HAProxy):
    """HAProxy 2.6 of Debian 12, whose OpenSSL has neither ML-KEM nor QUIC."""

    features = COMMON_FEATURES
