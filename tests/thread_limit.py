"""Simulate a process that has reached its limit of threads."""

import itertools
import threading
from collections.abc import Callable

import pytest


def limit_threads(
    monkeypatch: pytest.MonkeyPatch,
    allowed: int,
    on_refusal: Callable[[], None] = lambda: None,
) -> None:
    """Let only `allowed` more threads start."""
    start, attempts = threading.Thread.start, itertools.count()

    def start_within_limit(thread: threading.Thread) -> None:
        if next(attempts) >= allowed:
            on_refusal()
            raise RuntimeError("can't start new thread")
        start(thread)

    monkeypatch.setattr(threading.Thread, "start", start_within_limit)
