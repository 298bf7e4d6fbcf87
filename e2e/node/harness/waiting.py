"""Waits for conditions. A deadline only ends a test that has already failed."""

import os
import time
from collections.abc import Callable

DEADLINE = int(os.environ["DEADLINE"])


def eventually[T](what: str, condition: Callable[[], T | None]) -> T:
    """Returns the first result that is true."""
    end = time.monotonic() + DEADLINE
    while not (result := condition()):
        if time.monotonic() > end:
            raise AssertionError(f"waited {DEADLINE} s for {what}")
        time.sleep(0.3)
    return result
