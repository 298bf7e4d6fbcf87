"""gunicorn with a sync worker, and requests."""

import wsgi_cases
from harness.cases import through
from harness.front import Proxy
from harness.gateway import Gateway, NginxClass
from harness.nginx import Nginx
from website import LARGE, PAGE, digest
from wsgi_cases import BUFFERED, FOLDER, STREAMED, post


class Gunicorn(wsgi_cases.WsgiCases):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        # A timeout would free the worker that a slow client occupies.
        cls.serve("gunicorn", "--bind", f"127.0.0.1:{cls.port}", "--timeout", 0, "--pythonpath", FOLDER, "website")

    @through(Nginx, NginxClass, Gateway, annotations=STREAMED)
    def test_a_chunked_upload_is_streamed(self, front: Proxy) -> None:
        self.assertEqual(post(front, "/upload-until-end", iter([PAGE] * 20)).text, digest(PAGE * 20))

    # nginx answers 502 if it notices the reset before the response.
    @through(NginxClass, annotations=BUFFERED)
    def test_401_arrives_from_a_server_that_closes_with_unread_data(self, front: Proxy) -> None:
        response = post(front, "/private-unread", LARGE)
        self.assertEqual((response.status_code, response.text), (401, "log in first"))
