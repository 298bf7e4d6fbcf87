"""One call of the delta xDS service, with grpcio."""

import contextlib
import queue
import threading
from collections.abc import Sequence
from dataclasses import dataclass

import grpc
from envoy.service.discovery.v3 import discovery_pb2

from .messages import Message

SERVICE = "/envoy.service.discovery.v3.AggregatedDiscoveryService"
DELTA = f"{SERVICE}/DeltaAggregatedResources"
SERVER_NAME = "istiod.istio-system.svc"

Headers = Sequence[tuple[str, str]]
HEADERS = (("authorization", "Bearer $TOKEN"), ("clusterid", "Kubernetes"))


@dataclass(frozen=True)
class Credentials:
    roots: str
    token: str


@dataclass(frozen=True)
class Status:
    code: str
    message: str


class Stream:
    def __init__(self, address: str, credentials: Credentials, method: str = DELTA, headers: Headers = HEADERS) -> None:
        options = {
            "grpc.ssl_target_name_override": SERVER_NAME,
            "grpc.enable_http_proxy": 0,
            # Each node has its own connection.
            "grpc.use_local_subchannel_pool": 1,
        }
        tls = grpc.ssl_channel_credentials(credentials.roots.encode())
        self._channel = grpc.secure_channel(address, tls, list(options.items()))
        metadata = [(name, value.replace("$TOKEN", credentials.token)) for name, value in headers]

        self.responses: queue.SimpleQueue[Message] = queue.SimpleQueue()
        # Set when the call has ended, after its last response.
        self.status: Status | None = None
        self._requests: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        self._call = self._channel.stream_stream(method)(iter(self._requests.get, None), metadata=metadata)
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def send(self, **fields: object) -> None:
        self.send_encoded(discovery_pb2.DeltaDiscoveryRequest(**fields).SerializeToString())

    def send_encoded(self, request: bytes) -> None:
        self._requests.put(request)

    def close(self) -> None:
        self._call.cancel()
        self._requests.put(None)
        self._reader.join()
        self._channel.close()

    def _read(self) -> None:
        with contextlib.suppress(grpc.RpcError):
            for message in self._call:
                self.responses.put(discovery_pb2.DeltaDiscoveryResponse.FromString(message))
        self.status = Status(self._call.code().name, self._call.details() or "")


def identity(node: str, proxy: str = "ztunnel") -> Message:
    """What the proxy of a node claims to be."""
    claims = discovery_pb2.DeltaDiscoveryRequest().node
    claims.id = f"{proxy}~10.0.0.1~ztunnel-{node}.istio-system~istio-system.svc.cluster.local"
    claims.metadata.update({"NAME": f"ztunnel-{node}", "NAMESPACE": "istio-system", "NODE_NAME": node})
    return claims
