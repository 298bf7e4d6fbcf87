"""Waits for conditions. A deadline only ends a test that has already failed."""

import os
import time
from collections.abc import Callable

DEADLINE = int(os.environ["DEADLINE"])


def eventually(what: str, condition: Callable[[], object]) -> None:
    end = time.monotonic() + DEADLINE
    while not condition():
        if time.monotonic() > end:
            raise AssertionError(f"waited {DEADLINE} s for {what}")
        time.sleep(0.3)
