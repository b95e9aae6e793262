"""The end of connections to a server that hangs.

Its kernel keeps them open, so only a new TLS handshake shows whether a silent server is alive.
"""

from __future__ import annotations

import contextlib
import socket
import threading
import time
import weakref
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import http.client
    from collections.abc import Callable, Sequence

    from .cluster import Address

PROBE_INTERVAL = 4.0


class Watchdog:
    """Probes the servers of open requests, and breaks those requests if their server hangs and another one answers."""

    def __init__(
        self,
        addresses: Sequence[Address],
        connection_to: Callable[[Address], http.client.HTTPConnection],
        leave: Callable[[Address], None],
    ) -> None:
        self._addresses, self._connection_to, self._leave = addresses, connection_to, leave
        self._sockets: weakref.WeakKeyDictionary[socket.socket, Address] = weakref.WeakKeyDictionary()
        self._lock = threading.Lock()
        self._thread: threading.Thread | None = None

    def watch(self, sock: socket.socket, address: Address) -> None:
        """Watch a socket until it is closed."""
        with self._lock:
            self._sockets[sock] = address
            if not (self._thread and self._thread.is_alive()):
                self._thread = threading.Thread(target=self._run, name="grey-watchdog", daemon=True)
                self._thread.start()

    def _run(self) -> None:
        while True:
            time.sleep(PROBE_INTERVAL)
            with self._lock:
                used = {address for sock, address in self._sockets.items() if sock.fileno() >= 0}
                if not used:
                    self._thread = None
                    return
            for address in used:
                others = (other for other in self._addresses if other != address)
                # A server that refuses connections does not hang: it may be finishing its requests.
                if isinstance(self._probe(address), TimeoutError) and None in map(self._probe, others):
                    self._break(address)

    def _probe(self, address: Address) -> OSError | None:
        with contextlib.closing(self._connection_to(address)) as connection:
            try:
                connection.connect()
            except OSError as error:
                return error
        return None

    def _break(self, address: Address) -> None:
        self._leave(address)
        with self._lock:
            sockets = [sock for sock, its in self._sockets.items() if its == address]
        for sock in sockets:
            with contextlib.suppress(OSError):
                # The method of TLS sockets would remove their state while another thread reads.
                socket.socket.shutdown(sock, socket.SHUT_RDWR)
