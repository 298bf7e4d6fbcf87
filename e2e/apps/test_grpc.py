"""grpcio as client and server."""

import json
import queue
import random
from collections.abc import Iterable, Mapping
from typing import Any, ClassVar

import grpc
from grpc_status import rpc_status

import grpc_service
from grpc_service import Metadata
from harness.cases import AppTest, repeat_across_rotation_and_restart, through
from harness.certificates import HOST, ROOT
from harness.front import Direct, Front, Proxy
from harness.gateway import Gateway, NginxClass
from harness.nginx import Nginx
from harness.waiting import DEADLINE

ORDINARY: Metadata = [("tenant", "a"), ("tenant", "b"), ("trace-bin", bytes(range(256)))]
PUNCTUATED: Metadata = [("user_id", "7"), ("app.version", "1.2"), ("span_context.v1-bin", b"\0\xff")]
HTTP_NAMES: Metadata = [("retry-after", "3"), ("location", "/jobs/7"), ("x-request-id", "job-7"), ("etag", "v1")]


def among(received: Iterable[tuple[str, str | bytes]], expected: Metadata) -> Metadata:
    """The entries with the expected keys. Only the values of one key have an order."""
    keys = list(dict(expected))
    return sorted(((key, value) for key, value in received if key in keys), key=lambda it: keys.index(it[0]))


class Grpc(AppTest):
    annotations: ClassVar[Mapping[str, str]] = {"backend-protocol": "GRPC", "proxy-body-size": "0"}

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.enterClassContext(grpc_service.serving(cls.port))

    def connect(self, front: Front) -> Any:
        target = f"ipv4:127.0.0.1:{front.port}"
        if isinstance(front, Direct):
            return front.enter_context(grpc.insecure_channel(target))
        credentials = grpc.ssl_channel_credentials(ROOT.crt.read_bytes())
        return front.enter_context(grpc.secure_channel(target, credentials, [("grpc.default_authority", HOST)]))

    def check_request_metadata(self, front: Front, metadata: Metadata) -> None:
        self.connect(front).unary_unary("/test.Service/Record")(b"", metadata=metadata, timeout=DEADLINE)
        self.assertEqual(among(grpc_service.recorded.get_nowait(), metadata), metadata)

    def check_response_metadata(self, front: Front, metadata: Metadata, fail: bool = False) -> Any:
        request = json.dumps({"metadata": metadata, "fail": fail}, default=bytes.hex).encode()
        call = self.connect(front).unary_unary("/test.Service/Metadata").future(request, timeout=DEADLINE)
        self.assertEqual(call.code(), grpc.StatusCode.UNAVAILABLE if fail else grpc.StatusCode.OK)
        self.assertEqual(among(call.trailing_metadata(), metadata), metadata)
        return call

    @through(NginxClass, Gateway)
    def test_unary(self, front: Front) -> None:
        echo = self.connect(front).unary_unary("/test.Service/Echo")
        for message in (b"", b"hello", random.randbytes(3 << 20)):
            self.assertTrue(echo(message, timeout=DEADLINE) == message, f"the echo of {len(message)} bytes differs")

    @through(NginxClass, Gateway)
    def test_server_streaming(self, front: Front) -> None:
        words = [b"%d" % number for number in range(500)]
        split = self.connect(front).unary_stream("/test.Service/Split")
        self.assertEqual(list(split(b" ".join(words), timeout=DEADLINE)), words)

    @through(NginxClass, Gateway)
    def test_client_streaming(self, front: Front) -> None:
        words = [b"%d" % number for number in range(500)]
        join = self.connect(front).stream_unary("/test.Service/Join")
        self.assertEqual(join(iter(words), timeout=DEADLINE), b" ".join(words))

    @through(NginxClass, Gateway, annotations={"proxy-request-buffering": "on", "proxy-buffering": "on"})
    def test_a_bidirectional_stream_is_unbuffered_and_survives_rotation_and_restart(self, front: Proxy) -> None:
        outbox: queue.Queue[bytes | None] = queue.Queue()
        front.callback(outbox.put, None)
        replies = self.connect(front).stream_stream("/test.Service/Chat")(iter(outbox.get, None), timeout=DEADLINE)

        def exchange() -> None:
            outbox.put(b"hello")
            self.assertEqual(next(replies), b"HELLO")

        repeat_across_rotation_and_restart(front, exchange)
        outbox.put(None)
        self.assertEqual((list(replies), replies.code()), ([], grpc.StatusCode.OK))

    @through(NginxClass, Gateway)
    def test_unary_calls_survive_rotation_and_restart(self, front: Proxy) -> None:
        echo = self.connect(front).unary_unary("/test.Service/Echo")
        repeat_across_rotation_and_restart(front, lambda: self.assertEqual(echo(b"a", timeout=DEADLINE), b"a"))

    @through(Nginx, NginxClass, Gateway)
    def test_repeated_and_binary_request_metadata(self, front: Front) -> None:
        self.check_request_metadata(front, ORDINARY)

    # nginx drops these keys by default.
    @through(Direct, NginxClass, Gateway)
    def test_request_metadata_with_underscores_and_dots(self, front: Front) -> None:
        self.check_request_metadata(front, PUNCTUATED)

    @through(Nginx, NginxClass, Gateway)
    def test_initial_and_trailing_metadata(self, front: Front) -> None:
        metadata = ORDINARY + PUNCTUATED
        call = self.check_response_metadata(front, metadata)
        self.assertEqual(among(call.initial_metadata(), metadata), metadata)

    @through(Direct, Nginx, NginxClass, Gateway)
    def test_trailing_metadata_with_the_names_of_http_fields(self, front: Front) -> None:
        self.check_response_metadata(front, HTTP_NAMES)

    @through(Direct, NginxClass, Gateway)
    def test_metadata_of_a_trailers_only_response(self, front: Front) -> None:
        self.check_response_metadata(front, ORDINARY + PUNCTUATED + HTTP_NAMES, fail=True)

    @through(Nginx, NginxClass, Gateway)
    def test_status_details(self, front: Front) -> None:
        call = self.connect(front).unary_unary("/test.Service/Fail").future(b"", timeout=DEADLINE)
        self.assertEqual(rpc_status.from_call(call), grpc_service.STATUS)

    @through(Nginx, NginxClass, Gateway)
    def test_cancellation_reaches_the_server(self, front: Front) -> None:
        # The deadline is too late to end the call in place of the cancellation.
        call = self.connect(front).unary_stream("/test.Service/WaitAndReport")(front.url.encode(), timeout=2 * DEADLINE)
        self.assertEqual(next(call), b"waiting")
        call.cancel()
        self.assertEqual(grpc_service.ended.get(timeout=DEADLINE / 2), front.url.encode())

    @through(NginxClass, Gateway)
    def test_the_deadline_reaches_the_server(self, front: Front) -> None:
        remaining = self.connect(front).unary_unary("/test.Service/Remaining").future(b"", timeout=36_000)
        self.assertAlmostEqual(float(remaining.result(DEADLINE)), 36_000, delta=1000)

    @through(NginxClass, Gateway)
    def test_an_exceeded_deadline_ends_only_its_call(self, front: Front) -> None:
        channel = self.connect(front)
        call = channel.unary_stream("/test.Service/Wait")(b"", timeout=0.3)
        self.assertEqual(call.code(), grpc.StatusCode.DEADLINE_EXCEEDED)
        self.assertEqual(channel.unary_unary("/test.Service/Echo")(b"a", timeout=DEADLINE), b"a")
