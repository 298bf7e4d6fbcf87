"""Portcullis on a folder of manifests."""

import json
import os
from typing import Any
from urllib.request import urlopen

from . import manifests
from .certificates import Certificate
from .front import Proxy
from .manifests import Manifest
from .processes import Process, free_port
from .waiting import DEADLINE, eventually


class Gateway(Proxy):
    """An Ingress of the default class."""

    ingress_class = "portcullis"
    controller_flags: tuple[str, ...] = ()

    def routes(self) -> list[Manifest]:
        return [manifests.ingress(self.ingress_class, self.route.annotations)]

    def settings(self) -> dict[str, object]:
        return {"https-port": self.port, **self.route.settings}

    def start(self) -> None:
        self._admin_port = free_port()
        self._manifests = self.folder / "manifests"
        self._manifests.mkdir()
        self._write("app.yaml", *manifests.service(self.route.backend_port), *self.routes())
        self.install(self.certificate)
        settings = self.folder / "settings.yaml"
        settings.write_text(json.dumps(self.settings()))
        command = [
            *(os.environ["PORTCULLIS"], "serve", "--manifests", self._manifests, "--settings", settings),
            *("--bind-address", "127.0.0.1", "--http-port", self.plain_port, "--admin-port", self._admin_port),
            *("--state-dir", self.folder / "state", "--workers", 1, *self.controller_flags),
        ]
        self._process = self.enter_context(Process(*command))
        self._process.wait_for_port(self._admin_port)
        eventually("readiness", lambda: self._status()["ready"])
        self.wait_for_certificate()

    def install(self, certificate: Certificate) -> None:
        self._write("secret.yaml", manifests.secret(certificate))

    def restart(self) -> None:
        old = self._status()["pid"]
        self._process.hang_up()

        def is_replaced() -> bool:
            status = self._status()
            serving = [it["pid"] for it in status["generations"] if it["state"] == "serving"]
            return status["pid"] != old and serving == [status["pid"]]

        eventually("the new generation", is_replaced)
        self.wait_for_certificate()

    def _status(self) -> Any:
        with urlopen(f"http://127.0.0.1:{self._admin_port}/api/v1/status", timeout=DEADLINE) as response:
            return json.load(response)

    def _write(self, name: str, *objects: Manifest) -> None:
        draft = self.folder / name
        draft.write_text("".join(f"---\n{json.dumps(it)}\n" for it in objects))
        draft.rename(self._manifests / name)


class NginxClass(Gateway):
    """An Ingress of the controller class of ingress-nginx."""

    ingress_class = "nginx"
    controller_flags = ("--ingress-class", "nginx", "--controller-class", "k8s.io/ingress-nginx")


class TolerantGateway(Gateway):
    """An Ingress of the default class, with `tolerant-http`."""

    def settings(self) -> dict[str, object]:
        return {**super().settings(), "tolerant-http": "on"}


class TlsRoute(Gateway):
    """A TLSRoute on a listener that terminates TLS."""

    def routes(self) -> list[Manifest]:
        return manifests.terminated_tls_route(self.port)

    def settings(self) -> dict[str, object]:
        return {**super().settings(), "https-port": free_port(), "gateway-ports": str(self.port)}


class ReencryptingTlsRoute(TlsRoute):
    """Like `TlsRoute`, with a BackendTLSPolicy."""

    def routes(self) -> list[Manifest]:
        return [*super().routes(), *manifests.backend_tls_policy()]


class PassthroughTlsRoute(TlsRoute):
    """A TLSRoute on a listener that leaves TLS to the application."""

    def routes(self) -> list[Manifest]:
        return manifests.passthrough_tls_route(self.port)

    def wait_for_certificate(self) -> None:
        """The gateway presents none, so an open port is all there is to wait for."""
        self._process.wait_for_port(self.port)
