"""Separates the output of the calls of one process."""

from __future__ import annotations

import io
import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from typing import Any

    from .formats import Ends


class Streams:
    """Separates what the calls of one process write. A single call writes to the task's streams directly."""

    def __init__(self, files: Sequence[int] = ()) -> None:
        """`files` take the place of stdout and stderr."""
        self.files = files
        self.flush_c: Callable[[], object] | None = None
        self.standard = {"stdout": sys.stdout, "stderr": sys.stderr}
        # A line in the buffer would be missing in the logs of a running call, and lost when the call is killed.
        # Without any buffer, as tasks start, each argument of a `print` would cost a system call.
        for stream in self.standard.values():
            if isinstance(stream, io.TextIOWrapper):
                stream.reconfigure(line_buffering=True, write_through=False)
        for descriptor, file in enumerate(files, 1):
            os.dup2(file, descriptor)

    def ends(self) -> Ends:
        """The lengths of the streams after a call."""
        if not self.files:
            return 0, 0
        flush()
        self.flush_c = self.flush_c or c_flusher()
        self.flush_c()
        self.restore()
        return ends_of(self.files)

    def restore(self) -> None:
        """Open the streams again if a call has closed or replaced them. The end of a replacement can close them."""
        for descriptor, (name, stream) in enumerate(self.standard.items(), 1):
            if getattr(sys, name) is not stream or stream.closed:
                raw = io.FileIO(descriptor, "w", closefd=False)
                errors = "backslashreplace"
                self.standard[name] = io.TextIOWrapper(io.BufferedWriter(raw), "utf-8", errors, line_buffering=True)
                setattr(sys, name, self.standard[name])


def ends_of(files: Sequence[int]) -> Ends:
    """The sizes of 2 files. Programs append to them, so that their positions do not matter. `fstat` takes longer."""
    return os.lseek(files[0], 0, os.SEEK_END), os.lseek(files[1], 0, os.SEEK_END)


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
