"""The Kubernetes objects for one application."""

from base64 import b64encode
from collections.abc import Mapping

from .certificates import HOST, ROOT, Certificate

Manifest = dict[str, object]


def _manifest(api_version: str, kind: str, metadata: Mapping[str, object] | None = None, **fields: object) -> Manifest:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": "app", **(metadata or {})}, **fields}


def secret(certificate: Certificate) -> Manifest:
    data = {file.name: b64encode(file.read_bytes()).decode() for file in (certificate.crt, certificate.key)}
    return _manifest("v1", "Secret", type="kubernetes.io/tls", data=data)


def service(port: int) -> list[Manifest]:
    return [
        _manifest("v1", "Service", spec={"ports": [{"name": "app", "port": 80}]}),
        _manifest(
            "discovery.k8s.io/v1",
            "EndpointSlice",
            {"labels": {"kubernetes.io/service-name": "app"}},
            addressType="IPv4",
            ports=[{"name": "app", "port": port}],
            endpoints=[{"addresses": ["127.0.0.1"]}],
        ),
    ]


def ingress(class_name: str, annotations: Mapping[str, str]) -> Manifest:
    path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "app", "port": {"number": 80}}}}
    spec = {
        "ingressClassName": class_name,
        "tls": [{"hosts": [HOST], "secretName": "app"}],
        "rules": [{"host": HOST, "http": {"paths": [path]}}],
    }
    prefixed = {f"nginx.ingress.kubernetes.io/{name}": value for name, value in annotations.items()}
    return _manifest("networking.k8s.io/v1", "Ingress", {"annotations": prefixed}, spec=spec)


def backend_tls_policy() -> list[Manifest]:
    validation = {"hostname": HOST, "caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "app"}]}
    spec = {"targetRefs": [{"group": "", "kind": "Service", "name": "app"}], "validation": validation}
    return [
        _manifest("v1", "ConfigMap", data={"ca.crt": ROOT.crt.read_text()}),
        _manifest("gateway.networking.k8s.io/v1", "BackendTLSPolicy", spec=spec),
    ]


def terminated_tls_route(port: int) -> list[Manifest]:
    return _tls_route(port, {"mode": "Terminate", "certificateRefs": [{"name": "app"}]})


def passthrough_tls_route(port: int) -> list[Manifest]:
    return _tls_route(port, {"mode": "Passthrough"})


def _tls_route(port: int, tls: Mapping[str, object]) -> list[Manifest]:
    api = "gateway.networking.k8s.io/v1"
    listener = {"name": "tls", "protocol": "TLS", "port": port, "tls": tls}
    rule = {"backendRefs": [{"name": "app", "port": 80}]}
    return [
        _manifest(api, "GatewayClass", spec={"controllerName": "portcullis.dev/gateway-controller"}),
        _manifest(api, "Gateway", spec={"gatewayClassName": "app", "listeners": [listener]}),
        _manifest(api, "TLSRoute", spec={"parentRefs": [{"name": "app"}], "hostnames": [HOST], "rules": [rule]}),
    ]
