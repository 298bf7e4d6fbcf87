#!/usr/bin/env python3
"""The xDS server with 1,000 and 10,000 pods on 200 simulated nodes: its start, its memory, and the cost of changes.

Starts its own control plane. Takes minutes, and exits with 1 if a limit is missed.
"""

import argparse
import asyncio
import contextlib
import functools
import ipaddress
import itertools
import pathlib
import re
import signal
import ssl
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass

from harness import system
from harness.control_plane import control_plane
from harness.gateway import status_of
from harness.limits import Report
from harness.mesh_cluster import ROOT_NAMESPACE, Cluster, pod_name, pods_of
from harness.mesh_node import ADDRESS, AUTHORIZATION, Node, initial_versions
from harness.system import BenchError

KINDS = ("pod", "endpoint", "selector policy", "mesh-wide policy")
# The server's work for a change includes the acknowledgements and its report, which come after the last response.
SECONDS_PER_CHANGE = 1.2
DEADLINE = 180
SERIALS = itertools.count(1)
UNREADY_PODS = itertools.cycle(pods_of(1))


class Server:
    def __init__(self, folder: pathlib.Path) -> None:
        self.port, self.admin_port = system.free_ports(2)
        self.log = folder / "ca.log"
        command = [
            str(system.program("portcullis")),
            "ca",
            "serve",
            "--source=kubernetes",
            f"--kubeconfig={folder}/admin.kubeconfig",
            "--xds",
        ]
        command += [f"--trusted-node-accounts={ROOT_NAMESPACE}/ztunnel", f"--grpc-address=127.0.0.1:{self.port}"]
        command += [f"--admin-address=127.0.0.1:{self.admin_port}"]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def is_ready(self) -> bool:
        return status_of(self.admin_port, "/readyz") == 200

    def cpu_seconds(self) -> float:
        return system.cpu_seconds([self.process.pid])

    def mebibytes(self, key: str) -> float:
        status = pathlib.Path(f"/proc/{self.process.pid}/status").read_text()
        return int(re.findall(rf"{key}:\s*(\d+)", status)[0]) / 1024

    def end(self) -> None:
        self.process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(30)
        self.process.kill()


@dataclass(frozen=True)
class Change:
    write: Callable[[], None]
    # A response with this content carries the change.
    sign: bytes
    nodes: list[str]


def next_change(cluster: Cluster, kind: str) -> Change:
    serial = next(SERIALS)
    word = f"word{serial:05}"
    if kind == "pod":
        address = ipaddress.ip_address("10.250.0.0") + serial
        return Change(functools.partial(cluster.set_address, 0, str(address)), address.packed, cluster.nodes)
    if kind == "endpoint":
        # One endpoint becomes unready, and the previous one ready again.
        pod = next(UNREADY_PODS)
        return Change(functools.partial(cluster.set_endpoints, 1, pod), pod_name(pod).encode(), cluster.nodes)
    if kind == "selector policy":
        nodes = [cluster.node_of(pod) for pod in pods_of(0)]
        return Change(functools.partial(cluster.allow_caller, 0, word), word.encode(), nodes)
    return Change(functools.partial(cluster.deny_everywhere, word), word.encode(), cluster.nodes)


