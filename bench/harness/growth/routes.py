"""What changing routes cost a leader and a follower, after the "route scale" test of gateway-api-bench."""

import random
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass

from .. import objects, system
from ..control_plane import ROOT, Api, control_plane
from ..gateway import Gateway, Installation
from ..limits import Report
from ..objects import GATEWAY_API, Json, in_namespace, unscoped
from ..system import BenchError
from .sites import NAMESPACES, edge_with_class, namespace_of

ROLES = ["leader", "follower"]
# A whole number of the monitor's samples.
SECONDS = 60
QUIET_SECONDS = 5
QUIET_PERCENT = 1
MAX_BUSY_SECONDS = 1800
MAX_GROWTH = 1.3
# The limit of memory is for this many routes, and grows in proportion beyond it.
USUAL_ROUTES = 5000
MAX_MIB = 40


class Replica(Installation):
    def environment(self) -> dict[str, str]:
        return {"POD_NAME": self.folder.name, "POD_NAMESPACE": "default"}


def route(index: int, path: str = "/") -> Json:
    name = f"app{index}"
    rules = [{"matches": [{"path": {"value": path}}], "backendRefs": [{"name": name, "port": 80}]}]
    parents = [{"namespace": namespace_of(0), "name": "edge"}]
    hostnames = [f"{label}.{name}.bench.test" for label in "abc"]
    return in_namespace(namespace_of(index), objects.route(rules, name, parentRefs=parents, hostnames=hostnames))


def backend(index: int, last_byte: int = 1) -> list[Json]:
    """A Service and its EndpointSlice. It is headless, because the cluster has few addresses."""
    service, endpoints = objects.single_endpoint_service(f"app{index}", f"192.0.2.{last_byte}", 80)
    service["spec"]["clusterIP"] = "None"
    return [in_namespace(namespace_of(index), item) for item in (service, endpoints)]


@dataclass(frozen=True)
class Cluster:
    api: Api
    routes: int
    replicas: list[Gateway]

    def percent_of_a_core(self, action: Callable[[], None]) -> list[float]:
        before, start = [replica.cpu_seconds() for replica in self.replicas], time.monotonic()
        action()
        seconds = time.monotonic() - start
        return [100 * (replica.cpu_seconds() - cpu) / seconds for replica, cpu in zip(self.replicas, before)]

    def settle(self) -> None:
        """The leader first writes the status of each route."""
        for _ in range(MAX_BUSY_SECONDS // QUIET_SECONDS):
            if max(self.percent_of_a_core(lambda: time.sleep(QUIET_SECONDS))) < QUIET_PERCENT:
                return
        raise BenchError(f"the replicas are still busy after {MAX_BUSY_SECONDS} s, see {self.replicas[0].log}")

    def change(self) -> None:
        """Changes a route each second, and an endpoint every two."""
        choices = random.Random(1)
        for second in range(SECONDS):
            self.api.apply_one(route(choices.randrange(self.routes), f"/v{second}"))
            if second % 2:
                _, endpoints = backend(choices.randrange(self.routes), 2 + second)
                self.api.apply_one(endpoints)
            time.sleep(1)


def attached_routes(api: Api) -> int:
    edge = api.request("GET", f"/apis/{GATEWAY_API}/namespaces/{namespace_of(0)}/gateways/edge")
    return sum(listener["attachedRoutes"] for listener in edge.get("status", {}).get("listeners", []))


def measure_one(report: Report, routes: int) -> list[float]:
    """Returns the percentage of a core that each replica takes."""
    with control_plane() as plane:
        api = plane.api
        plane.install_crds(subprocess.check_output([ROOT / "e2e/gatewayapi/crds.sh", "standard"], text=True))
        api.apply(unscoped("v1", "Namespace", namespace_of(index)) for index in range(NAMESPACES))
        api.apply(edge_with_class())
        api.apply(item for index in range(routes) for item in [*backend(index), route(index)])

        with Gateway(Replica("leader", plane.kubeconfig)) as leader:
            leader.wait("the status of the Gateway", lambda: attached_routes(api) == routes)
            with Gateway(Replica("follower", plane.kubeconfig)) as follower:
                cluster = Cluster(api, routes, [leader, follower])
                cluster.settle()
                shares = cluster.percent_of_a_core(cluster.change)

                for role, replica, share in zip(ROLES, cluster.replicas, shares):
                    report.line(f"CPU time of the {role}", share, "%")
                    limit = MAX_MIB * max(1, routes / USUAL_ROUTES)
                    report.line("  private memory", system.private_kib(replica.pids()) / 1024, "MiB", limit)
    return shares


def measure(report: Report, counts: list[int]) -> None:
    fewest, *others = sorted(counts)
    report.heading(f"{fewest:,} changing routes")
    smallest = measure_one(report, fewest)

    for count in others:
        report.heading(f"{count:,} changing routes")
        for role, share, small in zip(ROLES, measure_one(report, count), smallest):
            report.line(f"CPU time of the {role}, divided by that with {fewest:,}", share / small, limit=MAX_GROWTH)
