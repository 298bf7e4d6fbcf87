"""A grpcio server whose messages are plain bytes."""

import json
import queue
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import grpc
from google.protobuf import any_pb2
from google.rpc import code_pb2, error_details_pb2, status_pb2
from grpc_status import rpc_status

Metadata = list[tuple[str, str | bytes]]

_detail = any_pb2.Any()
_detail.Pack(error_details_pb2.ErrorInfo(reason="QUOTA", domain="example.com"))
STATUS = status_pb2.Status(code=code_pb2.RESOURCE_EXHAUSTED, message="100 % used: größer", details=[_detail])

# The metadata of each call of `Record`, and the message of each call of `WaitAndReport` that has ended.
recorded: queue.Queue[Metadata] = queue.Queue()
ended: queue.Queue[bytes] = queue.Queue()


def _record(request: bytes, context: Any) -> bytes:
    recorded.put(list(context.invocation_metadata()))
    return request


def _reply_with_metadata(request: bytes, context: Any) -> bytes:
    """The request has the metadata to send, with binary values in hexadecimal."""
    order = json.loads(request)
    metadata = [(key, bytes.fromhex(value) if key.endswith("-bin") else value) for key, value in order["metadata"]]
    context.set_trailing_metadata(metadata)
    if order["fail"]:
        context.abort(grpc.StatusCode.UNAVAILABLE, "try later")
    context.send_initial_metadata(metadata)
    return b""


def _wait(request: bytes, context: Any) -> Iterator[bytes]:
    end = threading.Event()
    if context.add_callback(end.set):
        yield b"waiting"
        end.wait()


def _wait_and_report(request: bytes, context: Any) -> Iterator[bytes]:
    context.add_callback(lambda: ended.put(request))
    return _wait(request, context)


METHODS = {
    "Echo": grpc.unary_unary_rpc_method_handler(lambda request, _: request),
    "Split": grpc.unary_stream_rpc_method_handler(lambda request, _: iter(request.split())),
    "Join": grpc.stream_unary_rpc_method_handler(lambda requests, _: b" ".join(requests)),
    "Chat": grpc.stream_stream_rpc_method_handler(lambda requests, _: (it.upper() for it in requests)),
    "Record": grpc.unary_unary_rpc_method_handler(_record),
    "Metadata": grpc.unary_unary_rpc_method_handler(_reply_with_metadata),
    "Fail": grpc.unary_unary_rpc_method_handler(lambda _, call: call.abort_with_status(rpc_status.to_status(STATUS))),
    "Remaining": grpc.unary_unary_rpc_method_handler(lambda _, call: str(call.time_remaining()).encode()),
    "Wait": grpc.unary_stream_rpc_method_handler(_wait),
    "WaitAndReport": grpc.unary_stream_rpc_method_handler(_wait_and_report),
}


@contextmanager
def serving(port: int) -> Iterator[None]:
    with ThreadPoolExecutor(8) as pool:
        server = grpc.server(pool, [grpc.method_handlers_generic_handler("test.Service", METHODS)])
        server.add_insecure_port(f"127.0.0.1:{port}")
        server.start()
        try:
            yield
        finally:
            server.stop(None).wait()
