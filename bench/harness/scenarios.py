"""The scenarios, in the order of the report."""

from dataclasses import dataclass, field

from . import measure
from .loadgen import Load
from .measure import Measurement, cpu, cpu_beside, cpu_of_each, cpu_per_gib
from .target import Feature, Site


@dataclass(frozen=True)
class Scenario:
    name: str
    rows: list[str]  # "label, unit"; lower is better, except for rates ("/s")
    measure: Measurement
    site: Site = field(default_factory=Site)
    requires: Feature | None = None
    slow: bool = False  # each round starts the server, which runs alone


def many_endpoints(count: int) -> Scenario:
    return Scenario("endpoints", [f"{count:,} endpoints, µs"], cpu(Load("http1")), Site(endpoints=count))


HTTP2 = Load("http2", 10, streams=10)
HTTP3 = Load("http3", 10, streams=10)
BROWSERS = cpu_of_each(Load("browser-http1", hosts=1000), Load("browser-http2", 10, streams=10, hosts=1000))
REAL_CLIENTS = cpu_of_each(
    Load("handshake", key_exchange="chrome"),
    Load("handshake", key_exchange="openssl"),
    Load("handshake", key_exchange="java"),
    quantities=True,
)
FILES = cpu_of_each(Load("small-file"), Load("large-file", 4))
GRPC = Site(backend="grpc")
GRPC_WEB = Site(backend="grpc", grpc_web=True)
PASSTHROUGH = Site(backend="tls")

SCENARIOS = [
    Scenario("handshake", ["Handshake, µs"], cpu(Load("handshake"))),
    Scenario("mlkem", ["with ML-KEM, µs"], cpu(Load("handshake", key_exchange="mlkem")), requires="mlkem"),
    Scenario("p384", ["with P-384, µs"], cpu(Load("handshake")), Site(key="p384")),
    Scenario("rsa", ["with RSA, µs"], cpu(Load("handshake")), Site(key="rsa")),
    Scenario("resumption", ["resumed, µs"], cpu(Load("handshake", key_exchange="resumed"))),
    Scenario(
        "hellos",
        ["Hello of Chrome, µs", "round trips", "of OpenSSL 3.0, µs", "round trips", "of Java, µs", "round trips"],
        REAL_CLIENTS,
        Site(default_groups=True),
    ),
    Scenario("http1", ["HTTP/1.1, µs"], cpu(Load("http1"))),
    Scenario("http2", ["HTTP/2, µs"], cpu(HTTP2)),
    Scenario("http3", ["HTTP/3, µs", "of own HTTP/2, %"], cpu_beside(HTTP3, HTTP2), Site(http3=True), "http3"),
    Scenario("browser", ["Browser: HTTP/1.1, µs", "HTTP/2, µs"], BROWSERS, Site(hosts=1000, access_log=True)),
    Scenario("browser-no-log", ["without log: HTTP/1.1, µs", "HTTP/2, µs"], BROWSERS, Site(hosts=1000)),
    Scenario("grpc-unary", ["gRPC call, µs"], cpu(Load("grpc", 10, streams=10)), GRPC),
    Scenario("grpc-stream", ["gRPC message, µs"], cpu(Load("grpc", 10, streams=10, messages=100)), GRPC),
    Scenario("grpc-web", ["gRPC-Web call, µs"], cpu(Load("grpc-web", 10, streams=10)), GRPC_WEB, "grpc-web"),
    Scenario("websocket", ["WebSocket message, µs"], cpu(Load("websocket"))),
    Scenario("download", ["Download, ms/GiB"], cpu_per_gib(Load("download", 8))),
    Scenario("upload", ["Upload, ms/GiB"], cpu_per_gib(Load("upload", 8))),
    Scenario("files", ["File of 4 KiB, µs", "of 10 MiB, µs"], FILES, Site(files=True), "files"),
    many_endpoints(1000),
    Scenario("basic-auth", ["Basic auth, µs"], cpu(Load("password")), Site(option="basic-auth")),
    Scenario(
        "jwt", ["JWT: first, µs", "repeated, µs"], cpu_of_each(Load("new-tokens"), Load("token")), Site(option="jwt")
    ),
    Scenario("external-auth", ["External auth, µs"], cpu(Load("password")), Site(option="external-auth")),
    Scenario("backend-tls", ["TLS to the backend, µs"], cpu(Load("http1")), Site(option="backend-tls")),
    Scenario(
        "client-certificate", ["Client certificate, µs"], cpu(Load("handshake")), Site(option="client-certificate")
    ),
    Scenario("gzip", ["gzip, µs", "size, bytes"], cpu_of_each(Load("gzip"), quantities=True), Site(option="gzip")),
    Scenario(
        "brotli", ["Brotli, µs", "size, bytes"], cpu_of_each(Load("brotli"), quantities=True), Site(option="brotli")
    ),
    Scenario("passthrough", ["Pass-through, µs"], cpu(Load("handshake")), PASSTHROUGH, "passthrough"),
    Scenario(
        "passthrough-bulk", ["Pass-through, ms/GiB"], cpu_per_gib(Load("download", 8)), PASSTHROUGH, "passthrough"
    ),
    Scenario("latency", [f"{measure.LATENCY_RATE:,} requests/s: p50, µs", "p99, µs", "p99.9, µs"], measure.latency),
    Scenario("storm", ["Storm: p99 of another client, ms", "handshakes, 1,000/s"], measure.storm, slow=True),
    Scenario("storm-rsa", ["with RSA: p99, ms", "handshakes, 1,000/s"], measure.storm, Site(key="rsa"), slow=True),
    Scenario("idle", [f"{measure.IDLE_CONNECTIONS:,} idle, KiB each", "busy one p99, µs"], measure.idle, slow=True),
    Scenario(
        "hosts",
        ["10,000 hosts: start, s", "memory, MiB", "handshake, µs"],
        measure.many_hosts,
        Site(hosts=10_000),
        slow=True,
    ),
    Scenario(
        "rotation", ["Rotation: delay, ms", "CPU time, ms"], measure.rotation, Site(hosts=1000), "rotation", slow=True
    ),
    Scenario(
        "changes",
        ["100 changes/s: p99, µs", "of own p99 without, %", "GET, µs"],
        measure.route_changes,
        Site(hosts=1000, changing=100),
        "routes",
        slow=True,
    ),
]
