"""Traefik with the file provider, which also replaces certificates."""

import json

from ..certificates import Certificate
from ..target import POOL_SIZE, Arguments, Target


class Traefik(Target):
    features = ("mlkem", "http3", "grpc-web", "passthrough", "rotation")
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
            scheme = "h2c" if self.site.backend == "grpc" else "http"
            servers = [{"url": f"{scheme}://{address}"} for address in self.endpoints]
        pairs = [{"certFile": str(c.chain), "keyFile": str(c.key)} for c in self.certificates]
        used = {"middlewares": ["grpc-web"]} if self.site.grpc_web else {}
        defined = {"middlewares": {"grpc-web": {"grpcWeb": {"allowOrigins": ["*"]}}}} if self.site.grpc_web else {}
        config = {
            "tcp" if passthrough else "http": {
                "routers": {"all": {**router, "service": "service", **used}},
                "services": {"service": {"loadBalancer": {"servers": servers}}},
                **defined,
            },
            # Without a default certificate, each change generates an RSA key.
            "tls": {"certificates": pairs, "stores": {"default": {"defaultCertificate": pairs[0]}}},
        }
        self.write("dynamic/routes.yaml", json.dumps(config, indent=1))

    def rotate(self, certificate: Certificate) -> None:
        self.certificates[0] = certificate
        self.write_routes()
