"""Portcullis, for the measurements that have no peers and so can use its admin API."""

import json
import socket
import time
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from . import objects, system
from .issuer import Issuer
from .objects import Json
from .server import TLS, Server
from .system import BenchError
from .target import Arguments, Site
from .targets.portcullis import Portcullis

TIMEOUT_SECONDS = 330
# The load generator knows this many names of one length, which the issuer requires.
MAX_HOSTS = 100_000


def host_of(index: int) -> str:
    """The load generator requests the first `MAX_HOSTS`. Later ones have another letter, and the same length."""
    return f"{'h' if index < MAX_HOSTS else 'x'}{index % MAX_HOSTS:05}.bench.test"


def status_of(port: int, target: str, host: str = "127.0.0.1") -> int | None:
    """Discards the body, which can be large."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        try:
            connection.request("GET", target, headers={"Host": host})
            response = connection.getresponse()
            while response.read(1 << 16):
                pass
            return response.status
        except (OSError, HTTPException):
            return None


class Installation(Portcullis):
    """Writes no objects itself. It reads them from the cluster of `kubeconfig`, or else from its folder."""

    def __init__(self, name: str, kubeconfig: Path | None = None) -> None:
        self.issuer = Issuer(system.SCRATCH / "certificates" / name, "templa.bench.test")
        site = Site(certificate=self.issuer.template)
        super().__init__("portcullis", site, workers=1, backend_port=0, folder=system.SCRATCH / "run" / name)
        self.kubeconfig = kubeconfig
        self.port, self.admin_port, self.http_port = system.free_ports(3)

    def settings(self) -> Json:
        settings = super().settings() | {"http-port": self.http_port, "secret-grace-period": "1s"}
        if self.kubeconfig:
            del settings["manifests"], settings["state-dir"]
            settings |= {"source": "kubernetes", "kubeconfig": str(self.kubeconfig)}
        return settings

    def configure(self) -> Arguments:
        return ["serve", "--settings", self.write_settings(self.settings())]

    def secret(self, namespace: str, name: str, host: str, renewal: int = 0) -> Json:
        data = {"tls.crt": self.issuer.chain(host, renewal), "tls.key": self.issuer.key}
        return objects.in_namespace(namespace, objects.secret(name, data)) | {"type": "kubernetes.io/tls"}


class Gateway(Server):
    def wait_until_ready(self) -> None:
        self.wait("readiness", lambda: status_of(self.target.admin_port, "/readyz") == 200)

    def wait(self, what: str, is_done: Callable[[], bool]) -> float:
        """Returns the seconds that it took."""
        start = time.monotonic()
        while not is_done():
            waited = time.monotonic() - start
            if waited > TIMEOUT_SECONDS or self.process.poll() is not None:
                raise BenchError(f"gave up waiting for {what}, see {self.log}")
            time.sleep(min(0.01 + waited / 100, 0.5))
        return time.monotonic() - start

    def admin(self, path: str) -> str:
        with closing(HTTPConnection("127.0.0.1", self.target.admin_port, timeout=TIMEOUT_SECONDS)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            if response.status != 200:
                raise BenchError(f"{path} responds with {response.status}")
            return response.read().decode()

    def certificates(self) -> int:
        """Without the default certificate."""
        return len(json.loads(self.admin("/api/v1/certificates"))["certificates"]) - 1

    def leaf(self, host: str) -> bytes | None:
        """The served certificate. This sends no request, so it needs no backend."""
        with (
            socket.create_connection(("127.0.0.1", self.target.port), timeout=60) as tcp,
            TLS.wrap_socket(tcp, server_hostname=host) as tls,
        ):
            return tls.getpeercert(binary_form=True)

    def memory_mib(self) -> float:
        return self.memory_kib() / 1024

    def pids(self) -> list[int]:
        return system.session(self.process.pid)
