"""The WSGI application that gunicorn and uWSGI serve."""

import contextlib
import hashlib
import random
import time
from collections.abc import Iterator
from pathlib import Path
from wsgiref.types import StartResponse, WSGIEnvironment

# More than the socket buffers between a client and the application hold.
LARGE = random.Random(0).randbytes(32 << 20)
PAGE = LARGE[:100_000]
STREAM_HEADERS = {
    "/events": [("Content-Type", "text/event-stream")],
    "/progress": [("Content-Type", "text/plain"), ("X-Accel-Buffering", "no")],
}


def digest(data: bytes) -> str:
    return f"{len(data)} bytes, SHA-256 {hashlib.sha256(data).hexdigest()}"


def application(request: WSGIEnvironment, start_response: StartResponse) -> Iterator[bytes]:
    def respond(body: bytes, status: str = "200 OK") -> bytes:
        start_response(status, [("Content-Length", str(len(body)))])
        return body

    match request["PATH_INFO"]:
        case "/":
            yield respond(b"home")
        case "/upload":
            # As in Django, a body without a length is empty.
            yield respond(digest(request["wsgi.input"].read(int(request.get("CONTENT_LENGTH") or 0))).encode())
        case "/upload-until-end":
            yield respond(digest(request["wsgi.input"].read()).encode())
        case "/download":
            yield respond(LARGE)
        case "/private":
            yield respond(b"log in first", "401 Unauthorized")
            # Otherwise uWSGI's router can lose the response.
            with contextlib.suppress(OSError):
                request["wsgi.input"].read()
        case "/private-unread":
            yield respond(b"log in first", "401 Unauthorized")
        case "/release":
            yield respond(b"", "400 This version exists")
        case "/no-length":
            start_response("200 OK", [])
            yield PAGE
        case "/events" | "/progress" as path:
            start_response("200 OK", STREAM_HEADERS[path])
            yield b"data: first\n\n"
            # The client creates this file when it has the first event.
            while not Path(request["QUERY_STRING"]).exists():
                time.sleep(0.02)
            yield b"data: last\n\n"
        case _:
            yield respond(b"", "404 Not Found")
