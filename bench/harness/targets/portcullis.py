"""Portcullis with the directory source: one Service, and a Secret and an Ingress for each host."""

import json
from base64 import b64encode
from pathlib import Path
from typing import get_args

from .. import certificates, credentials, files
from ..certificates import Certificate
from ..objects import Json, in_namespace, secret
from ..target import MAX_CONNECTIONS, Arguments, Option, Target

ANNOTATIONS = {
    "http": {},
    "grpc": {"nginx.ingress.kubernetes.io/backend-protocol": "GRPC"},
    "tls": {"nginx.ingress.kubernetes.io/ssl-passthrough": "true"},
}


class Portcullis(Target):
    features = ("mlkem", "http3", "grpc-web", "passthrough", "files", "rotation", "routes", *get_args(Option))

    def configure(self) -> Arguments:
        self.write_service()
        if self.site.option:
            self.write_option_secret()
        for certificate in self.certificates:
            self.write_secret(certificate)
            self.write_ingress(certificate.host, "/")
        return ["serve", "--settings", self.write_settings(self.settings())]

    def settings(self) -> Json:
        settings = {
            "manifests": str(self.folder / "manifests"),
            "state-dir": str(self.folder / "state"),
            "bind-address": self.site.ip,
            "http-port": 0,
            "https-port": self.port,
            "admin-port": self.admin_port,
            "workers": self.workers,
            "log-level": "info" if self.site.access_log else "warn",
            "access-log": self.site.access_log,
            "max-connections": MAX_CONNECTIONS,
            "keep-alive": "5m",
            "proxy-body-size": "16m",
            "worker-shutdown-timeout": "5s",  # A client of distance.py can vanish with its path.
            "enable-ssl-passthrough": self.site.backend == "tls",
        }
        if self.site.http3:
            settings["use-http3"] = True
        if self.site.option == "gzip":
            settings |= {"use-gzip": True, "gzip-level": 3}
        if self.site.option == "brotli":
            settings |= {"enable-brotli": True, "brotli-level": 5}
        return settings

    def option_annotations(self) -> dict[str, str]:
        match self.site.option:
            case "basic-auth":
                return {"auth-secret": "option"}
            case "jwt":
                return {
                    "jwt-issuer": credentials.ISSUER,
                    "jwt-audiences": credentials.AUDIENCE,
                    "jwt-jwks-secret": "option",
                }
            case "external-auth":
                return {"auth-url": f"http://{self.endpoints[0]}/auth"}
            case "backend-tls":
                return {"backend-protocol": "HTTPS", "proxy-ssl-secret": "bench/option", "proxy-ssl-verify": "on"}
            case "client-certificate":
                return {"auth-tls-secret": "bench/option"}
            case _:
                return {}

    def write_option_secret(self) -> None:
        data = {
            "auth": f"{credentials.USER}:{credentials.PASSWORD_HASH}",
            "jwks": credentials.key_set(),
            "ca.crt": certificates.root().read_text(),
        }
        self.write("manifests/option.yaml", json.dumps(in_namespace("bench", secret("option", data))))

    def write_settings(self, settings: Json) -> Path:
        return self.write("settings/settings.json", json.dumps(settings))

    def rotate(self, certificate: Certificate) -> None:
        self.write_secret(certificate)

    def change_path(self, host: str, path: str) -> None:
        self.write_ingress(host, path)

    def write_service(self) -> None:
        # The site option `files` stands for such a Service.
        folder = {"type": "ExternalName", "externalName": f"files:{files.folder()}"} if self.site.files else {}
        manifest = f"""
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {{name: portcullis}}
spec: {{controller: portcullis.dev/ingress-controller}}
---
apiVersion: v1
kind: Service
metadata: {{name: backend, namespace: bench}}
spec: {json.dumps({"ports": [{"port": 80}], **folder})}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: backend, namespace: bench, labels: {{kubernetes.io/service-name: backend}}}}
addressType: IPv4
ports: [{{port: {self.backend_port}}}]
endpoints: {json.dumps([{"addresses": [ip]} for ip in self.backend_ips])}
"""
        self.write("manifests/backend.yaml", manifest)

    def write_secret(self, certificate: Certificate) -> None:
        manifest = f"""
apiVersion: v1
kind: Secret
metadata: {{name: {certificate.host}, namespace: bench}}
type: kubernetes.io/tls
data:
  tls.crt: {b64encode(certificate.chain.read_bytes()).decode()}
  tls.key: {b64encode(certificate.key.read_bytes()).decode()}
"""
        self.write(f"manifests/{certificate.host}.secret.yaml", manifest)

    def write_ingress(self, host: str, path: str) -> None:
        options = {f"portcullis.dev/{name}": value for name, value in self.option_annotations().items()}
        annotations = ANNOTATIONS[self.site.backend] | options
        manifest = f"""
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: {host}, namespace: bench, annotations: {json.dumps(annotations)}}}
spec:
  ingressClassName: portcullis
  tls: [{{hosts: [{host}], secretName: {host}}}]
  rules:
    - host: {host}
      http:
        paths: [{{path: {path}, pathType: Prefix, backend: {{service: {{name: backend, port: {{number: 80}}}}}}}}]
"""
        self.write(f"manifests/{host}.ingress.yaml", manifest)
