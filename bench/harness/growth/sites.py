"""The objects of many hosts, which are the same in a folder and in a cluster."""

import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Literal, Protocol

from .. import objects
from ..gateway import Installation, host_of
from ..objects import GATEWAY_API, Json, in_namespace, manifest, unscoped

NAMESPACES = 20
SERVICE = "web"

RoutingApi = Literal["ingress", "gateway"]


class Source(Protocol):
    def apply(self, items: Iterable[Json]) -> None: ...


@dataclass(frozen=True)
class Folder:
    installation: Installation

    def apply(self, items: Iterable[Json]) -> None:
        """Gives each object its own YAML file."""
        for item in items:
            metadata = item["metadata"]
            name = f"{metadata.get('namespace', 'cluster')}.{metadata['name']}.{item['kind'].lower()}"
            text = "".join(f"{key}: {json.dumps(value)}\n" for key, value in item.items())
            self.installation.write(f"manifests/{name}.yaml", text)


def namespace_of(index: int) -> str:
    return f"team{index % NAMESPACES}"


def ingress_class(name: str, controller: str = "portcullis.dev/ingress-controller") -> Json:
    return unscoped("networking.k8s.io/v1", "IngressClass", name, spec={"controller": controller})


def edge_with_class() -> list[Json]:
    """The Gateway `edge`, which admits routes and ListenerSets from all namespaces."""
    everyone = {"namespaces": {"from": "All"}}
    listener = {"name": "http", "protocol": "HTTP", "port": 80, "allowedRoutes": everyone}
    edge = {"gatewayClassName": "portcullis", "allowedListeners": everyone, "listeners": [listener]}
    controller = {"controllerName": "portcullis.dev/gateway-controller"}
    return [
        unscoped(GATEWAY_API, "GatewayClass", "portcullis", spec=controller),
        in_namespace(namespace_of(0), manifest(GATEWAY_API, "Gateway", "edge", spec=edge)),
    ]


@dataclass(frozen=True)
class Sites:
    """Each site has a Secret, and an Ingress or a ListenerSet with an HTTPRoute."""

    installation: Installation
    source: Source
    api: RoutingApi
    count: int

    def create(self, backend_ip: str, backend_port: int) -> None:
        namespaces = [namespace_of(index) for index in range(NAMESPACES)]
        self.source.apply(unscoped("v1", "Namespace", name) for name in namespaces)
        self.source.apply(self.classes())

        service = objects.single_endpoint_service(SERVICE, backend_ip, backend_port)
        self.source.apply(in_namespace(name, item) for name in namespaces for item in service)
        self.source.apply(self.manifests(range(self.count)))

    def classes(self) -> list[Json]:
        if self.api == "ingress":
            return [ingress_class("portcullis")]
        return edge_with_class()

    def manifests(self, indices: Iterable[int]) -> Iterator[Json]:
        for index in indices:
            yield self.secret(index)
            if self.api == "gateway":
                yield self.listener_set(index)
            yield self.route(index)

    def secret(self, index: int, renewal: int = 0) -> Json:
        return self.installation.secret(namespace_of(index), f"site{index}", host_of(index), renewal)

    def listener_set(self, index: int) -> Json:
        name = f"site{index}"
        tls = {"certificateRefs": [{"name": name}]}
        listener = {"name": "https", "protocol": "HTTPS", "port": 443, "hostname": host_of(index), "tls": tls}
        spec = {"parentRef": {"namespace": namespace_of(0), "name": "edge"}, "listeners": [listener]}
        return in_namespace(namespace_of(index), manifest(GATEWAY_API, "ListenerSet", name, spec=spec))

    def route(self, index: int, path: str = "/", host: str | None = None, service: str = SERVICE) -> Json:
        name = f"site{index}"
        host = host or host_of(index)
        if self.api == "ingress":
            rules = [objects.rule([objects.path(path, service)], host)]
            tls = [{"hosts": [host_of(index)], "secretName": name}]
            item = objects.ingress(rules, name=name, ingressClassName="portcullis", tls=tls)
        else:
            parents = [{"namespace": namespace_of(0), "name": "edge"}, {"kind": "ListenerSet", "name": name}]
            rules = [{"matches": [{"path": {"value": path}}], "backendRefs": [{"name": service, "port": 80}]}]
            item = objects.route(rules, name, parentRefs=parents, hostnames=[host])
        return in_namespace(namespace_of(index), item)
