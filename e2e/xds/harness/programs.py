"""The processes under test: replicas of the CA, and a gateway."""

import contextlib
import http.client
import json
import os
import pathlib
import socket
import subprocess

from .objects import ROOT_NAMESPACE, Object
from .probes import TRUST_DOMAIN_ALIAS

PORTCULLIS = os.environ.get("PORTCULLIS", "portcullis")
NODE_ACCOUNT = f"{ROOT_NAMESPACE}/ztunnel"


class Program:
    def __init__(self, name: str, kubeconfig: pathlib.Path) -> None:
        self.name = name
        self._kubeconfig = kubeconfig
        self._log = kubeconfig.with_name(f"{name}.log")
        self._reserved: list[socket.socket] = []
        self._admin_port = self._reserve_port()

    def admin(self, path: str) -> tuple[int, str]:
        assert self._process.poll() is None, self.log()
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self._admin_port, timeout=60)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def check_ready(self) -> None:
        status, reason = self.admin("/readyz")
        assert status == 200, f"{self.name} is not ready: {reason}"

    def log(self) -> str:
        return f"--- log of {self.name}\n{self._log.read_text()}"

    def terminate(self) -> None:
        self._process.terminate()

    def stop(self) -> None:
        self.terminate()
        try:
            self._process.wait(60)
        finally:
            self._process.kill()
            for reserved in self._reserved:
                reserved.close()

    def _reserve_port(self) -> int:
        """The socket stays bound, so that no other test gets its port. A server with SO_REUSEADDR can listen."""
        reserved = socket.socket()
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        self._reserved.append(reserved)
        return int(reserved.getsockname()[1])

    def _start(self, *arguments: str, **settings: str) -> None:
        command = [PORTCULLIS, *arguments, "--source=kubernetes", f"--kubeconfig={self._kubeconfig}"]
        variables = os.environ | settings | {"POD_NAME": self.name, "POD_NAMESPACE": ROOT_NAMESPACE}
        with self._log.open("w") as log:
            self._process = subprocess.Popen(command, env=variables, stdout=log, stderr=log)


class Replica(Program):
    def __init__(self, name: str, kubeconfig: pathlib.Path) -> None:
        super().__init__(name, kubeconfig)
        self.address = f"127.0.0.1:{self._reserve_port()}"
        self._start(
            "ca",
            "serve",
            "--xds",
            "--resync=1h",
            f"--trusted-node-accounts={NODE_ACCOUNT}",
            f"--trust-domain-alias={TRUST_DOMAIN_ALIAS}",
            f"--grpc-address={self.address}",
            f"--admin-address=127.0.0.1:{self._admin_port}",
        )


class Gateway(Program):
    """Writes the status of policies from the reports of the replicas."""

    def __init__(self, kubeconfig: pathlib.Path) -> None:
        super().__init__("gateway", kubeconfig)
        self._start(
            "serve",
            "--workers=1",
            "--bind-address=127.0.0.1",
            f"--admin-port={self._admin_port}",
            *(f"--{name}-port={self._reserve_port()}" for name in ("http", "https", "mesh")),
            PORTCULLIS_XDS_REPORT=f"{ROOT_NAMESPACE}/portcullis-xds",
        )

    def diagnostics(self, reason: str) -> list[Object]:
        diagnostics = json.loads(self.admin("/api/v1/diagnostics")[1])["diagnostics"]
        return [diagnostic for diagnostic in diagnostics if diagnostic["reason"] == reason]
