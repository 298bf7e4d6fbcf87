"""A simulated ztunnel that is cheap enough to run by the hundred: it acknowledges responses without decoding them.

It speaks the little HTTP/2 that one gRPC stream needs, because gRPC libraries cannot choose their source address.
"""

import asyncio
import contextlib
import ssl
import struct
import time
from collections.abc import Iterator

ADDRESS = b"type.googleapis.com/istio.workload.Address"
AUTHORIZATION = b"type.googleapis.com/istio.security.Authorization"
METHOD = "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources"
SERVER_NAME = "istiod.istio-system.svc"

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM = ACK = 1
END_HEADERS = 4
INITIAL_WINDOW_SIZE = 4
DEFAULT_WINDOW = 65_535
MAX_FRAME = 16_384
# The receive windows of ztunnel.
STREAM_WINDOW, CONNECTION_WINDOW = 2 << 20, 5 << 20
GRPC_PREFIX = 5


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(number: int, value: bytes) -> bytes:
    return varint(number << 3 | 2) + varint(len(value)) + value


def fields(message: bytes) -> Iterator[tuple[int, bytes]]:
    """Splits a message of Protobuf whose fields all have a length and a number below 16."""
    position = 0
    while position < len(message):
        number = message[position] >> 3
        length = shift = 0
        while True:
            position += 1
            length |= (message[position] & 127) << shift
            shift += 7
            if message[position] < 128:
                break
        position += 1 + length
        yield number, message[position - length : position]


def type_and_nonce(response: bytes) -> tuple[bytes, bytes]:
    """Skips the resources if the nonce follows the type, as it does when fields are in order."""
    start = max(response.rfind(field(4, type_url) + b"\x2a") for type_url in (ADDRESS, AUTHORIZATION))
    found = dict(fields(response[max(start, 0) :]))
    return found[4], found[5]


def initial_versions(responses: list[bytes], with_versions: bool) -> bytes:
    """The field of a request that names what these responses have left."""
    versions = {}
    for response in responses:
        for number, value in fields(response):
            if number == 2:
                resource = dict(fields(value))
                versions[resource[3]] = resource[1] if with_versions else b""
            elif number == 6:
                versions.pop(value, None)
    return b"".join(field(5, field(1, name) + field(2, version)) for name, version in versions.items())


def header_block(headers: dict[str, str]) -> bytes:
    """HPACK literals without indexing."""

    def text(value: str) -> bytes:
        length = bytes([len(value)]) if len(value) < 127 else b"\x7f" + varint(len(value) - 127)
        return length + value.encode()

    return b"".join(b"\0" + text(name) + text(value) for name, value in headers.items())


