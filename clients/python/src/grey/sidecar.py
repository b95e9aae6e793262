"""The `grey` process that sends the requests of this program, watches its files, and saves its results.

It starts with the first request, and exits when its standard input closes. It keeps nothing that a new one would lack.
"""

from __future__ import annotations

import atexit
import contextlib
import itertools
import json
import os
import shutil
import socket
import subprocess
import tempfile
import threading
from typing import IO, TYPE_CHECKING, Any, cast

from . import binary, cancellation
from .errors import BrokenConnectionError
from .frames import ANSWER, DATA, END, FAILURE, HEAD, NOTICE, error_of, frame, read_frame, request_frame
from .probes import data_probe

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

    def __init__(self, sock: socket.socket) -> None:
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
        self._connecting = threading.RLock()
        self._has_left = False
        self._generation: object = None
        if IS_ON_LOOPBACK:
            self.process = binary.start("serve-on-loopback", directory, stdin=subprocess.PIPE)
        else:
            self._control, other_end = socket.socketpair()
            with other_end, contextlib.ExitStack() as unless_started:
                unless_started.enter_context(self._control)
                self.process = binary.start("serve", directory, stdin=other_end)
                unless_started.pop_all()
        try:
            self._greet()
        except BaseException:
            # At an orderly exit it would remove the directory, which the next sidecar needs.
            self.process.kill()
            self.leave()
            self.process.wait()
            raise

    def _greet(self) -> None:
        with cast("IO[bytes]", self.process.stdout) as output:
            binary.check_fit(self.process)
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
            self._events = events
            self._poll = data_probe(events)

    def connect(self) -> Connection:
        """An idle connection, or a new one."""
        with contextlib.suppress(IndexError):
            return self.idle.pop()
        with contextlib.ExitStack() as unless_connected, self._connecting:
            if self._has_left:
                raise ConnectionAbortedError
            if self._control:
                own, other_end = socket.socketpair()
                unless_connected.enter_context(own)
                with other_end:
                    socket.send_fds(self._control, [b"c"], [other_end.fileno()])
            else:
                own = unless_connected.enter_context(socket.create_connection(("127.0.0.1", self._address["port"])))
                own.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                own.sendall(self._address["key"].encode())
            unless_connected.pop_all()
        return Connection(own)

    def await_exit(self) -> None:
        """Give the process a moment to end."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(binary.EXIT_SECONDS)

    def is_quiet_since(self, generation: object) -> bool:
        """Whether Linux has reported no change of files since the check that has returned this generation."""
        with self._checking:
            poll = self._poll
            return generation == self._generation and poll is not None and not poll()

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
        with contextlib.suppress(IndexError):
            while connection := self.idle.pop():
                connection.file.close()
                connection.socket.close()
        with self._connecting:
            self._has_left = True
            if end := self._control or self.process.stdin:
                end.close()
        events, self._events = self._events, None
        if events is not None:
            os.close(events)

    def leave_to_parent(self) -> None:
        """Close the ends that a child of `fork` has inherited."""
        # The thread that may hold the lock does not exist here.
        self._connecting = threading.RLock()
        self.leave()
        # It is no child of this process, so nobody has to wait for it.
        self.process.returncode = 0


class Response:
    """Sends a request, and reads its response up to the answer. Its data follows in `pieces`."""

    def __init__(
        self, sidecar: Sidecar, request: dict[str, Any], body: Iterable[bytes] = (), timeout: float | None = None
    ) -> None:
        self.notices: list[dict[str, Any]] = []
        self.content = b""
        self.connection: Connection | None = None
        self._sidecar = sidecar
        self._has_body_failed = False
        cancellation.check()
        with self._guarded():
            self.connection = sidecar.connect()
            cancellation.watch(sock := self.connection.socket)
            sock.settimeout(timeout)
            self._send(sock, request, self._pieces_of(body))
            while (found := self._next())[0] != ANSWER:
                self.notices.append(json.loads(found[1]))
            self.answer = json.loads(found[1])

    def _pieces_of(self, body: Iterable[bytes]) -> Iterator[bytes]:
        try:
            yield from body
        except Exception:
            self._has_body_failed = True
            raise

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
            # A file of the program can raise these errors, too.
            if self._has_body_failed:
                raise
            cancellation.check()
            # A retry would otherwise find the same process.
            self._sidecar.await_exit()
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
        """The data, as it arrives. Notices among it are added to `notices`."""
        with self._guarded():
            while (found := self._next())[0] != END:
                if found[0] == NOTICE:
                    self.notices.append(json.loads(found[1]))
                else:
                    yield found[1]
        cancellation.watch(None)
        if self.connection and len(self._sidecar.idle) < MAX_IDLE:
            self._sidecar.idle.append(self.connection)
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
            self.directory = self.directory or tempfile.mkdtemp(prefix="grey-python-")
            self.sidecar = self.sidecar or Sidecar(self.directory)
            return self.sidecar

    def new_path(self, kind: str) -> str:
        """The path for a temporary file; without a kind, their directory. It goes when the program ends."""
        # Only a sidecar can remove the files of a program that is killed.
        self.running()
        return f"{self.directory}{os.sep}{kind}-{next(self.numbers)}" if kind else str(self.directory)

    def end(self) -> None:
        """Let the sidecar exit, at the end of the program."""
        if sidecar := self.sidecar:
            sidecar.leave()
            sidecar.await_exit()
        if self.directory:
            shutil.rmtree(self.directory, ignore_errors=True)

    def after_fork(self) -> None:
        """Leave the sidecar to the parent. A child gets its own."""
        if self.sidecar:
            self.sidecar.leave_to_parent()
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
