"""Runs the done callbacks of an executor's futures."""

from __future__ import annotations

import logging
import threading
from collections import deque
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable

LOGGER = logging.getLogger("grey")

F = TypeVar("F")


class ThreadState(threading.local):
    """The flags of one thread."""

    defers = False
    is_in_callback = False


class Callbacks:
    """The callbacks of one executor. They run on the thread that ends their future, unless that thread defers them."""

    def __init__(self) -> None:
        self._state = ThreadState()
        self._changed = threading.Condition()
        # The first one runs. A thread exists as long as there are any.
        self._deferred: deque[Callable[[], None]] = deque()

    @property
    def is_in_callback(self) -> bool:
        """Whether a callback is the caller."""
        return self._state.is_in_callback

    def defer_on_this_thread(self) -> None:
        """Leave callbacks to another thread, because they may wait for the present one."""
        self._state.defers = True

    def run(self, callback: Callable[[F], object], future: F) -> None:
        """Run the callback of a future that has ended."""
        if not self._state.defers:
            self._call(callback, future)
            return
        with self._changed:
            if not self._deferred:
                threading.Thread(target=self._run_deferred, name="grey-callbacks", daemon=True).start()
            self._deferred.append(lambda: self._call(callback, future))

    def join(self) -> None:
        """Wait for the deferred callbacks."""
        with self._changed:
            self._changed.wait_for(lambda: not self._deferred)

    def _call(self, callback: Callable[[F], object], future: F) -> None:
        before, self._state.is_in_callback = self._state.is_in_callback, True
        try:
            callback(future)
        finally:
            self._state.is_in_callback = before

    def _run_deferred(self) -> None:
        while True:
            with self._changed:
                first = self._deferred[0]
            try:
                first()
            except BaseException:  # `join` waits for the others, also after `sys.exit` in this one.
                LOGGER.exception("a done callback raised an exception, which is ignored")
            with self._changed:
                self._deferred.popleft()
                if not self._deferred:
                    self._changed.notify_all()
                    return
