#!/usr/bin/env python3
"""Measures targets in interleaved rounds and prints the report. Exits with 1 if anything failed for Portcullis."""

import argparse
import os
import random
import re
import resource
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Generator
from contextlib import ExitStack, closing
from pathlib import Path

import report
from harness import certificates, system
from harness.loadgen import Backend
from harness.measure import Trial
from harness.results import Results, Sample
from harness.scenarios import SCENARIOS, Scenario, many_endpoints
from harness.server import Server
from harness.system import BenchError
from harness.targets import PEERS, TARGETS

SLOW_WINDOW_SECONDS = 0.7
# Rootless podman 4 gives a build this hard limit, so the PGO training must work with it.
MIN_OPEN_FILES = 1024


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
    parser.add_argument("--rounds", type=int, default=31, help="rounds of the fast scenarios")
    parser.add_argument("--slow-rounds", type=int, default=1, help=f"rounds of {', '.join(slow)}")
    parser.add_argument("--seconds", type=float, default=0.1, help="length of a window in the fast scenarios")
    parser.add_argument("--workers", type=int, default=1, help="worker threads and cores of the server")
    parser.add_argument("--shrink", action="store_true", help="use fewer endpoints if the file limit requires it")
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


def samples(
    name: str, scenario: Scenario, rounds: range, backend: Backend, options: argparse.Namespace
) -> Generator[Sample, None, None]:
    """Starts the server and measures one round in each step. A sample without values is the last."""
    site, folder = scenario.site, system.SCRATCH / "run" / options.out.stem / name / scenario.name
    index = rounds.start
    try:
        with Server(TARGETS[name](name, site, options.workers, backend.ports[site.backend_listener], folder)) as server:
            trial = Trial(server, backend, SLOW_WINDOW_SECONDS if scenario.slow else options.seconds)
            with closing(scenario.measure(trial)) as measurement:
                for index in rounds:
                    values = next(measurement)
                    yield Sample(name, scenario.name, index, values, dict(trial.failures), trial.windows)
                    trial.windows = []
                    trial.failures.clear()
    except (BenchError, OSError) as error:
        yield Sample(name, scenario.name, index, [], {str(error): 1}, [])


def run(scenario: Scenario, backend: Backend, options: argparse.Namespace) -> list[Sample]:
    required = scenario.requires or scenario.site.option
    names = [name for name in options.targets if required in (None, *TARGETS[name].features)]
    taken: list[Sample] = []
    if scenario.slow:
        for index in range(1, options.slow_rounds + 1):
            for name in names:
                taken += samples(name, scenario, range(index, index + 1), backend, options)
        return taken
    rounds = range(1, options.rounds + 1)
    with ExitStack() as stack:
        servers = [stack.enter_context(closing(samples(name, scenario, rounds, backend, options))) for name in names]
        while turns := [sample for server in servers if (sample := next(server, None))]:
            taken += turns
            random.shuffle(servers)
    return taken


def require_open_files(count: int, purpose: str) -> None:
    if system.OPEN_FILES < count:
        raise BenchError(
            f"{purpose} requires {count:,} open files, but the hard limit is {system.OPEN_FILES:,}: "
            f"raise it, in a container with --ulimit nofile={count}:{count}"
        )


def fit_file_limit(scenario: Scenario, options: argparse.Namespace) -> Scenario:
    # For each endpoint, the backend has a listener, a connection from each server, and room for two more.
    files_per_endpoint = 3 + len(options.targets)
    possible = system.OPEN_FILES // files_per_endpoint
    if options.shrink and scenario.site.endpoints > possible:
        return many_endpoints(possible)

    require_open_files(scenario.site.endpoints * files_per_endpoint, f"the {scenario.name} scenario")
    return scenario


def prepare(options: argparse.Namespace) -> list[Scenario]:
    """Returns the selected scenarios. Generates their certificates, and sets this process's file limit and cores."""
    require_open_files(MIN_OPEN_FILES, "the benchmark")
    scenarios = [fit_file_limit(scenario, options) for scenario in SCENARIOS if scenario.name in options.scenarios]
    for scenario in scenarios:
        certificates.generate(scenario.site.hosts, scenario.site.key)

    resource.setrlimit(resource.RLIMIT_NOFILE, (system.OPEN_FILES, system.OPEN_FILES))
    os.sched_setaffinity(0, system.CORES[options.workers :] or system.CORES)
    return scenarios


def main() -> int:
    options = parse_options()
    versions = {name: version(name) for name in options.targets}
    scenarios = prepare(options)
    results = Results(
        system.describe(), options.workers, options.seconds, versions, {s.name: s.rows for s in scenarios}
    )

    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with Backend(max(scenario.site.endpoints for scenario in scenarios)) as backend:
        for scenario in scenarios:
            print(time.strftime("%X"), scenario.name, file=sys.stderr)
            results.samples += run(scenario, backend, options)
            results.save(options.out)
    print(report.render(results))
    return any(sample.failures for sample in results.samples if sample.target in ("portcullis", "release"))


if __name__ == "__main__":
    try:
        sys.exit(main())
    except BenchError as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit("interrupted")
