"""A gateway on the ports of each node. Clients find the nodes in the status of the Ingress, as through external-dns."""

from cluster import NODES, addresses_of, spread_backends, wait_until_published, without_power
from harness.cases import Case, report
from harness.clients import load, lossless_load, upload_in_chunks, wait_for_shop
from harness.release import HOST_NETWORK, Release, Values

HOST_PORTS: Values = {
    "controller.kind": "DaemonSet",
    "controller.hostPort.enabled": True,
    "controller.service.enabled": False,
}


class DaemonSet(Case):
    def install(self, namespace: str, values: Values) -> Release:
        release = self.new_release(namespace)
        spread_backends()
        release.install(values)
        release.wait_until_ready(len(NODES))
        return release

    def test_both_families_of_each_node_are_served_and_published(self) -> None:
        self.install("host-ports", HOST_PORTS)
        for address in addresses_of(NODES):
            wait_for_shop(address)
        wait_until_published(addresses_of(NODES))

    def test_a_node_without_power_leaves_the_status_and_returns(self) -> None:
        release = self.install("host-network", HOST_NETWORK)
        wait_until_published(addresses_of(NODES))
        dead = release.leader().node
        busy, idle = [node for node in NODES if node != dead]

        # The busy gateway has connections to the backend on the dead node. It can lose the requests on them.
        with load(NODES[busy].ipv4) as clients, without_power(dead):
            # The idle one has none, so it must retry each request whose connection attempt fails.
            for address in NODES[idle] * len(NODES):
                self.assertRegex(upload_in_chunks(address, 10), "^shop-")
            with lossless_load(NODES[idle].ipv6):
                wait_until_published(addresses_of([busy, idle]))

            with lossless_load(NODES[busy].ipv6):
                clients.wait_for_successes()

        requests = clients.requests()
        failed = [request for request in requests if request.error]
        report(f"{len(failed)} of {len(requests)} requests failed")
        self.assertLess(len(failed), len(requests) / 50, failed[:12])

        wait_until_published(addresses_of(NODES))
        for address in NODES[dead]:
            wait_for_shop(address)
