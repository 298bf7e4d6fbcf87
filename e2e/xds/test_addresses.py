"""Workloads and Services. ztunnel replaces kube-proxy for each Service that it gets, so a mistake breaks traffic."""

import ipaddress
from collections.abc import Iterable

from harness import messages
from harness.case import ClusterCase
from harness.judge import pair_of
from harness.messages import Message
from harness.objects import Object, Pod, manifest, pod_spec, running

CART_0 = Pod("shop/cart-0", "n0", "10.1.0.1")
CART_1 = Pod("shop/cart-1", "n1", "10.1.0.2")
HTTP = [{"name": "http", "port": 80, "targetPort": "web"}]
DRAINING = {"ready": False, "serving": True, "terminating": True}


def endpoint(pod: Pod, **conditions: bool) -> Object:
    namespace, name = pod.key.split("/")
    target = {"kind": "Pod", "namespace": namespace, "name": name}
    return {"addresses": [pod.address], "nodeName": pod.node, "targetRef": target, "conditions": conditions}


def endpoint_slice(service: str, suffix: str, ports: dict[str, int], *endpoints: Object) -> Object:
    return manifest(
        "EndpointSlice",
        f"{service}-{suffix}",
        metadata={"labels": {"kubernetes.io/service-name": service.split("/")[1]}},
        addressType="IPv6" if ":" in endpoints[0]["addresses"][0] else "IPv4",
        ports=[{"name": name, "port": port} for name, port in ports.items()],
        endpoints=endpoints,
    )


def resource_name(service: str) -> str:
    namespace, name = service.split("/")
    return f"{namespace}/{name}.{namespace}.svc.cluster.local"


def texts(addresses: Iterable[bytes]) -> list[str]:
    return [str(ipaddress.ip_address(address)) for address in addresses]


def port_map(ports: Iterable[Message]) -> dict[int, int]:
    return {port.service_port: port.target_port for port in ports}


