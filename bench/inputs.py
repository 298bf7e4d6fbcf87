#!/usr/bin/env python3
"""Measures CPU time and peak memory for each kind of input: at its usual size, at ten times that, and at the worst
size up to 1.5 MB. Prints a Markdown table."""

import argparse
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from harness import system
from harness.inputs import KINDS, SETTINGS, config_map
from harness.system import BenchError

LARGEST_OBJECT = 1_500_000
MEMORY_CAP = 2 << 30
REFUSAL = re.compile(rb"TooComplex|TooLarge|TooMany|OverBudget")
ADMIN_LISTS = ["overview", "verdicts", "problems", "hosts", "host?name=h0.test", "certificates", "diagnostics"]
COMMANDS = {
    "check": "check new --settings settings.json",
    "migrate": "migrate new",
    "convert": "migrate new --to gateway-api",
    "diff": "diff old new",
    "policy": "policy explain --file new --workload a/p --labels app=x",
    "serve": "serve --settings settings.json --manifests new --state-dir state --bind-address 127.0.0.1 --workers 1",
}


@dataclass(frozen=True)
class Cost:
    n: int
    seconds: float
    mebibytes: float
    is_refused: bool
    is_killed: bool

    def cells(self) -> str:
        over = "over " if self.is_killed else ""
        return f"{self.n:,} | {over}{self.seconds * 1000:,.0f} | {over}{self.mebibytes:,.0f}"


def write(index: int, n: int, folder: Path) -> None:
    for name, size in [("old", 1), ("new", n)]:
        (folder / name).mkdir(exist_ok=True)
        (folder / name / "input.yaml").write_text(KINDS[index].text(size))
        (folder / name / "headers.json").write_text(json.dumps(config_map("all", {})))


def largest(index: int) -> int:
    """The size at which the input has almost `LARGEST_OBJECT` bytes."""
    low, high = KINDS[index].usual, KINDS[index].usual * 2
    while len(KINDS[index].text(high)) <= LARGEST_OBJECT:
        low, high = high, high * 2
    while high - low > max(1, low // 20):
        middle = (low + high) // 2
        low, high = (middle, high) if len(KINDS[index].text(middle)) <= LARGEST_OBJECT else (low, middle)
    return low


def admin_status(port: int, path: str) -> int | None:
    connection = HTTPConnection("127.0.0.1", port, timeout=60)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        while response.read(1 << 16):
            pass
        return response.status
    except (OSError, HTTPException):
        return None
    finally:
        connection.close()


class Runner:
    def __init__(self, options: argparse.Namespace, folder: Path, generator: ProcessPoolExecutor) -> None:
        """A child inherits the peak memory of this process, so `generator` builds the inputs."""
        self.program, self.command, self.seconds = options.program.absolute(), options.command, options.seconds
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
            seconds, kibibytes, is_killed = run(arguments, output.fileno())
        with log.open("rb") as lines:
            is_refused = any(REFUSAL.search(line) for line in iter(lambda: lines.readline(1 << 16), b""))
        return Cost(n, seconds, kibibytes / 1024, is_refused, is_killed)

    def start(self, arguments: list[str], output: int) -> subprocess.Popen[bytes]:
        limits = ["prlimit", f"--data={MEMORY_CAP}", f"--cpu={self.seconds}", "--core=0"]
        command = [*limits, str(self.program), *arguments]
        return subprocess.Popen(command, cwd=self.folder, stdout=output, stderr=output, start_new_session=True)

    def run(self, arguments: list[str], output: int) -> tuple[float, int, bool]:
        process = self.start(arguments, output)
        _, status, used = os.wait4(process.pid, 0)
        return used.ru_utime + used.ru_stime, used.ru_maxrss, os.WIFSIGNALED(status)

    def serve(self, arguments: list[str], output: int) -> tuple[float, int, bool]:
        """Starts the gateway, has it compile all hosts again, and reads the lists of its admin API."""
        ports = dict(zip(["http", "https", "admin"], system.free_ports(3), strict=True))
        process = self.start(arguments + [f"--{name}-port={port}" for name, port in ports.items()], output)
        try:
            while admin_status(ports["admin"], "/readyz") != 200:
                if process.poll() is not None:
                    return self.seconds, 0, True
                if system.cpu_seconds(system.session(process.pid)) > self.seconds:
                    break
                time.sleep(0.1)
            (self.folder / "new" / "headers.json").write_text(json.dumps(config_map("all", {"x-all": "1"})))
            self.wait_until_idle(process.pid)
            statuses = [admin_status(ports["admin"], f"/api/v1/{name}") for name in ADMIN_LISTS]
            pids = system.session(process.pid)
            peaks = (re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text()) for pid in pids)
            seconds, peak = system.cpu_seconds(pids), max(int(it) for found in peaks for it in found)
            return seconds, peak, None in statuses or seconds > self.seconds
        finally:
            with suppress(ProcessLookupError):
                for pid in system.session(process.pid):
                    os.kill(pid, signal.SIGKILL)
            process.wait()
            shutil.rmtree(self.folder / "state", ignore_errors=True)

    def wait_until_idle(self, leader: int) -> None:
        before, now = -1.0, system.cpu_seconds(system.session(leader))
        while before + 0.01 < now < self.seconds:
            time.sleep(0.5)
            before, now = now, system.cpu_seconds(system.session(leader))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("kinds", nargs="?", default="", help="regular expression that selects kinds by name")
    parser.add_argument("--program", type=Path, help="default: $BENCH_PORTCULLIS")
    parser.add_argument("--command", choices=COMMANDS, default="check")
    parser.add_argument("--seconds", type=int, default=10, help="CPU time after which a run is killed")
    options = parser.parse_args()
    options.program = options.program or system.program("portcullis")
    print("| Input | usual n | ms | MiB | 10 × n | ms | MiB | worst n | ms | MiB | refused at n |")
    print("| --- |" + " --: |" * 10)
    with tempfile.TemporaryDirectory() as folder, ProcessPoolExecutor(1) as generator:
        runner = Runner(options, Path(folder), generator)
        for index, kind in enumerate(KINDS):
            if not re.search(options.kinds, kind.name) or (kind.opens_ports and options.command == "serve"):
                continue
            costs = runner.row(index)
            # Relative to the goal of 1 s and 128 MiB.
            worst = max(costs, key=lambda cost: max(cost.seconds, cost.mebibytes / 128))
            refused = min((cost.n for cost in costs if cost.is_refused), default=None)
            cells = [kind.name, *(cost.cells() for cost in [*costs[:2], worst]), f"{refused:,}" if refused else "–"]
            print("|", " | ".join(cells), "|", flush=True)


if __name__ == "__main__":
    try:
        main()
    except BenchError as error:
        sys.exit(str(error))
