"""Python's wsgiref over HTTPS, which ends a response without close_notify."""

import socket
import ssl
import threading
from collections.abc import Mapping
from typing import ClassVar
from wsgiref.simple_server import WSGIRequestHandler, make_server

from harness.cases import AppTest, through
from harness.certificates import HOST, ROOT, issue
from harness.front import Proxy
from harness.gateway import NginxClass, TolerantGateway
from harness.nginx import Nginx
from harness.waiting import DEADLINE
from website import PAGE, application, digest
from wsgi_cases import get


class QuietHandler(WSGIRequestHandler):
    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        pass


class Wsgiref(AppTest):
    annotations: ClassVar[Mapping[str, str]] = {"backend-protocol": "HTTPS"}

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        certificate, context = issue(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate.crt, certificate.key)
        server = cls.enterClassContext(make_server("127.0.0.1", cls.port, application, handler_class=QuietHandler))
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever).start()
        cls.addClassCleanup(server.shutdown)

    def test_the_server_sends_no_close_notify(self) -> None:
        context = ssl.create_default_context(cafile=ROOT.crt)
        with (
            socket.create_connection(("127.0.0.1", self.port), DEADLINE) as tcp,
            context.wrap_socket(tcp, server_hostname=HOST, suppress_ragged_eofs=False) as tls,
        ):
            tls.sendall(b"GET /no-length HTTP/1.1\r\nHost: localhost\r\n\r\n")
            with self.assertRaises(ssl.SSLEOFError):
                while tls.recv(65536):
                    pass

    @through(Nginx, NginxClass, TolerantGateway)
    def test_a_response_without_a_length_is_complete(self, front: Proxy) -> None:
        response = get(front, "/no-length")
        self.assertEqual((response.status_code, digest(response.content)), (200, digest(PAGE)))
