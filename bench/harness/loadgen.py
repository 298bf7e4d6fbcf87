"""Processes of the load generator: the backend and the clients."""

import json
import os
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass
from ipaddress import IPv4Address
from subprocess import PIPE, STDOUT, Popen
from typing import Literal, Self

from . import certificates, system
from .system import BenchError

ENDPOINTS = ["127.0.0.1", *(str(IPv4Address("127.1.0.1") + index) for index in range(999))]


@dataclass(frozen=True)
class Load:
    """See `Options` in loadgen/src/load.rs."""

    operation: Literal[
        "handshake",
        "http1",
        "download",
        "small-file",
        "large-file",
        "upload",
        "websocket",
        "http2",
        "grpc",
        "grpc-web",
        "http3",
        "browser-http1",
        "browser-http2",
        "password",
        "token",
        "new-tokens",
        "gzip",
        "brotli",
    ]
    connections: int = 32
    streams: int = 1
    key_exchange: Literal["x25519", "mlkem", "resumed", "chrome", "openssl", "java"] = "x25519"
    messages: int = 1
    hosts: int = 1
    rate: float | None = None
    idle: int = 0


@dataclass(frozen=True)
class Window:
    operations: int
    latency: dict[str, float]  # microseconds
    failures: dict[str, int]
    seconds: float
    server_cpu_seconds: float
    foreign_cores: float
    quantity: int = 0  # the sum of `Client::quantity` in loadgen/src/client/mod.rs


class Loadgen:
    def __init__(self, command: str, options: dict[str, object]) -> None:
        arguments = [str(system.program("loadgen")), json.dumps({command: options})]
        self.process = Popen(arguments, stdin=PIPE, stdout=PIPE, stderr=STDOUT, text=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.__exit__(None, None, None)

    def send(self, line: str) -> None:
        print(line, file=self.process.stdin, flush=True)

    def receive(self) -> str:
        assert self.process.stdin and self.process.stdout
        line: str = self.process.stdout.readline()
        if not line.startswith(("{", "ready")):
            self.process.stdin.close()
            raise BenchError(" ".join(["loadgen:", *(line + self.process.stdout.read()).split()]))
        return line


class Backend(Loadgen):
    def __init__(self, endpoints: int = 1) -> None:
        certificate = certificates.identity().chain_and_key
        super().__init__("backend", {"certificate": str(certificate), "aliases": ENDPOINTS[1:endpoints]})
        self.ports: dict[str, int] = json.loads(self.receive())


class Clients(Loadgen):
    def __init__(self, load: Load, port: int, server_cpu: Callable[[], float], backend: Backend) -> None:
        super().__init__("load", {"port": port, "identity": str(certificates.identity().chain_and_key), **asdict(load)})
        self.server_cpu = server_cpu
        self.own_pids = [os.getpid(), self.process.pid, backend.process.pid]
        self.receive()

    def window(self, action: Callable[[], None]) -> Window:
        """Runs the load until `action` returns."""
        server, others, start = self.server_cpu(), self.cpu_of_others(), time.monotonic()
        self.send("start")
        action()
        self.send("stop")
        summary = json.loads(self.receive())
        seconds, server = time.monotonic() - start, self.server_cpu() - server
        foreign = (self.cpu_of_others() - others - server) / seconds
        return Window(**summary, seconds=seconds, server_cpu_seconds=server, foreign_cores=foreign)

    def cpu_of_others(self) -> float:
        return system.busy_seconds() - system.cpu_seconds(self.own_pids)
