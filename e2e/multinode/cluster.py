"""The nodes of init.sh, their failures, and the application on them."""

import contextlib
import json
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from harness.commands import get, run
from harness.release import pods
from harness.waiting import DEADLINE, eventually


class Addresses(NamedTuple):
    ipv4: str
    ipv6: str


NODES = {f"node{number}": Addresses(f"10.99.0.1{number}", f"fd00:99::1{number}") for number in (1, 2, 3)}
CLIENT = Addresses("10.99.0.2", "fd00:99::2")
BACKENDS = "-l app=shop"

_SPREAD = {
    "maxSkew": 1,
    "topologyKey": "kubernetes.io/hostname",
    "whenUnsatisfiable": "DoNotSchedule",
    # Lets the pod of a drained node start on another one.
    "nodeTaintsPolicy": "Honor",
    "labelSelector": {"matchLabels": {"app": "shop"}},
    "matchLabelKeys": ["pod-template-hash"],
}


def addresses_of(nodes: Iterable[str]) -> list[str]:
    return [address for node in nodes for address in NODES[node]]


def patch(arguments: str, change: object) -> None:
    run(f"kubectl patch {arguments} --patch '{json.dumps(change)}'")


def spread_backends() -> None:
    """Puts one dual-stack backend on each node, so that the failure of any node also affects a backend."""

    def is_spread() -> bool:
        return sorted((pod.node, pod.is_ready) for pod in pods(BACKENDS)) == [(node, True) for node in NODES]

    eventually("nodes without taints", lambda: not any(node["spec"].get("taints") for node in get("nodes")["items"]))
    if is_spread():
        return

    patch("service shop", {"spec": {"ipFamilyPolicy": "RequireDualStack"}})
    run("kubectl scale deployment shop --replicas 0")
    eventually("the backends to exit", lambda: not pods(BACKENDS))
    template = {"spec": {"topologySpreadConstraints": [_SPREAD]}}
    patch("deployment shop", {"spec": {"template": template}})
    run(f"kubectl rollout status deployment/shop --timeout {DEADLINE}s")
    run(f"kubectl scale deployment shop --replicas {len(NODES)}")
    eventually("a backend on each node", is_spread)


def wait_until_published(expected: Iterable[str], ingress: str = "shop") -> None:
    """The status of the Ingress must have exactly these addresses."""
    addresses = sorted(expected)

    def published() -> list[str]:
        return sorted(entry["ip"] for entry in get(f"ingress {ingress}")["status"]["loadBalancer"].get("ingress", []))

    try:
        eventually(f"{addresses} in Ingress {ingress}", lambda: published() == addresses)
    except AssertionError as error:
        raise AssertionError(f"{error}, which has {published()}") from None


@contextlib.contextmanager
def without_power(node: str) -> Iterator[None]:
    """The node runs nothing and drops all packets. After the block, its processes continue without a restart."""
    freezer = Path(f"/sys/fs/cgroup/freezer/{node}/freezer.state")
    with contextlib.ExitStack() as stack:
        # ARP and neighbor discovery still work, as in the network of a cloud, so no sender gets an error.
        for program in ("iptables", "ip6tables"):
            table = f"nsenter --net=/run/netns/{node} {program} --wait --table raw"
            for chain in ("PREROUTING", "OUTPUT"):
                run(f"{table} --insert {chain} ! -p icmpv6 -j DROP")
                stack.callback(run, f"{table} --delete {chain} ! -p icmpv6 -j DROP")

        freezer.write_text("FROZEN")
        stack.callback(freezer.write_text, "THAWED")
        yield
