#!/usr/bin/env python3
"""Measures targets in interleaved rounds and prints the report. Exits with 1 if anything failed for Portcullis."""

import argparse
import os
import re
import resource
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import report
from harness import certificates, system
from harness.loadgen import Backend
from harness.measure import Trial
from harness.results import Results, Sample
from harness.scenarios import SCENARIOS, Scenario, by_start
from harness.server import Server
from harness.system import BenchError
from harness.targets import PEERS, TARGETS


def selection(names: list[str], groups: dict[str, list[str]]) -> Callable[[str], list[str]]:
    def parse(text: str) -> list[str]:
        chosen = {name for word in text.split(",") for name in groups.get(word, [word])}
        if unknown := chosen.difference(names):
            raise argparse.ArgumentTypeError(f"unknown name {min(unknown)!r}, expected {', '.join([*groups, *names])}")
        return [name for name in names if name in chosen]

    return parse


def parse_options() -> argparse.Namespace:
    fast, slow = [s.name for s in SCENARIOS if not s.slow], [s.name for s in SCENARIOS if s.slow]
    targets = selection(list(TARGETS), {"peers": list(PEERS)})
    scenarios = selection(fast + slow, {"fast": fast, "slow": slow})
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--targets", type=targets, default="portcullis,peers", help=", ".join(TARGETS))
    parser.add_argument("--scenarios", type=scenarios, default="fast,slow", help=", ".join(fast + slow))
    parser.add_argument("--rounds", type=int, default=5, help="rounds of the fast scenarios")
    parser.add_argument("--slow-rounds", type=int, default=1, help=f"rounds of {', '.join(slow)}")
    parser.add_argument("--seconds", type=float, default=0.7, help="length of a window")
    parser.add_argument("--workers", type=int, default=1, help="worker threads and cores of the server")
    parser.add_argument("--out", type=Path, default=system.SCRATCH / "results.json", help="file for the raw results")
    options = parser.parse_args()
    if options.workers < 1 or options.seconds <= 0:
        parser.error("--workers and --seconds must be positive")
    return options


def version(name: str) -> str:
    command = [str(system.program(name)), TARGETS[name].version_argument]
    output = subprocess.check_output(command, stderr=subprocess.STDOUT, text=True)
    number = re.search(r"\d+\.\d+\.\d+", output)
    library = re.search(r"OpenSSL \d+\.\d+", output)
    return (number[0] if number else "unknown") + (f" ({library[0]})" if library else "")


def plan(scenarios: list[Scenario], options: argparse.Namespace) -> Iterator[tuple[int, str, list[Scenario]]]:
    """Round, target and scenarios of each server start. Each round starts with another target."""
    for slow, rounds in ((False, options.rounds), (True, options.slow_rounds)):
        for index in range(rounds):
            shift = index % len(options.targets)
            for group in by_start([scenario for scenario in scenarios if scenario.slow == slow]):
                for name in options.targets[shift:] + options.targets[:shift]:
                    if supported := [s for s in group if s.requires in (None, *TARGETS[name].features)]:
                        yield index + 1, name, supported


def run_server(index: int, name: str, group: list[Scenario], backend: Backend, results: Results, out: Path) -> None:
    def record(sample: Sample) -> None:
        results.samples.append(sample)
        results.save(out)
        values = " ".join(map(report.number, sample.values))
        print(
            time.strftime("%X"),
            index,
            f"{name:10} {sample.scenario:16}",
            values,
            sample.failures or "",
            file=sys.stderr,
        )

    site = group[0].site
    folder = system.SCRATCH / "run" / out.stem / name / group[0].name
    try:
        with Server(TARGETS[name](name, site, results.workers, backend.ports[site.backend], folder)) as server:
            for scenario in group:
                trial, values = Trial(server, backend, results.seconds), []
                try:
                    values = scenario.measure(trial)
                except (BenchError, OSError) as error:
                    trial.failures[str(error)] += 1
                record(Sample(name, scenario.name, index, values, dict(trial.failures), trial.windows))
    except BenchError as error:
        for scenario in group:
            record(Sample(name, scenario.name, index, [], {str(error): 1}, []))


def main() -> int:
    options = parse_options()
    scenarios = [scenario for scenario in SCENARIOS if scenario.name in options.scenarios]
    versions = {name: version(name) for name in options.targets}
    results = Results(
        system.describe(), options.workers, options.seconds, versions, {s.name: s.rows for s in scenarios}
    )
    for scenario in scenarios:
        certificates.generate(scenario.site.hosts, scenario.site.rsa)

    signal.signal(signal.SIGTERM, signal.default_int_handler)
    resource.setrlimit(resource.RLIMIT_NOFILE, (system.OPEN_FILES, system.OPEN_FILES))
    os.sched_setaffinity(0, system.CORES[options.workers :] or system.CORES)
    with Backend() as backend:
        for index, name, group in plan(scenarios, options):
            run_server(index, name, group, backend, results, options.out)
    print(report.render(results))
    return any(sample.failures for sample in results.samples if sample.target == "portcullis")


if __name__ == "__main__":
    try:
        sys.exit(main())
    except BenchError as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit("interrupted")
