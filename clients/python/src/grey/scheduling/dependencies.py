"""Calls with futures among their arguments wait for those."""

from __future__ import annotations

import functools
import itertools
import threading
from collections import deque
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from .calls import Call

_thread = threading.local()


def _in_turn(step: Callable[[], object]) -> None:
    """Run a step after the one that causes it. Nested steps of a long chain would exceed the recursion limit."""
    steps: deque[Callable[[], object]] = vars(_thread).setdefault("steps", deque())
    steps.append(step)
    if len(steps) > 1:
        return
    try:
        while steps:
            steps[0]()
            steps.popleft()
    finally:
        steps.clear()


def when_ready(call: Call, start: Callable[[], None]) -> None:
    """Start a call when the calls among its arguments have ended. Their errors and cancels end it, too."""
    lock, ended, count = threading.Lock(), itertools.count(1), len(call.dependencies)

    def one_ended(_: object) -> None:
        with lock:
            if next(ended) < count:
                return
        if any(dependency.cancelled() for dependency in call.dependencies):
            _in_turn(call.future.cancel_here)
            return
        errors = (dependency.exception() for dependency in call.dependencies)
        if (error := next((one for one in errors if one is not None), None)) is not None:
            _in_turn(functools.partial(call.future.end, error=error))
        else:
            start()

    for dependency in call.dependencies:
        dependency.add_inline_callback(one_ended)
