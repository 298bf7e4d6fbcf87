"""The connections that are tried on each pod."""

import functools
import itertools

from .rbac import Connection

TRUST_DOMAIN_ALIAS = "old.example"
PRINCIPALS = (
    "cluster.local/ns/web/sa/front",
    "cluster.local/ns/shop/sa/front",
    "cluster.local/ns/shop/sa/batch",
    f"{TRUST_DOMAIN_ALIAS}/ns/web/sa/front",
    "partner.test/ns/shop/sa/batch",
)
SOURCES = ("10.8.0.1", "10.9.0.1")
PORTS = (80, 8080, 9090)


@functools.cache
def probes(destination: str) -> tuple[Connection, ...]:
    combinations = itertools.product((None, *PRINCIPALS), SOURCES, PORTS)
    return tuple(Connection(principal, source, destination, port) for principal, source, port in combinations)
