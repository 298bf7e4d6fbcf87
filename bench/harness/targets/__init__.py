"""The servers under test, by name."""

from ..target import Target
from .caddy import Caddy
from .envoy import Envoy
from .haproxy import HAProxy, HAProxy2
from .nginx import Nginx
from .pingora import Pingora
from .portcullis import Portcullis
from .traefik import Traefik

PEERS: dict[str, type[Target]] = {
    "haproxy": HAProxy,
    "haproxy2": HAProxy2,
    "nginx": Nginx,
    "envoy": Envoy,
    "traefik": Traefik,
    "caddy": Caddy,
    "pingora": Pingora,
}
BUILDS = ("portcullis", "release", "baseline")
TARGETS: dict[str, type[Target]] = {**dict.fromkeys(BUILDS, Portcullis), **PEERS}
