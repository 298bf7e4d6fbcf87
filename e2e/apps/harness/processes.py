"""Ports, folders and child processes."""

import contextlib
import os
import random
import signal
import socket
import subprocess
import tempfile
from pathlib import Path
from typing import Self

from .waiting import DEADLINE, eventually

# Below the ephemeral range, so that no outgoing connection takes a port before its server binds it.
_ports = iter(random.sample(range(10000, 20000), 10000))


def free_port() -> int:
    """The network namespace of run.sh has no other servers, so each port is free once."""
    return next(_ports)


def new_folder() -> Path:
    """run.sh removes it."""
    return Path(tempfile.mkdtemp())


def run(*command: object) -> str:
    """The output of a command that must succeed."""
    arguments = [str(part) for part in command]
    done = subprocess.run(
        arguments, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=DEADLINE, check=False
    )
    if done.returncode != 0:
        raise AssertionError(f"{' '.join(arguments)} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


class Process:
    """A program in the background. The end of a `with` block kills it and its children."""

    def __init__(self, *command: object) -> None:
        self.name = Path(str(command[0])).name
        folder = new_folder()
        self._log = folder / "log"
        with self._log.open("wb") as log:
            self._child = subprocess.Popen(
                [str(part) for part in command],
                cwd=folder,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                bufsize=0,
                process_group=0,
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        with self._child, contextlib.suppress(ProcessLookupError):
            os.killpg(self._child.pid, signal.SIGKILL)
        if error:
            error.add_note(self._last_lines())

    def output(self) -> str:
        return self._log.read_text(errors="replace")

    def write(self, text: str) -> None:
        assert self._child.stdin
        self._child.stdin.write(text.encode())

    def hang_up(self) -> None:
        self._child.send_signal(signal.SIGHUP)

    def wait_for_output(self, text: str) -> None:
        eventually(f"{text!r} from {self.name}", lambda: text in self.output() or self._require_running())

    def wait_for_port(self, port: int) -> None:
        def accepts() -> bool:
            self._require_running()
            with socket.create_connection(("127.0.0.1", port), DEADLINE):
                return True

        eventually(f"port {port} of {self.name}", accepts)

    def _require_running(self) -> bool:
        if self._child.poll() is not None:
            raise AssertionError(f"exit code {self._child.returncode}; {self._last_lines()}")
        return False

    def _last_lines(self) -> str:
        return "\n  ".join([f"last output of {self.name}:", *self.output().splitlines()[-12:]])
