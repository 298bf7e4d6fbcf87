#!/usr/bin/env python3
"""Lets hosts come and go, each with new names. Exits with 1 unless the resources of Portcullis level off."""

import argparse
import os
import re
import sys
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from statistics import median

from harness import system
from harness.server import Server
from harness.system import BenchError
from harness.tenants import Tenants, backend

AT_A_TIME = 100
SAMPLES = 20
TIMEOUT_SECONDS = 300
# The grace period of Secrets ends, and the files of the last hosts are deleted.
SETTLE_SECONDS = 3


def memory_kib(server: Server) -> int:
    """Without the pages of the program's file, which the kernel loads and drops at will."""
    total = 0
    for pid in system.session(server.process.pid):
        status = Path(f"/proc/{pid}/status").read_text()
        total += sum(map(int, re.findall(r"(?:RssAnon|RssShmem|VmSwap):\s+(\d+)", status)))
    return total


def descriptors(server: Server) -> list[str]:
    """The kernel's description of each open file."""
    found = []
    for pid in system.session(server.process.pid):
        for path in Path(f"/proc/{pid}/fdinfo").iterdir():
            with suppress(FileNotFoundError):
                found.append(path.read_text())
    return found


def series(server: Server) -> list[str]:
    with closing(HTTPConnection("127.0.0.1", server.target.admin_port, timeout=TIMEOUT_SECONDS)) as admin:
        admin.request("GET", "/metrics")
        response = admin.getresponse()
        if response.status != 200:
            raise BenchError(f"/metrics answers with {response.status}")
        return [line for line in response.read().decode().splitlines() if not line.startswith("#")]


def state_sizes(server: Server) -> list[int]:
    """The size of each file in the state directory, and 0 for each folder."""
    sizes = []
    for folder, _, files in os.walk(server.target.folder / "state"):
        sizes.append(0)
        for name in files:
            with suppress(FileNotFoundError):
                sizes.append(Path(folder, name).stat().st_size)
    return sizes


@dataclass(frozen=True)
class Resource:
    name: str
    measure: Callable[[Server], int]
    # The growth that counts as noise. It is the same for each length of a run, so a longer one finds smaller leaks.
    tolerance: int


RESOURCES = [
    Resource("Memory, KiB", memory_kib, 3072),
    Resource("Descriptors", lambda server: len(descriptors(server)), 4),
    Resource("inotify watches", lambda server: "".join(descriptors(server)).count("inotify wd:"), 4),
    Resource("Metric series", lambda server: len(series(server)), 4),
    Resource("State, files and folders", lambda server: len(state_sizes(server)), 4),
    Resource("State, bytes", lambda server: sum(state_sizes(server)), 4096),
]
Sample = dict[Resource, int]


class Churn:
    def __init__(self, tenants: Tenants, server: Server) -> None:
        self.tenants = tenants
        self.server = server
        self.processes = set(system.session(server.process.pid))

    def come_and_go(self, numbers: range) -> Sample:
        """Measures when all have gone again, so that the result is what they left behind."""
        for first in numbers[::AT_A_TIME]:
            group = range(first, first + AT_A_TIME)
            self.tenants.replace(group)
            for number in group:
                self.visit(number)

        last = numbers[-1]
        self.wait("the series of a policy", lambda: self.has_policy_series(last))
        self.tenants.replace(range(0))
        self.wait("the removal of a host", lambda: not self.is_served(last))
        self.wait("the removal of a Secret of the CA", lambda: not self.tenants.has_workload_certificate(last))
        time.sleep(SETTLE_SECONDS)

        if set(system.session(self.server.process.pid)) != self.processes:
            raise BenchError(f"a restart would hide a leak, see {self.server.log}")
        return {resource: resource.measure(self.server) for resource in RESOURCES}

    def visit(self, number: int) -> None:
        self.wait(f"the workload certificate of tenant {number}", lambda: self.tenants.has_workload_certificate(number))
        self.wait(f"the host of tenant {number}", lambda: self.is_served(number))

    def is_served(self, number: int) -> bool:
        host = self.tenants.host(number)
        return self.server.probe(host) == (200, self.tenants.issuer.leaf(host))

    def has_policy_series(self, number: int) -> bool:
        return f'policy="{self.tenants.name(number)}"' in "".join(series(self.server))

    def wait(self, what: str, is_done: Callable[[], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not is_done():
            if time.monotonic() > deadline or self.server.process.poll() is not None:
                raise BenchError(f"gave up waiting for {what}, see {self.server.log}")
            time.sleep(0.05)


def measure(hosts: int) -> list[Sample]:
    samples = []
    step = hosts // SAMPLES
    with backend() as port:
        tenants = Tenants(port, system.SCRATCH / "run" / "churn")
        with Server(tenants) as server:
            churn = Churn(tenants, server)
            for first in range(0, hosts, step):
                samples.append(churn.come_and_go(range(first, first + step)))
                values = "; ".join(f"{resource.name}: {value}" for resource, value in samples[-1].items())
                print(time.strftime("%X"), f"{first + step} hosts; {values}", file=sys.stderr)
    return samples


def compare(samples: list[Sample]) -> list[str]:
    """Prints the table, and returns what has grown. Bounded histories fill during the first quarter."""
    quarter = len(samples) // 4
    grown = []
    print("| | second quarter | last quarter | tolerance |")
    print("| --- | --: | --: | --: |")
    for resource in RESOURCES:
        early = median(sample[resource] for sample in samples[quarter : 2 * quarter])
        late = median(sample[resource] for sample in samples[-quarter:])
        print(f"| {resource.name} | {early:,} | {late:,} | {resource.tolerance:,} |")
        if late - early > resource.tolerance:
            grown.append(resource.name)
    return grown


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("hosts", type=int, nargs="?", default=100_000, help="number of hosts in the whole run")
    hosts = parser.parse_args().hosts
    if not 0 < hosts <= 10_000_000 or hosts % (SAMPLES * AT_A_TIME):
        parser.error(f"the number of hosts must be a multiple of {SAMPLES * AT_A_TIME}, up to ten million")

    if grown := compare(measure(hosts)):
        raise BenchError(f"these do not level off: {'; '.join(grown)}")


if __name__ == "__main__":
    try:
        main()
    except BenchError as error:
        sys.exit(str(error))
