"""The requests of a real ztunnel, as recorded in e2e/mesh."""

import base64
import pathlib
import re

import yaml

from harness.case import ClusterCase
from harness.messages import ADDRESS, AUTHORIZATION, Message
from harness.model import Model
from harness.objects import Pod, authorization_policy, to_port
from harness.stream import Stream

RECORDING = yaml.safe_load((pathlib.Path(__file__).parents[1] / "mesh/ztunnel-xds.yaml").read_text())
SUFFIXES = {ADDRESS: "addresses", AUTHORIZATION: "policies"}
NONCE_TAG = b"\x32"


def recorded(name: str, nonce: str = "") -> bytes:
    replacement = NONCE_TAG + bytes([len(nonce)]) + nonce.encode()
    return re.sub(NONCE_TAG + rb"\x07nonce-\d", lambda _: replacement, base64.b64decode(RECORDING["requests"][name]))


class Recording(ClusterCase):
    def setUp(self) -> None:
        super().setUp()
        self.api.apply(Pod("shop/cart", "node-a", "10.1.0.1").manifest())
        self.api.apply(authorization_policy("shop/ports", rules=[to_port(80)]))
        # Waits until the replica has all that, and the pod of the token.
        node = self.connect(self.add_node("node-a"), self.replicas[0])
        self.eventually(lambda: (node.model.workload("shop/cart"), node.model.policies["shop/ports"]))
        node.disconnect()

        fields = dict(RECORDING["fields"])
        headers = [(name, value) for name, value in fields.items() if not re.match(":|te$|content-type$", name)]
        self.stream = Stream(self.replicas[0].address, self.credentials("node-a"), fields[":path"], headers)
        self.addCleanup(self.stream.close)
        self.model = Model("node-a")

    def test_a_new_ztunnel_gets_policies_and_addresses(self) -> None:
        self.start("subscribe")
        self.assertEqual({connection.port for connection in self.model.passing("shop/cart")}, {80})

    def test_a_returning_ztunnel_learns_what_has_gone(self) -> None:
        removed = {name for response in self.start("resubscribe") for name in response.removed_resources}
        # Removed Services come in a response of their own, before the other addresses.
        while "Kubernetes//Pod/shop/web-1" not in removed:
            response = self.receive()
            self.acknowledge(response)
            removed.update(response.removed_resources)
        self.assertEqual(removed, {"Kubernetes//Pod/shop/web-1", "shop/web.shop.svc.cluster.local", "shop/callers"})

    def test_a_rejection_with_code_0_is_counted_and_the_stream_continues(self) -> None:
        self.start("subscribe")
        self.api.apply(Pod("shop/bad", "node-b", "10.1.0.2").manifest())
        while (response := self.receive()).type_url != ADDRESS:
            self.acknowledge(response)
        self.stream.send_encoded(recorded("nack-addresses", response.nonce))
        metric = "\nportcullis_xds_rejecting_nodes 1\n"
        self.eventually(lambda: self.assertIn(metric, self.replicas[0].admin("/metrics")[1]))

        self.api.apply(authorization_policy("shop/later", rules=[to_port(8080)]))
        while "shop/later" not in self.model.policies:
            self.acknowledge(self.receive())

    def start(self, verb: str) -> list[Message]:
        """Returns the responses that make ztunnel ready."""
        for suffix in SUFFIXES.values():
            self.stream.send_encoded(recorded(f"{verb}-{suffix}"))

        responses: list[Message] = []
        while {response.type_url for response in responses} != set(SUFFIXES):
            responses.append(self.receive())
            self.acknowledge(responses[-1])
        return responses

    def receive(self) -> Message:
        self.eventually(lambda: self.assertFalse(self.stream.responses.empty(), self.stream.status))
        response = self.stream.responses.get()
        self.model.apply(response)
        return response

    def acknowledge(self, response: Message) -> None:
        self.stream.send_encoded(recorded(f"ack-{SUFFIXES[response.type_url]}", response.nonce))
