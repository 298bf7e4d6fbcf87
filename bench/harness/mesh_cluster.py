"""The objects of the mesh benchmark. An application is a Service with ten pods, and every fifth has a policy."""

import concurrent.futures
import ipaddress

from .control_plane import ROOT, ControlPlane
from .objects import Json, in_namespace, unscoped

PODS_PER_APP = 10
APPS_PER_NAMESPACE = 20
ROOT_NAMESPACE = "istio-system"
POLICIES = "security.istio.io/v1"
MERGE_PATCH = "application/merge-patch+json"


def namespace_of(app: int) -> str:
    return f"team{app // APPS_PER_NAMESPACE}"


def pods_of(app: int) -> range:
    return range(app * PODS_PER_APP, (app + 1) * PODS_PER_APP)


def pod_name(pod: int) -> str:
    """As long as the names that a Deployment gives."""
    return f"app{pod // PODS_PER_APP}-5d8f7c9b64-{pod:05}"


def pod_address(pod: int) -> str:
    return str(ipaddress.ip_address("10.128.0.1") + pod)


class Cluster:
    def __init__(self, plane: ControlPlane, nodes: int) -> None:
        self.api = plane.api
        self.nodes = [f"node{index}" for index in range(nodes)]
        self.apps = 0

        plane.install_crds((ROOT / "tests/cluster/crds.yaml").read_text())
        self.api.apply_one(unscoped("v1", "Namespace", ROOT_NAMESPACE))
        self.apply("v1", "ServiceAccount", ROOT_NAMESPACE, "ztunnel", {})
        self.apply(POLICIES, "PeerAuthentication", ROOT_NAMESPACE, "default", {"spec": {"mtls": {"mode": "STRICT"}}})

    def apply(self, version: str, kind: str, namespace: str, name: str, content: Json) -> None:
        metadata = content.get("metadata", {}) | {"name": name}
        self.api.apply_one(
            in_namespace(namespace, content | {"apiVersion": version, "kind": kind, "metadata": metadata})
        )

    def node_of(self, pod: int) -> str:
        return self.nodes[pod % len(self.nodes)]

    def node_token(self, node: str) -> str:
        """Creates the ztunnel of a node, and returns a token that is bound to it."""
        pod = f"ztunnel-{node}"
        spec = {"nodeName": node, "serviceAccountName": "ztunnel", "containers": [{"name": "main", "image": "none"}]}
        self.apply("v1", "Pod", ROOT_NAMESPACE, pod, {"spec": spec})
        bound = {"apiVersion": "v1", "kind": "Pod", "name": pod}
        request = {"spec": {"audiences": ["istio-ca"], "boundObjectRef": bound, "expirationSeconds": 43_200}}
        path = f"/api/v1/namespaces/{ROOT_NAMESPACE}/serviceaccounts/ztunnel/token"
        return str(self.api.request("POST", path, request)["status"]["token"])

    def grow(self, pods: int) -> None:
        apps = range(self.apps, pods // PODS_PER_APP)
        self.api.apply(unscoped("v1", "Namespace", name) for name in {namespace_of(app) for app in apps})
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(self.create_app, apps))
        self.apps = apps.stop

    def create_app(self, app: int) -> None:
        namespace = namespace_of(app)
        for pod in pods_of(app):
            metadata = {"labels": {"app": f"app{app}"}, "annotations": {"ambient.istio.io/redirection": "enabled"}}
            containers = [{"name": "main", "image": "none", "ports": [{"name": "http", "containerPort": 8080}]}]
            spec = {"nodeName": self.node_of(pod), "serviceAccountName": f"app{app}", "containers": containers}
            self.apply("v1", "Pod", namespace, pod_name(pod), {"metadata": metadata, "spec": spec})
            self.set_address(pod, pod_address(pod))

        ports = [{"name": "http", "port": 80, "targetPort": "http"}]
        self.apply(
            "v1", "Service", namespace, f"app{app}", {"spec": {"selector": {"app": f"app{app}"}, "ports": ports}}
        )
        self.set_endpoints(app, unready=None)
        if app % 5 == 0:
            self.allow_caller(app, "frontend")

    def set_address(self, pod: int, address: str) -> None:
        ready = [{"type": "Ready", "status": "True"}]
        status = {"phase": "Running", "conditions": ready, "podIP": address, "podIPs": [{"ip": address}]}
        path = f"/api/v1/namespaces/{namespace_of(pod // PODS_PER_APP)}/pods/{pod_name(pod)}/status"
        self.api.request("PATCH", path, {"status": status}, MERGE_PATCH)

    def set_endpoints(self, app: int, unready: int | None) -> None:
        endpoints = [
            {
                "addresses": [pod_address(pod)],
                "conditions": {"ready": pod != unready},
                "nodeName": self.node_of(pod),
                "targetRef": {"kind": "Pod", "namespace": namespace_of(app), "name": pod_name(pod)},
            }
            for pod in pods_of(app)
        ]
        content = {
            "metadata": {"labels": {"kubernetes.io/service-name": f"app{app}"}},
            "addressType": "IPv4",
            "ports": [{"name": "http", "port": 8080}],
            "endpoints": endpoints,
        }
        self.apply("discovery.k8s.io/v1", "EndpointSlice", namespace_of(app), f"app{app}", content)

    def allow_caller(self, app: int, account: str) -> None:
        rule = {"from": [{"source": {"principals": [f"cluster.local/ns/web/sa/{account}"]}}]}
        spec = {"selector": {"matchLabels": {"app": f"app{app}"}}, "rules": [rule]}
        self.apply(POLICIES, "AuthorizationPolicy", namespace_of(app), f"app{app}", {"spec": spec})

    def deny_everywhere(self, namespace: str) -> None:
        spec = {"action": "DENY", "rules": [{"from": [{"source": {"namespaces": [namespace]}}]}]}
        self.apply(POLICIES, "AuthorizationPolicy", ROOT_NAMESPACE, "quarantine", {"spec": spec})

    def roots(self) -> str:
        path = f"/api/v1/namespaces/{ROOT_NAMESPACE}/configmaps?fieldSelector=metadata.name=istio-ca-root-cert"
        return "".join(item["data"]["root-cert.pem"] for item in self.api.request("GET", path)["items"])