class Addresses(ClusterCase):
    def setUp(self) -> None:
        super().setUp()
        self.model = self.connect(self.add_node("n0"), self.replicas[0]).model
        for pod in (CART_0, CART_1):
            self.api.apply(pod.manifest())

    def test_a_pod_of_the_mesh(self) -> None:
        workload = self.workload(CART_1.key, CART_1.address)
        self.assertEqual((workload.namespace, workload.name), ("shop", "cart-1"))
        self.assertEqual((workload.node, workload.service_account), ("n1", "app"))
        self.assertIn(workload.trust_domain, ("", "cluster.local"))
        self.assertEqual(workload.tunnel_protocol, messages.HBONE)
        self.assertLessEqual(pair_of(CART_1.key), set(workload.authorization_policies))

    def test_pods_outside_the_mesh_and_on_the_host_network(self) -> None:
        self.api.apply(manifest("Pod", "web/plain", spec=pod_spec("n0", "app"), status=running("10.2.0.1")))
        on_host = pod_spec("n0", "app") | {"hostNetwork": True}
        self.api.apply(manifest("Pod", "web/host", spec=on_host, status=running("192.0.2.1")))
        self.api.apply(manifest("Service", "web/host", spec={"ports": HTTP}))
        self.api.apply(endpoint_slice("web/host", "a", {"http": 80}, endpoint(Pod("web/host", "n0", "192.0.2.1"))))

        plain = self.workload("web/plain", "10.2.0.1")
        self.assertEqual((plain.tunnel_protocol, plain.network_mode), (messages.PLAINTEXT, messages.POD_NETWORK))
        host = self.workload("web/host", "192.0.2.1")
        self.assertEqual((host.network_mode, list(host.authorization_policies)), (messages.HOST_NETWORK, []))
        self.expect_endpoints("web/host", {"192.0.2.1": {80: 80}})

    def test_a_finished_pod_is_removed(self) -> None:
        self.workload(CART_0.key, CART_0.address)
        self.api.apply(CART_0.manifest() | {"status": {"phase": "Succeeded"}})
        self.eventually(lambda: self.assertNotIn(f"Kubernetes//Pod/{CART_0.key}", self.model.workloads))

    def test_a_named_port_has_the_number_of_each_slice(self) -> None:
        ports = [*HTTP, {"name": "metrics", "port": 90, "targetPort": 9090}]
        stored = self.api.apply(manifest("Service", "shop/cart", spec={"ports": ports}))
        self.api.apply(endpoint_slice("shop/cart", "a", {"http": 8080, "metrics": 9090}, endpoint(CART_0)))
        self.api.apply(endpoint_slice("shop/cart", "b", {"metrics": 9090, "http": 8081}, endpoint(CART_1)))
        self.expect_endpoints("shop/cart", {"10.1.0.1": {80: 8080, 90: 9090}, "10.1.0.2": {80: 8081, 90: 9090}})

        service = self.service("shop/cart")
        self.assertEqual(texts(each.address for each in service.addresses), stored["spec"]["clusterIPs"])
        self.assertEqual(port_map(service.ports), {80: 0, 90: 0})

        self.api.delete("EndpointSlice", "shop/cart-a")
        self.expect_endpoints("shop/cart", {"10.1.0.2": {80: 8081, 90: 9090}})
        self.api.delete("Service", "shop/cart")
        self.eventually(lambda: self.assertNotIn(resource_name("shop/cart"), self.model.services))

    def test_the_api_server_is_an_endpoint_without_a_pod(self) -> None:
        self.api.apply(endpoint_slice("default/kubernetes", "a", {"https": 6443}, {"addresses": ["192.0.2.9"]}))
        self.addCleanup(self.api.delete, "EndpointSlice", "default/kubernetes-a")
        self.expect_endpoints("default/kubernetes", {"192.0.2.9": {443: 6443}})

        self.assertEqual(texts(each.address for each in self.service("default/kubernetes").addresses), ["10.96.0.1"])
        (workload,) = (each for each in self.model.workloads.values() if texts(each.addresses) == ["192.0.2.9"])
        self.assertEqual((workload.network_mode, workload.tunnel_protocol), (messages.HOST_NETWORK, messages.PLAINTEXT))

    def test_only_ready_endpoints_serve_unless_all_are_terminating(self) -> None:
        self.api.apply(manifest("Service", "shop/cart", spec={"ports": HTTP}))
        for first, second, expected in (
            ({"ready": True}, {"ready": True}, [CART_0, CART_1]),
            ({"ready": True}, {"ready": False}, [CART_0]),
            (DRAINING, {"ready": True}, [CART_1]),
            (DRAINING, {"ready": False}, [CART_0]),
            (DRAINING | {"serving": False}, {"ready": False}, []),
        ):
            endpoints = endpoint(CART_0, **first), endpoint(CART_1, **second)
            self.api.apply(endpoint_slice("shop/cart", "a", {"http": 8080}, *endpoints))
            self.expect_endpoints("shop/cart", {pod.address: {80: 8080} for pod in expected})

    def test_a_headless_service_with_both_families(self) -> None:
        pod = Pod("shop/db", "n0", "10.1.0.3")
        self.api.apply(pod.manifest() | {"status": running(pod.address, "fd00::3")})
        families = {"ipFamilyPolicy": "RequireDualStack", "ipFamilies": ["IPv4", "IPv6"]}
        self.api.apply(manifest("Service", "shop/db", spec={"clusterIP": "None", "ports": HTTP, **families}))
        self.api.apply(endpoint_slice("shop/db", "v4", {"http": 8080}, endpoint(pod)))
        self.api.apply(endpoint_slice("shop/db", "v6", {"http": 8080}, endpoint(pod) | {"addresses": ["fd00::3"]}))

        self.expect_endpoints("shop/db", {"10.1.0.3 fd00::3": {80: 8080}})
        service = self.service("shop/db")
        self.assertEqual((list(service.addresses), service.ip_families), ([], messages.DUAL_STACK))

    def test_a_local_traffic_policy_keeps_connections_on_the_node(self) -> None:
        def balancing() -> tuple[list[int], int]:
            sent = self.model.services[resource_name("shop/cart")].load_balancing
            return list(sent.preferences), sent.mode

        self.api.apply(manifest("Service", "shop/cart", spec={"ports": HTTP, "internalTrafficPolicy": "Local"}))
        self.eventually(lambda: self.assertEqual(balancing(), ([messages.SAME_NODE], messages.STRICT_PREFERENCE)))
        self.api.apply(manifest("Service", "shop/cart", spec={"ports": HTTP, "internalTrafficPolicy": "Cluster"}))
        self.eventually(lambda: self.assertEqual(balancing(), ([], 0)))

    def test_an_external_name_is_left_to_the_dns_server(self) -> None:
        self.api.apply(manifest("Service", "shop/alias", spec={"type": "ExternalName", "externalName": "db.example"}))
        self.api.apply(manifest("Service", "shop/later", spec={"ports": HTTP}))
        self.service("shop/later")
        self.assertNotIn(resource_name("shop/alias"), self.model.services)

    def workload(self, pod: str, address: str) -> Message:
        self.eventually(lambda: self.assertEqual(texts(self.model.workload(pod).addresses), [address]))
        return self.model.workload(pod)

    def service(self, key: str) -> Message:
        return self.eventually(lambda: self.model.services[resource_name(key)])

    def expect_endpoints(self, service: str, expected: dict[str, dict[int, int]]) -> None:
        """`expected` has the addresses of each Workload that gets connections, and its target port for each port."""

        def endpoints() -> dict[str, dict[int, int]]:
            return {
                " ".join(texts(workload.addresses)): port_map(membership.list.ports)
                for workload in self.model.workloads.values()
                for membership in workload.services
                if membership.service == resource_name(service) and workload.status == messages.HEALTHY
            }

        self.eventually(lambda: self.assertEqual(endpoints(), expected))
