"""The connection between a process and its client.

The task's channel brings the supervisor 2 pipes for each connection. Without a channel, the client starts a program
inside of the task, which hands over its standard streams in the same way. So calls go on while there is no connection,
and a new one continues where the last one broke.
"""

from __future__ import annotations

import _socket
import os
import stat
import sys
import time

from .formats import MESSAGE, PIECE_BYTES

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator

SOCKET = "calls.socket"
# How long the program waits for a supervisor that is starting, and how often it looks.
LISTEN_SECONDS = 30.0
LISTEN_INTERVAL = 0.002
DESCRIPTOR_BYTES = 4


def scratch_directory() -> str:
    """The task's directory for temporary files."""
    return os.environ.get("TMPDIR", ".")


def take_channel() -> _socket.socket | None:
    """The task's channel, if its standard input is one. Calls then find that input empty."""
    if not stat.S_ISSOCK(os.fstat(0).st_mode):
        return None
    channel, nothing = _socket.socket(fileno=os.dup(0)), os.open(os.devnull, os.O_RDONLY)
    os.dup2(nothing, 0)
    os.close(nothing)
    os.register_at_fork(after_in_child=channel.close)
    return channel


def listen() -> _socket.socket:
    """The socket at which the supervisor takes the connections of programs."""
    listener, before = _socket.socket(_socket.AF_UNIX), os.getcwd()  # noqa: PTH109
    # The whole path may be too long for an address.
    os.chdir(scratch_directory())
    listener.bind(SOCKET)
    os.chdir(before)
    listener.listen()
    return listener


def connect() -> int:
    """Hand the standard streams to the supervisor, and wait until it closes them. Returns the exit status."""
    os.chdir(scratch_directory())
    own, deadline = _socket.socket(_socket.AF_UNIX), time.monotonic() + LISTEN_SECONDS
    while own.connect_ex(SOCKET):
        if time.monotonic() > deadline:
            return 1
        time.sleep(LISTEN_INTERVAL)
    streams = b"".join(number.to_bytes(DESCRIPTOR_BYTES, sys.byteorder) for number in (0, 1))
    own.sendmsg([b"c"], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, streams)])
    os.close(0)
    os.close(1)
    own.recv(1)
    return 0


class Connection:
    """The supervisor's end of a connection. No method waits, and each raises `OSError` once it has broken."""

    def __init__(self, origin: _socket.socket, *, is_channel: bool) -> None:
        self.program = None if is_channel else _socket.socket(fileno=origin._accept()[0])  # type: ignore[attr-defined]  # noqa: SLF001
        _, rights, _, _ = (self.program or origin).recvmsg(1, _socket.CMSG_SPACE(2 * DESCRIPTOR_BYTES))
        if not rights:
            if self.program:
                self.program.close()
            raise BrokenPipeError
        streams = rights[0][2]
        self.source = int.from_bytes(streams[:DESCRIPTOR_BYTES], sys.byteorder)
        self.sink = int.from_bytes(streams[DESCRIPTOR_BYTES:], sys.byteorder)
        os.set_blocking(self.sink, False)
        self.incoming = bytearray()
        self.outgoing = memoryview(b"")

    def receive(self) -> Iterator[tuple[bytes, bytearray]]:
        """The kind and the content of each message that is complete now."""
        if not (piece := os.read(self.source, PIECE_BYTES)):
            raise BrokenPipeError
        self.incoming += piece
        while len(self.incoming) >= MESSAGE.size:
            kind, size = MESSAGE.unpack_from(self.incoming)
            if len(self.incoming) < (end := MESSAGE.size + size):
                return
            content = self.incoming[MESSAGE.size : end]
            del self.incoming[:end]
            yield kind, content

    def send(self) -> bool:
        """Send a part of `outgoing`. Returns whether nothing is left."""
        try:
            while self.outgoing:
                self.outgoing = self.outgoing[os.write(self.sink, self.outgoing) :]
        except BlockingIOError:
            return False
        return True

    def close(self) -> None:
        """End the connection, and its program."""
        os.close(self.source)
        os.close(self.sink)
        if self.program:
            self.program.close()
