#!/usr/bin/env python3
"""Measures how the costs of Portcullis grow with the number of hosts. Exits with 1 if anything failed."""

import argparse
import json
import os
import resource
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import count

import report
from harness import system
from harness.loadgen import Backend, Load
from harness.measure import Trial, micros_per_operation
from harness.server import Server
from harness.system import BenchError
from harness.target import Site
from harness.targets.portcullis import Portcullis, PortcullisGateway

CHANGES_PER_SECOND = 20
RESCAN_SECONDS = 30
# Each takes two files, and the gateway refuses work before it runs out of them (docs/limits.md).
WEBSOCKETS = min(8000, system.OPEN_FILES // 4)
UNKNOWN_ANNOTATION = {"nginx.ingress.kubernetes.io/unknown": "true"}


class Growth:
    def __init__(self, target: Portcullis, trial: Trial) -> None:
        self.target, self.trial, self.server = target, trial, trial.server
        self.serial = count()

    def rows(self) -> Iterator[tuple[str, float]]:
        yield "Start, s", self.server.start_seconds
        self.settle()
        yield "Memory, MiB", self.server.memory_kib() / 1024
        # Of the periodic checks of a large folder, only the first of each round lists it.
        yield "Idle, first 30 s, ms/s", self.idle()
        yield "next 30 s, ms/s", self.idle()
        yield "HTTP/1.1 request, µs", micros_per_operation(self.trial.run(Load("http1")))
        yield "Handshake, µs", micros_per_operation(self.trial.run(Load("handshake", hosts=self.target.site.hosts)))
        yield "Changing a setting, ms", self.per_change(self.change_setting)
        yield "Changing an IngressClass, ms", self.per_change(self.change_class)
        yield "Changing an Ingress, ms", self.per_change(self.change_ingress)
        with self.trial.clients(Load("websocket", WEBSOCKETS)) as clients:
            yield f"with {WEBSOCKETS:,} WebSockets, ms", self.per_change(self.change_ingress)
            self.trial.window(clients)  # Fails if any was closed.
        for certificate in self.target.certificates:
            self.target.write_ingress(certificate.host, "/", UNKNOWN_ANNOTATION)
        yield "with a warning for each host, ms", self.per_change(self.change_ingress)

    def gateway_api_rows(self) -> Iterator[tuple[str, float]]:
        yield "Start, s", self.server.start_seconds
        self.settle()
        yield "Memory, MiB", self.server.memory_kib() / 1024
        yield "Adding a host, ms", self.per_change(self.add_host)
        answer = self.server.probe("added0.test")
        if not answer or answer[0] != 200:
            self.trial.failures["an added host is not served"] += 1

    def idle(self) -> float:
        return self.cpu_millis(lambda: time.sleep(RESCAN_SECONDS)) / RESCAN_SECONDS

    def cpu_millis(self, action: Callable[[], None]) -> float:
        before = self.server.cpu_seconds()
        action()
        return (self.server.cpu_seconds() - before) * 1000

    def settle(self) -> None:
        if not any(self.cpu_millis(lambda: time.sleep(1)) < 50 for _ in range(120)):
            raise BenchError("the server is still busy after two minutes")

    def per_change(self, change: Callable[[int], None]) -> float:
        """Includes the work in the background that a change causes."""
        changes = round(self.trial.seconds * CHANGES_PER_SECOND)

        def repeat() -> None:
            for _ in range(changes):
                change(next(self.serial))
                time.sleep(1 / CHANGES_PER_SECOND)

        self.settle()
        return self.cpu_millis(repeat) / changes

    def add_host(self, serial: int) -> None:
        certificate = replace(self.target.certificates[0], host=f"added{serial}.test")
        self.target.write_secret(certificate)
        self.target.write_ingress(certificate.host, "/")

    def change_ingress(self, serial: int) -> None:
        """Also removes its warning. The first host is left to the load."""
        host = self.target.certificates[1 + serial % (self.target.site.hosts - 1)].host
        self.target.write_ingress(host, f"/moved/{serial}")

    def change_setting(self, serial: int) -> None:
        name = "settings/settings.json"
        settings = json.loads((self.target.folder / name).read_text())
        self.target.write(name, json.dumps(settings | {"keep-alive": f"{600 + serial}s"}))

    def change_class(self, serial: int) -> None:
        manifest = {
            "apiVersion": "networking.k8s.io/v1",
            "kind": "IngressClass",
            "metadata": {"name": "other"},
            "spec": {"controller": f"example.com/{serial}"},
        }
        self.target.write("manifests/other.json", json.dumps(manifest))


Rows = Callable[[Growth], Iterator[tuple[str, float]]]
APIS: dict[str, tuple[type[Portcullis], Rows]] = {
    "ingress": (Portcullis, Growth.rows),
    "gateway": (PortcullisGateway, Growth.gateway_api_rows),
}


def measure(api: str, hosts: int, seconds: float, backend: Backend) -> dict[str, float]:
    kind, rows = APIS[api]
    target = kind("portcullis", Site(hosts), 1, backend.ports["http"], system.SCRATCH / "run" / "growth")
    with Server(target) as server:
        trial, values = Trial(server, backend, seconds), {}
        for row, value in rows(Growth(target, trial)):
            print(time.strftime("%X"), hosts, row, report.number(value), file=sys.stderr)
            values[row] = value
    if trial.failures:
        raise BenchError(f"{hosts} hosts: {dict(trial.failures)}")
    return values


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("hosts", type=int, nargs="*", default=[100, 10_000, 100_000], help="numbers of hosts")
    parser.add_argument("--seconds", type=float, default=5, help="length of a window")
    parser.add_argument("--api", choices=APIS, default="ingress", help="the objects that define a host")
    options = parser.parse_args()
    if min(options.hosts) < 2 or options.seconds < 1:
        parser.error("at least 2 hosts and 1 second are required")
    resource.setrlimit(resource.RLIMIT_NOFILE, (system.OPEN_FILES, system.OPEN_FILES))
    os.sched_setaffinity(0, system.CORES[1:] or system.CORES)
    with Backend() as backend:
        columns = [measure(options.api, hosts, options.seconds, backend) for hosts in options.hosts]
    print("| Hosts |", *(f"{hosts:,} |" for hosts in options.hosts))
    print("| --- |" + " --: |" * len(columns))
    for row in columns[0]:
        print(f"| {row} |", *(f"{report.number(column[row])} |" for column in columns))


if __name__ == "__main__":
    try:
        main()
    except BenchError as error:
        sys.exit(str(error))
