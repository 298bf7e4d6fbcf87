"""The interface between scenarios and the configuration of a server."""

import os
import shutil
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar, Literal

from . import certificates, system
from .certificates import Certificate
from .loadgen import ENDPOINTS

Option = Literal["basic-auth", "jwt", "external-auth", "backend-tls", "client-certificate", "gzip", "brotli"]
Feature = Literal["mlkem", "http3", "grpc-web", "passthrough", "files", "rotation", "routes"] | Option
Arguments = Sequence[str | Path]

MAX_CONNECTIONS = min(60_000, system.OPEN_FILES)
POOL_SIZE = 4096  # idle backend connections
# An openssl.cnf on the machine could replace the default groups and cipher suites.
OPENSSL_DEFAULTS = {"OPENSSL_CONF": os.devnull}


@dataclass(frozen=True)
class Site:
    """Hosts and backend of a server."""

    hosts: int = 1
    changing: int = 0  # hosts whose routes change at run time
    key: certificates.KeyType = "p256"
    backend: Literal["http", "grpc", "tls"] = "http"  # "tls" is pass-through
    endpoints: int = 1
    http3: bool = False
    grpc_web: bool = False
    files: bool = False  # a folder replaces the backend
    option: Option | None = None
    default_groups: bool = False  # even if they lack ML-KEM
    access_log: bool = False  # in the default format, to standard output, which is a file
    ip: str = "127.0.0.1"  # of the listener
    certificate: Certificate | None = None  # of the only host, in place of a generated one

    @property
    def backend_listener(self) -> str:
        return "tls" if self.option == "backend-tls" else self.backend

    @property
    def anonymous_statuses(self) -> tuple[int, ...]:
        """The correct responses to a request without credentials."""
        if self.option == "client-certificate":
            return (400, 403)
        return (401,) if self.option in ("basic-auth", "jwt", "external-auth") else (200,)


class Target(ABC):
    """Configuration of one start of a server."""

    features: ClassVar[tuple[Feature, ...]]
    version_argument: ClassVar[str] = "--version"

    def __init__(self, name: str, site: Site, workers: int, backend_port: int, folder: Path) -> None:
        self.program = system.program(name)
        self.site = site
        self.workers = workers
        self.folder = folder
        self.port, self.admin_port = system.free_ports(2)
        self.address = f"{site.ip}:{self.port}"
        self.backend_port = backend_port
        self.backend_ips = ENDPOINTS[: site.endpoints]
        self.endpoints = [f"{ip}:{backend_port}" for ip in self.backend_ips]
        self.certificates = (
            [site.certificate] if site.certificate else list(certificates.generate(site.hosts, site.key))
        )
        # The first host gets the load.
        self.changing_hosts = [certificate.host for certificate in self.certificates[1 : 1 + site.changing]]
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)

    @abstractmethod
    def configure(self) -> Arguments:
        """Writes the configuration, and returns the arguments of the program."""

    def environment(self) -> dict[str, str]:
        return {}

    def rotate(self, certificate: Certificate) -> None:
        """Replaces the certificate of the first host. Required for the feature "rotation"."""
        raise NotImplementedError

    def change_path(self, host: str, path: str) -> None:
        """Makes one of `changing_hosts` serve only `path`. Required for the feature "routes"."""
        raise NotImplementedError

    def write(self, name: str, text: str) -> Path:
        """Replaces a file atomically."""
        path, partial = self.folder / name, self.folder / "partial"
        path.parent.mkdir(exist_ok=True)
        partial.write_text(text)
        return partial.rename(path)
