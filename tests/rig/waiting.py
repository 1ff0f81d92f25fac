"""Polling with a deadline."""
import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


class Failure(AssertionError):
    """The product did something wrong."""


class TimedOut(Failure):
    """A condition was not reached in time."""


def until(what: str | Callable[[], str], probe: Callable[[], T | None], seconds: float = 60, interval: float = 0.05) -> T:
    """Polls until `probe` returns a true value, and returns that. A function as `what` is called only after the deadline."""
    deadline = time.monotonic() + seconds
    while not (result := probe()):
        if time.monotonic() > deadline:
            raise TimedOut(f"timed out after {seconds:.0f} s waiting for {what() if callable(what) else what}")
        time.sleep(interval)
    return result
