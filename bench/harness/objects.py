"""Kubernetes objects for the measurements of growth."""

import subprocess
import tempfile
from base64 import b64encode
from collections.abc import Iterable
from functools import cache
from pathlib import Path
from typing import Any

Json = dict[str, Any]
Manifests = list[Json | str]

GATEWAY_API = "gateway.networking.k8s.io/v1"
ISTIO = "security.istio.io/v1"


def manifest(version: str, kind: str, name: str, metadata: Json | None = None, **fields: object) -> Json:
    metadata = {"name": name, "namespace": "a"} | (metadata or {})
    return {"apiVersion": version, "kind": kind, "metadata": metadata} | fields


def unscoped(version: str, kind: str, name: str, **fields: object) -> Json:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}} | fields


def in_namespace(namespace: str, item: Json) -> Json:
    return item | {"metadata": item["metadata"] | {"namespace": namespace}}


def surroundings() -> Manifests:
    controller = {"controllerName": "portcullis.dev/gateway-controller"}
    return [*service("s"), manifest(GATEWAY_API, "GatewayClass", "c", spec=controller)]


def hosts(n: int, prefix: str = "h") -> list[str]:
    return [f"{prefix}{i}.test" for i in range(n)]


def addresses(n: int) -> list[str]:
    return [f"127.{1 + (i >> 16)}.{i >> 8 & 255}.{i & 255}" for i in range(n)]


def path(text: str, service: str = "s", port: int = 80, kind: str = "Prefix") -> Json:
    return {"path": text, "pathType": kind, "backend": {"service": {"name": service, "port": {"number": port}}}}


def paths(n: int, form: str = "/{}", kind: str = "Prefix") -> list[Json]:
    return [path(form.format(i), kind=kind) for i in range(n)]


def rule(paths: list[Json], host: str = "h0.test") -> Json:
    return {"host": host, "http": {"paths": paths}}


def rules(n: int) -> list[Json]:
    return [rule([path("/")], host) for host in hosts(n)]


def ingress(
    rules: list[Json], annotations: dict[str, str] | None = None, name: str = "i", namespace: str = "a", **spec: object
) -> Json:
    prefixed = {
        key if "/" in key else f"nginx.ingress.kubernetes.io/{key}": value for key, value in (annotations or {}).items()
    }
    metadata = {"namespace": namespace, "annotations": prefixed}
    return manifest("networking.k8s.io/v1", "Ingress", name, metadata, spec={"rules": rules} | spec)


def service(name: str, ports: int = 1, endpoints: int = 1, named: bool = True) -> Manifests:
    listed = [{"name": f"p{i if named else 0}", "port": 80 + i % 65000} for i in range(ports)]
    labels = {"labels": {"kubernetes.io/service-name": name}}
    ready = [{"addresses": [address]} for address in addresses(endpoints)]
    return [
        manifest("v1", "Service", name, spec={"ports": listed if named else listed[:1]}),
        manifest("discovery.k8s.io/v1", "EndpointSlice", name, labels, ports=listed, endpoints=ready),
    ]


def single_endpoint_service(name: str, address: str, port: int) -> list[Json]:
    labels = {"labels": {"kubernetes.io/service-name": name}}
    endpoint = {"addressType": "IPv4", "ports": [{"port": port}], "endpoints": [{"addresses": [address]}]}
    return [
        manifest("v1", "Service", name, spec={"ports": [{"port": 80}]}),
        manifest("discovery.k8s.io/v1", "EndpointSlice", name, labels, **endpoint),
    ]


def config_map(name: str, data: dict[str, str]) -> Json:
    return manifest("v1", "ConfigMap", name, data=data)


def secret(name: str, data: dict[str, str]) -> Json:
    return manifest("v1", "Secret", name, data={key: b64encode(value.encode()).decode() for key, value in data.items()})


def openssl(folder: str, arguments: str) -> None:
    subprocess.run(["openssl", *arguments.split()], cwd=folder, check=True, capture_output=True)


@cache
def pair(names: int, revoked: int = 0) -> dict[str, str]:
    """A self-signed certificate for the first hosts, with its revocation list."""
    with tempfile.TemporaryDirectory() as folder:
        alternatives = "".join(f"DNS.{i}={host}\n" for i, host in enumerate(hosts(names)))
        Path(folder, "config").write_text(
            "[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\ndefault_crl_days=90\ncrlnumber=number\n"
            f"[req]\ndistinguished_name=own\nx509_extensions=all\n[all]\nsubjectAltName=@names\n[names]\n{alternatives}"
        )
        Path(folder, "number").write_text("01\n")
        entries = (f"R\t400101000000Z\t240101000000Z\t{i + (1 << 28):X}\tunknown\t/CN={i}\n" for i in range(revoked))
        Path(folder, "index").write_text("".join(entries))
        key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls.key"
        openssl(folder, f"req -x509 {key} -subj /CN=bench -days 90 -config config -out tls.crt")
        openssl(folder, "ca -gencrl -config config -cert tls.crt -keyfile tls.key -out ca.crl")
        return {name: Path(folder, name).read_text() for name in ["tls.crt", "tls.key", "ca.crl"]}


def tls_secret(name: str, names: int) -> Json:
    return secret(name, {key: value for key, value in pair(names).items() if key.startswith("tls.")})


def gateway(listeners: Iterable[Json] = ({},)) -> Json:
    completed = [{"name": f"l{i}", "port": 80, "protocol": "HTTP"} | it for i, it in enumerate(listeners)]
    return manifest(GATEWAY_API, "Gateway", "g", spec={"gatewayClassName": "c", "listeners": completed})


def route(rules: list[Json], name: str = "r", **spec: object) -> Json:
    return manifest(GATEWAY_API, "HTTPRoute", name, spec={"parentRefs": [{"name": "g"}], "rules": rules} | spec)


def route_rule(matches: int = 1, backends: int = 1, first: int = 0, **fields: object) -> Json:
    listed = [{"path": {"value": f"/{first + i}"}} for i in range(matches)]
    return {"matches": listed, "backendRefs": [{"name": "s", "port": 80}] * backends} | fields


def policy(name: str, **spec: object) -> Json:
    return manifest(ISTIO, "AuthorizationPolicy", name, spec=spec)


def pods(n: int) -> Manifests:
    labels = [{"labels": {"app": "x", "id": f"p{i}"}} for i in range(n)]
    return [manifest("v1", "Pod", f"p{i}", labels[i], status={"podIP": ip}) for i, ip in enumerate(addresses(n))]
