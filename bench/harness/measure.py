"""Measurements on a running server. Each returns one value for each row of its scenario."""

import statistics
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from . import certificates, system
from .loadgen import Backend, Clients, Load, Window
from .server import Server
from .system import BenchError

# Servers keep a part of their file descriptors for backend connections.
IDLE_CONNECTIONS = min(50_000, system.OPEN_FILES * 9 // 10)
CHANGES_PER_SECOND = 100
ROTATIONS = 20


@dataclass
class Trial:
    """One scenario on one server, with all its windows and failures."""

    server: Server
    backend: Backend
    seconds: float
    windows: list[Window] = field(default_factory=list)
    failures: Counter[str] = field(default_factory=Counter)

    @contextmanager
    def clients(self, load: Load) -> Iterator[Clients]:
        """Connected clients, after a warm-up."""
        with Clients(load, self.server.target.port, self.server.cpu_seconds, self.backend) as clients:
            self.failures.update(clients.window(lambda: time.sleep(self.seconds / 5)).failures)
            yield clients

    def window(self, clients: Clients, action: Callable[[], None] | None = None) -> Window:
        window = clients.window(action or (lambda: time.sleep(self.seconds)))
        self.windows.append(window)
        self.failures.update(window.failures)
        if not window.operations:
            raise BenchError("no operation succeeded")
        return window

    def run(self, load: Load, action: Callable[[], None] | None = None) -> Window:
        with self.clients(load) as clients:
            return self.window(clients, action)


Measurement = Callable[[Trial], list[float]]


def micros_per_operation(window: Window) -> float:
    return window.server_cpu_seconds * 1e6 / window.operations


def cpu(load: Load) -> Measurement:
    return lambda trial: [micros_per_operation(trial.run(load))]


def cpu_per_gib(load: Load) -> Measurement:
    """Milliseconds, for operations of 1 MiB."""
    return lambda trial: [micros_per_operation(trial.run(load)) * 1024 / 1000]


def cpu_with_full_pool(trial: Trial) -> list[float]:
    """Extends the warm-up until even a slow server has connected to each endpoint."""
    with trial.clients(Load("http1")) as clients:
        remaining = 2 * trial.server.target.site.endpoints
        while remaining > 0:
            remaining -= trial.window(clients, lambda: time.sleep(0.05)).operations
        return [micros_per_operation(trial.window(clients))]


def latency(trial: Trial) -> list[float]:
    peak = trial.run(Load("http1"), lambda: time.sleep(trial.seconds / 3))
    rate = peak.operations / peak.seconds / 2
    window = trial.run(Load("http1", rate=rate))
    return [rate / 1000, *(window.latency[name] for name in ("p50", "p99", "p99.9"))]


def idle(trial: Trial) -> list[float]:
    with trial.clients(Load("handshake")):
        before = trial.server.memory_kib()
    with trial.clients(Load("http1", connections=1, idle=IDLE_CONNECTIONS)) as clients:
        window = trial.window(clients)
        return [(trial.server.memory_kib() - before) / IDLE_CONNECTIONS, window.latency["p99"]]


def many_hosts(trial: Trial) -> list[float]:
    server = trial.server
    time.sleep(trial.seconds)  # Some servers still work after their first response.
    window = trial.run(Load("handshake", hosts=server.target.site.hosts))
    return [server.start_seconds, server.memory_kib() / 1024, micros_per_operation(window)]


def rotate(trial: Trial, first_edition: int) -> list[float]:
    """Replaces a certificate repeatedly, and returns the seconds until each one was served."""
    successors = [certificates.generate(1, edition=first_edition + index)[0] for index in range(ROTATIONS)]
    delays, end = [], time.monotonic() + 2 * trial.seconds
    for certificate in successors:
        start = time.monotonic()
        trial.server.target.rotate(certificate)
        trial.server.wait_for(certificate)
        delays.append(time.monotonic() - start)
        time.sleep(0.1)
        if time.monotonic() > end:
            break
    return delays


def rotation(trial: Trial) -> list[float]:
    server = trial.server
    delays: list[float] = []
    trial.run(Load("http1", connections=16, rate=800), lambda: delays.extend(rotate(trial, 1)))

    # The CPU time is measured without the load, and excludes that of the probes.
    start = server.cpu_seconds()
    for _ in range(50):
        server.probe(server.target.certificates[0].host)
    per_probe = (server.cpu_seconds() - start) / 50
    start, probes = server.cpu_seconds(), server.probes
    count = len(rotate(trial, 1 + ROTATIONS))
    spent = server.cpu_seconds() - start - (server.probes - probes) * per_probe
    return [statistics.median(delays) * 1000, spent / count * 1000]


def ingress_changes(trial: Trial) -> list[float]:
    target = trial.server.target
    count = max(1, round(trial.seconds * CHANGES_PER_SECOND))
    aliases: dict[str, str] = {}

    def change() -> None:
        start = time.monotonic()
        for index in range(count):
            host = target.certificates[index % target.site.hosts].host
            aliases[host] = f"alias{index}.bench.test"
            target.add_alias(host, aliases[host])
            time.sleep(max(0, start + (index + 1) / CHANGES_PER_SECOND - time.monotonic()))

    window = trial.run(Load("http1"), change)
    time.sleep(0.5)
    trial.failures.update("change not applied" for alias in aliases.values() if not trial.server.probe(alias))
    return [micros_per_operation(window), window.latency["p99"]]
