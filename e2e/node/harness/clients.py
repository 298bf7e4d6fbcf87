"""Clients outside the node. kube-proxy would exempt the node's own traffic from `externalTrafficPolicy: Local`."""

import collections
import contextlib
import itertools
import json
import shlex
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from .certificates import ROOT
from .commands import attempt, run
from .shop import URL
from .waiting import DEADLINE, eventually

NODE = "10.99.0.1"
BALANCER = "10.98.0.1"

OUTSIDE = "nsenter --net=/run/netns/client"
_CLIENTS_OF_LOAD = 4


def with_port(address: str, port: int) -> str:
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"


def _curl(address: str, port: int = 443) -> str:
    return f"{OUTSIDE} curl --silent --show-error --fail --cacert {ROOT} --connect-to '::{with_port(address, port)}'"


def wait_for_shop(address: str) -> None:
    request = f"{_curl(address)} --connect-timeout 2 {URL}"
    eventually(f"a response from {address}", lambda: attempt(request).stdout.startswith("shop-"))


def status_of_shop(address: str, port: int = 443) -> int:
    """It is 0 without a response."""
    return int(attempt(f"{_curl(address, port)} --output /dev/null --write-out '%{{http_code}}' {URL}").stdout)


def upload_in_chunks(address: str, size: int) -> str:
    """Sends a body without a length, and returns the body of the response, which must be a success."""
    return run(f"{_curl(address)} --http1.1 --header 'Transfer-Encoding: chunked' --data-binary @- {URL}", "x" * size)


def status_of(url: str) -> int:
    return int(run(f"{OUTSIDE} curl --silent --show-error --output /dev/null --write-out '%{{http_code}}' {url}"))


@contextlib.contextmanager
def _background(line: str) -> Iterator[tuple[subprocess.Popen[bytes], Path]]:
    log = Path(tempfile.mkdtemp()) / "output"
    with log.open("ab") as output, subprocess.Popen(shlex.split(line), stdout=output) as process:
        try:
            yield process, log
        finally:
            process.kill()


@dataclass(frozen=True)
class Request:
    client: str
    time: float
    body: str
    error: str


class Load:
    """About 40 requests per second, over new and persistent connections."""

    def __init__(self, log: Path) -> None:
        self._log = log

    def requests(self) -> list[Request]:
        return [Request(**json.loads(line)) for line in self._log.read_text().split("\n")[:-1]]

    def wait_for_successes(self, count: int = 5) -> None:
        """Returns when each client has had so many more."""
        known = len(self.requests())

        def has_enough() -> bool:
            successes = collections.Counter(it.client for it in self.requests()[known:] if not it.error)
            return len(successes) == _CLIENTS_OF_LOAD and min(successes.values()) >= count

        eventually(f"{count} responses for each client", has_enough)

    def assert_nothing_failed(self) -> None:
        requests = self.requests()
        failed = [f"{_clock(it.time)} {it.client}: {it.error}" for it in requests if it.error]
        if failed:
            raise AssertionError("\n  ".join([f"{len(failed)} of {len(requests)} requests failed:", *failed[:12]]))

    def longest_outage(self) -> float:
        """In seconds, between two responses on new connections."""
        times = sorted(it.time for it in self.requests() if it.client == "new connections" and not it.error)
        return max(later - earlier for earlier, later in itertools.pairwise(times))


def _clock(seconds: float) -> str:
    return f"{time.strftime('%T', time.gmtime(seconds))}.{int(seconds % 1 * 1000):03}"


@contextlib.contextmanager
def load(address: str) -> Iterator[Load]:
    """Every client gets responses before and after the block."""
    wait_for_shop(address)
    command = f"{OUTSIDE} env SSL_CERT_FILE={ROOT} shop load {with_port(address, 443)} {URL}"
    with _background(command) as (process, log):
        running = Load(log)
        running.wait_for_successes()
        yield running
        running.wait_for_successes()
        process.terminate()
        assert process.wait(DEADLINE) == 0


@contextlib.contextmanager
def lossless_load(address: str) -> Iterator[Load]:
    with load(address) as running:
        yield running
    running.assert_nothing_failed()


class Stream:
    def __init__(self, process: subprocess.Popen[bytes], log: Path) -> None:
        self._process = process
        self._log = log

    def wait_for_events(self, count: int = 5) -> None:
        """Returns after so many more, and fails if the stream is cut."""
        expected = self._events() + count
        eventually(f"{count} events", lambda: self._events() >= expected)

    def _events(self) -> int:
        if self._process.poll() is not None:
            raise AssertionError(f"the stream was cut: curl exited with {self._process.returncode}")
        return self._log.read_text().count("data:")


@contextlib.contextmanager
def event_stream(address: str) -> Iterator[Stream]:
    """The client closes it after the block."""
    with _background(f"{_curl(address)} --no-buffer {URL}events") as (process, log):
        stream = Stream(process, log)
        stream.wait_for_events(1)
        yield stream
