"""Programs inside of running tasks, and connections to them."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, cast

from .errors import BrokenConnectionError, GreyError
from .frames import HEAD, frame, read_frame

if TYPE_CHECKING:
    from collections.abc import Sequence

    from .sidecar import Connection
    from .transport import Transport

MAX_FRAME_BYTES = 1 << 20
# Up to this size, a copy costs less than a further system call.
MAX_JOINED_BYTES = 32 << 10
# The supervisor of a process sends heartbeats.
SILENCE_SECONDS = 60.0


class Program:
    """A program with its input and output. One thread may write while another one reads."""

    def __init__(self, transport: Transport, task: str, command: Sequence[str] | None) -> None:
        """Start a program inside of a running task. None connects to the task's channel instead."""
        first = frame(b"h") if command is None else frame(b"r", json.dumps({"command": list(command)}).encode())
        request = {"call": "exchange", "target": f"/v1/tasks/{task}/exec"}
        response = transport.call(request, lambda: [first], repeatable=False, whole=False)
        self._connection = cast("Connection", response.connection)
        self._connection.socket.settimeout(SILENCE_SECONDS if command is None else None)
        self._task = task
        self._output = bytearray()

    def write(self, content: bytes, rest: bytes | memoryview = b"", kind: bytes = b"i") -> None:
        """Send input. `rest` follows `content`, and is not copied if both fit into a frame."""
        size = len(content) + len(rest)
        if size > MAX_FRAME_BYTES:
            whole = memoryview(content + rest)
            for begin in range(0, size, MAX_FRAME_BYTES):
                self.write(b"", whole[begin : begin + MAX_FRAME_BYTES])
            return
        parts = [HEAD.pack(kind, size) + content, rest]
        try:
            for part in parts if len(rest) > MAX_JOINED_BYTES else [b"".join(parts)]:
                self._connection.socket.sendall(part)
        except OSError as error:
            raise self._broken() from error

    def _next(self) -> tuple[bytes, bytes]:
        try:
            return read_frame(self._connection.file)
        except (EOFError, OSError, ValueError) as error:  # The last one means that another thread has closed it.
            raise self._broken() from error

    def read(self, size: int) -> bytearray:
        """Return so many bytes of its output."""
        while len(self._output) < size:
            kind, content = self._next()
            if kind == b"o":
                self._output += content
            elif kind == b"x":
                raise BrokenConnectionError(f"the program in task {self._task} has exited")
        found = self._output[:size]
        del self._output[:size]
        return found

    def finish(self) -> tuple[int, bytes, bytes]:
        """Close its input, and wait for its exit code, its output and its errors."""
        self.write(b"", kind=b"z")
        streams = {b"o": bytearray(), b"e": bytearray()}
        while (found := self._next())[0] != b"x":
            streams[found[0]] += found[1]
        end = json.loads(found[1])
        if problem := end.get("problem"):
            raise GreyError(f"the program in task {self._task} did not finish: {problem}")
        return int(end["exit_code"]), bytes(streams[b"o"]), bytes(streams[b"e"])

    def close(self) -> None:
        """End the program, if it still runs. Other threads may call this."""
        self._connection.close()

    def _broken(self) -> BrokenConnectionError:
        return BrokenConnectionError(f"the connection to the program in task {self._task} broke")
