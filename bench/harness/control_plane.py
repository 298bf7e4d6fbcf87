"""A throwaway etcd and kube-apiserver (e2e/tools/controlplane), with a client for administrators."""

import json
import select
import socket
import ssl
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any

from . import system
from .objects import Json
from .system import BenchError

ROOT = Path(__file__).resolve().parents[2]
ATTEMPTS = 5
START_SECONDS = 120
FLAGS = {
    "etcd": ["--quota-backend-bytes=8589934592"],
    "kube-apiserver": ["--max-requests-inflight=1000", "--max-mutating-requests-inflight=500"],
}


def address_of(item: Json) -> str:
    version, metadata = item["apiVersion"], item["metadata"]
    group = "/api/v1" if version == "v1" else f"/apis/{version}"
    scope = f"/namespaces/{metadata['namespace']}" if "namespace" in metadata else ""
    kind = item["kind"].lower().replace("policy", "policie")
    plural = kind + ("es" if kind.endswith("s") else "s")
    return f"{group}{scope}/{plural}/{metadata['name']}"


class Api:
    """Has one connection for each thread."""

    def __init__(self, folder: Path, port: int) -> None:
        self.port = port
        self.context = ssl.create_default_context(cafile=folder / "ca.crt")
        self.context.load_cert_chain(folder / "admin.crt", folder / "admin.key")
        self.local = threading.local()
        self.pool = ThreadPoolExecutor(16)

    def apply(self, items: Iterable[Json]) -> None:
        """Creates or replaces the objects, in no particular order."""
        list(self.pool.map(self.apply_one, items))

    def apply_one(self, item: Json) -> None:
        self.request("PATCH", f"{address_of(item)}?fieldManager=bench", item, "application/apply-patch+yaml")

    def delete(self, items: Iterable[Json]) -> None:
        list(self.pool.map(lambda item: self.request("DELETE", address_of(item)), items))

    def request(self, method: str, path: str, body: Json | None = None, content_type: str = "application/json") -> Any:
        for _ in range(ATTEMPTS):
            try:
                status, text = self.exchange(method, path, body, content_type)
            except (OSError, HTTPException):
                continue
            if status == 429:
                time.sleep(1)
                continue
            if status >= 300:
                raise BenchError(f"{method} {path}: {status} {text[:300]!r}")
            return json.loads(text)
        raise BenchError(f"{method} {path}: no response from the API server")

    def exchange(self, method: str, path: str, body: Json | None = None, content_type: str = "") -> tuple[int, bytes]:
        if not hasattr(self.local, "connection"):
            self.local.connection = HTTPSConnection("127.0.0.1", self.port, context=self.context, timeout=60)
        connection: HTTPSConnection = self.local.connection
        try:
            connection.request(method, path, json.dumps(body) if body else None, {"content-type": content_type})
            response = connection.getresponse()
            return response.status, response.read()
        except (OSError, HTTPException):
            # The next request opens it again.
            connection.close()
            raise

    def is_ready(self) -> bool:
        try:
            return self.exchange("GET", "/readyz")[0] == 200
        except (OSError, HTTPException):
            return False


class Relay:
    """A TCP proxy that counts the bytes from the API server."""

    def __init__(self, target: int) -> None:
        self.target = target
        self.received = 0
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=128)
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            client, _ = self.listener.accept()
            threading.Thread(target=self.relay, args=(client,), daemon=True).start()

    def relay(self, client: socket.socket) -> None:
        with suppress(ConnectionError), client, socket.create_connection(("127.0.0.1", self.target)) as server:
            while True:
                for source in select.select([client, server], [], [])[0]:
                    data = source.recv(1 << 18)
                    if not data:
                        return
                    if source is server:
                        self.received += len(data)
                    (client if source is server else server).sendall(data)


@dataclass(frozen=True)
class ControlPlane:
    folder: Path
    api: Api

    @property
    def kubeconfig(self) -> Path:
        return self.folder / "admin.kubeconfig"

    def kubeconfig_through(self, relay: Relay) -> Path:
        path = self.folder / "relay.kubeconfig"
        path.write_text(self.kubeconfig.read_text().replace(f":{self.api.port}", f":{relay.port}"))
        return path

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        command = [str(self.folder / "bin/kubectl"), f"--kubeconfig={self.kubeconfig}", *arguments]
        return subprocess.check_output(command, input=stdin, text=True)

    def install_crds(self, manifests: str) -> None:
        self.kubectl("apply", "--server-side", "-f", "-", stdin=manifests)
        self.kubectl("wait", "--for=condition=Established", "crd", "--all")


@contextmanager
def control_plane() -> Iterator[ControlPlane]:
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="portcullis-bench-")))
        ports = system.free_ports(3)
        subprocess.run([ROOT / "e2e/tools/controlplane/init.sh", folder, *map(str, ports)], check=True)

        logs = system.SCRATCH / "run" / "control-plane"
        logs.mkdir(parents=True, exist_ok=True)
        for name, flags in FLAGS.items():
            with (logs / f"{name}.log").open("w") as log:
                process = subprocess.Popen([folder / f"{name}.sh", *flags], stdout=log, stderr=log)
            stack.enter_context(process)
            # Its data is deleted, so nothing needs a graceful shutdown.
            stack.callback(process.kill)

        api = Api(folder, ports[2])
        stack.callback(api.pool.shutdown, cancel_futures=True)
        deadline = time.monotonic() + START_SECONDS
        while not api.is_ready():
            if time.monotonic() > deadline:
                raise BenchError(f"the API server is not ready, see {logs}")
            time.sleep(0.2)
        yield ControlPlane(folder, api)
