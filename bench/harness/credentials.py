"""What servers need to verify the credentials in loadgen/src/credentials.rs."""

import json
import ssl
from base64 import urlsafe_b64encode

from . import certificates

USER = "alice"
# The cost is the default of `htpasswd -B`.
PASSWORD_HASH = "$2y$05$Vq3kZ8n1LrT0uYcWb7HdAeFaJej5mrDg5WkqL9zPnkiKfrVehyl/a"
ISSUER = "https://login.bench.test/realms/shop"
AUDIENCE = "orders"

P256_KEY_PREFIX = bytes.fromhex("3059301306072a8648ce3d020106082a8648ce3d03010703420004")


def public_point() -> bytes:
    """The coordinates of the key that signs tokens."""
    return certificates.identity().leaf().partition(P256_KEY_PREFIX)[2][:64]


def public_key() -> str:
    return ssl.DER_cert_to_PEM_cert(P256_KEY_PREFIX + public_point()).replace("CERTIFICATE", "PUBLIC KEY")


def key_set() -> str:
    x, y = (urlsafe_b64encode(public_point()[start : start + 32]).decode().rstrip("=") for start in (0, 32))
    return json.dumps({"keys": [{"kty": "EC", "crv": "P-256", "alg": "ES256", "kid": "bench", "x": x, "y": y}]})
