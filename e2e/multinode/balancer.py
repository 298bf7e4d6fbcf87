"""The load balancer of a cloud, as NAT rules at the client. It preserves the client address."""

import contextlib
import threading
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from cluster import NODES, Addresses, patch
from harness.clients import OUTSIDE, with_port
from harness.commands import get, run
from harness.release import Release

BALANCER = Addresses("10.98.0.1", "fd00:98::1")


def _is_healthy(node: Addresses, port: int) -> bool:
    try:
        with urllib.request.urlopen(f"http://{node.ipv4}:{port}/healthz", timeout=5):
            return True
    except OSError:
        return False


def _forward(program: str, address: str, targets: list[str]) -> None:
    """Sends new connections to the targets in turn. Open connections keep their target."""
    rules = [
        f"-A OUTPUT -d {address} -p tcp --dport 443 -m statistic --mode nth --every {len(targets) - index} --packet 0"
        f" -j DNAT --to-destination {target}"
        for index, target in enumerate(targets)
    ]
    run(f"{OUTSIDE} {program} --wait", "\n".join(["*nat", *rules, "COMMIT\n"]))


def _follow_health_checks(health_port: int, node_port: int, stop: threading.Event) -> None:
    previous = None
    while not stop.wait(1):
        healthy = [node for node in NODES.values() if _is_healthy(node, health_port)]
        if healthy != previous:
            _forward("iptables-restore", BALANCER.ipv4, [with_port(node.ipv4, node_port) for node in healthy])
            _forward("ip6tables-restore", BALANCER.ipv6, [with_port(node.ipv6, node_port) for node in healthy])
        previous = healthy


@contextlib.contextmanager
def balancing(release: Release) -> Iterator[None]:
    """Assigns both addresses to the Service, and forwards HTTPS to the nodes that pass its health check."""
    service = f"service portcullis -n {release.namespace}"
    spec = get(service)["spec"]
    [node_port] = [port["nodePort"] for port in spec["ports"] if port["name"] == "https"]

    for address in BALANCER:
        run(f"{OUTSIDE} ip route replace {address} dev eth0")
    assigned = [{"ip": address} for address in BALANCER]
    patch(f"{service} --subresource status", {"status": {"loadBalancer": {"ingress": assigned}}})

    stop = threading.Event()
    with ThreadPoolExecutor() as threads:
        checks = threads.submit(_follow_health_checks, spec["healthCheckNodePort"], node_port, stop)
        try:
            yield
        finally:
            stop.set()
            checks.result()
