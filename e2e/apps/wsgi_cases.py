"""The cases that all WSGI servers share. Each server has one worker, so one client that occupies it stops the site."""

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import requests

import website
from harness.cases import AppTest, repeat_across_rotation_and_restart, through
from harness.certificates import ROOT
from harness.front import Front, Proxy
from harness.gateway import Gateway, NginxClass
from harness.nginx import Nginx
from harness.processes import new_folder
from harness.waiting import DEADLINE, eventually
from website import LARGE, PAGE, digest

FOLDER = Path(website.__file__).parent
UNLIMITED = {"proxy-body-size": "0"}
BUFFERED = {**UNLIMITED, "proxy-request-buffering": "on", "proxy-buffering": "on"}
STREAMED = {**UNLIMITED, "proxy-request-buffering": "off", "proxy-buffering": "off"}


def get(front: Front, path: str, stream: bool = False) -> requests.Response:
    return requests.get(front.url + path, stream=stream, verify=str(ROOT.crt), timeout=DEADLINE)


def post(front: Front, path: str, body: Any) -> requests.Response:
    return requests.post(front.url + path, data=body, verify=str(ROOT.crt), timeout=DEADLINE)


class PausingBody:
    """A body with a length, whose last byte waits for `resume`."""

    def __init__(self) -> None:
        self.paused, self.resume = threading.Event(), threading.Event()

    def __len__(self) -> int:
        return len(LARGE)

    def __iter__(self) -> Iterator[bytes]:
        yield LARGE[:-1]
        self.paused.set()
        self.resume.wait()
        yield LARGE[-1:]


class SlowBody:
    """A body with a length, which takes more than a second."""

    is_sent = False

    def __len__(self) -> int:
        return 60 * len(PAGE)

    def __iter__(self) -> Iterator[bytes]:
        for _ in range(60):
            yield PAGE
            time.sleep(0.02)
        self.is_sent = True


class WsgiCases(AppTest):
    def slow_upload(self, front: Front, path: str, chunked: bool = False) -> requests.Response:
        body = SlowBody()
        response = post(front, path, iter(body) if chunked else body)
        # requests ignores some write errors. http.client and Java report them instead of the response.
        self.assertTrue(body.is_sent, "the connection broke during the upload")
        return response

    @contextmanager
    def paused_upload(self, front: Front) -> Iterator[None]:
        body = PausingBody()
        with ThreadPoolExecutor() as pool:
            upload = pool.submit(post, front, "/upload", body)
            try:
                eventually("the pause of the upload", lambda: body.paused.is_set() or upload.done())
                yield
            finally:
                body.resume.set()
            self.assertEqual(upload.result().text, digest(LARGE))

    @contextmanager
    def paused_download(self, front: Front) -> Iterator[None]:
        with get(front, "/download", stream=True) as response:
            yield
            self.assertEqual(digest(response.content), digest(LARGE))

    @contextmanager
    def paused_stream(self, front: Front, path: str) -> Iterator[None]:
        received = new_folder() / "received"
        try:
            with get(front, f"{path}?{received}", stream=True) as response:
                events = filter(None, response.iter_lines(chunk_size=1))
                self.assertEqual(next(events), b"data: first")
                yield
                received.touch()
                self.assertEqual(list(events), [b"data: last"])
        finally:
            received.touch()

    @through(Nginx, NginxClass, Gateway, annotations=BUFFERED)
    def test_slow_uploads_do_not_stop_the_site(self, front: Proxy) -> None:
        with self.paused_upload(front), self.paused_upload(front):
            self.assertEqual(get(front, "/").text, "home")

    @through(Nginx, NginxClass, Gateway, annotations=BUFFERED)
    def test_slow_downloads_do_not_stop_the_site(self, front: Proxy) -> None:
        with self.paused_download(front), self.paused_download(front):
            self.assertEqual(get(front, "/").text, "home")

    @through(Nginx, NginxClass, annotations=BUFFERED)
    def test_x_accel_buffering_turns_buffering_off(self, front: Proxy) -> None:
        with self.paused_stream(front, "/progress"):
            front.rotate()

    # nginx delays an event stream that lacks X-Accel-Buffering.
    @through(NginxClass, annotations=BUFFERED)
    def test_an_event_stream_is_not_buffered(self, front: Proxy) -> None:
        with self.paused_stream(front, "/events"):
            front.rotate()
            front.restart()

    @through(Nginx, NginxClass, annotations=UNLIMITED)
    def test_a_chunked_upload_gets_a_length(self, front: Proxy) -> None:
        self.assertEqual(post(front, "/upload", iter([PAGE] * 20)).text, digest(PAGE * 20))

    @through(Nginx, NginxClass, Gateway, annotations={"proxy-body-size": "1m"})
    def test_413_reaches_a_client_that_is_still_sending(self, front: Proxy) -> None:
        self.assertEqual(self.slow_upload(front, "/upload").status_code, 413)

    @through(Nginx, NginxClass, annotations={"proxy-body-size": "1m"})
    def test_413_reaches_a_client_that_is_still_sending_chunks(self, front: Proxy) -> None:
        self.assertEqual(self.slow_upload(front, "/upload", chunked=True).status_code, 413)

    @through(Nginx, NginxClass, Gateway, annotations=STREAMED)
    def test_401_reaches_a_client_that_is_still_sending(self, front: Proxy) -> None:
        response = self.slow_upload(front, "/private")
        self.assertEqual((response.status_code, response.text), (401, "log in first"))

    @through(Nginx, NginxClass, annotations=BUFFERED)
    def test_401_interrupts_a_buffered_upload(self, front: Proxy) -> None:
        response = post(front, "/private", LARGE)
        self.assertEqual((response.status_code, response.text), (401, "log in first"))

    @through(Nginx, NginxClass)
    def test_a_response_without_a_length_is_complete(self, front: Proxy) -> None:
        self.assertEqual(digest(get(front, "/no-length").content), digest(PAGE))

    @through(Nginx, NginxClass)
    def test_the_reason_phrase_arrives(self, front: Proxy) -> None:
        response = get(front, "/release")
        self.assertEqual((response.status_code, response.reason), (400, "This version exists"))

    @through(NginxClass, annotations=BUFFERED)
    def test_buffered_transfers_survive_rotation_and_restart(self, front: Proxy) -> None:
        with self.paused_upload(front), self.paused_download(front):
            front.rotate()
            front.restart()

    @through(Gateway, annotations=STREAMED)
    def test_streamed_transfers_survive_rotation_and_restart(self, front: Proxy) -> None:
        for transfer in (self.paused_upload, self.paused_download):
            with transfer(front):
                front.rotate()
                front.restart()

    @through(NginxClass, Gateway)
    def test_a_session_survives_rotation_and_restart(self, front: Proxy) -> None:
        with requests.Session() as session:

            def upload() -> None:
                response = session.post(f"{front.url}/upload", data=PAGE, verify=str(ROOT.crt), timeout=DEADLINE)
                self.assertEqual(response.text, digest(PAGE))

            repeat_across_rotation_and_restart(front, upload)
