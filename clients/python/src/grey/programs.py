"""Programs inside of running tasks: the frames of their streams, and connections to them."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from .errors import BrokenConnectionError, GreyError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from .transport import Exchange, Transport

# A frame is a letter, the length of the content, and the content.
HEAD_BYTES = 5
MAX_FRAME_BYTES = 1 << 20


def frame_head(kind: bytes, size: int) -> bytes:
    """The bytes before the content of a frame."""
    return kind + size.to_bytes(HEAD_BYTES - 1, "big")


def frame(kind: bytes, content: bytes = b"") -> bytes:
    """A frame."""
    return frame_head(kind, len(content)) + content


def request_frame(command: Sequence[str]) -> bytes:
    """The first frame: the program."""
    return frame(b"r", json.dumps({"command": list(command)}).encode())


def exit_code(content: bytes, task: str) -> int:
    """The exit code in the last frame."""
    end = json.loads(content)
    if problem := end.get("problem"):
        raise GreyError(f"the program in task {task} did not finish: {problem}")
    return int(end["exit_code"])


def start(transport: Transport, task: str, command: Sequence[str] | None) -> Program:
    """Start a program inside of a running task, for input and output in turn. None connects to its channel instead."""
    first = frame(b"h") if command is None else request_frame(command)
    return Program(transport.exchange(f"/v1/tasks/{task}/exec", first), task)


class Program:
    """A program with its input and output. One thread may write while another one reads."""

    def __init__(self, exchange: Exchange, task: str) -> None:
        self._exchange = exchange
        self._task = task
        self._output = bytearray()

    def write(self, content: bytes, rest: bytes | memoryview = b"") -> None:
        """Send input. `rest` follows `content`, and is not copied if both fit into a frame."""
        if 0 < (size := len(content) + len(rest)) <= MAX_FRAME_BYTES:
            self._exchange.send(frame_head(b"i", size) + content, rest)
            return
        whole = memoryview(content + rest)
        for begin in range(0, size, MAX_FRAME_BYTES):
            self.write(b"", whole[begin : begin + MAX_FRAME_BYTES])

    def read(self, size: int) -> bytearray:
        """Return so many bytes of its output."""
        while len(self._output) < size:
            head = self._exchange.read(HEAD_BYTES)
            content = self._exchange.read(int.from_bytes(head[1:], "big"))
            if head[:1] == b"o":
                self._output += content
            elif head[:1] == b"x":
                raise BrokenConnectionError(f"the program in task {self._task} has exited")
        found = self._output[:size]
        del self._output[:size]
        return found

    def close(self) -> None:
        """End the program, if it still runs. Other threads may call this."""
        self._exchange.close()