class Call:
    """The only stream of an HTTP/2 connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, token: str) -> None:
        self.reader = reader
        self.writer = writer
        self.unsent = bytearray()
        self.received = bytearray()
        self.unreturned_credit = 0
        # By stream ID. The server sets its initial window only once.
        self.windows = [DEFAULT_WINDOW, DEFAULT_WINDOW]

        writer.write(PREFACE)
        self.write(SETTINGS, 0, 0, struct.pack("!HI", INITIAL_WINDOW_SIZE, STREAM_WINDOW))
        self.write(WINDOW_UPDATE, 0, 0, struct.pack("!I", CONNECTION_WINDOW - DEFAULT_WINDOW))
        headers = {":method": "POST", ":scheme": "https", ":authority": SERVER_NAME, ":path": METHOD, "te": "trailers"}
        headers |= {"content-type": "application/grpc", "authorization": f"Bearer {token}", "clusterid": "Kubernetes"}
        self.write(HEADERS, END_HEADERS, 1, header_block(headers))

    def send(self, message: bytes) -> None:
        self.unsent += struct.pack("!BI", 0, len(message)) + message
        self.flush()

    async def receive(self) -> bytes:
        while len(self.received) < (end := GRPC_PREFIX + int.from_bytes(self.received[1:GRPC_PREFIX])):
            await self.read_frame()
        message = bytes(self.received[GRPC_PREFIX:end])
        del self.received[:end]
        return message

    async def read_frame(self) -> None:
        length, kind, flags, stream = struct.unpack("!3sBBI", await self.reader.readexactly(9))
        payload = await self.reader.readexactly(int.from_bytes(length))
        if kind == DATA:
            self.received += payload
            self.return_credit(len(payload))
        elif kind == SETTINGS and not flags & ACK:
            settings = dict(struct.iter_unpack("!HI", payload))
            self.windows[1] += settings.get(INITIAL_WINDOW_SIZE, DEFAULT_WINDOW) - DEFAULT_WINDOW
            self.write(SETTINGS, ACK, 0, b"")
        elif kind == PING and not flags & ACK:
            self.write(PING, ACK, 0, payload)
        elif kind == WINDOW_UPDATE:
            self.windows[stream] += int.from_bytes(payload)
        elif kind in (RST_STREAM, GOAWAY) or (kind == HEADERS and flags & END_STREAM):
            raise ConnectionError("the server has ended the stream")
        self.flush()

    def return_credit(self, amount: int) -> None:
        self.unreturned_credit += amount
        if self.unreturned_credit >= STREAM_WINDOW // 2:
            for stream in (0, 1):
                self.write(WINDOW_UPDATE, 0, stream, struct.pack("!I", self.unreturned_credit))
            self.unreturned_credit = 0

    def flush(self) -> None:
        while (size := min(len(self.unsent), MAX_FRAME, *self.windows)) > 0:
            self.write(DATA, 0, 1, bytes(self.unsent[:size]))
            del self.unsent[:size]
            self.windows = [window - size for window in self.windows]

    def write(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        self.writer.write(len(payload).to_bytes(3) + struct.pack("!BBI", kind, flags, stream) + payload)


class Node:
    def __init__(self, name: str, source: str, token: str, keeps_addresses: bool) -> None:
        self.name = name
        self.source = source
        self.token = token
        # All nodes get the same addresses, so one keeps those responses for all.
        self.kept: dict[bytes, list[bytes]] = {AUTHORIZATION: []} | ({ADDRESS: []} if keeps_addresses else {})
        self.refusals = 0
        self.received_bytes = 0
        self.answered: set[bytes] = set()
        # A stalled node neither reads nor acknowledges after its next response.
        self.is_stalled = False
        # The first response that contains this text sets the time.
        self.awaited: bytes | None = None
        self.arrived_at: float | None = None

    def is_in_sync(self) -> bool:
        return self.answered == {ADDRESS, AUTHORIZATION}

    async def run(self, port: int, tls: ssl.SSLContext, versions: dict[bytes, bytes]) -> None:
        """Connects again after a refusal, such as RESOURCE_EXHAUSTED, with the growing delays of ztunnel."""
        delay = 0.01
        while not self.answered:
            with contextlib.suppress(ConnectionError, ssl.SSLError, asyncio.IncompleteReadError):
                await self.subscribe(port, tls, versions)
            self.refusals += 1
            delay = min(2 * delay, 15)
            await asyncio.sleep(delay)
        raise ConnectionError(f"the stream of {self.name} has ended")

    async def subscribe(self, port: int, tls: ssl.SSLContext, versions: dict[bytes, bytes]) -> None:
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", port, ssl=tls, server_hostname=SERVER_NAME, local_addr=(self.source, 0)
        )
        try:
            call = Call(reader, writer, self.token)
            identity = f"ztunnel~{self.source}~ztunnel-{self.name}.istio-system~istio-system.svc.cluster.local"
            for type_url in (ADDRESS, AUTHORIZATION):
                call.send(field(1, field(1, identity.encode())) + field(2, type_url) + versions.get(type_url, b""))
            while not self.is_stalled:
                self.handle(call, await call.receive())
            await asyncio.Future()
        finally:
            writer.transport.abort()

    def handle(self, call: Call, response: bytes) -> None:
        if self.is_stalled:
            return

        type_url, nonce = type_and_nonce(response)
        call.send(field(2, type_url) + field(6, nonce))
        self.answered.add(type_url)
        self.received_bytes += len(response)
        if type_url in self.kept:
            self.kept[type_url].append(response)
        if self.awaited and self.awaited in response:
            self.awaited = None
            self.arrived_at = time.monotonic()
