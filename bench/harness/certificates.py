"""Certificates, generated once for each scratch folder."""

import json
import ssl
import subprocess
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from .objects import openssl
from .system import SCRATCH, program


@dataclass(frozen=True)
class Certificate:
    host: str
    chain: Path
    key: Path
    chain_and_key: Path

    def leaf(self) -> bytes:
        pem, footer, _ = self.chain.read_text().partition("-----END CERTIFICATE-----")
        return ssl.PEM_cert_to_DER_cert(pem + footer)


@cache
def generate(count: int, rsa: bool = False, edition: int = 0) -> tuple[Certificate, ...]:
    """Certificates of the first `count` hosts. Each edition has other keys."""
    folder = SCRATCH / "certificates" / f"{'rsa' if rsa else 'ecdsa'}-{count}-{edition}"
    if not folder.exists():
        partial = folder.with_suffix(".partial")
        command = {"certificates": {"folder": str(partial), "count": count, "rsa": rsa}}
        subprocess.run([program("loadgen"), json.dumps(command)], check=True)
        partial.rename(folder)
    return tuple(
        Certificate(pem.stem, pem.with_suffix(".crt"), pem.with_suffix(".key"), pem)
        for pem in sorted(folder.glob("*.pem"))
    )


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
