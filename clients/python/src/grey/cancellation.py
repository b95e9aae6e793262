"""The end of a thread's requests once its asynchronous caller is cancelled."""

from __future__ import annotations

import contextlib
import socket
import threading
from concurrent.futures import CancelledError
from contextvars import ContextVar


class Cancellation:
    """Breaks the open request of a call, and refuses its further ones."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._socket: socket.socket | None = None
        self._is_cancelled = False

    def watch(self, sock: socket.socket | None) -> None:
        """Name the socket that the call uses from now on. Raises `CancelledError` if the call must not go on."""
        with self._lock:
            self._socket = sock
            if self._is_cancelled and sock:
                raise CancelledError

    def check(self) -> None:
        """Raise `CancelledError` if the call must not go on."""
        if self._is_cancelled:
            raise CancelledError

    def cancel(self) -> None:
        """End the call."""
        with self._lock, contextlib.suppress(OSError):
            self._is_cancelled = True
            if self._socket:
                self._socket.shutdown(socket.SHUT_RDWR)


current = ContextVar[Cancellation | None]("grey_cancellation", default=None)


def watch(sock: socket.socket | None) -> None:
    """Tell the cancellation of this thread's call, if it has one, which socket the call uses."""
    if cancellation := current.get():
        cancellation.watch(sock)


def check() -> None:
    """Raise `CancelledError` if this thread's call is cancelled."""
    if cancellation := current.get():
        cancellation.check()
