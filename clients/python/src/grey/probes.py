"""The two questions to the system that each submission asks.

The functions of `os` would let other threads run meanwhile. In a loop of submissions, those would then send batches of
a few calls each, and the loop would take more than twice as long. So on Linux, these keep the interpreter's lock.
"""

from __future__ import annotations

import functools
import os
import select
import struct
import sys
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable

MAX_PATH_BYTES = 4096


@functools.cache
def ctypes_and_library() -> tuple[Any, Any] | None:
    """The module `ctypes`, which some builds of Python lack, and the C library."""
    try:
        import ctypes  # noqa: PLC0415

        return (ctypes, ctypes.PyDLL(None)) if sys.platform == "linux" else None
    except (ImportError, OSError):
        return None


def present_directory() -> str | None:
    """The current directory, unless it was removed."""
    try:
        return os.getcwd()  # noqa: PTH109 - `Path.cwd` takes several times as long
    except OSError:
        return None


def directory_probe() -> Callable[[], object]:
    """A function whose value changes with the current directory. Only one thread at a time may use it."""
    if not (found := ctypes_and_library()):
        return present_directory
    ctypes, library = found
    buffer = ctypes.create_string_buffer(MAX_PATH_BYTES)
    size = ctypes.c_size_t(MAX_PATH_BYTES)
    getcwd = library["getcwd"]
    getcwd.restype = ctypes.c_char_p
    return lambda: getcwd(buffer, size) or present_directory()


def data_probe(descriptor: int) -> Callable[[], object]:
    """A function whose value is true if a descriptor may have data."""
    if not (found := ctypes_and_library()):
        poller = select.poll()
        poller.register(descriptor, select.POLLIN)
        return functools.partial(poller.poll, 0)
    ctypes, library = found
    wanted = ctypes.create_string_buffer(struct.pack("ihh", descriptor, select.POLLIN, 0))
    return functools.partial(library.poll, wanted, ctypes.c_ulong(1), 0)
