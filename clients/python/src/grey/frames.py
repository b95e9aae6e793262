"""The frames of requests to the `grey` binary, of its responses, and of programs inside of tasks."""

from __future__ import annotations

import json
import os
import struct
import warnings
from typing import IO, Any

from .caller import level_of_caller
from .errors import (
    BrokenConnectionError,
    ConfigurationError,
    GreyError,
    GreyWarning,
    RefusedError,
    UnreachableError,
)

# A letter, and the length of the content.
HEAD = struct.Struct(">cI")
REQUEST, DATA, END, NOTICE, ANSWER, FAILURE = b"q", b"d", b"z", b"n", b"a", b"e"
ERRORS = {"unreachable": UnreachableError, "broken": BrokenConnectionError, "configuration": ConfigurationError}


def frame(kind: bytes, content: bytes = b"") -> bytes:
    """A frame."""
    return HEAD.pack(kind, len(content)) + content


def request_frame(request: dict[str, Any]) -> bytes:
    """The first frame of a request."""
    return frame(REQUEST, json.dumps(request, separators=(",", ":")).encode())


def read_frame(file: IO[bytes]) -> tuple[bytes, bytes]:
    """The kind and the content of the next frame. Raises `EOFError` if it is incomplete."""
    head = file.read(HEAD.size)
    if len(head) < HEAD.size:
        raise EOFError
    kind, size = HEAD.unpack(head)
    content = file.read(size)
    if len(content) < size:
        raise EOFError
    return kind, content


def error_of(failure: dict[str, Any]) -> GreyError:
    """The exception for a failure."""
    if problem := failure["problem"]:
        refusal = RefusedError(problem)
        refusal.hint = failure["hint"]
        return refusal
    return ERRORS.get(failure["kind"], GreyError)(failure["message"], failure["hint"])


def written_path(path: str | os.PathLike[str]) -> str | list[int]:
    """A path for a request. JSON has no text that is not UTF-8, so such a path is a list of its bytes."""
    text = os.fspath(path)
    return text if text.isascii() else list(os.fsencode(text))


def read_path(written: str | list[int]) -> str:
    """A path of an answer."""
    return written if isinstance(written, str) else os.fsdecode(bytes(written))


def warn(text: str) -> None:
    """Pass a notice on to the program."""
    warnings.warn(text.removeprefix("warning: "), GreyWarning, stacklevel=level_of_caller())


def warn_in_background(text: str) -> None:
    """The same from a thread of this package, where no line of the program is the cause."""
    warnings.warn_explicit(text.removeprefix("warning: "), GreyWarning, "<grey>", 0, "grey")
