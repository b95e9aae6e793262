"""The `grey` process that sends the requests of this program, watches its files, and saves its results.

It starts with the first request, and exits when its standard input closes. It keeps nothing that a new one would lack.
"""

from __future__ import annotations

import atexit
import contextlib
import itertools
import json
import os
import select
import shutil
import socket
import subprocess
import tempfile
import threading
from typing import IO, TYPE_CHECKING, Any, cast

from . import binary, cancellation
from .errors import BrokenConnectionError
from .frames import ANSWER, DATA, END, FAILURE, HEAD, error_of, frame, read_frame, request_frame

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

MAX_IDLE = 8
PIECE_BYTES = 1 << 20
# The sidecars that one request tries, if it is safe to repeat.
MAX_TRIES = 3
# Windows cannot pass a connection to another process.
IS_ON_LOOPBACK = not hasattr(socket, "SCM_RIGHTS")


class SidecarLostError(BrokenConnectionError):
    """The sidecar has ended during a request."""

    def __init__(self, *_: object) -> None:
        super().__init__("the `grey` process of this program has ended during a request; the next one replaces it")


class Connection:
    """A connection for one request at a time."""

    def __init__(self, sidecar: Sidecar, sock: socket.socket) -> None:
        self.sidecar = sidecar
        self.socket = sock
        self.file = cast("IO[bytes]", sock.makefile("rb"))

    def close(self) -> None:
        """Cancel the request. A thread that reads gets an error."""
        with contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)
        self.file.close()
        self.socket.close()


class Sidecar:
    """One such process. Several threads may use it."""

    def __init__(self, directory: str) -> None:
        self.idle: list[Connection] = []
        self._address: dict[str, Any] = {}
        self._control: socket.socket | None = None
        self._events: int | None = None
        self._poll: Any = None
        self._checking = threading.Lock()
        self._generation: object = None
        if IS_ON_LOOPBACK:
            self.process = binary.start("serve-on-loopback", directory, stdin=subprocess.PIPE)
        else:
            self._control, other_end = socket.socketpair()
            with other_end:
                self.process = binary.start("serve", directory, stdin=other_end)
        try:
            self._greet()
        except BaseException:
            self.leave()
            raise

    def _greet(self) -> None:
        with cast("IO[bytes]", self.process.stdout) as output:
            try:
                kind, content = read_frame(output)
            except EOFError:
                raise binary.misfit(self.process) from None
        if kind == FAILURE:
            raise error_of(json.loads(content))
        self._address = json.loads(content)
        # Only Linux reports changes of files.
        for events in socket.recv_fds(self._control, 1, 1)[1] if self._control else ():
            os.set_inheritable(events, False)  # noqa: FBT003
            poller = select.poll()
            poller.register(events, select.POLLIN)
            self._events, self._poll = events, poller.poll

    def connect(self) -> Connection:
        """An idle connection, or a new one."""
        with contextlib.suppress(IndexError):
            return self.idle.pop()
        if self._control:
            own, other_end = socket.socketpair()
            with other_end:
                socket.send_fds(self._control, [b"c"], [other_end.fileno()])
        else:
            own = socket.create_connection(("127.0.0.1", self._address["port"]))
            own.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            own.sendall(self._address["key"].encode())
        return Connection(self, own)

    def is_quiet_since(self, generation: object) -> bool:
        """Whether Linux has reported no change of files since the check that has returned this generation."""
        with self._checking:
            return generation == self._generation and self._poll is not None and not self._poll(0)

    def check(self, snapshot: str) -> tuple[bool, float, object]:
        """Whether the files of a snapshot are unchanged, for how many seconds only events can end that, and when."""
        with self._checking:
            # If this request is interrupted, nobody knows which events it has taken.
            self._generation = None
            verdict = Response(self, {"call": "check", "snapshot": snapshot}).whole().answer
            self._generation = self.process.pid, verdict["generation"]
            return verdict["holds"], verdict["holds_for_ms"] / 1000, self._generation

    def leave(self) -> None:
        """Close this program's ends. The process exits once no child of `fork` has them either."""
        self._poll = None
        for end in (*(one.file for one in self.idle), *(one.socket for one in self.idle), self._control):
            if end:
                end.close()
        self.idle.clear()
        if self.process.stdin:
            self.process.stdin.close()
        events, self._events = self._events, None
        if events is not None:
            os.close(events)


