"""nginx with the directives that ingress-nginx writes for the annotations of the suite."""

from .certificates import Certificate
from .front import Proxy
from .processes import Process

DEFAULTS = {
    "backend-protocol": "HTTP",
    "proxy-body-size": "1m",
    "proxy-buffering": "off",
    "proxy-request-buffering": "on",
}


class Nginx(Proxy):
    def start(self) -> None:
        self._configure(self.certificate)
        self._process = self.enter_context(Process("nginx", "-e", "stderr", "-p", self.folder, "-c", "nginx.conf"))
        self._process.wait_for_port(self.port)

    def install(self, certificate: Certificate) -> None:
        self._configure(certificate)
        self._process.hang_up()

    def restart(self) -> None:
        """nginx has no other way to load a certificate than to replace its workers."""
        self.rotate()

    def _configure(self, certificate: Certificate) -> None:
        options = {**DEFAULTS, **self.route.annotations}
        scheme = options["backend-protocol"].lower()
        module = "grpc" if scheme == "grpc" else "proxy"
        (self.folder / "nginx.conf").write_text(f"""
            daemon off;
            pid pid;
            events {{}}
            http {{
                access_log off;
                client_body_temp_path temp;
                fastcgi_temp_path temp;
                proxy_temp_path temp;
                scgi_temp_path temp;
                uwsgi_temp_path temp;
                server {{
                    listen 127.0.0.1:{self.plain_port};
                    listen 127.0.0.1:{self.port} ssl;
                    http2 on;
                    ssl_certificate {certificate.crt};
                    ssl_certificate_key {certificate.key};
                    location / {{
                        client_max_body_size {options["proxy-body-size"]};
                        proxy_buffering {options["proxy-buffering"]};
                        proxy_request_buffering {options["proxy-request-buffering"]};
                        proxy_http_version 1.1;
                        proxy_redirect off;
                        {module}_set_header Host $http_host;
                        {module}_set_header X-Forwarded-Host $http_host;
                        {module}_set_header X-Forwarded-Proto $scheme;
                        {module}_pass {scheme}://127.0.0.1:{self.route.backend_port};
                    }}
                }}
            }}
        """)
