"""Caddy with certificates from files. Loading a configuration through the admin API replaces them."""

import json
from contextlib import closing
from http.client import HTTPConnection

from .. import certificates, credentials, files
from ..certificates import Certificate
from ..objects import Json
from ..system import BenchError
from ..target import POOL_SIZE, Arguments, Target


class Caddy(Target):
    features = (
        "mlkem",
        "http3",
        "files",
        "rotation",
        "basic-auth",
        "external-auth",
        "backend-tls",
        "client-certificate",
        "gzip",
    )
    version_argument = "version"

    def configure(self) -> Arguments:
        return ["run", "--config", self.write("caddy.json", self.config())]

    def environment(self) -> dict[str, str]:
        return {"GOMAXPROCS": str(self.workers), "XDG_DATA_HOME": str(self.folder), "XDG_CONFIG_HOME": str(self.folder)}

    def config(self) -> str:
        ca = {"provider": "file", "pem_files": [str(certificates.root())]}
        backend_tls = {"ca": ca, "server_name": certificates.identity().host}
        verify = {"client_authentication": {"ca": ca, "mode": "require_and_verify"}}
        proxy: Json = {
            "handler": "reverse_proxy",
            "upstreams": [{"dial": address} for address in self.endpoints],
            "load_balancing": {"selection_policy": {"policy": "round_robin"}},
            "transport": {
                "protocol": "http",
                "versions": ["h2c"] if self.site.backend == "grpc" else ["1.1"],
                "compression": False,
                "keep_alive": {"max_idle_conns_per_host": POOL_SIZE},
                "tls": backend_tls if self.site.option == "backend-tls" else None,
            },
        }
        handler = {"handler": "file_server", "root": str(files.folder())} if self.site.files else proxy
        server: dict[str, object] = {
            "listen": [self.address],
            "protocols": ["h1", "h2", "h3"] if self.site.http3 else ["h1", "h2"],
            "automatic_https": {"disable": True},
            "tls_connection_policies": [verify if self.site.option == "client-certificate" else {}],
            "routes": [{"handle": [*self.option(proxy), handler]}],
            "logs": {} if self.site.access_log else None,
        }
        pairs = [{"certificate": str(c.chain), "key": str(c.key)} for c in self.certificates]
        config = {
            "admin": {"listen": f"127.0.0.1:{self.admin_port}", "config": {"persist": False}},
            "logging": {"logs": {"default": {"level": "INFO" if self.site.access_log else "ERROR"}}},
            "apps": {
                "http": {"servers": {"gateway": server}, "grace_period": "1s"},
                "tls": {"cache": {"capacity": 50_000}, "certificates": {"load_files": pairs}},
            },
        }
        return json.dumps(config)

    def option(self, proxy: Json) -> list[Json]:
        match self.site.option:
            case "basic-auth":
                account = {"username": credentials.USER, "password": credentials.PASSWORD_HASH}
                basic = {"accounts": [account], "hash": {"algorithm": "bcrypt"}, "hash_cache": {}}
                return [{"handler": "authentication", "providers": {"http_basic": basic}}]
            case "external-auth":
                # This is the expansion of the Caddyfile's `forward_auth`.
                allow = {"match": {"status_code": [2]}, "routes": [{"handle": [{"handler": "vars"}]}]}
                return [proxy | {"rewrite": {"method": "GET", "uri": "/auth"}, "handle_response": [allow]}]
            case "gzip":
                return [{"handler": "encode", "encodings": {"gzip": {"level": 5}}}]
            case _:
                return []

    def rotate(self, certificate: Certificate) -> None:
        self.certificates[0] = certificate
        with closing(HTTPConnection("127.0.0.1", self.admin_port, timeout=30)) as api:
            api.request("POST", "/load", self.config(), {"Content-Type": "application/json"})
            if (response := api.getresponse()).status != 200:
                raise BenchError(f"admin API: {response.read().decode().strip()}")
