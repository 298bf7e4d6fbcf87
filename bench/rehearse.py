#!/usr/bin/env python3
"""Tries what the PGO training requires of this machine, with the backend in place of a compiled gateway."""

import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager

import run
from harness import system
from harness.loadgen import ENDPOINTS, Backend, Clients, Load
from harness.system import BenchError


@contextmanager
def attempt(action: str) -> Iterator[None]:
    try:
        yield
    except (BenchError, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"error: cannot {action}: {error}")


def send_requests(backend: Backend) -> None:
    def cpu_seconds() -> float:
        return system.cpu_seconds([backend.process.pid])

    with Clients(Load("http1"), backend.ports["tls"], cpu_seconds, backend) as clients:
        window = clients.window(lambda: time.sleep(0.2))
    if window.failures:
        raise BenchError(", ".join(window.failures))


def main() -> None:
    """Takes the arguments of run.py."""
    options = run.parse_options()
    with attempt("prepare the scenarios"):
        scenarios = run.prepare(options)
        system.describe()

    with attempt("pin a process to a core"):
        subprocess.run(["taskset", "--cpu-list", str(system.CORES[0]), "true"], check=True)

    endpoints = max(scenario.site.endpoints for scenario in scenarios)
    with attempt("send requests over loopback"), Backend(endpoints) as backend:
        for address in ENDPOINTS[:endpoints]:
            socket.create_connection((address, backend.ports["http"]), timeout=10).close()
        send_requests(backend)

    with attempt("send UDP over loopback, for HTTP/3"), socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.settimeout(10)
        udp.bind(("127.0.0.1", 0))
        udp.sendto(b"?", udp.getsockname())
        udp.recv(1)


if __name__ == "__main__":
    main()
