"""Tomcat over HTTP/2, which closes a connection after a few resets, small frames or invalid requests."""

import os
import socket
import time
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import ClassVar

import requests

from harness.cases import AppTest, through
from harness.certificates import HOST
from harness.front import Proxy
from harness.gateway import Gateway
from harness.processes import Process, new_folder
from harness.waiting import DEADLINE

HTTP2 = {"backend-protocol": "GRPC", "ssl-redirect": "false"}


def send(front: Proxy, start: str, *fields: str) -> socket.socket:
    client = socket.create_connection(("127.0.0.1", front.plain_port), DEADLINE)
    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    client.sendall("\r\n".join([f"{start} HTTP/1.1", f"Host: {HOST}", *fields, "", ""]).encode())
    return client


class Tomcat(AppTest):
    annotations = HTTP2
    server: ClassVar[Process]

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        jars = Path(os.environ["APPS"], "debian/usr/share/java")
        class_path = ":".join(str(next(jars.glob(f"tomcat*-{name}.jar"))) for name in ("embed-core", "annotations-api"))
        source = Path(__file__).with_name("Shop.java")
        cls.server = cls.serve("java", "-XX:TieredStopAtLevel=1", "-cp", class_path, source, cls.port, new_folder())
        cls.server.wait_for_output("Starting ProtocolHandler")

    @contextmanager
    def order_in_flight(self, front: Proxy) -> Iterator[None]:
        """A POST of another client, which waits in Tomcat during the block and must succeed."""
        name = uuid.uuid4().hex
        with send(front, f"POST /order?{name}", "Content-Length: 0") as order:
            self.server.wait_for_output(f"started {name}")
            try:
                yield
            finally:
                requests.post(f"http://127.0.0.1:{self.port}/pay", timeout=DEADLINE)
            self.assertEqual(order.recv(12), b"HTTP/1.1 200")

    def check_burst(self, front: Proxy, start: str, *fields: str) -> None:
        with self.order_in_flight(front), ExitStack() as stack:
            for _ in range(3):
                for client in [stack.enter_context(send(front, start, *fields)) for _ in range(10)]:
                    client.recv(12)

    @through(Gateway)
    def test_ordinary_requests_reuse_connections(self, front: Proxy) -> None:
        answers = [requests.get(front.plain_url, timeout=DEADLINE).text for _ in range(20)]
        self.assertRegex(answers[0], r"^HTTP/2.0 \d+$")
        self.assertLess(len(set(answers)), 10)

    @through(Gateway)
    def test_cancellations_arrive_and_end_no_other_request(self, front: Proxy) -> None:
        names = [uuid.uuid4().hex for _ in range(15)]
        with self.order_in_flight(front):
            for name in names:
                with send(front, f"GET /search?{name}"):
                    self.server.wait_for_output(f"started {name}")
            for name in names:
                self.server.wait_for_output(f"cancelled {name}")

    @through(Gateway)
    def test_an_upload_in_single_bytes_ends_no_other_request(self, front: Proxy) -> None:
        with (
            self.order_in_flight(front),
            send(front, "POST /upload", "Content-Length: 20") as client,
            suppress(ConnectionError),
        ):
            for _ in range(20):
                client.sendall(b"x")
                time.sleep(0.01)
            client.recv(12)

    @through(Gateway)
    def test_unread_uploads_end_no_other_request(self, front: Proxy) -> None:
        self.check_burst(front, "POST /", "Content-Length: 20")

    @through(Gateway)
    def test_large_heads_end_no_other_request(self, front: Proxy) -> None:
        self.check_burst(front, "GET /", *(f"X-{number}: {'x' * 7000}" for number in range(3)))

    @through(Gateway)
    def test_too_many_fields_end_no_other_request(self, front: Proxy) -> None:
        self.check_burst(front, "GET /", *(f"X-{number}: 1" for number in range(95)))
