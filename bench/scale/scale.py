#!/usr/bin/env python3
"""The gateway in a large cluster: 10,000 TLS Secrets with 10,000 Ingresses, and 200 releases of Helm of 900 KB each.

    cargo xtask bench scale
    cargo xtask bench scale --gateway-api    # HTTPRoutes and ListenerSets, same limits

Starts a control plane of its own (e2e/tools/controlplane), fills it, runs the gateway against it through a relay
that counts bytes, and measures. Prints a table and exits with 1 where a limit is missed. Takes minutes, most of them to
fill etcd, and about 3 GB of memory for the API server. Needs openssl and Python 3.9; everything it starts ends with it.
"""

import argparse
import base64
import concurrent.futures
import contextlib
import http.client
import json
import os
import pathlib
import select
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from typing import Any

ROOT = pathlib.Path(__file__).resolve().parents[2]
NAMESPACES = 20
RELEASE_BYTES = 900_000
GATEWAY_API = "gateway.networking.k8s.io/v1"
Object = dict[str, Any]


class Api:
    """Client of the API server for administrators, with one connection per thread."""

    def __init__(self, folder):
        config = (folder / "admin.kubeconfig").read_text()
        self.port = int(config.split("https://127.0.0.1:")[1].split('"')[0])
        self.context = ssl.create_default_context(cafile=folder / "ca.crt")
        self.context.load_cert_chain(folder / "admin.crt", folder / "admin.key")
        self.local = threading.local()

    def request(self, method, path, body=None, content_type="application/json"):
        for attempt in range(5):
            connection = getattr(self.local, "connection", None)
            if connection is None:
                connection = http.client.HTTPSConnection("127.0.0.1", self.port, context=self.context, timeout=60)
                self.local.connection = connection
            try:
                data = None if body is None else json.dumps(body)
                connection.request(method, path, data, {"content-type": content_type})
                response = connection.getresponse()
                text = response.read()
            except (OSError, http.client.HTTPException):
                connection.close()
                self.local.connection = None
                continue
            if response.status == 429:
                time.sleep(1)
                continue
            if response.status >= 300 and response.status != 409:
                raise SystemExit(f"error: {method} {path}: {response.status} {text[:300]!r}")
            return json.loads(text) if text else None
        raise SystemExit(f"error: {method} {path}: no answer")

    def is_ready(self):
        try:
            self.request("GET", "/readyz")
            return True
        except (SystemExit, ValueError):
            # "ok" is a valid response, but not JSON.
            return not isinstance(sys.exc_info()[1], SystemExit)


class Relay:
    """TCP proxy for the API server that counts the received bytes."""

    def __init__(self, port):
        self.target, self.received = port, 0
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=128)
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            client, _ = self.listener.accept()
            threading.Thread(target=self.relay, args=(client,), daemon=True).start()

    def relay(self, client):
        # Both sides close the connection at the end of the measurement.
        with contextlib.suppress(ConnectionError):
            with client, socket.create_connection(("127.0.0.1", self.target)) as server:
                while True:
                    for source in select.select([client, server], [], [])[0]:
                        data = source.recv(1 << 18)
                        if not data:
                            return
                        if source is server:
                            self.received += len(data)
                        (client if source is server else server).sendall(data)


