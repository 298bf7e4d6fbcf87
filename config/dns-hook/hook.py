#!/usr/bin/env python3
"""A DNS-01 hook that changes TXT records with Lexicon. docs/dns-providers.md describes its variables."""

import hmac
import json
import os
import re
import subprocess
import sys
from dataclasses import dataclass
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import quote

ACTIONS = {"/present": "create", "/cleanup": "delete"}
MAX_BODY_BYTES = 4096
# The gateway waits for a minute.
LEXICON_TIMEOUT_SECONDS = 50


@dataclass(frozen=True)
class Config:
    provider: str
    zones: list[str]
    authorization_file: Path


class Refusal(Exception):
    def __init__(self, status: HTTPStatus, reason: str) -> None:
        super().__init__(reason)
        self.status = status


class Handler(BaseHTTPRequestHandler):
    config: Config
    protocol_version = "HTTP/1.1"
    timeout = 10

    def do_POST(self) -> None:
        try:
            body = self.read_body()
            self.authenticate()
            if self.path not in ACTIONS:
                raise Refusal(HTTPStatus.NOT_FOUND, "the url of the hook must have no path")
            change_record(self.config, ACTIONS[self.path], *parse_challenge(body))
            status = HTTPStatus.NO_CONTENT
        except Refusal as refusal:
            self.log_error("%s", refusal)
            status = refusal.status

        self.send_response(status)
        self.send_header("Connection", "close")
        self.end_headers()

    def read_body(self) -> bytes:
        length = self.headers.get("Content-Length", "")
        if not re.fullmatch(r"[0-9]{1,9}", length) or int(length) > MAX_BODY_BYTES:
            raise Refusal(HTTPStatus.BAD_REQUEST, f"Content-Length must be at most {MAX_BODY_BYTES}")
        return self.rfile.read(int(length))

    def authenticate(self) -> None:
        """Any caller who can add a record can get certificates for the zone."""
        expected = self.config.authorization_file.read_text(encoding="utf-8-sig").strip()
        given = self.headers.get("Authorization", "")
        if not expected or not hmac.compare_digest(given.encode(), expected.encode()):
            raise Refusal(HTTPStatus.UNAUTHORIZED, "wrong token: give the gateway the same authorization-file")


def parse_challenge(body: bytes) -> tuple[str, str]:
    """Returns name and value. The value must be a digest (RFC 8555, section 8.4), so SPF or DKIM cannot be changed."""
    try:
        challenge = json.loads(body)
        name = challenge["fqdn"]
        value = challenge["value"]
        if re.fullmatch(r"([\w-]+\.)+", name, re.ASCII) and re.fullmatch(r"[\w-]{43}", value, re.ASCII):
            return name.lower(), value
    except (ValueError, KeyError, TypeError, RecursionError):
        pass
    raise Refusal(HTTPStatus.BAD_REQUEST, "the body is not a DNS-01 challenge")


def change_record(config: Config, action: str, name: str, value: str) -> None:
    zones = [zone for zone in config.zones if f".{name}".endswith(f".{zone}.")]
    if not zones:
        raise Refusal(HTTPStatus.FORBIDDEN, f"{name} is in none of the zones: add its zone to HOOK_ZONES")
    zone = max(zones, key=len)

    # Without --delegated, Lexicon guesses the zone, and a resolver at home can mislead it.
    command = [str(Path(sys.executable).with_name("lexicon")), f"--delegated={zone}", config.provider]
    # A value can start with a hyphen, so it is joined to its option.
    command += [action, zone, "TXT", f"--name={name}", f"--content={value}", "--output=JSON"]

    try:
        result = subprocess.run(command, capture_output=True, text=True, timeout=LEXICON_TIMEOUT_SECONDS, check=False)
    except subprocess.TimeoutExpired:
        raise Refusal(HTTPStatus.GATEWAY_TIMEOUT, f"cannot {action} {name}: the provider does not answer") from None

    # Some providers report a refusal only as the result `false`.
    if result.returncode != 0 or result.stdout.strip().endswith("false"):
        cause = result.stderr.strip().rpartition("\n")[2] or result.stdout.strip()
        raise Refusal(HTTPStatus.BAD_GATEWAY, f"cannot {action} {name}: {without_credentials(cause)}")


def without_credentials(text: str) -> str:
    """Some providers have their token in the URL, which errors quote."""
    for variable, value in os.environ.items():
        if variable.startswith("LEXICON_") and value:
            text = text.replace(value, f"${variable}").replace(quote(value, safe=""), f"${variable}")
    return text


def required(variable: str) -> str:
    return os.environ.get(variable, "").strip() or sys.exit(f"error: set the variable {variable}")


def main() -> None:
    Handler.config = Config(
        provider=required("HOOK_PROVIDER"),
        zones=[zone.strip(". ").lower() for zone in required("HOOK_ZONES").split(",")],
        authorization_file=Path(required("HOOK_AUTHORIZATION_FILE")),
    )

    # Requests take turns, because some providers replace all values of a name in each change.
    HTTPServer(("127.0.0.1", int(os.environ.get("HOOK_PORT", "8053"))), Handler).serve_forever()


if __name__ == "__main__":
    main()
