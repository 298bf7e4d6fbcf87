"""A root, and certificates for the one host name of the suite."""

import ssl
from dataclasses import dataclass
from pathlib import Path

from .processes import new_folder, run

HOST = "localhost"


@dataclass(frozen=True)
class Certificate:
    crt: Path
    key: Path

    def der(self) -> bytes:
        return ssl.PEM_cert_to_DER_cert(self.crt.read_text())


def _generate(*options: object) -> Certificate:
    folder = new_folder()
    new = Certificate(folder / "tls.crt", folder / "tls.key")
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-keyout", new.key]
    run("openssl", "req", "-x509", "-days", 90, *key, "-out", new.crt, *options)
    return new


ROOT = _generate("-subj", "/CN=Test root", "-addext", "keyUsage=critical,keyCertSign")


def issue() -> Certificate:
    extensions = [f"subjectAltName=DNS:{HOST}", "basicConstraints=CA:FALSE", "extendedKeyUsage=serverAuth"]
    options = [part for extension in extensions for part in ("-addext", extension)]
    return _generate("-subj", f"/CN={HOST}", "-CA", ROOT.crt, "-CAkey", ROOT.key, *options)
