#!/usr/bin/env python3
"""Measures waiting times on a path with a long round trip. Exits with 1 if anything failed for Portcullis."""

import argparse
import ctypes
import os
import random
import resource
import signal
import subprocess
import sys
import textwrap
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import count
from pathlib import Path

import report
from harness import certificates, system
from harness.results import Results, Sample
from harness.server import Server
from harness.system import BenchError
from harness.target import Site, Target
from harness.targets import PEERS, TARGETS
from run import selection, version

SOURCE = Path(__file__).absolute().parent / "distance"
FOLDER = system.SCRATCH / "distance"
PROGRAM = FOLDER / "distance"
VENV = FOLDER / "venv"

CLONE_NEWNET = 0x4000_0000
SERVER_IP = "10.0.0.1"
BACKEND_PORT = 8080
ROUND_TRIP_MS = 100
MBIT_PER_SECOND = 100
LOSS = 0.01
ROUNDS_FACTOR_WITH_LOSS = 3

PROTOCOLS = {"http1": "HTTP/1.1", "http2": "HTTP/2", "http3": "HTTP/3"}
OPERATIONS = {
    "new": "first byte, new connection",
    "resumed": "first byte, resumed",
    "upload": "upload of {} MiB",
    "download": "download of {} MiB",
    "page": "page of 50 resources",
}
# The operations of first_byte.py.
COMPRESSIONS = {"uncompressed": "first byte, X25519", "brotli": "first byte, X25519, certificate compression"}


@dataclass(frozen=True)
class Row:
    protocol: str
    operation: str
    lossy: bool = False

    @property
    def words(self) -> tuple[str, str, str]:
        return self.protocol, self.operation, "lossy" if self.lossy else "lossless"

    @property
    def name(self) -> str:
        return "-".join(self.words)

    @property
    def mebibytes(self) -> int:
        return 1 if self.lossy else 8

    @property
    def label(self) -> str:
        operation = (OPERATIONS | COMPRESSIONS)[self.operation].format(self.mebibytes)
        return f"{PROTOCOLS[self.protocol]}, {operation}{f', {LOSS * 100:g} % loss' if self.lossy else ''}, ms"

    @property
    def concurrency(self) -> int:
        """Paths in use at the same time. With loss, each is slower and takes less CPU time."""
        return 14 if self.lossy else 4


ROWS = [
    *(Row(protocol, name, lossy) for lossy in (False, True) for protocol in PROTOCOLS for name in OPERATIONS),
    *(Row("http3", name) for name in COMPRESSIONS),
]


def parse_options() -> argparse.Namespace:
    groups = {word: [row.name for row in ROWS if word in row.words] for row in ROWS for word in row.words}
    rows = selection([row.name for row in ROWS], groups)
    targets = selection(list(TARGETS), {"peers": list(PEERS)})
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--targets", type=targets, default="portcullis,peers", help=", ".join(TARGETS))
    parser.add_argument(
        "--rows", type=rows, default="lossless,lossy", help=f"{', '.join(groups)}, or one such as {ROWS[0].name}"
    )
    parser.add_argument("--rounds", type=int, default=3, help=f"{ROUNDS_FACTOR_WITH_LOSS} times as many with loss")
    parser.add_argument("--out", type=Path, default=FOLDER / "results.json", help="file for the raw results")
    return parser.parse_args()


def install_clients() -> None:
    requirements = SOURCE.parent.parent / "tests/clients/python/requirements.txt"
    subprocess.run(["go", "build", "-C", SOURCE, "-o", PROGRAM, "."], check=True)
    if not VENV.exists():
        subprocess.run([sys.executable, "-m", "venv", VENV], check=True)
    pip = [str(VENV / "bin/pip"), "install", "--quiet", "--disable-pip-version-check"]
    subprocess.run([*pip, "--constraint", requirements, "curl_cffi"], check=True)


