"""Waits for conditions. A deadline only ends a test that has already failed."""

import os
import time
from collections.abc import Callable

DEADLINE = int(os.environ["DEADLINE"])


def eventually(what: str, condition: Callable[[], object]) -> None:
    """Polls until the condition holds. A refused or broken connection counts as not yet."""
    end = time.monotonic() + DEADLINE
    error = None
    while time.monotonic() < end:
        try:
            if condition():
                return
        except OSError as latest:
            error = latest
        time.sleep(0.02)
    raise AssertionError(f"waited {DEADLINE} s for {what}") from error