class Measurement:
    """One server, with one size of the cluster."""

    def __init__(self, cluster: Cluster, tokens: dict[str, str], server: Server, report: Report) -> None:
        self.cluster = cluster
        self.server = server
        self.report = report
        first_source = ipaddress.ip_address("127.1.0.1")
        self.nodes = [
            Node(name, str(first_source + index), token, keeps_addresses=index == 0)
            for index, (name, token) in enumerate(tokens.items())
        ]
        self.tasks: list[asyncio.Task[None]] = []

    async def run(self, repeats: int) -> dict[str, float]:
        """Returns the CPU time of each kind of change."""
        self.report.line("ready after", await self.until("the server is ready", self.server.is_ready), "s", 15)
        self.report.line("resident memory without nodes", self.server.mebibytes("VmRSS"), "MiB")
        await self.until("the roots are published", lambda: bool(self.cluster.roots()))

        await self.connect("first connection", [{} for _ in self.nodes])
        costs = {kind: await self.change(kind, kind, repeats) for kind in KINDS}
        for label, with_versions in (("reconnect without versions", False), ("reconnect with versions", True)):
            addresses = initial_versions(self.nodes[0].kept[ADDRESS], with_versions)
            policies = [initial_versions(node.kept[AUTHORIZATION], with_versions) for node in self.nodes]
            await self.connect(label, [{ADDRESS: addresses, AUTHORIZATION: own} for own in policies])

        self.nodes[0].is_stalled = True
        for kind in KINDS:
            await self.change(kind, f"{kind}, one node stalled", repeats)
        self.report.line("resident memory at the end", self.server.mebibytes("VmRSS"), "MiB", 200)
        return costs

    async def connect(self, label: str, versions: list[dict[bytes, bytes]]) -> None:
        for task in self.tasks:
            task.cancel()
        await asyncio.gather(*self.tasks, return_exceptions=True)
        for node in self.nodes:
            node.answered.clear()
            node.refusals = node.received_bytes = 0

        tls = ssl.create_default_context(cadata=self.cluster.roots())
        tls.set_alpn_protocols(["h2"])
        cpu = self.server.cpu_seconds()
        self.tasks = [
            asyncio.create_task(node.run(self.server.port, tls, held))
            for node, held in zip(self.nodes, versions, strict=True)
        ]
        seconds = await self.until("all nodes are in sync", lambda: all(node.is_in_sync() for node in self.nodes))
        await asyncio.sleep(SECONDS_PER_CHANGE)

        self.report.line(f"{label}: all nodes in sync after", seconds, "s")
        self.report.line("  CPU time of the server", self.server.cpu_seconds() - cpu, "s")
        self.report.line("  sent to each node", statistics.mean(node.received_bytes for node in self.nodes) / 1e3, "kB")
        self.report.line("  refused attempts", sum(node.refusals for node in self.nodes), "")
        self.report.line("  peak of resident memory so far", self.server.mebibytes("VmHWM"), "MiB", 200)

    async def change(self, kind: str, label: str, repeats: int) -> float:
        cpu = self.server.cpu_seconds()
        delays = [await self.deliver(next_change(self.cluster, kind)) for _ in range(repeats)]
        cost = (self.server.cpu_seconds() - cpu) / repeats

        self.report.line(f"{label}: slowest of {repeats}", max(delays), "s", 1)
        self.report.line("  median", statistics.median(delays), "s")
        self.report.line("  CPU time of the server for each", 1000 * cost, "ms")
        return cost

    async def deliver(self, change: Change) -> float:
        """Returns the seconds from the start of the write until the last node has the change."""
        nodes = [node for node in self.nodes if node.name in change.nodes and not node.is_stalled]
        for node in nodes:
            node.awaited = change.sign
            node.arrived_at = None

        began = time.monotonic()
        await asyncio.to_thread(change.write)
        await self.until("all nodes have the change", lambda: all(node.arrived_at for node in nodes))
        await asyncio.sleep(began + SECONDS_PER_CHANGE - time.monotonic())
        return max(node.arrived_at or 0 for node in nodes) - began

    async def until(self, what: str, condition: Callable[[], bool]) -> float:
        began = time.monotonic()
        while not condition():
            for task in self.tasks:
                if task.done():
                    task.result()
            if self.server.process.poll() is not None or time.monotonic() - began > DEADLINE:
                raise SystemExit(f"{self.server.log.read_text()[-4000:]}\nerror: waited in vain until {what}")
            await asyncio.sleep(0.01)
        return time.monotonic() - began


def main() -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--pods", type=int, nargs="+", default=[1_000, 10_000], help="sizes of the cluster, from 20")
    parser.add_argument("--nodes", type=int, default=200, help="at least 2")
    parser.add_argument("--repeats", type=int, default=10, help="changes of each kind")
    arguments = parser.parse_args()
    sizes = sorted(arguments.pods)
    if sizes[0] < 20 or arguments.nodes < 2:
        parser.error("the changes need 20 pods and 2 nodes")

    report = Report()
    costs = []
    with control_plane() as plane:
        cluster = Cluster(plane, arguments.nodes)
        tokens = {node: cluster.node_token(node) for node in cluster.nodes}

        for pods in sizes:
            report.heading(f"{pods} pods on {arguments.nodes} nodes")
            cluster.grow(pods)
            server = Server(plane.folder)
            try:
                costs.append(asyncio.run(Measurement(cluster, tokens, server, report).run(arguments.repeats)))
            finally:
                server.end()

    if len(sizes) > 1:
        report.heading(f"CPU time of a change with {sizes[-1]} pods, divided by that with {sizes[0]}")
        for kind in KINDS:
            report.line(kind, costs[-1][kind] / costs[0][kind], "x", 2)
    sys.exit(1 if report.missed else 0)


if __name__ == "__main__":
    try:
        main()
    except BenchError as error:
        sys.exit(str(error))
