"""nginx with a server block for each host. A reload replaces certificates."""

import os
import signal

from .. import certificates, credentials, files
from ..certificates import Certificate
from ..system import SCRATCH
from ..target import MAX_CONNECTIONS, OPENSSL_DEFAULTS, POOL_SIZE, Arguments, Target

STREAM_MODULE = SCRATCH / "testing/usr/lib/nginx/modules/ngx_stream_module.so"
UNLIMITED = 1_000_000_000


class Nginx(Target):
    features = (
        "mlkem",
        "http3",
        "passthrough",
        "files",
        "rotation",
        "basic-auth",
        "external-auth",
        "backend-tls",
        "client-certificate",
        "gzip",
    )
    version_argument = "-V"

    def configure(self) -> Arguments:
        passthrough = self.site.backend == "tls"
        servers = " ".join(f"server {address};" for address in self.endpoints)
        config = f"""
{f"load_module {STREAM_MODULE};" if passthrough else ""}
daemon off;
pid {self.folder}/pid;
error_log stderr warn;
worker_processes {self.workers};
events {{ worker_connections {MAX_CONNECTIONS}; }}
{self.stream(servers) if passthrough else self.http(servers)}
"""
        return ["-e", "stderr", "-c", self.write("nginx.conf", config)]

    def environment(self) -> dict[str, str]:
        return OPENSSL_DEFAULTS

    def stream(self, servers: str) -> str:
        return f"""
stream {{
  upstream service {{ {servers} }}
  map $ssl_preread_server_name $service {{ {self.certificates[0].host} service; }}
  server {{ listen {self.address} reuseport; ssl_preread on; proxy_buffer_size 64k; proxy_pass $service; }}
}}"""

    def http(self, servers: str) -> str:
        modules = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        return f"""
http {{
  access_log {"/dev/stdout combined buffer=64k flush=1s" if self.site.access_log else "off"};
  {" ".join(f"{module}_temp_path {self.folder}/{module};" for module in modules)}
  http2 on;
  keepalive_timeout 5m;
  keepalive_requests {UNLIMITED};
  server_names_hash_max_size 131072;
  server_names_hash_bucket_size 128;
  ssl_session_cache shared:SSL:10m;
  quic_gso on;
  client_body_buffer_size 64k;
  client_max_body_size 16m;
  proxy_request_buffering off;
  proxy_buffers 4 64k;
  proxy_max_temp_file_size 0;
  proxy_http_version 1.1;
  proxy_set_header Host $host;
  proxy_set_header Upgrade $http_upgrade;
  proxy_set_header Connection $connection_upgrade;
  map $http_upgrade $connection_upgrade {{ default upgrade; "" ""; }}
  upstream service {{ {servers} keepalive {POOL_SIZE}; keepalive_requests {UNLIMITED}; }}
  {"".join(map(self.server, self.certificates))}
}}"""

    def server(self, certificate: Certificate) -> str:
        scheme = "https" if self.site.option == "backend-tls" else "http"
        options = "reuseport" if certificate is self.certificates[0] else ""
        forward = "grpc_pass grpc://service" if self.site.backend == "grpc" else f"proxy_pass {scheme}://service"
        return f"""
  server {{
    listen {self.address} ssl {options};
    {f"listen {self.address} quic {options};" if self.site.http3 else ""}
    server_name {certificate.host};
    ssl_certificate {certificate.chain};
    ssl_certificate_key {certificate.key};
    location / {{ {f"root {files.folder()}" if self.site.files else forward}; }}
    {self.option()}
  }}"""

    def option(self) -> str:
        match self.site.option:
            case "basic-auth":
                users = self.write("users", f"{credentials.USER}:{credentials.PASSWORD_HASH}\n")
                return f"auth_basic bench; auth_basic_user_file {users};"
            case "external-auth":
                return "auth_request /auth; location = /auth { internal; proxy_pass_request_body off; proxy_pass http://service; }"
            case "backend-tls":
                return (
                    f"proxy_ssl_verify on; proxy_ssl_name $host; proxy_ssl_trusted_certificate {certificates.root()};"
                )
            case "client-certificate":
                return f"ssl_verify_client on; ssl_client_certificate {certificates.root()};"
            case "gzip":
                return "gzip on; gzip_types application/json; gzip_comp_level 4;"
            case _:
                return ""

    def rotate(self, certificate: Certificate) -> None:
        self.certificates[0] = certificate
        self.configure()
        os.kill(int((self.folder / "pid").read_text()), signal.SIGHUP)
