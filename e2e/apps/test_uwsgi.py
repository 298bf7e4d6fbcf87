"""uWSGI behind its HTTP and HTTPS routers, and requests."""

from collections.abc import Mapping
from typing import ClassVar

import wsgi_cases
from harness.certificates import issue
from wsgi_cases import FOLDER

UWSGI = (
    *("uwsgi", "--master", "--wsgi-file", FOLDER / "website.py"),
    # Timeouts would free the worker that a slow client occupies.
    *("--socket-timeout", 3600, "--http-timeout", 3600),
    # The routers close after each response. Unless they announce it, a proxy's next request can cross the close.
    *("--add-header", "Connection: close"),
)


class HttpRouter(wsgi_cases.WsgiCases):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.serve(*UWSGI, "--http", f"127.0.0.1:{cls.port}")


class HttpsRouter(wsgi_cases.WsgiCases):
    annotations: ClassVar[Mapping[str, str]] = {"backend-protocol": "HTTPS"}

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        certificate = issue()
        cls.serve(*UWSGI, "--https", f"127.0.0.1:{cls.port},{certificate.crt},{certificate.key}")
