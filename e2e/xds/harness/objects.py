"""Manifests of Kubernetes and Istio."""

from dataclasses import dataclass
from typing import Any

Object = dict[str, Any]

ROOT_NAMESPACE = "istio-system"
API_VERSIONS = {
    "AuthorizationPolicy": "security.istio.io/v1",
    "ClusterRole": "rbac.authorization.k8s.io/v1",
    "ClusterRoleBinding": "rbac.authorization.k8s.io/v1",
    "EndpointSlice": "discovery.k8s.io/v1",
    "PeerAuthentication": "security.istio.io/v1",
}


def manifest(kind: str, key: str, **fields: Any) -> Object:
    """`key` is NAMESPACE/NAME, or the name of a cluster-scoped object."""
    namespace, _, name = key.rpartition("/")
    metadata = {"name": name} | ({"namespace": namespace} if namespace else {}) | fields.pop("metadata", {})
    return {"apiVersion": API_VERSIONS.get(kind, "v1"), "kind": kind, "metadata": metadata, **fields}


def authorization_policy(key: str, **spec: Any) -> Object:
    return manifest("AuthorizationPolicy", key, spec=spec)


def peer_authentication(key: str, **spec: Any) -> Object:
    return manifest("PeerAuthentication", key, spec=spec)


def selector(app: str) -> Object:
    return {"matchLabels": {"app": app}}


def to_port(port: int) -> Object:
    """A rule of an AuthorizationPolicy."""
    return {"to": [{"operation": {"ports": [str(port)]}}]}


@dataclass(frozen=True)
class Pod:
    """A running pod of the mesh."""

    key: str
    node: str
    address: str
    app: str = "cart"

    def manifest(self) -> Object:
        metadata = {"labels": {"app": self.app}, "annotations": {"ambient.istio.io/redirection": "enabled"}}
        return manifest(
            "Pod", self.key, metadata=metadata, spec=pod_spec(self.node, "app"), status=running(self.address)
        )


def pod_spec(node: str, account: str) -> Object:
    return {"nodeName": node, "serviceAccountName": account, "containers": [{"name": "main", "image": "none"}]}


def running(*addresses: str) -> Object:
    """The status of a pod."""
    return {
        "phase": "Running",
        "conditions": [{"type": "Ready", "status": "True"}],
        "podIP": addresses[0],
        "podIPs": [{"ip": address} for address in addresses],
    }