def enter_network_namespace() -> None:
    """The namespace has no name, so the kernel removes it with its last process."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        raise BenchError(f"cannot create a network namespace, which requires root: {os.strerror(ctypes.get_errno())}")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    subprocess.run(["ip", "address", "add", SERVER_IP, "dev", "lo"], check=True)


def measure(row: Row, name: str, target: Target, round_number: int, path_index: int) -> Sample:
    host = target.certificates[0].host
    flags = {
        "server": target.address,
        "server-pid": os.getpid(),
        "host": host,
        "protocol": row.protocol,
        "size": row.mebibytes << 20,
        "index": path_index,
        "round-trip": f"{ROUND_TRIP_MS}ms",
        "rate": MBIT_PER_SECOND,
        "loss": LOSS if row.lossy else 0,
        "seed": round_number,
    }
    command = ["unshare", "--net", str(PROGRAM), *(f"-{flag}={value}" for flag, value in flags.items())]
    if row.operation in COMPRESSIONS:
        command += ["exec", f"{VENV}/bin/python", f"{SOURCE}/first_byte.py", host, SERVER_IP, str(target.port)]
    client = subprocess.run([*command, row.operation], check=False, capture_output=True, text=True)
    if client.returncode != 0:
        reason = client.stderr.strip().rpartition("\n")[2] or f"exit code {client.returncode}"
        return Sample(name, row.name, round_number, [], {reason: 1}, [])
    return Sample(name, row.name, round_number, [float(client.stdout)], {}, [])


def run(row: Row, targets: dict[str, Target], rounds: int, path_indexes: Iterator[int]) -> list[Sample]:
    names = [name for name, target in targets.items() if row.protocol != "http3" or target.site.http3]
    if row.operation == "brotli":
        # Portcullis compresses a chain after the first handshake that offers compression.
        for name in names:
            measure(row, name, targets[name], 0, next(path_indexes))
    with ThreadPoolExecutor(row.concurrency) as pool:
        pending = [
            pool.submit(measure, row, name, targets[name], number, next(path_indexes))
            for number in range(1, rounds * (ROUNDS_FACTOR_WITH_LOSS if row.lossy else 1) + 1)
            for name in random.sample(names, len(names))
        ]
        try:
            return [sample.result() for sample in pending]
        finally:
            pool.shutdown(cancel_futures=True)


def method(results: Results, rounds: int) -> str:
    congestion_control = Path("/proc/sys/net/ipv4/tcp_congestion_control").read_text().strip()
    versions = ", ".join(f"{target} {number}" for target, number in results.versions.items())
    return (
        f"Machine: {results.machine}. Path: {ROUND_TRIP_MS} ms, {MBIT_PER_SECOND} Mbit/s. TCP: {congestion_control}. "
        f"Rounds: {rounds} ({rounds * ROUNDS_FACTOR_WITH_LOSS} with loss). Versions: {versions}."
    )


def main() -> int:
    options = parse_options()
    rows = [row for row in ROWS if row.name in options.rows]
    versions = {name: version(name) for name in options.targets}
    results = Results(system.describe(), 1, 0, versions, {row.name: [row.label] for row in rows})
    certificate = certificates.long_chain(FOLDER / "certificate")
    install_clients()

    signal.signal(signal.SIGTERM, signal.default_int_handler)
    resource.setrlimit(resource.RLIMIT_NOFILE, (system.OPEN_FILES, system.OPEN_FILES))
    enter_network_namespace()
    with ExitStack() as stack:
        backend = stack.enter_context(subprocess.Popen([PROGRAM, f"-server=127.0.0.1:{BACKEND_PORT}", "backend"]))
        stack.callback(backend.terminate)
        targets = {}
        for name in options.targets:
            site = Site(http3="http3" in TARGETS[name].features, ip=SERVER_IP, certificate=certificate)
            targets[name] = TARGETS[name](name, site, 1, BACKEND_PORT, FOLDER / "run" / name)
            stack.enter_context(Server(targets[name]))
        path_indexes = count(1)
        for row in rows:
            print(time.strftime("%X"), row.name, file=sys.stderr)
            results.samples += run(row, targets, options.rounds, path_indexes)
            results.save(options.out)
        footer = textwrap.fill(method(results, options.rounds), 119)
        print(report.markdown(results), footer, report.failures(results), sep="\n\n")
    return any(sample.failures for sample in results.samples if sample.target == "portcullis")


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (BenchError, subprocess.CalledProcessError) as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit("interrupted")
