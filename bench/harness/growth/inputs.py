"""Time and peak memory for each kind of input: at its usual size, at ten times that, and at the worst size up to
1.5 MB."""

import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from .. import system
from ..gateway import status_of
from ..objects import config_map, ingress, path, rule
from .kinds import KINDS, SETTINGS

LARGEST_OBJECT = 1_500_000
# A run is killed at these.
MEMORY_CAP = 2 << 30
CPU_CAP_SECONDS = 10
REFUSAL = re.compile(rb"TooComplex|TooLarge|TooMany|OverBudget")
ADMIN_LISTS = ["overview", "verdicts", "problems", "hosts", "host?name=h0.test", "certificates", "diagnostics"]
COMMANDS = {
    "check": "check new --settings settings.json",
    "migrate": "migrate new",
    "convert": "migrate new --to gateway-api",
    "diff": "diff old new",
    "policy": "policy explain --file new --workload a/p --labels app=x",
    "serve": "serve --settings settings.json --manifests served --state-dir state --bind-address 127.0.0.1 --workers 1",
}


@dataclass(frozen=True, order=True)
class Duration:
    """In seconds."""

    cpu: float
    wall: float


@dataclass(frozen=True)
class Cost:
    n: int
    duration: Duration
    mebibytes: float
    is_refused: bool
    is_killed: bool

    def cells(self) -> str:
        over = "over " if self.is_killed else ""
        return f"{self.n:,} | {over}{self.duration.cpu * 1000:,.0f} | {over}{self.mebibytes:,.0f}"


def write(index: int, n: int, folder: Path) -> None:
    for name, size in [("old", 1), ("new", n)]:
        (folder / name).mkdir(exist_ok=True)
        (folder / name / "input.yaml").write_text(KINDS[index].text(size))
        (folder / name / "headers.json").write_text(json.dumps(config_map("all", {"x-all": "1"})))
    (folder / "edited.yaml").unlink(missing_ok=True)
    if edit := KINDS[index].edit:
        (folder / "edited.yaml").write_text(KINDS[index].text(n).replace(*edit, 1))