class Gateway:
    """The gateway, with its supervisor and generations."""

    def __init__(self, binary, kubeconfig, folder):
        self.http, self.https, self.admin = free_ports(3)
        self.log = open(folder / "gateway.log", "w")
        self.started = time.monotonic()
        self.process = subprocess.Popen(
            [binary, "serve", "--source=kubernetes", "--workers=1", "--bind-address=127.0.0.1",
             f"--kubeconfig={kubeconfig}", f"--http-port={self.http}", f"--https-port={self.https}",
             f"--admin-port={self.admin}"],
            stdout=self.log, stderr=self.log, env={**os.environ, "PORTCULLIS_SECRET_GRACE_PERIOD": "1s"})

    def get(self, path):
        connection = http.client.HTTPConnection("127.0.0.1", self.admin, timeout=60)
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read()

    def wait_until_ready(self, limit):
        while time.monotonic() - self.started < limit:
            try:
                if self.get("/readyz")[0] == 200:
                    return time.monotonic() - self.started
            except OSError:
                pass
            time.sleep(0.02)
        raise SystemExit(f"error: not ready after {limit} s; the log is in {self.log.name}")

    def worker(self):
        return json.loads(self.get("/api/v1/status")[1])["pid"]

    def certificates(self):
        return len(json.loads(self.get("/api/v1/certificates")[1])["certificates"])

    def resident(self, key="VmRSS"):
        for line in pathlib.Path(f"/proc/{self.worker()}/status").read_text().splitlines():
            if line.startswith(key + ":"):
                return int(line.split()[1]) / 1024
        raise SystemExit(f"error: no {key}")

    def cpu(self, pid):
        fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def serial(self, host):
        """Returns the serial number of the served certificate."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        with socket.create_connection(("127.0.0.1", self.https), timeout=10) as tcp:
            with context.wrap_socket(tcp, server_hostname=host) as tls:
                return tls.getpeercert(binary_form=True)

    def end(self):
        self.process.send_signal(signal.SIGTERM)
        try:
            self.process.wait(30)
        except subprocess.TimeoutExpired:
            self.process.kill()


RESERVED: list[socket.socket] = []


def free_ports(count):
    """The sockets stay bound, so the kernel assigns their ports to no other. A server with SO_REUSEADDR can listen."""
    sockets = [socket.socket() for _ in range(count)]
    for reserved in sockets:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
    RESERVED.extend(sockets)
    return [reserved.getsockname()[1] for reserved in sockets]


class Control:
    """etcd, kube-apiserver, and a kubeconfig for the proxy."""

    def __init__(self, folder):
        self.folder, self.processes = folder, []
        subprocess.run([ROOT / "e2e/tools/controlplane/init.sh", folder, *map(str, free_ports(3))], check=True)
        for name in ("etcd", "kube-apiserver"):
            log = open(folder / f"{name}.log", "w")
            command = [folder / f"{name}.sh"]
            if name == "etcd":
                command.append("--quota-backend-bytes=8589934592")
            else:
                command += ["--max-requests-inflight=1000", "--max-mutating-requests-inflight=500"]
            self.processes.append(subprocess.Popen(command, stdout=log, stderr=log))
        self.api = Api(folder)
        deadline = time.monotonic() + 120
        while not self.api.is_ready():
            if time.monotonic() > deadline:
                raise SystemExit(f"error: the API server is not ready; see {folder}")
            time.sleep(0.2)
        self.relay = Relay(self.api.port)
        config = (folder / "admin.kubeconfig").read_text()
        self.kubeconfig = folder / "relay.kubeconfig"
        self.kubeconfig.write_text(config.replace(f":{self.api.port}", f":{self.relay.port}"))

    def end(self):
        for process in reversed(self.processes):
            process.terminate()
            try:
                process.wait(20)
            except subprocess.TimeoutExpired:
                process.kill()


class Authority:
    """Issues certificates with several openssl processes."""

    def __init__(self, folder):
        self.folder = folder / "certificates"
        self.folder.mkdir()
        self.run("ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", "ca.key")
        self.run("req", "-x509", "-new", "-key", "ca.key", "-subj", "/CN=scale", "-days", "30", "-out", "ca.crt",
                 "-addext", "keyUsage=critical,keyCertSign")

    def run(self, *arguments, **options):
        return subprocess.run(["openssl", *arguments], cwd=self.folder, check=True, capture_output=True, **options)

    def issue(self, host):
        key = self.run("ecparam", "-name", "prime256v1", "-genkey", "-noout").stdout
        request = ["req", "-x509", "-new", "-key", "/dev/stdin", "-subj", f"/CN={host}", "-days", "30",
                   "-CA", "ca.crt", "-CAkey", "ca.key", "-addext", f"subjectAltName=DNS:{host}"]
        return self.run(*request, input=key).stdout, key


def place(index):
    return f"scale{index % NAMESPACES}", f"site{index}", f"site{index}.scale.example.com"


def secret(namespace, name, pair):
    data = {"tls.crt": base64.b64encode(pair[0]).decode(), "tls.key": base64.b64encode(pair[1]).decode()}
    return {"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
            "metadata": {"namespace": namespace, "name": name}, "data": data}


def endpoint_slice(namespace: str) -> Object:
    """Without an endpoint, each route would have a warning. The benchmark sends no request to it."""
    return {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"namespace": namespace, "name": "web", "labels": {"kubernetes.io/service-name": "web"}},
            "ports": [{"port": 80}], "endpoints": [{"addresses": ["192.0.2.1"]}]}


def ingress(namespace, name, host):
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    rule = {"host": host, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}
    return {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"namespace": namespace, "name": name},
            "spec": {"ingressClassName": "portcullis", "tls": [{"hosts": [host], "secretName": name}],
                     "rules": [rule]}}


def gateway_object(kind: str, namespace: str, name: str, spec: Object) -> Object:
    return {"apiVersion": GATEWAY_API, "kind": kind, "metadata": {"namespace": namespace, "name": name}, "spec": spec}


def site_objects(index: int, gateway_api: bool) -> list[Object]:
    """The objects that serve one host over HTTP and HTTPS, as `migrate --to gateway-api` writes them."""
    namespace, name, host = place(index)
    if not gateway_api:
        return [ingress(namespace, name, host)]
    edge = {"namespace": "default", "name": "edge"}
    listener = {"name": "https", "protocol": "HTTPS", "port": 443, "hostname": host,
                "tls": {"certificateRefs": [{"name": name}]}}
    route = {"parentRefs": [edge, {"kind": "ListenerSet", "name": name}], "hostnames": [host],
             "rules": [{"backendRefs": [{"name": "web", "port": 80}]}]}
    return [gateway_object("ListenerSet", namespace, name, {"parentRef": edge, "listeners": [listener]}),
            gateway_object("HTTPRoute", namespace, name, route)]


def collection(item: Object) -> str:
    kind, namespace = item["kind"].lower(), item["metadata"]["namespace"]
    scope = f"/namespaces/{namespace}" if namespace else ""
    return f"/apis/{item['apiVersion']}{scope}/{kind}{'es' if kind.endswith('s') else 's'}"


def install_gateway_api(control: Control) -> None:
    kubectl = [control.folder / "bin/kubectl", "--kubeconfig", control.folder / "admin.kubeconfig"]
    crds = subprocess.check_output([ROOT / "e2e/gatewayapi/crds.sh", "standard"])
    subprocess.check_output([*kubectl, "apply", "--server-side", "-f", "-"], input=crds)
    subprocess.check_output([*kubectl, "wait", "--for=condition=Established", "crd", "--all"])
    everyone = {"namespaces": {"from": "All"}}
    edge = {"gatewayClassName": "portcullis", "allowedListeners": everyone,
            "listeners": [{"name": "http", "protocol": "HTTP", "port": 80, "allowedRoutes": everyone}]}
    controller = {"controllerName": "portcullis.dev/gateway-controller"}
    for item in (gateway_object("GatewayClass", "", "portcullis", controller),
                 gateway_object("Gateway", "default", "edge", edge)):
        control.api.request("POST", collection(item), item)


def wait_until_idle(gateway: Gateway) -> None:
    """After its start, the leader writes the status of all routes and ListenerSets."""
    worker, before = gateway.worker(), -1.0
    while (now := gateway.cpu(worker)) - before > 0.02:
        if time.monotonic() - gateway.started > 1800:
            raise SystemExit("error: the gateway is still busy after 30 minutes")
        before = now
        time.sleep(5)


def change_route(control: Control, gateway: Gateway, index: int, gateway_api: bool) -> float:
    """Moves a route to another host, and returns the seconds until that host is served."""
    item, host = site_objects(index, gateway_api)[-1], f"moved{index}.scale.example.com"
    patch = [{"op": "replace", "path": "/spec/hostnames/0" if gateway_api else "/spec/rules/0/host", "value": host}]
    began = time.monotonic()
    control.api.request("PATCH", f"{collection(item)}/{item['metadata']['name']}", patch, "application/json-patch+json")
    while time.monotonic() - began < 10:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", gateway.http, timeout=10)) as connection:
            connection.request("GET", "/", headers={"Host": host})
            if connection.getresponse().status != 404:
                break
        time.sleep(0.01)
    return time.monotonic() - began


def fill(control, authority, hosts, releases, pool, gateway_api):
    api = control.api
    api.request("POST", "/apis/networking.k8s.io/v1/ingressclasses",
                {"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": "portcullis"},
                 "spec": {"controller": "portcullis.dev/ingress-controller"}})
    for number in range(NAMESPACES):
        name = f"scale{number}"
        api.request("POST", "/api/v1/namespaces",
                    {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
        api.request("POST", f"/api/v1/namespaces/{name}/services",
                    {"apiVersion": "v1", "kind": "Service", "metadata": {"namespace": name, "name": "web"},
                     "spec": {"ports": [{"port": 80}]}})
        endpoints = endpoint_slice(name)
        api.request("POST", collection(endpoints), endpoints)

    def site(index):
        namespace, name, host = place(index)
        api.request("POST", f"/api/v1/namespaces/{namespace}/secrets",
                    secret(namespace, name, authority.issue(host)))
        for item in site_objects(index, gateway_api):
            api.request("POST", collection(item), item)

    def release(index):
        namespace = f"scale{index % NAMESPACES}"
        data = base64.b64encode(os.urandom(RELEASE_BYTES)).decode()
        api.request("POST", f"/api/v1/namespaces/{namespace}/secrets",
                    {"apiVersion": "v1", "kind": "Secret", "type": "helm.sh/release.v1",
                     "metadata": {"namespace": namespace, "name": f"sh.helm.release.v1.app{index}.v1"},
                     "data": {"release": data}})

    for work, count, what in ((site, hosts, "hosts"), (release, releases, "releases")):
        for done, _ in enumerate(pool.map(work, range(count)), 1):
            if done % 1000 == 0 or done == count:
                print(f"  {done} {what}", file=sys.stderr)


def rotate(control, index, pair):
    namespace, name, _ = place(index)
    patch = {"data": secret(namespace, name, pair)["data"]}
    control.api.request("PATCH", f"/api/v1/namespaces/{namespace}/secrets/{name}", patch,
                        "application/merge-patch+json")


def der(pair):
    return ssl.PEM_cert_to_DER_cert(pair[0].decode())


class Report:
    def __init__(self):
        self.missed = False

    def line(self, what, value, unit, limit=None):
        good = limit is None or value <= limit
        self.missed |= not good
        bound = "" if limit is None else f"(limit {limit:g} {unit})"
        print(f"{what:<58} {value:>10.2f} {unit:<6} {bound} {'' if good else 'MISSED'}", flush=True)


def resident_when_empty(arguments, control, folder):
    gateway = Gateway(arguments.binary, control.kubeconfig, folder)
    try:
        gateway.wait_until_ready(60)
        time.sleep(2)
        return gateway.resident()
    finally:
        gateway.end()


def measure(arguments, control, authority, folder, pool, empty):
    report = Report()
    report.line("resident memory in an empty cluster", empty, "MiB")
    received = control.relay.received
    gateway = Gateway(arguments.binary, control.kubeconfig, folder)
    try:
        report.line("ready after", gateway.wait_until_ready(120), "s", 15)
        served = gateway.certificates()
        report.line("certificates that are not served", arguments.hosts + 1 - served, "", 0)
        megabytes = (control.relay.received - received) / 1e6
        report.line("downloaded", megabytes, "MB")
        releases = arguments.releases * RELEASE_BYTES / 1e6
        report.line("of that at most, if releases of Helm were among it", megabytes / max(releases, 1), "x", 0.99)
        wait_until_idle(gateway)
        full = gateway.resident()
        report.line("resident memory", full, "MiB", 200)
        report.line("resident memory, at most", gateway.resident("VmHWM"), "MiB")

        worker = gateway.worker()
        times, cpu = [], []
        for number in range(10):
            pair = authority.issue(place(number)[2])
            expected, host = der(pair), place(number)[2]
            time.sleep(0.5)
            before, began = gateway.cpu(worker), time.monotonic()
            rotate(control, number, pair)
            while gateway.serial(host) != expected:
                if time.monotonic() - began > 10:
                    raise SystemExit("error: a rotation is not served after 10 s")
                time.sleep(0.01)
            times.append(time.monotonic() - began)
            cpu.append((gateway.cpu(worker) - before) / 1)
        report.line("one rotation is served after, at worst of 10", max(times), "s", 1)
        report.line("processor time for it, handshakes that look included", 1000 * sum(cpu) / len(cpu), "ms", 10)

        count = min(arguments.rotations, arguments.hosts)
        pairs = list(pool.map(lambda index: authority.issue(place(index)[2]), range(count)))
        before, began = gateway.cpu(worker), time.monotonic()
        list(pool.map(lambda index: rotate(control, index, pairs[index]), range(count)))
        report.line(f"{count} rotations written in", time.monotonic() - began, "s", 10)
        written = time.monotonic()
        lost = set(range(count))
        while lost and time.monotonic() - written < 5:
            lost = {index for index in lost if gateway.serial(place(index)[2]) != der(pairs[index])}
        report.line("of them not served", len(lost), "", 0)
        report.line("processor time for them and the looks", gateway.cpu(worker) - before, "s")

        times = [change_route(control, gateway, index, arguments.gateway_api) for index in range(10)]
        report.line("one changed route is served after, at worst of 10", max(times), "s", 1)

        def delete(index):
            namespace, name, _ = place(index)
            for item in site_objects(index, arguments.gateway_api):
                control.api.request("DELETE", f"{collection(item)}/{name}")
            control.api.request("DELETE", f"/api/v1/namespaces/{namespace}/secrets/{name}")

        list(pool.map(delete, range(arguments.hosts)))
        deadline = time.monotonic() + 60
        while gateway.certificates() > 1 and time.monotonic() < deadline:
            time.sleep(0.5)
        report.line("certificates after all are deleted", gateway.certificates(), "", 1)
        time.sleep(10)
        # Half of the memory for the objects, plus memory retained by the allocator.
        report.line("resident memory after that", gateway.resident(), "MiB", empty + (full - empty) / 2 + 8)
    finally:
        gateway.end()
    return report.missed


def main():
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", type=pathlib.Path, help="the gateway, built with --release")
    parser.add_argument("--hosts", type=int, default=10_000)
    parser.add_argument("--releases", type=int, default=200)
    parser.add_argument("--rotations", type=int, default=1_000)
    parser.add_argument("--gateway-api", action="store_true", help="use an HTTPRoute and a ListenerSet per host")
    parser.add_argument("--keep", action="store_true", help="keep the folder with logs and data")
    arguments = parser.parse_args()
    arguments.binary = arguments.binary.resolve()
    folder = pathlib.Path(tempfile.mkdtemp(prefix="portcullis-scale-"))
    control = None
    try:
        with concurrent.futures.ThreadPoolExecutor(16) as pool:
            control = Control(folder)
            if arguments.gateway_api:
                install_gateway_api(control)
            empty = resident_when_empty(arguments, control, folder)
            print("filling the cluster …", file=sys.stderr)
            authority = Authority(folder)
            fill(control, authority, arguments.hosts, arguments.releases, pool, arguments.gateway_api)
            missed = measure(arguments, control, authority, folder, pool, empty)
    finally:
        if control:
            control.end()
        if arguments.keep:
            print(f"kept: {folder}", file=sys.stderr)
        else:
            shutil.rmtree(folder, ignore_errors=True)
    sys.exit(1 if missed else 0)


if __name__ == "__main__":
    main()
