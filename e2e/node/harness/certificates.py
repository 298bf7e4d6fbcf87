"""A root, and certificates for the one host name of the suite."""

import itertools
import socket
import ssl
import tempfile
from dataclasses import dataclass
from pathlib import Path

from .commands import run
from .waiting import DEADLINE

HOST = "shop.example.com"

_NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"
_folder = Path(tempfile.mkdtemp())
_serials = itertools.count(0x1001)

ROOT = _folder / "root.crt"
run(
    f"openssl req -x509 {_NEW_KEY} -days 365 -subj '/CN=Test root' -addext keyUsage=critical,keyCertSign"
    f" -keyout {_folder}/root.key -out {ROOT}"
)
# Before OpenSSL 3.4, only `openssl ca` accepts dates in the past.
(_folder / "ca.conf").write_text(f"""
[ca]
default_ca = root
[root]
certificate = root.crt
private_key = root.key
database = index
serial = serial
new_certs_dir = .
default_md = sha256
policy = policy
x509_extensions = extensions
[policy]
commonName = supplied
[extensions]
subjectAltName = DNS:{HOST}
basicConstraints = CA:FALSE
extendedKeyUsage = serverAuth
""")


@dataclass(frozen=True)
class Certificate:
    serial: int
    crt: Path
    key: Path


def issue(*, expired: bool = False) -> Certificate:
    serial = next(_serials)
    new = Certificate(serial, _folder / f"{serial}.crt", _folder / f"{serial}.key")
    (_folder / "index").write_text("")
    (_folder / "serial").write_text(f"{serial:X}\n")
    validity = "-startdate 20200101000000Z -enddate 20200301000000Z" if expired else "-days 90"
    run(
        f"cd {_folder} && openssl req -new {_NEW_KEY} -subj /CN={HOST} -keyout {new.key} -out request"
        f" && openssl ca -batch -notext -config ca.conf {validity} -in request -out {new.crt}"
    )
    return new


def presented_serial(address: str, port: int) -> int:
    context = ssl.create_default_context(cafile=ROOT)
    with (
        socket.create_connection((address, port), DEADLINE) as plain,
        context.wrap_socket(plain, server_hostname=HOST) as connection,
    ):
        return int(str((connection.getpeercert() or {})["serialNumber"]), 16)