def largest(index: int) -> int:
    """The size at which the input has almost `LARGEST_OBJECT` bytes."""
    low, high = KINDS[index].usual, KINDS[index].usual * 2
    while len(KINDS[index].text(high)) <= LARGEST_OBJECT:
        low, high = high, high * 2
    while high - low > max(1, low // 20):
        middle = (low + high) // 2
        low, high = (middle, high) if len(KINDS[index].text(middle)) <= LARGEST_OBJECT else (low, middle)
    return low


@dataclass(frozen=True)
class CappedGateway:
    """A gateway that an input may kill, which is a result instead of an error."""

    supervisor: subprocess.Popen[bytes]
    admin_port: int
    manifests: Path

    def pids(self) -> list[int]:
        return system.descendants(self.supervisor.pid)

    def add(self, file: Path, name: str) -> Duration:
        """Adds a file as `name`, then an Ingress of another namespace. Returns the time until that is served."""
        host = f"after-{file.stem}.example"
        other = file.with_name("other")
        other.write_text(json.dumps(ingress([rule([path("/")], host)], name=file.stem, namespace="other")))
        start = self.now()
        file.rename(self.manifests / name)
        other.rename(self.manifests / f"{host}.json")
        return self.wait_for(f"/api/v1/host?name={host}", start=start)

    def wait_for(self, target: str, statuses: tuple[int, ...] = (200,), start: Duration | None = None) -> Duration:
        start = start or self.now()
        while True:
            is_done, now = status_of(self.admin_port, target) in statuses, self.now()
            if is_done:
                return Duration(now.cpu - start.cpu, now.wall - start.wall)
            if now.cpu > CPU_CAP_SECONDS or now.wall - start.wall > 60 or self.supervisor.poll() is not None:
                raise TimeoutError
            time.sleep(0.02)

    def now(self) -> Duration:
        return Duration(system.cpu_seconds(self.pids()), time.monotonic())


class Runner:
    def __init__(self, command: str, folder: Path, generator: ProcessPoolExecutor) -> None:
        """A child inherits the peak memory of this process, so `generator` builds the inputs."""
        self.program, self.command = system.program("portcullis"), command
        self.folder, self.generator = folder, generator
        (folder / "settings.json").write_text(json.dumps(SETTINGS))

    def row(self, index: int) -> list[Cost]:
        usual, high = KINDS[index].usual, self.generator.submit(largest, index).result()
        costs = [self.measure(index, n) for n in [usual, 10 * usual, high]]
        # The most expensive input may be the largest one that is not refused.
        low = max((cost.n for cost in costs if not cost.is_refused), default=high)
        while high > low * 1.2 + 1:
            costs.append(self.measure(index, round((low * high) ** 0.5)))
            low, high = (low, costs[-1].n) if costs[-1].is_refused else (costs[-1].n, high)
        return costs

    def measure(self, index: int, n: int) -> Cost:
        self.generator.submit(write, index, n, self.folder).result()
        arguments, log = COMMANDS[self.command].split(), self.folder / "log"
        with log.open("wb") as output:
            run = self.serve if self.command == "serve" else self.run
            duration, kibibytes, is_killed = run(arguments, output.fileno())
        with log.open("rb") as lines:
            is_refused = any(REFUSAL.search(line) for line in iter(lambda: lines.readline(1 << 16), b""))
        return Cost(n, duration, kibibytes / 1024, is_refused, is_killed)

    def start(self, arguments: list[str], output: int) -> subprocess.Popen[bytes]:
        limits = ["prlimit", f"--data={MEMORY_CAP}", f"--cpu={CPU_CAP_SECONDS}", "--core=0"]
        command = [*limits, str(self.program), *arguments]
        return subprocess.Popen(command, cwd=self.folder, stdout=output, stderr=output, process_group=0)

    def run(self, arguments: list[str], output: int) -> tuple[Duration, int, bool]:
        start = time.monotonic()
        _, status, used = os.wait4(self.start(arguments, output).pid, 0)
        return Duration(used.ru_utime + used.ru_stime, time.monotonic() - start), used.ru_maxrss, os.WIFSIGNALED(status)

    def serve(self, arguments: list[str], output: int) -> tuple[Duration, int, bool]:
        """Adds the input to a running gateway, has it compile all hosts again, and reads the lists of its admin API.
        The duration is that of the longest of these steps."""
        ports = dict(zip(["http", "https", "admin"], system.free_ports(3), strict=True))
        (self.folder / "served").mkdir()
        process = self.start(arguments + [f"--{name}-port={port}" for name, port in ports.items()], output)
        gateway = CappedGateway(process, ports["admin"], self.folder / "served")
        try:
            gateway.wait_for("/readyz")
            steps = [gateway.add(self.folder / "new" / name, name) for name in ["input.yaml", "headers.json"]]
            if (edited := self.folder / "edited.yaml").exists():
                steps.append(gateway.add(edited, "input.yaml"))
            steps += [gateway.wait_for(f"/api/v1/{name}", (200, 404)) for name in ADMIN_LISTS]
            return max(steps), system.peak_kib(gateway.pids()), False
        except TimeoutError:
            return Duration(CPU_CAP_SECONDS, CPU_CAP_SECONDS), system.peak_kib(gateway.pids()), True
        finally:
            for pid in gateway.pids():
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            process.wait()
            for name in ["state", "served"]:
                shutil.rmtree(self.folder / name, ignore_errors=True)


def measure(kinds: str, command: str) -> None:
    """Prints a Markdown table of the kinds whose names match."""
    print("| Input | usual n | ms | MiB | 10 × n | ms | MiB | worst n | ms | MiB | wall ms | refused at n |")
    print("| --- |" + " --: |" * 11)
    with tempfile.TemporaryDirectory() as folder, ProcessPoolExecutor(1) as generator:
        runner = Runner(command, Path(folder), generator)
        for index, kind in enumerate(KINDS):
            if not re.search(kinds, kind.name) or (kind.opens_ports and command == "serve"):
                continue
            costs = runner.row(index)
            # Relative to the goal of 1 s and 128 MiB.
            worst = max(costs, key=lambda cost: max(cost.duration.cpu, cost.mebibytes / 128))
            refused = min((cost.n for cost in costs if cost.is_refused), default=None)
            cells = [kind.name, *(cost.cells() for cost in [*costs[:2], worst]), f"{worst.duration.wall * 1000:,.0f}"]
            cells.append(f"{refused:,}" if refused else "–")
            print("|", " | ".join(cells), "|", flush=True)
