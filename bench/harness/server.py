"""The processes of a running target."""

import os
import signal
import socket
import ssl
import subprocess
import time
from contextlib import suppress
from http.client import HTTPException, HTTPResponse
from typing import Self

from . import system
from .certificates import Certificate
from .system import BenchError
from .target import Target

TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname = False
TLS.verify_mode = ssl.CERT_NONE
# As the load generator. With a curve that OpenSSL computes slowly, the probe would measure itself.
# The Python of Debian 12, which trains the image, rejects the name. Its OpenSSL prefers this curve anyway.
with suppress(ssl.SSLError):
    TLS.set_ecdh_curve("X25519")


class Server:
    def __init__(self, target: Target) -> None:
        self.target = target
        self.log = target.folder / "log"

    def __enter__(self) -> Self:
        target = self.target
        cores = ",".join(map(str, system.CORES[: target.workers]))
        command = ["taskset", "--cpu-list", cores, str(target.program), *target.configure()]
        start = time.monotonic()
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=os.environ | target.environment(),
                start_new_session=True,
            )
        try:
            self.wait_until_ready()
        except BaseException:
            self.__exit__()
            raise
        self.start_seconds = time.monotonic() - start
        return self

    def __exit__(self, *_: object) -> None:
        """Waits for a regular exit, at which an instrumented build writes its profile."""
        self.process.terminate()
        try:
            self.process.wait(30)
        except subprocess.TimeoutExpired:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()
            raise BenchError(f"no exit within 30 s after SIGTERM, see {self.log}") from None

    def wait_until_ready(self) -> None:
        self.wait_for(self.target.certificates[-1], timeout=120)

    def cpu_seconds(self) -> float:
        return system.cpu_seconds(system.session(self.process.pid))

    def memory_kib(self) -> int:
        return system.memory_kib(system.session(self.process.pid))

    def probe(self, host: str) -> tuple[int, bytes | None] | None:
        """Status and certificate of a request on a new connection."""
        leaf = None
        try:
            with socket.create_connection((self.target.site.ip, self.target.port), timeout=10) as tcp:
                tcp.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
                with TLS.wrap_socket(tcp, server_hostname=host) as tls, HTTPResponse(tls) as response:
                    leaf = tls.getpeercert(binary_form=True)
                    tls.sendall(f"GET /small HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode())
                    response.begin()
                    response.read()
                    return response.status, leaf
        except (OSError, HTTPException) as error:
            # Some servers reject a client without a certificate by an alert instead of a response.
            if isinstance(error, ssl.SSLError) and error.reason == "TLSV13_ALERT_CERTIFICATE_REQUIRED":
                return 400, leaf
            return None

    def wait_for(self, certificate: Certificate, timeout: float = 15) -> None:
        leaf, start = certificate.leaf(), time.monotonic()
        expected = [(status, leaf) for status in self.target.site.anonymous_statuses]
        while self.probe(certificate.host) not in expected:
            waited = time.monotonic() - start
            if self.process.poll() is not None:
                raise BenchError(f"exit code {self.process.returncode}, see {self.log}")
            if waited > timeout:
                raise BenchError(f"{certificate.host} is not served with its certificate in time, see {self.log}")
            time.sleep(min(waited / 20, 0.05))
