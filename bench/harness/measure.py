"""Measurements on a running server. In each round, they yield one value for each row of their scenario."""

import os
import statistics
import time
from collections import Counter
from collections.abc import Callable, Generator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from itertools import cycle, islice

from . import certificates, system
from .loadgen import Backend, Clients, Load, Window
from .server import Server
from .system import BenchError

# Servers keep a part of their file descriptors for backend connections.
IDLE_CONNECTIONS = min(50_000, system.OPEN_FILES * 6 // 10)
CHANGES_PER_SECOND = 100
CHANGING_SECONDS = 3
ROTATIONS = certificates.RENEWALS // 2
STORM_CLIENTS = 500
# Requests per second. A rate that follows from a measurement overloads a target when the machine slows afterwards.
LATENCY_RATE = 2000
# A window needs this many for its p99.9.
LATENCY_REQUESTS = 2000
WARM_UP_SECONDS = 0.2
SETTLING_SECONDS = 6


@dataclass
class Trial:
    """One scenario on one server, with the windows and failures of the current round."""

    server: Server
    backend: Backend
    seconds: float
    windows: list[Window] = field(default_factory=list)
    failures: Counter[str] = field(default_factory=Counter)

    @contextmanager
    def clients(self, load: Load) -> Iterator[Clients]:
        """Connected clients, after a warm-up."""
        with Clients(load, self.server.target.port, self.server.cpu_seconds, self.backend) as clients:
            self.failures.update(clients.window(lambda: time.sleep(WARM_UP_SECONDS)).failures)
            yield clients

    def window(self, clients: Clients, action: Callable[[], None] | None = None) -> Window:
        window = clients.window(action or (lambda: time.sleep(self.seconds)))
        self.windows.append(window)
        self.failures.update(window.failures)
        if not window.operations:
            raise BenchError(f"no operation succeeded: {window.failures}")
        return window

    def run(self, load: Load, action: Callable[[], None] | None = None) -> Window:
        with self.clients(load) as clients:
            return self.window(clients, action)


Rounds = Generator[list[float], None, None]
Measurement = Callable[[Trial], Rounds]


def micros_per_operation(window: Window) -> float:
    return window.server_cpu_seconds * 1e6 / window.operations


def cpu(load: Load, scale: float = 1) -> Measurement:
    def measure(trial: Trial) -> Rounds:
        with trial.clients(load) as clients:
            # Extends the warm-up until even a slow server has connected to each endpoint.
            remaining = 2 * trial.server.target.site.endpoints
            while remaining > 0:
                remaining -= trial.window(clients, lambda: time.sleep(0.05)).operations
            while True:
                yield [micros_per_operation(trial.window(clients)) * scale]

    return measure


def cpu_per_gib(load: Load) -> Measurement:
    """Milliseconds, for operations of 1 MiB."""
    return cpu(load, 1024 / 1000)


def cpu_beside(load: Load, reference: Load) -> Measurement:
    """CPU time, and its percentage of that for `reference` on the same server."""

    def measure(trial: Trial) -> Rounds:
        with trial.clients(load) as first, trial.clients(reference) as second:
            while True:
                micros, base = (micros_per_operation(trial.window(clients)) for clients in (first, second))
                yield [micros, 100 * micros / base]

    return measure


def cpu_of_each(*loads: Load, quantities: bool = False) -> Measurement:
    """With `quantities`, each CPU time is followed by the mean quantity of an operation."""

    def values(window: Window) -> list[float]:
        return [micros_per_operation(window), *([window.quantity / window.operations] if quantities else [])]

    def measure(trial: Trial) -> Rounds:
        with ExitStack() as stack:
            connected = [stack.enter_context(trial.clients(load)) for load in loads]
            while True:
                yield [value for clients in connected for value in values(trial.window(clients))]

    return measure


def storm(trial: Trial) -> Rounds:
    """The latency of one connection while others do nothing but full handshakes."""
    with (
        trial.clients(Load("http1", connections=1)) as established,
        trial.clients(Load("handshake", STORM_CLIENTS)) as crowd,
    ):
        # The probe and the backend share a core with the crowd. They would wait for its time slices, and the more
        # often the faster a server is.
        os.sched_setscheduler(crowd.process.pid, os.SCHED_IDLE, os.sched_param(0))

        def probe() -> None:
            trial.window(established, lambda: time.sleep(3 * trial.seconds))

        while True:
            trial.window(crowd, probe)
            inner, outer = trial.windows[-2:]
            yield [inner.latency["p99"] / 1000, outer.operations / outer.seconds / 1000]


def latency(trial: Trial) -> Rounds:
    seconds = max(trial.seconds, LATENCY_REQUESTS / LATENCY_RATE)
    with trial.clients(Load("http1", rate=LATENCY_RATE)) as clients:
        while True:
            window = trial.window(clients, lambda: time.sleep(seconds))
            yield [window.latency[name] for name in ("p50", "p99", "p99.9")]


def idle(trial: Trial) -> Rounds:
    with trial.clients(Load("handshake")):
        before = trial.server.memory_kib()
    with trial.clients(Load("http1", connections=1, idle=IDLE_CONNECTIONS)) as clients:
        window = trial.window(clients)
        yield [(trial.server.memory_kib() - before) / IDLE_CONNECTIONS, window.latency["p99"]]


def many_hosts(trial: Trial) -> Rounds:
    server = trial.server
    time.sleep(SETTLING_SECONDS)  # Some servers still work after their first response.
    window = trial.run(Load("handshake", hosts=server.target.site.hosts))
    yield [server.start_seconds, server.memory_kib() / 1024, micros_per_operation(window)]


def rotation(trial: Trial) -> Rounds:
    server = trial.server
    successors = iter(certificates.renewals(server.target.site.hosts))
    delays: list[float] = []

    def rotate_under_load() -> None:
        end = time.monotonic() + 2 * trial.seconds
        while time.monotonic() < end and len(delays) < ROTATIONS:
            certificate, start = next(successors), time.monotonic()
            server.target.rotate(certificate)
            server.wait_for(certificate)
            delays.append(time.monotonic() - start)
            time.sleep(0.1)

    def cpu_of_rotation() -> float:
        """Waits instead of polling, because the probes would take more CPU time than the rotation."""
        certificate, start = next(successors), server.cpu_seconds()
        server.target.rotate(certificate)
        time.sleep(1.5 * max(delays) + 0.1)
        spent = server.cpu_seconds() - start
        server.wait_for(certificate, timeout=0)
        return spent

    trial.run(Load("http1", connections=16, rate=800), rotate_under_load)
    yield [statistics.median(delays) * 1000, statistics.median(cpu_of_rotation() for _ in delays) * 1000]


def route_changes(trial: Trial) -> Rounds:
    """The same requests at the same rate, first without and then with changes to the routes of other hosts."""
    target = trial.server.target
    changes = islice(cycle(target.changing_hosts), CHANGING_SECONDS * CHANGES_PER_SECOND)

    def change() -> None:
        # This thread shares a core with the clients and the backend, which must not wait for it.
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
        start = time.monotonic()
        for count, host in enumerate(changes, 1):
            target.change_path(host, f"/moved/{count}")
            time.sleep(max(0, start + count / CHANGES_PER_SECOND - time.monotonic()))

    time.sleep(SETTLING_SECONDS)
    with trial.clients(Load("http1", rate=LATENCY_RATE)) as clients, ThreadPoolExecutor(1) as changer:
        quiet = trial.window(clients, lambda: time.sleep(CHANGING_SECONDS))
        changing = trial.window(clients, lambda: changer.submit(change).result())

    time.sleep(0.5)
    for answer in map(trial.server.probe, target.changing_hosts):
        if not answer or answer[0] != 404:
            trial.failures["the previous path does not return 404"] += 1

    p99 = changing.latency["p99"]
    yield [p99, 100 * p99 / quiet.latency["p99"], micros_per_operation(changing)]
