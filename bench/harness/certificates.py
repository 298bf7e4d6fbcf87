"""Certificates, generated once for each scratch folder."""

import json
import ssl
import subprocess
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Literal

from .objects import openssl
from .system import SCRATCH, program

RENEWALS = 40

KeyType = Literal["p256", "p384", "rsa"]


@dataclass(frozen=True)
class Certificate:
    host: str
    chain: Path
    key: Path
    chain_and_key: Path

    def leaf(self) -> bytes:
        pem, footer, _ = self.chain.read_text().partition("-----END CERTIFICATE-----")
        return ssl.PEM_cert_to_DER_cert(pem + footer)


def generated_folder(count: int, key: KeyType = "p256") -> Path:
    folder = SCRATCH / "chains" / f"{key}-{count}"
    if not folder.exists():
        partial = folder.with_suffix(".partial")
        options = {"folder": str(partial), "count": count, "key": key, "renewals": RENEWALS if key == "p256" else 0}
        subprocess.run([program("loadgen"), json.dumps({"certificates": options})], check=True)
        partial.rename(folder)
    return folder


def find(folder: Path, pattern: str) -> tuple[Certificate, ...]:
    return tuple(
        Certificate(pem.stem, pem.with_suffix(".crt"), pem.with_suffix(".key"), pem)
        for pem in sorted(folder.glob(pattern))
    )


@cache
def generate(count: int, key: KeyType = "p256") -> tuple[Certificate, ...]:
    """Certificates of the first `count` hosts."""
    return find(generated_folder(count, key), "*.pem")


def identity() -> Certificate:
    """The certificate of backends and clients. Its key also signs tokens."""
    return generate(1)[0]


def root() -> Path:
    """The CA that verifies `identity()`."""
    return generated_folder(1) / "root.crt"


def renewals(count: int) -> tuple[Certificate, ...]:
    """Successors for the first of `generate(count)`, from the same CA. Each has a new key."""
    return find(generated_folder(count), "renewals/*/*.pem")


def long_chain(folder: Path) -> Certificate:
    """An ECDSA leaf for 100 names and two RSA intermediates: 4.8 KB, more than QUIC may send for one datagram."""
    host = "bench.test"
    names = ",".join(f"DNS:{name}" for name in [host, *(f"service-{index}.{host}" for index in range(99))])
    ecdsa = f"ec -pkeyopt ec_paramgen_curve:P-256 -addext basicConstraints=CA:FALSE -addext subjectAltName={names}"
    issuer = chain = ""
    folder.mkdir(parents=True, exist_ok=True)
    for name, key in [("root", "rsa:4096"), ("cross", "rsa:2048"), ("issuer", "rsa:2048"), (host, ecdsa)]:
        files = f"-keyout {name}.key -out {name}.crt"
        openssl(str(folder), f"req -x509 -newkey {key} -nodes -subj /O=Bench/CN={name} {files} {issuer}")
        if issuer:
            chain = (folder / f"{name}.crt").read_text() + chain
        issuer = f"-CA {name}.crt -CAkey {name}.key"
    certificate = Certificate(host, folder / "chain.crt", folder / f"{host}.key", folder / "chain.pem")
    certificate.chain.write_text(chain)
    certificate.chain_and_key.write_text(chain + certificate.key.read_text())
    return certificate
