"""The address that a client connects to: a proxy, or the application itself."""

import socket
import ssl
from abc import ABC, abstractmethod
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass

from .certificates import HOST, ROOT, Certificate, issue
from .processes import free_port, new_folder
from .waiting import DEADLINE, eventually


@dataclass(frozen=True)
class Route:
    """The only route of the host, for `/`."""

    backend_port: int
    # Without the prefix of ingress-nginx.
    annotations: Mapping[str, str]
    # Only the gateway reads them.
    settings: Mapping[str, str]


class Front(ExitStack, ABC):
    port: int
    url: str
    plain_url: str

    def __init__(self, route: Route) -> None:
        super().__init__()
        self.route = route

    @abstractmethod
    def start(self) -> None: ...


class Direct(Front):
    """The application without a proxy, and without TLS."""

    def start(self) -> None:
        self.port = self.route.backend_port
        self.url = self.plain_url = f"http://{HOST}:{self.port}"


class Proxy(Front):
    """Terminates TLS on `port`."""

    def __init__(self, route: Route) -> None:
        super().__init__(route)
        self.folder = new_folder()
        self.port, self.plain_port = free_port(), free_port()
        self.url, self.plain_url = f"https://{HOST}:{self.port}", f"http://{HOST}:{self.plain_port}"
        self.certificate = issue()

    @abstractmethod
    def install(self, certificate: Certificate) -> None: ...

    @abstractmethod
    def restart(self) -> None:
        """Returns when new processes accept the connections."""

    def rotate(self) -> None:
        self.certificate = issue()
        self.install(self.certificate)
        self.wait_for_certificate()

    def wait_for_certificate(self) -> None:
        context = ssl.create_default_context(cafile=ROOT.crt)

        def is_presented() -> bool:
            with (
                socket.create_connection(("127.0.0.1", self.port), DEADLINE) as tcp,
                context.wrap_socket(tcp, server_hostname=HOST) as tls,
            ):
                return tls.getpeercert(binary_form=True) == self.certificate.der()

        eventually("the current certificate", is_presented)
