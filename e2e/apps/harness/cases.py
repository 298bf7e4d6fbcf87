"""Runs a test through several fronts, and traffic across a rotation and a restart."""

import threading
import unittest
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, ClassVar

from .front import Front, Proxy, Route
from .processes import Process, free_port
from .waiting import eventually


class AppTest(unittest.TestCase):
    """The tests of one application, which `setUpClass` starts on `port`."""

    port: ClassVar[int]
    annotations: ClassVar[Mapping[str, str]] = {}
    maxDiff = None

    @classmethod
    def setUpClass(cls) -> None:
        cls.port = free_port()

    @classmethod
    def serve(cls, *command: object) -> Process:
        process = cls.enterClassContext(Process(*command))
        process.wait_for_port(cls.port)
        return process


def through[F: Front](
    *kinds: type[F], annotations: Mapping[str, str] | None = None, settings: Mapping[str, str] | None = None
) -> Callable[[Callable[[Any, F], None]], Callable[[Any], None]]:
    """Runs the test once with a new front of each kind. `annotations` add to those of the class."""

    def decorate(test: Callable[[Any, F], None]) -> Callable[[Any], None]:
        def run(self: AppTest) -> None:
            route = Route(self.port, {**self.annotations, **(annotations or {})}, settings or {})
            for kind in kinds:
                with self.subTest(kind.__name__), kind(route) as front:
                    front.start()
                    test(self, front)

        return run

    return decorate


def repeat_across_rotation_and_restart(proxy: Proxy, action: Callable[[], None]) -> None:
    """Repeats the action without a pause: before, during and after each change. Raises its first failure."""
    stop = threading.Event()
    rounds = 0

    def repeat() -> None:
        nonlocal rounds
        while not stop.is_set():
            action()
            rounds += 1

    def wait_for_rounds(count: int) -> None:
        goal = rounds + count
        eventually("more traffic", lambda: rounds >= goal or traffic.done())

    with ThreadPoolExecutor() as pool:
        traffic = pool.submit(repeat)
        try:
            wait_for_rounds(1)
            for change in (proxy.rotate, proxy.restart):
                change()
                # The first round may have started before the change.
                wait_for_rounds(2)
        finally:
            stop.set()
        traffic.result()
