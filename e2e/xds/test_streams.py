"""The life of a stream: its start, reconnects, stalls and its end."""

import functools

from harness.case import ClusterCase
from harness.judge import pair_of
from harness.markers import Markers
from harness.messages import ADDRESS, AUTHORIZATION
from harness.node import Node, Release
from harness.objects import Object, Pod, authorization_policy, manifest, to_port
from harness.programs import Replica
from harness.stream import Stream, identity

ACCOUNT = "istio-system/restricted"


def role_without(resource: str) -> Object:
    """All rights that a replica could need, except those on one kind of policy."""
    groups = ["", *(f"{name}.k8s.io" for name in ("authentication", "coordination", "discovery", "gateway.networking"))]
    policies = sorted({"authorizationpolicies", "peerauthentications", "requestauthentications"} - {resource})
    rules = [
        {"apiGroups": [*groups, "networking.istio.io"], "resources": ["*"], "verbs": ["*"]},
        {"apiGroups": ["security.istio.io"], "resources": policies, "verbs": ["*"]},
    ]
    return manifest("ClusterRole", "restricted", rules=rules)


class Streams(ClusterCase):
    def test_the_node_comes_from_the_token_and_not_from_the_claims(self) -> None:
        markers = Markers(self.api, ["n0", "n1"])
        node = self.connect(self.add_node("n0"), self.replicas[0], claimed_node="n1")
        self.catch_up(markers, node)
        self.assertLessEqual(pair_of("markers/n0"), set(node.model.policies))
        self.assertFalse(pair_of("markers/n1") & set(node.model.policies))

    def test_nothing_is_sent_before_both_subscriptions(self) -> None:
        markers = Markers(self.api, ["n1"])
        other = self.connect(self.add_node("n1"), self.replicas[0])
        stream = Stream(self.replicas[0].address, self.credentials("n1"))
        self.addCleanup(stream.close)
        stream.send(node=identity("n1"), type_url=ADDRESS)
        self.catch_up(markers, other)
        self.assertTrue(stream.responses.empty())

        stream.send(node=identity("n1"), type_url=AUTHORIZATION)
        self.eventually(lambda: self.assertFalse(stream.responses.empty(), stream.status))
        self.assertEqual(stream.responses.get().type_url, AUTHORIZATION)

    def test_another_replica_sends_nothing_again_that_has_its_version(self) -> None:
        markers = Markers(self.api, ["n0", "n1"])
        traveller = self.connect(self.add_node("n0", Release.V1_31), self.replicas[0])
        resident = self.connect(self.add_node("n1"), self.replicas[1])
        self.catch_up(markers, traveller, resident)
        self.eventually(lambda: self.assertEqual(traveller.model.versions[ADDRESS], resident.model.versions[ADDRESS]))

        self.connect(traveller, self.replicas[1])
        for response in traveller.responses:
            self.assertEqual((list(response.resources), list(response.removed_resources)), ([], []))

    def test_a_stalled_node_delays_no_other_and_then_gets_the_newest_state(self) -> None:
        markers = Markers(self.api, ["n0", "n1"])
        stalled, working = (self.connect(self.add_node(name), self.replicas[0]) for name in ("n0", "n1"))
        self.catch_up(markers, stalled, working)

        stalled.is_stalled = True
        stalled.responses.clear()
        for _ in range(8):
            self.catch_up(markers, working)

        stalled.is_stalled = False
        self.eventually(lambda: markers.check_arrived(stalled.model))
        # The one that was waiting, and at most new policies, addresses and removed policies.
        self.assertLessEqual(len(stalled.responses), 4)

    def test_a_replica_that_cannot_list_policies_sends_nothing_until_it_can(self) -> None:
        self.api.apply(Pod("shop/cart", "n0", "10.1.0.1").manifest())
        self.api.apply(authorization_policy("shop/ports", rules=[to_port(80)]))
        replica = self.start_replica(role_without("authorizationpolicies"))
        self.eventually(lambda: self.assertRegex(replica.log(), "(?i)authorizationpolicies.*(forbidden|403)"))

        node = self.add_node("n0")
        node.connect(replica.address)
        # A change that reaches a node through another replica has had the time to reach this one.
        self.catch_up(Markers(self.api, ["n1"]), self.connect(self.add_node("n1"), self.replicas[0]))
        self.assertEqual(self.eventually(lambda: replica.admin("/readyz"))[0], 503)
        self.assertEqual(node.responses, [])

        self.api.apply(role_without("nothing"))
        self.eventually(replica.check_ready)
        self.connect(node, replica)
        self.assertEqual({connection.port for connection in node.model.passing("shop/cart")}, {80})

    def test_streams_end_with_ok_at_shutdown(self) -> None:
        replica = self.own(Replica("ca-leaving", self.api.kubeconfig))
        self.eventually(replica.check_ready)
        stream = self.connect(self.add_node("n0"), replica).stream
        assert stream

        replica.terminate()
        self.eventually(lambda: self.assertIsNotNone(stream.status))
        self.assertEqual(stream.status and stream.status.code, "OK", stream.status)

    def catch_up(self, markers: Markers, *nodes: Node) -> None:
        markers.advance()
        for node in nodes:
            self.eventually(functools.partial(markers.check_arrived, node.model))

    def start_replica(self, role: Object) -> Replica:
        self.api.apply(role)
        self.api.apply(manifest("ServiceAccount", ACCOUNT))
        reference = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "restricted"}
        subject = {"kind": "ServiceAccount", "namespace": "istio-system", "name": "restricted"}
        self.api.apply(manifest("ClusterRoleBinding", "restricted", roleRef=reference, subjects=[subject]))
        return self.own(Replica("ca-restricted", self.api.kubeconfig_of(ACCOUNT)))
