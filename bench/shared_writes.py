#!/usr/bin/env python3
"""Fails if plain requests make two workers run locked instructions on the same cache line (ADR 93).

Usage: shared_writes.py [PROGRAM], which must be unoptimized. Plain stores and code in C are not seen.
"""

import http.client
import http.server
import itertools
import json
import os
import signal
import socket
import ssl
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from harness.locked_writes import Tracer, Write

# Parts of function names, with the reason why they may write shared memory.
ALLOWED = {
    "Writers>::add": "a route gets counters for each worker only after 65,536 requests",
    "AccessLog>::flush": "it runs once in 100 ms, which on a slow machine is once for each traced request",
}
# The kernel distributes them at random. All reach the same worker in one of eight million runs.
CONNECTIONS = 24
TIMEOUT = 120
BODY = b"from the backend"
# Frame types and flags of RFC 9113, section 6.
HEADERS, SETTINGS, END_STREAM, END_HEADERS = 1, 4, 1, 4

SITES = """
apiVersion: v1
kind: Service
metadata: {name: app}
spec: {ports: [{name: http, port: 80}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: plain}
spec:
  rules:
  - host: ingress.example
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: app, port: {number: 80}}}}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: control, annotations: {portcullis.dev/load-balance: least_conn}}
spec:
  rules:
  - host: control.example
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: app, port: {number: 80}}}}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: ours}
spec: {controllerName: portcullis.dev/gateway-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec:
  gatewayClassName: ours
  listeners: [{name: http, protocol: HTTP, port: 80, hostname: httproute.example}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: plain}
spec:
  parentRefs: [{name: edge}]
  rules: [{backendRefs: [{name: app, port: 80}]}]
"""
ENDPOINT = """---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: app-PORT, labels: {kubernetes.io/service-name: app}}
addressType: IPv4
ports: [{name: http, port: PORT}]
endpoints: [{addresses: [127.0.0.1]}]
"""


class Backend(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(BODY), BODY))


def start_backend() -> int:
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Backend)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def reserve_port() -> int:
    """The port stays bound until this process exits, and the gateway can still listen on it."""
    holder = socket.socket()
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    port: int = holder.getsockname()[1]
    holder.detach()
    return port


PORTS = {name: reserve_port() for name in ("http", "https", "admin")}


def wait_for_generation() -> int:
    deadline = time.monotonic() + TIMEOUT
    while time.monotonic() < deadline:
        admin = http.client.HTTPConnection("127.0.0.1", PORTS["admin"], TIMEOUT)
        with suppress(ConnectionError):
            admin.request("GET", "/api/v1/status")
            status = json.load(admin.getresponse())
            if status.get("ready") and status["generations"]:
                return int(status["generations"][0]["pid"])
        time.sleep(0.1)
    sys.exit("the gateway does not become ready")


@contextmanager
def traced_gateway(program: str) -> Iterator[Tracer]:
    with tempfile.TemporaryDirectory() as folder, ExitStack() as cleanup:
        endpoints = [ENDPOINT.replace("PORT", str(start_backend())) for _ in range(2)]
        Path(folder, "sites.yaml").write_text(SITES + "".join(endpoints))
        command = [program, "serve", "--manifests", folder, "--bind-address", "127.0.0.1", "--workers", "2"]
        command += [f"--{name}-port={port}" for name, port in PORTS.items()]
        supervisor = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        try:
            generation = wait_for_generation()
            cleanup.callback(os.kill, generation, signal.SIGKILL)
            yield Tracer(generation)
        finally:
            supervisor.kill()


class Client:
    def __init__(self, scheme: str, host: str, protocol: str) -> None:
        self.scheme, self.host, self.protocol = scheme, host.encode(), protocol
        self.streams = itertools.count(1, 2)
        self.socket = socket.create_connection(("127.0.0.1", PORTS[scheme]), TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if scheme == "https":
            # The gateway presents its self-signed default certificate.
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            tls.check_hostname = False
            tls.verify_mode = ssl.CERT_NONE
            tls.set_alpn_protocols([protocol])
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        if protocol == "h2":
            self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0, b""))

    def get(self) -> None:
        if self.protocol == "h2":
            # GET, the scheme and / from the static table of HPACK, then the authority.
            fields = bytes([0x82, 0x87 if self.scheme == "https" else 0x86, 0x84, 0x01, len(self.host)]) + self.host
            self.socket.sendall(frame(HEADERS, END_HEADERS | END_STREAM, next(self.streams), fields))
        else:
            self.socket.sendall(b"GET / HTTP/1.1\r\nHost: %s\r\n\r\n" % self.host)

        response = b""
        while BODY not in response:
            received = self.socket.recv(4096)
            if not received:
                raise ConnectionError(f"the response is not that of the backend: {response!r}")
            response += received


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return struct.pack("!xHBBI", len(payload), kind, flags, stream) + payload


def trace_requests(tracer: Tracer, scheme: str, host: str, protocol: str) -> list[Write]:
    clients: list[Client] = []

    def connect() -> None:
        for _ in range(CONNECTIONS):
            clients.append(Client(scheme, host, protocol))
            clients[-1].get()

    def send() -> None:
        for client in clients:
            client.get()

    tracer.run(connect)
    writes = tracer.record(send)
    if len({write.thread for write in writes}) != 2:
        sys.exit("the requests have not reached both workers")
    return writes


def shares_writes(tracer: Tracer, scheme: str, host: str, protocol: str) -> bool:
    """Prints the functions that write shared memory, and returns whether one of them is not allowed to."""
    writes = trace_requests(tracer, scheme, host, protocol)
    writers = defaultdict(set)
    for write in writes:
        writers[write.cache_line].add(write.thread)
    shared = Counter(write.function for write in writes if len(writers[write.cache_line]) > 1)

    print(f"{scheme}://{host}, {protocol}: {len(writes) / CONNECTIONS:.0f} locked instructions per request")
    found = False
    for function, count in shared.items():
        # Rarer writes belong to timers, or to the first use of something.
        if count < CONNECTIONS / 2:
            continue
        reason = next((reason for name, reason in ALLOWED.items() if name in function), None)
        print(f"  {count / CONNECTIONS:4.1f} shared in {function}" + (f" (allowed: {reason})" if reason else ""))
        found |= reason is None
    return found


def main() -> None:
    target = os.environ.get("CARGO_TARGET_DIR", Path(__file__).parent.parent / "target")
    with traced_gateway(sys.argv[1] if len(sys.argv) > 1 else f"{target}/debug/portcullis") as tracer:
        results = [
            shares_writes(tracer, scheme, host, protocol)
            for scheme, host in [("https", "ingress.example"), ("http", "httproute.example")]
            for protocol in ["http/1.1", "h2"]
        ]
        if not shares_writes(tracer, "http", "control.example", "http/1.1"):
            sys.exit("the check is broken: it misses the shared counters of least_conn")
    if any(results):
        sys.exit("a plain request writes shared memory: see docs/adr/0093-workers-share-no-writes.md")
    print("ok: only the control has shared writes that are not allowed")


if __name__ == "__main__":
    main()
