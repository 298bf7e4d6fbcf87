"""Traefik with the file provider, which also replaces certificates."""

import json

from .. import certificates, credentials
from ..certificates import Certificate
from ..objects import Json
from ..target import POOL_SIZE, Arguments, Target


class Traefik(Target):
    features = (
        "mlkem",
        "http3",
        "grpc-web",
        "passthrough",
        "rotation",
        "basic-auth",
        "external-auth",
        "backend-tls",
        "client-certificate",
        "gzip",
        "brotli",
    )
    version_argument = "version"

    def configure(self) -> Arguments:
        self.write_routes()
        return [
            "--global.checkNewVersion=false",
            "--global.sendAnonymousUsage=false",
            f"--entryPoints.gateway.address={self.address}",
            "--entryPoints.gateway.transport.lifeCycle.graceTimeOut=10ms",
            *(["--entryPoints.gateway.http3"] if self.site.http3 else []),
            *(["--accessLog.bufferingSize=100"] if self.site.access_log else []),
            f"--serversTransport.maxIdleConnsPerHost={POOL_SIZE}",
            f"--providers.file.directory={self.folder / 'dynamic'}",
            "--providers.providersThrottleDuration=1ms",
        ]

    def environment(self) -> dict[str, str]:
        return {"GOMAXPROCS": str(self.workers)}

    def write_routes(self) -> None:
        passthrough = self.site.backend == "tls"
        if passthrough:
            router = {"rule": f"HostSNI(`{self.certificates[0].host}`)", "tls": {"passthrough": True}}
            servers = [{"address": address} for address in self.endpoints]
        else:
            router = {"rule": "PathPrefix(`/`)", "tls": {}}
            scheme = {"http": "http", "grpc": "h2c", "tls": "https"}[self.site.backend_listener]
            servers = [{"url": f"{scheme}://{address}"} for address in self.endpoints]
        pairs = [{"certFile": str(c.chain), "keyFile": str(c.key)} for c in self.certificates]
        middleware = self.middleware()
        used = {"middlewares": ["only"]} if middleware else {}
        defined = {"middlewares": {"only": middleware}} if middleware else {}
        config: Json = {
            "tcp" if passthrough else "http": {
                "routers": {"all": {**router, "service": "service", **used}},
                "services": {"service": {"loadBalancer": {"servers": servers}}},
                **defined,
            },
            # Without a default certificate, each change generates an RSA key.
            "tls": {"certificates": pairs, "stores": {"default": {"defaultCertificate": pairs[0]}}},
        }
        roots = [str(certificates.root())]
        if self.site.option == "backend-tls":
            transport = {"serverName": certificates.identity().host, "rootCAs": roots, "maxIdleConnsPerHost": POOL_SIZE}
            config["http"]["serversTransports"] = {"verified": transport}
            config["http"]["services"]["service"]["loadBalancer"]["serversTransport"] = "verified"
        if self.site.option == "client-certificate":
            verify = {"caFiles": roots, "clientAuthType": "RequireAndVerifyClientCert"}
            config["tls"]["options"] = {"default": {"clientAuth": verify}}
        self.write("dynamic/routes.yaml", json.dumps(config, indent=1))

    def middleware(self) -> Json:
        match self.site.option:
            case "basic-auth":
                return {"basicAuth": {"users": [f"{credentials.USER}:{credentials.PASSWORD_HASH}"]}}
            case "external-auth":
                return {"forwardAuth": {"address": f"http://{self.endpoints[0]}/auth"}}
            case "gzip" | "brotli":
                return {"compress": {"encodings": ["gzip", "br"]}}
            case _:
                return {"grpcWeb": {"allowOrigins": ["*"]}} if self.site.grpc_web else {}

    def rotate(self, certificate: Certificate) -> None:
        self.certificates[0] = certificate
        self.write_routes()