class Response:
    """Sends a request, and reads its response up to the answer. Its data follows in `pieces`."""

    def __init__(
        self, sidecar: Sidecar, request: dict[str, Any], body: Iterable[bytes] = (), timeout: float | None = None
    ) -> None:
        self.notices: list[dict[str, Any]] = []
        self.content = b""
        self.connection: Connection | None = None
        cancellation.check()
        with self._guarded():
            self.connection = sidecar.connect()
            cancellation.watch(sock := self.connection.socket)
            sock.settimeout(timeout)
            self._send(sock, request, body)
            while (found := self._next())[0] != ANSWER:
                self.notices.append(json.loads(found[1]))
            self.answer = json.loads(found[1])

    @staticmethod
    def _send(sock: socket.socket, request: dict[str, Any], body: Iterable[bytes]) -> None:
        unsent = request_frame(request)
        if request["call"] == "exchange":
            sock.sendall(unsent + b"".join(body))
            return
        for piece in body:
            if len(unsent) + len(piece) < PIECE_BYTES:
                unsent += frame(DATA, piece)
                continue
            for begin in range(0, len(piece), PIECE_BYTES):
                part = memoryview(piece)[begin : begin + PIECE_BYTES]
                sock.sendall(unsent + HEAD.pack(DATA, len(part)))
                sock.sendall(part)
                unsent = b""
        sock.sendall(unsent + frame(END))

    @contextlib.contextmanager
    def _guarded(self) -> Iterator[None]:
        """Cancel the request after any error, such as Ctrl-C."""
        try:
            yield
        except (EOFError, ConnectionError) as error:
            self.close()
            cancellation.check()
            raise SidecarLostError from error
        except BaseException:
            self.close()
            raise

    def _next(self) -> tuple[bytes, bytes]:
        kind, content = read_frame(cast("Connection", self.connection).file)
        if kind == FAILURE:
            raise error_of(json.loads(content))
        return kind, content

    def pieces(self) -> Iterator[bytes]:
        """The data, as it arrives."""
        with self._guarded():
            while (found := self._next())[0] != END:
                yield found[1]
        cancellation.watch(None)
        if self.connection and len(self.connection.sidecar.idle) < MAX_IDLE:
            self.connection.sidecar.idle.append(self.connection)
            self.connection = None
        self.close()

    def whole(self) -> Response:
        """Read all data into `content`."""
        self.content = b"".join(self.pieces())
        return self

    def close(self) -> None:
        """Cancel the request, if it has not ended."""
        connection, self.connection = self.connection, None
        if connection:
            connection.close()


class Current:
    """The sidecar of this process, and the directory with the files that it reads."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.sidecar: Sidecar | None = None
        self.directory: str | None = None
        self.numbers = itertools.count()

    def running(self) -> Sidecar:
        """The sidecar, which is started if there is none, or if it has ended."""
        with self.lock:
            if self.sidecar and self.sidecar.process.poll() is not None:
                self.sidecar.leave()
                self.sidecar = None
            self.sidecar = self.sidecar or Sidecar(self.new_path(""))
            return self.sidecar

    def new_path(self, kind: str) -> str:
        """The path for a temporary file; without a kind, their directory. It goes when the program ends."""
        with self.lock:
            self.directory = self.directory or tempfile.mkdtemp(prefix="grey-python-")
            return f"{self.directory}{os.sep}{kind}-{next(self.numbers)}" if kind else self.directory

    def end(self) -> None:
        """Let the sidecar exit, at the end of the program."""
        if self.sidecar:
            self.sidecar.leave()
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.sidecar.process.wait(1)
        if self.directory:
            shutil.rmtree(self.directory, ignore_errors=True)

    def after_fork(self) -> None:
        """Leave the sidecar to the parent. A child gets its own."""
        if self.sidecar:
            self.sidecar.leave()
            # It is no child of this process, so nobody has to wait for it.
            self.sidecar.process.returncode = 0
        self.lock, self.sidecar, self.directory = threading.RLock(), None, None


current = Current()
# Handlers run in reverse order, so executors can still cancel their calls.
atexit.register(current.end)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=current.after_fork)


def ask(request: dict[str, Any], body: Iterable[bytes] = ()) -> Response:
    """The whole response to a request that is safe to repeat. `body` must allow that."""
    for _ in range(MAX_TRIES - 1):
        with contextlib.suppress(SidecarLostError):
            return Response(current.running(), request, body).whole()
    return Response(current.running(), request, body).whole()
