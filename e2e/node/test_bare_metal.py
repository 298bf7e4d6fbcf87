"""Gateways on the ports of the node, without a load balancer."""

from harness.cases import Case, report
from harness.clients import NODE, event_stream, load, lossless_load, status_of, wait_for_shop
from harness.commands import attempt, get, run
from harness.release import HOST_NETWORK, replacing
from harness.waiting import DEADLINE, eventually


class HostPorts(Case):
    def test_a_daemon_set_serves_while_a_stream_delays_its_rollout(self) -> None:
        release = self.new_release("daemon-set")
        release.install({"controller.kind": "DaemonSet", "controller.hostPort.enabled": True})
        release.wait_until_ready(1)
        [old] = release.pods()
        readiness = f"curl --silent --output /dev/null --write-out '%{{http_code}}' http://{old.address}:10254/readyz"
        self.assertEqual(run(readiness), "200")

        with load(NODE) as clients, replacing(release.selection):
            with event_stream(NODE) as stream:
                run("kubectl -n daemon-set rollout restart daemonset/portcullis")
                # The preStop hook has ended then.
                eventually("the drain", lambda: attempt(readiness).stdout != "200")
                stream.wait_for_events(10)
                clients.assert_nothing_failed()
                clients.wait_for_successes(20)
                stream.wait_for_events()
                clients.assert_nothing_failed()
                self.assertIn((old.name, True), [(pod.name, pod.is_terminating) for pod in release.pods()])
            run(f"kubectl -n daemon-set rollout status daemonset/portcullis --timeout {DEADLINE}s")
        report(f"{clients.longest_outage():.1f} s without service")

    def test_a_deployment_upgrades_without_a_spare_node(self) -> None:
        release = self.new_release("host-ports")
        values = {"controller.replicaCount": 1, "controller.hostPort.enabled": True}
        release.install(values | {"controller.preStopSleepSeconds": 0})
        release.wait_until_ready(1)
        with replacing(release.selection):
            release.upgrade({"controller.podLabels.revision": "second"})
        wait_for_shop(NODE)


class HostNetwork(Case):
    def test_the_address_is_published_and_the_admin_api_is_closed(self) -> None:
        release = self.new_release("host-network")
        release.install(HOST_NETWORK)
        release.wait_until_ready(1)
        wait_for_shop(NODE)

        with self.subTest("the admin port"):
            expected = {"/healthz": 200, "/metrics": 200, "/api/v1/hosts": 403}
            self.assertEqual({path: status_of(f"http://{NODE}:10254{path}") for path in expected}, expected)
            self.assertIn("shop.example.com", run("kubectl portcullis hosts"))

        address = {"ingress": [{"ip": NODE}]}
        eventually("the address in the Ingress", lambda: get("ingress shop")["status"]["loadBalancer"] == address)

    def test_a_rollout_with_shared_ports_refuses_no_request(self) -> None:
        release = self.new_release("shared-ports")
        release.install(HOST_NETWORK | {"controller.sharePorts": True, "controller.healthCheckHost": NODE})
        release.wait_until_ready(1)
        self.assertIn("shop.example.com", run("kubectl portcullis hosts"))
        # The old pod has the more specific address, which the kernel prefers.
        with lossless_load(NODE) as clients, replacing(release.selection):
            release.upgrade({"controller.healthCheckHost": ""})
        report(f"{len(clients.requests())} requests")
