"""The defaults of the chart: two replicas behind a load balancer."""

import json
from typing import Any, ClassVar

from balancer import BALANCER, balancing
from cluster import BACKENDS, CLIENT, patch, spread_backends, wait_until_published
from harness import shop
from harness.cases import Case, report
from harness.certificates import HOST
from harness.clients import lossless_load, status_of, status_of_shop
from harness.commands import attempt, run
from harness.release import CHART, REGISTRY, Pod, Release, cut_off, flags, pods, replacing
from harness.waiting import DEADLINE, eventually

NAMESPACE = "edge"
ALLOWLIST = "nginx.ingress.kubernetes.io/whitelist-source-range"

IPV6_SERVICE = """
apiVersion: v1
kind: Service
metadata: { name: shop-ipv6 }
spec:
  ipFamilies: [IPv6]
  selector: { app: shop }
  ports: [{ name: http, port: 80 }]
"""


def problems_of(pod: Pod) -> Any:
    return json.loads(attempt(f"kubectl -n {NAMESPACE} exec {pod.name} -- portcullis problems --output json").stdout)


def wait_for_statuses(*, ipv4: int, ipv6: int) -> None:
    """Sends two requests to each address of the balancer, which alternates between the replicas."""
    expected = [ipv4, ipv6] * 2
    eventually(f"the statuses {expected}", lambda: [status_of_shop(address) for address in BALANCER * 2] == expected)


class Deployment(Case):
    release: ClassVar[Release]

    @classmethod
    def setUpClass(cls) -> None:
        cls.release = Release(NAMESPACE)
        cls.addClassCleanup(cls.release.remove)
        # `Release.install` would shorten preStop, which gives the balancer its time in a drain.
        run(f"helm install portcullis {CHART} --namespace {NAMESPACE} --create-namespace {flags(REGISTRY)}")
        cls.enterClassContext(balancing(cls.release))

    def setUp(self) -> None:
        spread_backends()
        self.release.wait_until_ready(2)
        for pod in self.release.pods():
            self.wait_until_serving(pod)

    def wait_until_serving(self, pod: Pod) -> None:
        eventually(f"a response from {pod.name}", lambda: status_of_shop(pod.address, 8443) == 200)

    def test_both_families_are_served_and_published(self) -> None:
        wait_until_published(BALANCER)
        wait_for_statuses(ipv4=200, ipv6=200)

    def test_an_allowlist_gets_the_client_address_of_each_family(self) -> None:
        self.addCleanup(run, f"kubectl annotate ingress shop {ALLOWLIST}-")
        run(f"kubectl annotate ingress shop {ALLOWLIST}={CLIENT.ipv4}/32")
        wait_for_statuses(ipv4=200, ipv6=403)
        run(f"kubectl annotate ingress shop --overwrite {ALLOWLIST}={CLIENT.ipv6}/128")
        wait_for_statuses(ipv4=403, ipv6=200)

    def test_both_families_reach_a_backend_with_only_ipv6(self) -> None:
        def route_to(service: str) -> None:
            path = "/spec/rules/0/http/paths/0/backend/service/name"
            patch("ingress shop --type json", [{"op": "replace", "path": path, "value": service}])

        # The Service is missing at first, which proves that the previous route is gone.
        self.addCleanup(route_to, "shop")
        route_to("shop-ipv6")
        wait_for_statuses(ipv4=503, ipv6=503)
        run("kubectl apply -f -", IPV6_SERVICE)
        wait_for_statuses(ipv4=200, ipv6=200)

    def test_a_cut_off_leader_serves_and_another_writes_the_status(self) -> None:
        leader = self.release.leader()
        with lossless_load(BALANCER.ipv4), lossless_load(BALANCER.ipv6), cut_off(leader):
            run("kubectl create ingress new --class portcullis --rule 'new.example.com/*=shop:80'")
            self.addCleanup(run, "kubectl delete ingress new")
            wait_until_published(BALANCER, "new")
            self.assertNotEqual(self.release.leader().name, leader.name)

            eventually("the replica to report its watches", lambda: "NotWatched" in str(problems_of(leader)))
            self.assertEqual(status_of(f"http://{leader.address}:10254/readyz"), 200)
            self.assertEqual(status_of_shop(leader.address, 8443), 200)
            serial = shop.rotate().serial

        eventually("the rotation that it has missed", lambda: self.release.serials() == [serial] * 2)

    def test_the_first_problem_of_a_cut_off_leader_is_the_api_server(self) -> None:
        leader = self.release.leader()
        with cut_off(leader):
            # The replica keeps the addresses of the old pods, so the backend appears to be down.
            with replacing(BACKENDS):
                run("kubectl rollout restart deployment/shop")

            def reasons_of_the_host() -> set[str]:
                self.assertIn(status_of_shop(leader.address, 8443), (502, 503, 504))
                return {problem["reason"] for problem in problems_of(leader)["problems"] if HOST in problem["hosts"]}

            # Each watch has its own connection and timeout, so that of the endpoints can fail well after the first.
            eventually("the lost watch as a problem of the host", lambda: "NotWatched" in reasons_of_the_host())
            problems = problems_of(leader)["problems"]
            self.assertGreater(len(problems), 1, "the symptom must be listed too")
            self.assertIn("API server", problems[0]["repair"]["text"], problems)

        self.wait_until_serving(leader)
        eventually("all watches", lambda: "NotWatched" not in str(problems_of(leader)))

    def test_a_drain_fails_no_request(self) -> None:
        self.assertEqual(len({pod.node for pod in self.release.pods()}), 2, "the replicas share a node")
        node = self.release.leader().node
        self.addCleanup(run, f"kubectl uncordon {node}")

        with lossless_load(BALANCER.ipv4) as ipv4, lossless_load(BALANCER.ipv6) as ipv6:
            run(f"kubectl drain {node} --delete-emptydir-data --timeout {DEADLINE}s")
            self.release.wait_until_ready(2)

        self.assertNotIn(node, [pod.node for pod in pods("--all-namespaces")])
        self.assertNotEqual(self.release.leader().node, node)
        wait_until_published(BALANCER)
        report(f"{len(ipv4.requests()) + len(ipv6.requests())} requests")
