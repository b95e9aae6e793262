"""Separates the output of the calls of one process."""

from __future__ import annotations

import io
import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    from .formats import Output


class Streams:
    """Separates what the calls of one task write. A single call writes to the task's streams directly."""

    def __init__(self, count: int) -> None:
        self.files: list[tuple[int, int, int]] = []
        self.written = (0, 0)
        self.forwarded = {1: 0, 2: 0}
        self.flush_c: Callable[[], object] | None = None
        self.standard = {"stdout": sys.stdout, "stderr": sys.stderr}
        # A line in the buffer would be missing in the logs of a running call, and lost when the call is killed.
        if isinstance(sys.stdout, io.TextIOWrapper):
            sys.stdout.reconfigure(line_buffering=True)
        for descriptor in (1, 2) if count > 1 else ():
            file = os.open(output_file(descriptor), os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
            self.files.append((descriptor, os.dup(descriptor), file))
            os.dup2(file, descriptor)

    def parts(self) -> Output:
        """Return the part of each stream that the latest call wrote."""
        if not self.files:
            return (0, None), (0, None)
        flush()
        self.flush_c = self.flush_c or c_flusher()
        self.flush_c()
        self.restore()
        (_, _, out), (_, _, err) = self.files
        # Programs append to these files, so that their positions do not matter. This is faster than `fstat`.
        sizes = os.lseek(out, 0, os.SEEK_END), os.lseek(err, 0, os.SEEK_END)
        before, self.written = self.written, sizes
        return (before[0], sizes[0]), (before[1], sizes[1])

    def restore(self) -> None:
        """Open the streams again if a call has closed or replaced them. The end of a replacement can close them."""
        for descriptor, (name, stream) in enumerate(self.standard.items(), 1):
            if getattr(sys, name) is not stream or stream.closed:
                raw = io.FileIO(descriptor, "w", closefd=False)
                errors = "backslashreplace"
                self.standard[name] = io.TextIOWrapper(io.BufferedWriter(raw), "utf-8", errors, line_buffering=True)
                setattr(sys, name, self.standard[name])

    def forward(self) -> None:
        """Write the further output of the calls to the task's streams."""
        for descriptor, original, file in self.files:
            self.forwarded[descriptor] = copy(file, original, self.forwarded[descriptor])

    def close(self) -> None:
        """Write everything to the task's streams, and use these from now on."""
        self.forward()
        for descriptor, original, _ in self.files:
            os.dup2(original, descriptor)


def output_file(descriptor: int) -> str:
    """The file with what the calls of a shared task write to a stream."""
    return os.path.join(os.environ.get("TMPDIR", "."), f"calls.{descriptor}")  # noqa: PTH118


def copy(file: int, target: int, place: int = 0) -> int:
    """Copy a file from a place up to its present size. Returns the place of the rest."""
    size = os.fstat(file).st_size
    while place < size and (piece := os.pread(file, 1 << 20, place)):
        place += os.write(target, piece)
    return place


def flush() -> None:
    """Flush the streams, if the calls have left them open."""
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except (AttributeError, OSError, ValueError):
            continue


def c_flusher() -> Callable[[], object]:
    """A function that flushes what extensions have written by `printf`. The import of `ctypes` takes longer."""
    try:
        native: Any = __import__("_ctypes")
        library, call = native.dlopen(None), native.call_function
        address = native.dlsym(library, "fflush")
        # A flush of all streams would wait for threads that read one.
        pointer: Any = type(native._SimpleCData)("Pointer", (native._SimpleCData,), {"_type_": "P"})  # noqa: SLF001
        stdout = pointer.from_address(native.dlsym(library, "stdout"))
    except (AttributeError, ImportError, OSError):
        return lambda: None
    return lambda: call(address, (stdout,))
