#!/usr/bin/env python3
"""Secrets by grant in 1,000 namespaces: the start, the idle load, and the delay of a new and of a revoked grant.

    bench/scale/grants.py target/release/portcullis
    bench/scale/grants.py target/release/portcullis --by-name

Starts a control plane of its own, as scale.py does. Takes about five minutes, and exits with 1 where a limit is missed.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import http.client
import json
import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
import time

from scale import ROOT, Api, Authority, Control, Gateway, Object, Report, collection, der, ingress, secret

RBAC = "rbac.authorization.k8s.io"
# Every watch is renewed within this time.
IDLE_SECONDS = 260


def create_account(control: Control) -> pathlib.Path:
    """Applies the shipped roles without the cluster-wide right on Secrets, and returns a kubeconfig."""
    admin = control.folder / "admin.kubeconfig"
    kubectl = [control.folder / "bin/kubectl", "--kubeconfig", admin]
    roles = (ROOT / "config/kubernetes/rbac.yaml").read_text().replace("[secrets, ", "[")
    subprocess.check_output([*kubectl, "create", "namespace", "portcullis"])
    subprocess.check_output([*kubectl, "apply", "-f", "-"], input=roles, text=True)
    token = subprocess.check_output([*kubectl, "-n", "portcullis", "create", "token", "portcullis"], text=True)

    path: pathlib.Path = control.folder / "gateway.kubeconfig"
    path.write_text(
        admin.read_text().split("users:")[0]
        + f"users: [{{ name: gateway, user: {{ token: {token.strip()} }} }}]\n"
        + "contexts: [{ name: test, context: { cluster: test, user: gateway, namespace: portcullis } }]\n"
        + "current-context: test\n"
    )
    return path


def binding(namespace: str) -> Object:
    return {
        "apiVersion": f"{RBAC}/v1",
        "kind": "RoleBinding",
        "metadata": {"namespace": namespace, "name": "grant"},
        "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": "grant"},
        "subjects": [{"kind": "ServiceAccount", "namespace": "portcullis", "name": "portcullis"}],
    }


def fill(api: Api, authority: Authority, count: int, by_name: bool) -> None:
    rule = {"apiGroups": [""], "resources": ["secrets"], "verbs": ["get", "list", "watch"]}
    if by_name:
        rule["resourceNames"] = ["tls"]
    api.request("POST", f"/apis/{RBAC}/v1/clusterroles", {"metadata": {"name": "grant"}, "rules": [rule]})

    def create_site(index: int) -> None:
        namespace = f"team{index}"
        host = f"{namespace}.example.com"
        api.request("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
        api.request("POST", f"/api/v1/namespaces/{namespace}/secrets", secret(namespace, "tls", authority.issue(host)))
        for item in (binding(namespace), ingress(namespace, "tls", host)):
            api.request("POST", collection(item), item)

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(create_site, range(count)))


def requests_for_secrets(api: Api) -> collections.Counter[str]:
    """The completed requests within namespaces by verb, as the API server counts them."""
    with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", api.port, context=api.context)) as connection:
        connection.request("GET", "/metrics")
        text = connection.getresponse().read().decode()
    sample = r'^apiserver_request_total{.*resource="secrets",scope="(?:namespace|resource)".*verb="(\w+)".*} (\d+)$'
    counts: collections.Counter[str] = collections.Counter()
    for verb, count in re.findall(sample, text, re.MULTILINE):
        counts[verb] += int(count)
    return counts


def seconds_until(gateway: Gateway, certificate: bytes, is_served: bool) -> float:
    began = time.monotonic()
    while (gateway.serial("team0.example.com") == certificate) != is_served:
        waited = time.monotonic() - began
        if waited > 330:
            break
        time.sleep(0.01 if waited < 1 else 0.5)
    return time.monotonic() - began


def measure(api: Api, authority: Authority, gateway: Gateway, count: int) -> Report:
    report = Report()
    report.line("ready after", gateway.wait_until_ready(120), "s", 15)
    report.line("certificates that are not served", count + 1 - gateway.certificates(), "", 0)

    time.sleep(5)
    worker = gateway.worker()
    before = requests_for_secrets(api)
    time.sleep(IDLE_SECONDS)
    idle = requests_for_secrets(api) - before
    report.line("renewed watches", idle.pop("WATCH", 0) / IDLE_SECONDS, "/s")
    report.line("other requests for Secrets", sum(idle.values()), "", 0)
    report.line("resident memory", gateway.resident(), "MiB")
    report.line("descriptors", len(os.listdir(f"/proc/{worker}/fd")), "", count + 200)
    report.line("sources in the status", len(json.loads(gateway.get("/api/v1/status")[1])["sources"]), "", 30)
    report.line("metric series about the watches of Secrets", gateway.get("/metrics")[1].count(b'source="secrets'), "")

    pair = authority.issue("team0.example.com")
    api.request("PUT", "/api/v1/namespaces/team0/secrets/tls", secret("team0", "tls", pair))
    report.line("a rotation is served after", seconds_until(gateway, der(pair), is_served=True), "s", 1)

    grant = binding("team0")
    api.request("DELETE", f"{collection(grant)}/grant")
    report.line("a revocation applies after", seconds_until(gateway, der(pair), is_served=False), "s", 300)
    api.request("POST", collection(grant), grant)
    report.line("a new grant applies after", seconds_until(gateway, der(pair), is_served=True), "s", 300)
    return report


def main() -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", type=pathlib.Path, help="the gateway")
    parser.add_argument("--namespaces", type=int, default=1_000)
    parser.add_argument("--by-name", action="store_true", help="grant one name in each namespace")
    arguments = parser.parse_args()
    os.environ["PORTCULLIS_SECRET_ACCESS"] = "granted"

    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="portcullis-grants-")))
        control = Control(folder)
        stack.callback(control.end)
        kubeconfig = create_account(control)
        authority = Authority(folder)
        fill(control.api, authority, arguments.namespaces, arguments.by_name)

        gateway = Gateway(arguments.binary.resolve(), kubeconfig, folder)
        stack.callback(gateway.end)
        report = measure(control.api, authority, gateway, arguments.namespaces)
    sys.exit(1 if report.missed else 0)


if __name__ == "__main__":
    main()
