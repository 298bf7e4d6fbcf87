"""A throwaway CA that issues a certificate in microseconds, by replacing the host in a template."""

import ssl
from hashlib import sha256
from pathlib import Path

from .certificates import Certificate
from .objects import openssl

P256_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
ECDSA_WITH_SHA256 = bytes.fromhex("300a06082a8648ce3d040302")
INTEGER, BIT_STRING, SEQUENCE = 0x02, 0x03, 0x30


class Issuer:
    """All leaves have the key of the template, and a host of the same length."""

    def __init__(self, folder: Path, host: str) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        # With the host as serial number, `leaf` finds both in the same way.
        leaf = (
            f"-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:{host} -set_serial 0x{host.encode().hex()}"
        )
        signer = ""
        for name, options in [("root", ""), ("issuer", ""), (host, leaf)]:
            key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key"
            openssl(
                str(folder), f"req -x509 {key} -sha256 -days 90 -subj /CN={name} -out {name}.crt {options} {signer}"
            )
            signer = f"-CA {name}.crt -CAkey {name}.key"

        self.key = (folder / f"{host}.key").read_text()
        self.intermediate = (folder / "issuer.crt").read_text()
        chain = (folder / f"{host}.crt").read_text() + self.intermediate
        self.template = Certificate(host, folder / "chain.crt", folder / f"{host}.key", folder / "chain.pem")
        self.template.chain.write_text(chain)
        self.template.chain_and_key.write_text(chain + self.key)

        # The certificate and its signed part each have a header of four bytes, which ends with the length.
        template = self.template.leaf()
        self.signed_part = template[4 : 8 + int.from_bytes(template[6:8])]

        # RFC 5915: the private key follows the version, and the public point comes last.
        openssl(str(folder), "ec -in issuer.key -outform DER -out issuer.der")
        pair = (folder / "issuer.der").read_bytes()
        self.private = int.from_bytes(pair[7:39])
        self.public_x = int.from_bytes(pair[-64:-32])

    def leaf(self, host: str, renewal: int = 0) -> bytes:
        """Each renewal has another serial number, which is the first place where the template has its host."""
        template, name = self.template.host.encode(), host.encode()
        serial = (int.from_bytes(name) + renewal).to_bytes(len(name))
        signed = self.signed_part.replace(template, serial, 1).replace(template, name)
        return der(SEQUENCE, signed + ECDSA_WITH_SHA256 + der(BIT_STRING, b"\0" + self.sign(signed)))

    def chain(self, host: str, renewal: int = 0) -> str:
        return ssl.DER_cert_to_PEM_cert(self.leaf(host, renewal)) + self.intermediate

    def sign(self, message: bytes) -> bytes:
        """ECDSA with the key as its own nonce, which needs no curve arithmetic. Valid, but it reveals the key."""
        digest = int.from_bytes(sha256(message).digest())
        r = self.public_x % P256_ORDER
        s = (digest + r * self.private) * pow(self.private, -1, P256_ORDER) % P256_ORDER
        return der(SEQUENCE, integer(r) + integer(s))


def integer(value: int) -> bytes:
    return der(INTEGER, value.to_bytes(value.bit_length() // 8 + 1))


def der(tag: int, content: bytes) -> bytes:
    if len(content) < 128:
        return bytes([tag, len(content)]) + content
    length = len(content).to_bytes(4).lstrip(b"\0")
    return bytes([tag, 128 + len(length)]) + length + content
