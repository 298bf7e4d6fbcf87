"""What hosts leave behind that come and go, each with new names. The resources of Portcullis must level off."""

import os
import re
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from .. import system
from ..gateway import Gateway
from ..limits import Report
from ..system import BenchError
from .tenants import Tenants, backend

AT_A_TIME = 100
SAMPLES = 20
# With fewer, bounded histories still fill after the first quarter, and look like leaks.
MIN_HOSTS = 2000
# The grace period of Secrets ends, and the files of the last hosts are deleted.
SETTLE_SECONDS = 3


def memory_kib(gateway: Gateway) -> int:
    """Without the pages of the program's file, which the kernel loads and drops at will."""
    total = 0
    for pid in gateway.pids():
        status = Path(f"/proc/{pid}/status").read_text()
        total += sum(map(int, re.findall(r"(?:RssAnon|RssShmem|VmSwap):\s+(\d+)", status)))
    return total


def descriptors(gateway: Gateway) -> list[str]:
    """The kernel's description of each open file."""
    found = []
    for pid in gateway.pids():
        for path in Path(f"/proc/{pid}/fdinfo").iterdir():
            with suppress(FileNotFoundError):
                found.append(path.read_text())
    return found


def series(gateway: Gateway) -> list[str]:
    return [line for line in gateway.admin("/metrics").splitlines() if not line.startswith("#")]


def state_sizes(gateway: Gateway) -> list[int]:
    """The size of each file in the state directory, and 0 for each folder."""
    sizes = []
    for folder, _, files in os.walk(gateway.target.folder / "state"):
        sizes.append(0)
        for name in files:
            with suppress(FileNotFoundError):
                sizes.append(Path(folder, name).stat().st_size)
    return sizes


@dataclass(frozen=True)
class Resource:
    name: str
    measure: Callable[[Gateway], int]
    # The growth that counts as noise. It is the same for each length of a run, so a longer one finds smaller leaks.
    tolerance: int


RESOURCES = [
    Resource("memory, KiB", memory_kib, 3072),
    Resource("descriptors", lambda gateway: len(descriptors(gateway)), 4),
    Resource("inotify watches", lambda gateway: "".join(descriptors(gateway)).count("inotify wd:"), 4),
    Resource("metric series", lambda gateway: len(series(gateway)), 4),
    Resource("files and folders in the state", lambda gateway: len(state_sizes(gateway)), 4),
    Resource("bytes in the state", lambda gateway: sum(state_sizes(gateway)), 4096),
]
Sample = dict[Resource, int]


class Churn:
    def __init__(self, tenants: Tenants, gateway: Gateway) -> None:
        self.tenants = tenants
        self.gateway = gateway
        self.processes = set(gateway.pids())

    def come_and_go(self, numbers: range) -> Sample:
        """Measures when all have gone again, so that the result is what they left behind."""
        for first in numbers[::AT_A_TIME]:
            group = range(first, min(first + AT_A_TIME, numbers.stop))
            self.tenants.replace(group)
            for number in group:
                self.visit(number)

        last = numbers[-1]
        self.gateway.wait("the series of a policy", lambda: self.has_policy_series(last))
        self.tenants.replace(range(0))
        self.gateway.wait("the removal of a host", lambda: not self.is_served(last))
        self.gateway.wait("the removal of a Secret of the CA", lambda: not self.tenants.has_workload_certificate(last))
        time.sleep(SETTLE_SECONDS)

        if set(self.gateway.pids()) != self.processes:
            raise BenchError(f"a restart would hide a leak, see {self.gateway.log}")
        return {resource: resource.measure(self.gateway) for resource in RESOURCES}

    def visit(self, number: int) -> None:
        self.gateway.wait(
            f"the workload certificate of tenant {number}", lambda: self.tenants.has_workload_certificate(number)
        )
        self.gateway.wait(f"the host of tenant {number}", lambda: self.is_served(number))

    def is_served(self, number: int) -> bool:
        host = self.tenants.host(number)
        return self.gateway.probe(host) == (200, self.tenants.issuer.leaf(host))

    def has_policy_series(self, number: int) -> bool:
        return f'policy="{self.tenants.name(number)}"' in "".join(series(self.gateway))


def measure(report: Report, hosts: int) -> None:
    samples = []
    step = hosts // SAMPLES
    with backend() as port:
        tenants = Tenants(port, system.SCRATCH / "run" / "churn")
        with Gateway(tenants) as gateway:
            churn = Churn(tenants, gateway)
            for first in range(0, SAMPLES * step, step):
                samples.append(churn.come_and_go(range(first, first + step)))
                values = "; ".join(f"{resource.name}: {value}" for resource, value in samples[-1].items())
                print(time.strftime("%X"), f"{first + step} hosts; {values}", file=sys.stderr)

    # Bounded histories fill during the first quarter.
    quarter = SAMPLES // 4
    for resource in RESOURCES:
        early = median(sample[resource] for sample in samples[quarter : 2 * quarter])
        late = median(sample[resource] for sample in samples[-quarter:])
        report.line(f"growth of {resource.name}", late - early, limit=resource.tolerance)
