#!/usr/bin/env python3
"""Secrets by grant in 1,000 namespaces: the start, the idle load, and the delay of a new and of a revoked grant.

Starts its own control plane. Takes about five minutes, and exits with 1 if a limit is missed.
"""

import argparse
import collections
import json
import os
import re
import signal
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from harness import objects
from harness.control_plane import ROOT, Api, ControlPlane, control_plane
from harness.gateway import Gateway, Installation, host_of
from harness.limits import Report
from harness.objects import Json, in_namespace, manifest, unscoped
from harness.system import BenchError

RBAC = "rbac.authorization.k8s.io"
# Every watch is renewed within this time.
IDLE_SECONDS = 260


def create_account(plane: ControlPlane) -> Path:
    """Applies the shipped roles without the cluster-wide right on Secrets, and returns a kubeconfig."""
    roles = (ROOT / "config/kubernetes/rbac.yaml").read_text().replace("[secrets, ", "[")
    plane.kubectl("create", "namespace", "portcullis")
    plane.kubectl("apply", "-f", "-", stdin=roles)
    token = plane.kubectl("-n", "portcullis", "create", "token", "portcullis")

    path = plane.folder / "gateway.kubeconfig"
    path.write_text(
        plane.kubeconfig.read_text().split("users:")[0]
        + f"users: [{{ name: gateway, user: {{ token: {token.strip()} }} }}]\n"
        + "contexts: [{ name: test, context: { cluster: test, user: gateway, namespace: portcullis } }]\n"
        + "current-context: test\n"
    )
    return path


def binding(namespace: str) -> Json:
    role = {"apiGroup": RBAC, "kind": "ClusterRole", "name": "grant"}
    subjects = [{"kind": "ServiceAccount", "namespace": "portcullis", "name": "portcullis"}]
    return in_namespace(namespace, manifest(f"{RBAC}/v1", "RoleBinding", "grant", roleRef=role, subjects=subjects))


def site(installation: Installation, index: int) -> Iterator[Json]:
    namespace, host = f"team{index}", host_of(index)
    yield installation.secret(namespace, "tls", host)
    yield binding(namespace)
    rules = [objects.rule([objects.path("/")], host)]
    tls = [{"hosts": [host], "secretName": "tls"}]
    yield objects.ingress(rules, namespace=namespace, ingressClassName="portcullis", tls=tls)


def fill(api: Api, installation: Installation, count: int, by_name: bool) -> None:
    rule = {"apiGroups": [""], "resources": ["secrets"], "verbs": ["get", "list", "watch"]}
    if by_name:
        rule["resourceNames"] = ["tls"]
    api.apply_one(unscoped(f"{RBAC}/v1", "ClusterRole", "grant", rules=[rule]))
    api.apply(unscoped("v1", "Namespace", f"team{index}") for index in range(count))
    api.apply(item for index in range(count) for item in site(installation, index))


def requests_for_secrets(api: Api) -> collections.Counter[str]:
    """The completed requests within namespaces by verb, as the API server counts them."""
    text = api.exchange("GET", "/metrics")[1].decode()
    sample = r'^apiserver_request_total{.*resource="secrets",scope="(?:namespace|resource)".*verb="(\w+)".*} (\d+)$'
    counts: collections.Counter[str] = collections.Counter()
    for verb, count in re.findall(sample, text, re.MULTILINE):
        counts[verb] += int(count)
    return counts


def measure(api: Api, installation: Installation, gateway: Gateway, count: int) -> Report:
    report = Report()
    report.line("ready after", gateway.start_seconds, "s", 15)
    report.line("certificates that are not served", count - gateway.certificates(), limit=0)

    time.sleep(5)
    before = requests_for_secrets(api)
    time.sleep(IDLE_SECONDS)
    idle = requests_for_secrets(api) - before
    report.line("renewed watches", idle.pop("WATCH", 0) / IDLE_SECONDS, "/s")
    report.line("other requests for Secrets", sum(idle.values()), limit=0)

    status = json.loads(gateway.admin("/api/v1/status"))
    report.line("memory", gateway.memory_mib(), "MiB")
    report.line("descriptors", len(os.listdir(f"/proc/{status['pid']}/fd")), limit=count + 200)
    report.line("sources in the status", len(status["sources"]), limit=30)
    report.line("metric series about the watches of Secrets", gateway.admin("/metrics").count('source="secrets'))

    host = host_of(0)

    def is_renewed() -> bool:
        return gateway.leaf(host) == installation.issuer.leaf(host, renewal=1)

    api.apply_one(installation.secret("team0", "tls", host, renewal=1))
    report.line("a renewal is served after", gateway.wait("a renewal", is_renewed), "s", 1)
    api.delete([binding("team0")])
    report.line("a revocation applies after", gateway.wait("a revocation", lambda: not is_renewed()), "s", 300)
    api.apply_one(binding("team0"))
    report.line("a new grant applies after", gateway.wait("a new grant", is_renewed), "s", 300)
    return report


def main() -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--namespaces", type=int, default=1_000)
    parser.add_argument("--by-name", action="store_true", help="grant one name in each namespace")
    arguments = parser.parse_args()
    os.environ["PORTCULLIS_SECRET_ACCESS"] = "granted"

    with control_plane() as plane:
        installation = Installation("grants", create_account(plane))
        fill(plane.api, installation, arguments.namespaces, arguments.by_name)
        with Gateway(installation) as gateway:
            report = measure(plane.api, installation, gateway, arguments.namespaces)
    sys.exit(1 if report.missed else 0)


if __name__ == "__main__":
    try:
        main()
    except BenchError as error:
        sys.exit(str(error))
