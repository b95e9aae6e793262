"""The connection between a process and its client.

The task's channel brings the supervisor 2 pipes for each connection. So calls go on while there is no connection, and a
new one continues where the last one broke.
"""

from __future__ import annotations

import _socket
import os
import sys

from .formats import MESSAGE, PIECE_BYTES

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator

DESCRIPTOR_BYTES = 4
# The size of a read between messages, and of a buffer that the next message reuses. New memory costs more than a copy.
READ_BYTES = 16 << 10
MAX_KEPT_BYTES = 2 * PIECE_BYTES
USUAL_PIPE_BYTES = 64 << 10
# `fcntl` lacks it if Python was built for an old C library.
F_SETPIPE_SZ = 1031


def scratch_directory() -> str:
    """The task's directory for temporary files."""
    return os.environ.get("TMPDIR", ".")


def take_channel() -> _socket.socket:
    """The task's channel, which is its standard input. Calls then find that input empty."""
    channel, nothing = _socket.socket(fileno=os.dup(0)), os.open(os.devnull, os.O_RDONLY)
    os.dup2(nothing, 0)
    os.close(nothing)
    os.register_at_fork(after_in_child=channel.close)
    return channel


class Connection:
    """The supervisor's end of a connection. No method waits, and each raises `OSError` once it has broken."""

    def __init__(self, channel: _socket.socket) -> None:
        _, rights, _, _ = channel.recvmsg(1, _socket.CMSG_SPACE(2 * DESCRIPTOR_BYTES))
        if not rights:
            raise BrokenPipeError
        streams = rights[0][2]
        self.source = int.from_bytes(streams[:DESCRIPTOR_BYTES], sys.byteorder)
        self.sink = int.from_bytes(streams[DESCRIPTOR_BYTES:], sys.byteorder)
        os.set_blocking(self.sink, False)
        self.incoming, self.filled = memoryview(bytearray(READ_BYTES)), 0
        self.outgoing = memoryview(b"")
        self.is_wide = False

    def receive(self) -> Iterator[tuple[bytes, memoryview]]:
        """The kind and the content of each message that is complete now. The next call overwrites them."""
        # A read ends with a large message, so that only few bytes ever move within the buffer.
        wanted = max(READ_BYTES, self.end_of(0))
        if not wanted <= len(self.incoming) <= max(wanted, MAX_KEPT_BYTES):
            begun, self.incoming = self.incoming[: self.filled], memoryview(bytearray(wanted))
            self.incoming[: self.filled] = begun
        if not (size := os.readv(self.source, [self.incoming[self.filled : wanted]])):
            raise BrokenPipeError
        begin, self.filled = 0, self.filled + size
        while (end := self.end_of(begin)) <= self.filled:
            yield MESSAGE.unpack_from(self.incoming, begin)[0], self.incoming[begin + MESSAGE.size : end]
            begin = end
        if begin:
            self.incoming[: self.filled - begin] = self.incoming[begin : self.filled]
            self.filled -= begin

    def widen(self, *, is_wanted: bool) -> None:
        """Let the pipe hold a whole piece, but only while pieces arrive: Linux limits the sum of a user's pipes."""
        if is_wanted != self.is_wide:
            self.is_wide = is_wanted
            try:
                import fcntl  # noqa: PLC0415 - most processes get no large value

                fcntl.fcntl(self.source, F_SETPIPE_SZ, PIECE_BYTES if is_wanted else USUAL_PIPE_BYTES)
            except (ImportError, OSError):  # Any size works.
                pass

    def end_of(self, begin: int) -> int:
        """The end of the message at a place of `incoming`, or of its head while that is incomplete."""
        end = begin + MESSAGE.size
        return end if end > self.filled else end + int(MESSAGE.unpack_from(self.incoming, begin)[1])

    def send(self) -> bool:
        """Send a part of `outgoing`. Returns whether nothing is left."""
        try:
            while self.outgoing:
                self.outgoing = self.outgoing[os.write(self.sink, self.outgoing) :]
        except BlockingIOError:
            return False
        return True

    def close(self) -> None:
        """End the connection."""
        os.close(self.source)
        os.close(self.sink)
