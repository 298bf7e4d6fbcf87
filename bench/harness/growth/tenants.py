"""Portcullis with the workload CA, and tenants that share no name and no address."""

import json
import shutil
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.client import parse_headers
from ipaddress import IPv4Address
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer
from threading import Thread

from .. import objects, system
from ..issuer import Issuer
from ..objects import ISTIO, Json, in_namespace, manifest, unscoped
from ..target import Site
from ..targets.portcullis import Portcullis


class Tenants(Portcullis):
    def __init__(self, backend_port: int, folder: Path) -> None:
        self.issuer = Issuer(system.SCRATCH / "certificates" / "tenants", "template.test")
        super().__init__("portcullis", Site(certificate=self.issuer.template), 2, backend_port, folder)

    def environment(self) -> dict[str, str]:
        return {
            "PORTCULLIS_CA": "true",
            "PORTCULLIS_CA_PORT": "0",
            # With the default of a minute, the number of certificates would depend on the speed of the machine.
            "PORTCULLIS_SECRET_GRACE_PERIOD": "1s",
            # Free memory collects in the arenas and caches of glibc's threads, and looks like a leak.
            "GLIBC_TUNABLES": "glibc.malloc.arena_max=1:glibc.malloc.tcache_count=0",
        }

    def name(self, number: int) -> str:
        """The name of a tenant's namespace, and of all objects in it."""
        return f"t{number:07}"

    def host(self, number: int) -> str:
        return f"{self.name(number)}.test"

    def has_workload_certificate(self, number: int) -> bool:
        name = self.name(number)
        return (self.folder / "state" / "secrets" / name / f"istio.{name}.json").exists()

    def replace(self, numbers: range) -> None:
        """Deletes all tenants, and adds these in a new folder."""
        new = self.folder / "new"
        new.mkdir()
        for number in numbers:
            listed = {"apiVersion": "v1", "kind": "List", "items": self.manifests(number)}
            (new / f"{self.name(number)}.json").write_text(json.dumps(listed))

        for old in self.folder.glob("manifests/tenants-*"):
            shutil.rmtree(old.rename(self.folder / "old"))
        new.rename(self.folder / "manifests" / f"tenants-{numbers.start}-{numbers.stop}")

    def manifests(self, number: int) -> list[Json]:
        name = self.name(number)
        host = self.host(number)
        address = str(IPv4Address("127.1.0.1") + number)
        selector = {"matchLabels": {"app": name}}
        rules = [{"to": [{"operation": {"ports": [str(self.backend_port)]}}]}]

        owned = [
            objects.ingress(
                [objects.rule([objects.path("/", name)], host)],
                name=name,
                ingressClassName="portcullis",
                tls=[{"hosts": [host], "secretName": name}],
            ),
            objects.secret(name, {"tls.crt": self.issuer.chain(host), "tls.key": self.issuer.key}),
            *objects.single_endpoint_service(name, address, self.backend_port),
            manifest("v1", "ServiceAccount", name),
            manifest(
                "v1",
                "Pod",
                name,
                {"labels": {"app": name}},
                spec={"serviceAccountName": name},
                status={"podIP": address},
            ),
            manifest(ISTIO, "PeerAuthentication", name, spec={"mtls": {"mode": "PERMISSIVE"}}),
            objects.policy(name, selector=selector, rules=rules),
        ]
        return [unscoped("v1", "Namespace", name), *(in_namespace(name, item) for item in owned)]


class Responder(StreamRequestHandler):
    # The connection enters the gateway's pool, and is closed before the next sample.
    timeout = 0.5

    def handle(self) -> None:
        with suppress(OSError):
            while self.rfile.readline():
                parse_headers(self.rfile)
                self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")


@contextmanager
def backend() -> Iterator[int]:
    """Answers on all loopback addresses, which the backend of the load generator does not. Yields the port."""
    with ThreadingTCPServer(("", 0), Responder, bind_and_activate=False) as server:
        server.socket.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
        server.server_bind()
        server.server_activate()
        Thread(target=server.serve_forever).start()
        try:
            yield server.socket.getsockname()[1]
        finally:
            server.shutdown()
