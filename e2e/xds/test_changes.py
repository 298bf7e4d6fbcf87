"""No response opens or closes anything wrongly, and at rest the nodes agree with `portcullis policy evaluate`."""

import dataclasses
import os
import random

from harness.case import ClusterCase
from harness.generator import APPS, Generator
from harness.judge import Judge
from harness.objects import Pod, authorization_policy, peer_authentication, selector, to_port
from harness.probes import PRINCIPALS, TRUST_DOMAIN_ALIAS

SEED = int(os.environ.get("PORTCULLIS_SEED", "1"))
ROUNDS = int(os.environ.get("PORTCULLIS_ROUNDS", "6"))
CHANGES_PER_ROUND = 8
STRICT = {"mode": "STRICT"}
POD_NAMES = ("shop/p0", "shop/p1", "shop/p2", "shop/p3", "web/p0", "web/p1")


class Changes(ClusterCase):
    def setUp(self) -> None:
        super().setUp()
        self.judge = Judge(self, [Pod(f"shop/p{index}", f"n{index}", f"10.1.0.{index + 1}") for index in range(4)])

    def test_a_port_exception_comes_and_goes(self) -> None:
        self.judge.apply_policy(peer_authentication("istio-system/default", mtls=STRICT))
        self.assertEqual(self.plaintext_ports(), set())

        ports = {"9090": {"mode": "PERMISSIVE"}}
        self.judge.apply_policy(peer_authentication("shop/metrics", selector=selector("cart"), portLevelMtls=ports))
        self.assertEqual(self.plaintext_ports(), {9090})

        self.judge.delete_policy("PeerAuthentication", "shop/metrics")
        self.assertEqual(self.plaintext_ports(), set())

    def test_a_policy_gains_and_loses_a_selector(self) -> None:
        self.judge.apply_pod(Pod("shop/db", "n0", "10.1.0.9", app="db"))
        for action, ports in (("ALLOW", {80}), ("DENY", {8080, 9090})):
            for scope in ({}, {"selector": selector("cart")}, {}):
                self.judge.apply_policy(authorization_policy("shop/ports", action=action, rules=[to_port(80)], **scope))
                self.assertEqual(self.plaintext_ports(), ports)

    def test_a_new_selecting_policy_closes_open_connections(self) -> None:
        self.assertEqual(self.plaintext_ports(), {80, 8080, 9090})
        self.judge.apply_policy(authorization_policy("shop/ports", selector=selector("cart"), rules=[to_port(80)]))
        self.assertEqual(self.plaintext_ports(), {80})

    def test_a_pod_that_moves_is_never_open_on_either_node(self) -> None:
        self.judge.apply_policy(authorization_policy("shop/ports", selector=selector("cart"), rules=[to_port(80)]))
        for node in ("n1", "n2", "n0"):
            self.judge.apply_pod(Pod("shop/p0", node, "10.1.0.9"))

        # This node misses the deletions, and so holds the Workloads of the previous pods.
        traveller = self.judge.travellers[0]
        self.judge.disconnect(traveller)
        self.judge.apply_pod(Pod("shop/p0", traveller.name, "10.1.0.10"))
        self.judge.apply_pod(Pod("shop/p2", "n0", "10.1.0.11"))
        self.judge.reconnect(traveller, self.replicas[1])

    def test_mistakes_in_a_policy_do_not_close_the_mesh(self) -> None:
        key = "istio-system/ports"
        self.judge.apply_policy(authorization_policy(key, action="DENY", rules=[to_port(80)]))
        self.judge.apply_invalid_policy(authorization_policy(key, action="DENY", rules=[to_port(99_999)]))
        self.assertEqual(self.plaintext_ports(), {8080, 9090})

    def test_trust_domains_are_enforced_although_the_wire_has_no_such_field(self) -> None:
        ours = {principal for principal in PRINCIPALS if not principal.startswith("partner.test/")}
        partner = set(PRINCIPALS) - ours
        for action, source, expected in (
            ("ALLOW", {"trustDomains": ["partner.test"]}, partner),
            ("ALLOW", {"trustDomains": ["*.example"]}, {f"{TRUST_DOMAIN_ALIAS}/ns/web/sa/front"}),
            ("ALLOW", {"trustDomains": ["part*"], "principals": ["*/sa/batch"]}, partner),
            ("ALLOW", {"trustDomains": ["partner.test"], "principals": ["cluster.local/ns/web/sa/front"]}, set()),
            ("DENY", {"notTrustDomains": [TRUST_DOMAIN_ALIAS]}, ours),
            ("DENY", {"trustDomains": ["partner.test"], "namespaces": ["shop"]}, ours | {None}),
        ):
            rules = [{"from": [{"source": source}]}]
            self.judge.apply_policy(authorization_policy("shop/domains", action=action, rules=rules))
            passing = self.judge.nodes[0].model.passing("shop/p0")
            self.assertEqual({connection.principal for connection in passing}, expected, source)

    def test_random_changes_and_reconnects(self) -> None:
        chance = random.Random(SEED)
        for number in range(ROUNDS):
            # One traveller misses the second half of the changes, and both then go to the other replica.
            for step in range(CHANGES_PER_ROUND):
                if step == CHANGES_PER_ROUND // 2:
                    self.judge.disconnect(self.judge.travellers[number % 2])
                self.change_something(chance)
            for index, node in enumerate(self.judge.travellers):
                self.judge.reconnect(node, self.replicas[(number + index + 1) % 2])

        self.assertGreater(self.judge.effective_changes, ROUNDS * CHANGES_PER_ROUND / 4, "the changes prove little")
        for node in self.judge.travellers:
            fresh = self.connect(self.add_node(node.name), self.replicas[0])
            self.assertEqual(node.model.versions, fresh.model.versions)

    def change_something(self, chance: random.Random) -> None:
        judge = self.judge
        weights = {"authorization": 7, "authentication": 4, "delete policy": 2, "place": 3, "label": 2, "delete pod": 1}
        (change,) = chance.choices(list(weights), list(weights.values()))
        if change == "authorization":
            judge.apply_policy(Generator(chance).authorization_policy())
        elif change == "authentication":
            judge.apply_policy(Generator(chance).peer_authentication())
        elif change == "delete policy" and judge.policies:
            judge.delete_policy(*chance.choice(list(judge.policies)))
        elif change == "label" and judge.pods:
            pod = chance.choice(list(judge.pods.values()))
            judge.apply_pod(dataclasses.replace(pod, app=chance.choice([app for app in APPS if app != pod.app])))
        elif change == "delete pod" and judge.pods:
            judge.delete_pod(chance.choice(list(judge.pods)))
        else:
            key = chance.choice(POD_NAMES)
            address = f"10.{chance.randint(1, 2)}.{POD_NAMES.index(key) + 1}.{chance.randint(1, 250)}"
            judge.apply_pod(Pod(key, chance.choice(judge.nodes).name, address, chance.choice(APPS)))

    def plaintext_ports(self) -> set[int]:
        """The ports of one pod with open plaintext connections. Proves that the oracle has read the policies too."""
        passing = self.judge.nodes[0].model.passing("shop/p0")
        return {connection.port for connection in passing if connection.principal is None}
