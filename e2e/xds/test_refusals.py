"""Only the ztunnel of a node gets resources. Others learn why they do not."""

from harness.case import ClusterCase
from harness.messages import ADDRESS, AUTHORIZATION
from harness.objects import manifest
from harness.programs import NODE_ACCOUNT
from harness.stream import DELTA, HEADERS, SERVICE, Credentials, Headers, Status, Stream, identity

CALLER_ERRORS = ("UNAUTHENTICATED", "PERMISSION_DENIED")
REQUEST_ERRORS = ("INVALID_ARGUMENT", "UNIMPLEMENTED", "FAILED_PRECONDITION", "PERMISSION_DENIED")


class Refusals(ClusterCase):
    def setUp(self) -> None:
        super().setUp()
        # With these credentials and the usual requests, the replica answers.
        self.connect(self.add_node("n0"), self.replicas[0]).disconnect()
        self.trusted = self.credentials("n0")

    def test_no_token(self) -> None:
        self.expect(self.open(self.trusted, headers=()), CALLER_ERRORS, "authenticat|token")

    def test_a_token_for_another_audience(self) -> None:
        bound = {"apiVersion": "v1", "kind": "Pod", "name": "ztunnel-n0"}
        token = self.api.token(NODE_ACCOUNT, boundObjectRef=bound)
        self.expect(self.subscribe(Credentials(self.roots, token)), CALLER_ERRORS, "authenticat|token")

    def test_a_token_without_a_pod(self) -> None:
        token = self.api.token(NODE_ACCOUNT, audiences=["istio-ca"])
        self.expect(self.subscribe(Credentials(self.roots, token)), CALLER_ERRORS, "pod")

    def test_another_account_of_the_same_name(self) -> None:
        self.api.apply(manifest("ServiceAccount", "shop/ztunnel"))
        self.expect(self.subscribe(self.credentials("n0", "shop/ztunnel")), CALLER_ERRORS, "account")

    def test_a_sidecar(self) -> None:
        self.expect(self.subscribe(self.trusted, proxy="sidecar"), REQUEST_ERRORS, "ztunnel")

    def test_on_demand_mode(self) -> None:
        stream = self.open(self.trusted)
        stream.send(
            node=identity("n0"), type_url=ADDRESS, resource_names_subscribe=["*"], resource_names_unsubscribe=["*"]
        )
        stream.send(node=identity("n0"), type_url=AUTHORIZATION)
        self.expect(stream, REQUEST_ERRORS, "on.demand")

    def test_another_type(self) -> None:
        stream = self.open(self.trusted)
        stream.send(node=identity("n0"), type_url="type.googleapis.com/envoy.config.cluster.v3.Cluster")
        self.expect(stream, REQUEST_ERRORS, "types")

    def test_the_state_of_the_world_method(self) -> None:
        stream = self.open(self.trusted, f"{SERVICE}/StreamAggregatedResources")
        self.expect(stream, ("UNIMPLEMENTED",), "delta|ztunnel")

    def open(self, credentials: Credentials, method: str = DELTA, headers: Headers = HEADERS) -> Stream:
        stream = Stream(self.replicas[0].address, credentials, method, headers)
        self.addCleanup(stream.close)
        return stream

    def subscribe(self, credentials: Credentials, proxy: str = "ztunnel") -> Stream:
        stream = self.open(credentials)
        for type_url in (ADDRESS, AUTHORIZATION):
            stream.send(node=identity("n0", proxy), type_url=type_url)
        return stream

    def expect(self, stream: Stream, codes: tuple[str, ...], pattern: str) -> None:
        def ended() -> Status:
            assert stream.status, "the stream is still open"
            return stream.status

        status = self.eventually(ended)
        self.assertTrue(stream.responses.empty())
        self.assertIn(status.code, codes, status)
        self.assertRegex(status.message, f"(?i){pattern}")
