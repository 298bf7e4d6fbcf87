"""Certificates, generated once for each scratch folder."""

import json
import ssl
import subprocess
from dataclasses import dataclass
from functools import cache
from pathlib import Path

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
