"""What a start and a change cost with many hosts, in a folder or in a cluster."""

import base64
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import count
from statistics import mean

from .. import system
from ..control_plane import ROOT, Relay, control_plane
from ..gateway import Gateway, Installation, host_of, status_of
from ..limits import Report
from ..loadgen import Backend, Load
from ..measure import Trial, micros_per_operation
from ..objects import Json, in_namespace, manifest
from ..system import BenchError
from .sites import Folder, RoutingApi, Sites, ingress_class, namespace_of

# The limits of the start and of memory are for this many hosts, and grow in proportion beyond it.
USUAL_HOSTS = 10_000
CHANGES_PER_SECOND = 20
REPEATS = 10
BURST = 1000
RESCAN_SECONDS = 30
QUIET_SECONDS = 5
MAX_BUSY_SECONDS = 1800
# Each takes two files, and the gateway refuses work before it runs out of them (docs/limits.md).
WEBSOCKETS = min(8000, system.OPEN_FILES // 4)
UNKNOWN_ANNOTATION = {"nginx.ingress.kubernetes.io/unknown": "true"}
HOSTS_PER_RELEASE = 50
RELEASE_BYTES = 900_000
# The API server refuses loopback endpoints, and a route without one has a warning. No request is routed to it.
UNUSED_ENDPOINT = "192.0.2.1"


@dataclass
class Measurement:
    sites: Sites
    gateway: Gateway
    report: Report
    seconds: float
    # Milliseconds of CPU time per second, below which the gateway has finished its work in the background.
    idle_millis: float
    serials: Iterator[int] = field(default_factory=lambda: count(1))
    added: list[int] = field(default_factory=list)

    def start(self) -> float:
        """Returns the memory in MiB."""
        factor = max(1, self.sites.count / USUAL_HOSTS)
        self.report.line("ready after", self.gateway.start_seconds, "s", 15 * factor)
        self.report.line("certificates that are not served", self.sites.count - self.gateway.certificates(), limit=0)
        self.settle()
        memory = self.gateway.memory_mib()
        self.report.line("memory", memory, "MiB", 200 * factor)
        self.report.line("  peak of the largest process", system.peak_kib(self.gateway.pids()) / 1024, "MiB")
        return memory

    def idle(self) -> None:
        # Of the periodic checks of a large folder, only the first of each round lists it.
        for label in ["first", "next"]:
            millis = self.cpu_millis(lambda: time.sleep(RESCAN_SECONDS))
            self.report.line(f"CPU time while idle, {label} {RESCAN_SECONDS} s", millis / RESCAN_SECONDS, "ms/s")

    def traffic(self, trial: Trial) -> None:
        loads = {"an HTTP/1.1 request": Load("http1"), "a handshake": Load("handshake", hosts=self.sites.count)}
        for label, load in loads.items():
            self.report.line(f"CPU time for {label}", micros_per_operation(trial.run(load)), "µs")

    def renewals(self) -> None:
        delays, millis = [], []
        for _ in range(REPEATS):
            time.sleep(0.5)
            before = self.gateway.cpu_seconds()
            delays.append(self.renew())
            millis.append((self.gateway.cpu_seconds() - before) * 1000)
        self.report.line(f"a renewal is served after, slowest of {REPEATS}", max(delays), "s", 1)
        self.report.line("  CPU time, with the handshakes that wait for it", mean(millis), "ms", 10)

        burst, renewal = range(min(BURST, self.sites.count)), next(self.serials)
        start = time.monotonic()
        self.sites.source.apply(self.sites.secret(index, renewal) for index in burst)
        written = time.monotonic()
        self.report.line(f"{len(burst)} renewals are written in", written - start, "s", 10)
        waiting = list(burst)
        while waiting and time.monotonic() - written < 5:
            waiting = [index for index in waiting if not self.is_served(index, renewal)]
        self.report.line("  not served 5 s later", len(waiting), limit=0)

    def changes(self) -> None:
        delays = [self.move_route(next(self.serials)) for _ in range(REPEATS)]
        self.report.line(f"a changed route is served after, slowest of {REPEATS}", max(delays), "s", 1)

        self.cost("CPU time for changing a setting", self.change_setting)
        self.cost("CPU time for adding an IngressClass", self.add_class)
        self.cost("CPU time for adding a host", self.add_host)
        self.gateway.wait("an added host", lambda: self.is_served(self.added[-1]))
        self.cost("CPU time for changing a route", self.change_route)

    def changes_beside_websockets(self, trial: Trial) -> None:
        with trial.clients(Load("websocket", WEBSOCKETS)) as clients:
            self.cost(f"  with {WEBSOCKETS:,} WebSockets", self.change_route)
            trial.window(clients)  # Fails if any was closed.

    def changes_beside_warnings(self) -> None:
        routes = [self.sites.route(index) for index in range(self.sites.count)]
        for route in routes:
            route["metadata"]["annotations"] = UNKNOWN_ANNOTATION
        self.sites.source.apply(routes)
        self.cost("  with a warning for each host", self.change_route)

    def cpu_millis(self, action: Callable[[], None]) -> float:
        before = self.gateway.cpu_seconds()
        action()
        return (self.gateway.cpu_seconds() - before) * 1000

    def settle(self) -> None:
        for _ in range(MAX_BUSY_SECONDS // QUIET_SECONDS):
            if self.cpu_millis(lambda: time.sleep(QUIET_SECONDS)) / QUIET_SECONDS < self.idle_millis:
                return
        raise BenchError(f"the gateway is still busy after {MAX_BUSY_SECONDS} s, see {self.gateway.log}")

    def cost(self, label: str, change: Callable[[int], None]) -> None:
        """Includes the work in the background that a change causes."""
        changes = round(self.seconds * CHANGES_PER_SECOND)

        def repeat() -> None:
            for _ in range(changes):
                change(next(self.serials))
                time.sleep(1 / CHANGES_PER_SECOND)

        self.settle()
        self.report.line(label, self.cpu_millis(repeat) / changes, "ms")

    def is_served(self, index: int, renewal: int = 0) -> bool:
        host = host_of(index)
        return self.gateway.leaf(host) == self.sites.installation.issuer.leaf(host, renewal)

    def site_to_change(self, serial: int) -> int:
        """The first site is left to the load."""
        return 1 + serial % (self.sites.count - 1)

    def renew(self) -> float:
        renewal = next(self.serials)
        index = self.site_to_change(renewal)
        start = time.monotonic()
        self.sites.source.apply([self.sites.secret(index, renewal)])
        self.gateway.wait("a renewal", lambda: self.is_served(index, renewal))
        return time.monotonic() - start

    def move_route(self, serial: int) -> float:
        """Returns the seconds until the new host has a route. Its Service is missing, so no backend is needed."""
        index, host = self.site_to_change(serial), f"moved{serial}.bench.test"
        port = self.sites.installation.http_port
        start = time.monotonic()
        self.sites.source.apply([self.sites.route(index, host=host, service="missing")])
        self.gateway.wait("a moved route", lambda: status_of(port, "/", host) not in (None, 404))
        seconds = time.monotonic() - start

        self.sites.source.apply([self.sites.route(index)])
        return seconds

    def change_setting(self, serial: int) -> None:
        installation = self.sites.installation
        installation.write_settings(installation.settings() | {"keep-alive": f"{600 + serial}s"})

    def add_class(self, serial: int) -> None:
        self.sites.source.apply([ingress_class(f"other{serial}", "example.com/other")])

    def add_host(self, serial: int) -> None:
        index = self.sites.count + serial
        self.sites.source.apply(self.sites.manifests([index]))
        self.added.append(index)

    def change_route(self, serial: int) -> None:
        """Also removes its warning."""
        self.sites.source.apply([self.sites.route(self.site_to_change(serial), f"/moved/{serial}")])


def in_a_folder(report: Report, api: RoutingApi, hosts: int, seconds: float) -> None:
    with Backend() as backend:
        installation = Installation("growth")
        sites = Sites(installation, Folder(installation), api, hosts)
        sites.create("127.0.0.1", backend.ports["http"])

        with Gateway(installation) as gateway:
            measurement = Measurement(sites, gateway, report, seconds, idle_millis=50)
            trial = Trial(gateway, backend, seconds)
            measurement.start()
            measurement.idle()
            measurement.traffic(trial)
            measurement.renewals()
            measurement.changes()
            measurement.changes_beside_websockets(trial)
            measurement.changes_beside_warnings()
    if trial.failures:
        raise BenchError(f"{hosts} hosts: {dict(trial.failures)}")


def helm_release(index: int) -> Json:
    data = {"release": base64.b64encode(os.urandom(RELEASE_BYTES)).decode()}
    secret = manifest("v1", "Secret", f"sh.helm.release.v1.app{index}.v1", type="helm.sh/release.v1", data=data)
    return in_namespace(namespace_of(index), secret)


def in_a_cluster(report: Report, api: RoutingApi, hosts: int, seconds: float) -> None:
    with control_plane() as plane:
        if api == "gateway":
            plane.install_crds(subprocess.check_output([ROOT / "e2e/gatewayapi/crds.sh", "standard"], text=True))
        relay = Relay(plane.api.port)
        installation = Installation("growth", plane.kubeconfig_through(relay))
        with Gateway(installation) as gateway:
            time.sleep(2)
            empty = gateway.memory_mib()
        report.line("memory in an empty cluster", empty, "MiB")

        sites = Sites(installation, plane.api, api, hosts)
        sites.create(UNUSED_ENDPOINT, 80)
        releases = hosts // HOSTS_PER_RELEASE + 1
        plane.api.apply(map(helm_release, range(releases)))

        relay.received = 0
        with Gateway(installation) as gateway:
            # Downloading the Secrets of Helm alone would exceed this limit.
            report.line("downloaded until ready", relay.received / 1e6, "MB", releases * RELEASE_BYTES / 1e6)
            # The leader's status writes are paced, so they take little CPU time in each second.
            measurement = Measurement(sites, gateway, report, seconds, idle_millis=4)
            full = measurement.start()
            measurement.renewals()
            measurement.changes()

            plane.api.delete(sites.manifests([*range(hosts), *measurement.added]))
            gateway.wait("the removal of all certificates", lambda: gateway.certificates() == 0)
            time.sleep(10)
            # The allocator may retain half of the objects' memory.
            report.line("memory after deleting all hosts", gateway.memory_mib(), "MiB", (empty + full) / 2 + 8)
