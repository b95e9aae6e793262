"""Large values: arguments and results that travel by themselves, each one once."""

from __future__ import annotations

import contextlib
import io
import itertools
import os
import sys
import threading
import weakref
import zlib
from pathlib import Path
from typing import IO, TYPE_CHECKING, NamedTuple

from grey import sidecar
from grey.worker.formats import PIECE_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

# The windows of a buffer by which an equal one is looked up.
SAMPLES = 64
SAMPLE_BYTES = 256
# From this size on, `malloc` takes new pages from the kernel each time.
NEW_PAGES_BYTES = 32 << 20
MADV_POPULATE_WRITE = 23

_numbers = itertools.count(1)


class Reference(NamedTuple):
    """A blob of the cluster."""

    digest: str
    size_bytes: int


class Value:
    """Content that never changes. Its number names it in the processes that have it."""

    stored: Reference | None = None
    """Its blob, if it is a result that stays in the cluster."""

    def __init__(self, size: int) -> None:
        self.number = next(_numbers)
        self.size = size

    def open(self) -> IO[bytes]:
        """The content as a file."""
        raise NotImplementedError

    def pieces(self) -> Iterator[bytes]:
        """The content, piece by piece."""
        with self.open() as file:
            yield from iter(lambda: file.read(PIECE_BYTES), b"")

    def views(self) -> Iterator[memoryview]:
        """The same pieces, without copies if possible."""
        return map(memoryview, self.pieces())


class InMemory(Value):
    """The bytes that an argument had at its submission."""

    def __init__(self, content: bytes) -> None:
        super().__init__(len(content))
        self.content = content

    def open(self) -> IO[bytes]:
        """The content as a file, without a copy."""
        return io.BytesIO(self.content)

    def views(self) -> Iterator[memoryview]:
        """The content, piece by piece."""
        return (memoryview(self.content)[begin : begin + PIECE_BYTES] for begin in range(0, self.size, PIECE_BYTES))


def _remove(path: str, process: int) -> None:
    # A child of `fork` has the objects of its parent.
    if os.getpid() == process:
        Path(path).unlink(missing_ok=True)


class InFile(Value):
    """Content in a temporary file, so that it takes no memory until somebody reads it. Its creator writes it."""

    def __init__(self, size: int = 0) -> None:
        super().__init__(size)
        self.path = sidecar.current.new_path("value")
        # Handlers of `atexit` can still read results, and the whole directory goes after them.
        weakref.finalize(self, _remove, self.path, os.getpid()).atexit = False

    def open(self) -> IO[bytes]:
        """The file."""
        return Path(self.path).open("rb")


class InCluster(Value):
    """A result that is an output file of its task."""

    def __init__(self, task: str, stored: Reference, save: Callable[[Path], None]) -> None:
        super().__init__(stored.size_bytes)
        self.task = task
        self.stored = stored
        self._save = save
        self._copy: InFile | None = None

    def open(self) -> IO[bytes]:
        """Download the content, once."""
        if self._copy is None:
            self._save(Path((copy := InFile(self.size)).path))
            self._copy = copy
        return self._copy.open()


_lock = threading.Lock()
_known: weakref.WeakValueDictionary[tuple[int, ...], InMemory] = weakref.WeakValueDictionary()


def _keys(view: memoryview) -> Iterator[tuple[int, ...]]:
    """A quick key of a buffer, and one that also tells similar buffers apart."""
    windows = (view[begin : begin + SAMPLE_BYTES] for begin in range(0, len(view), len(view) // SAMPLES or 1))
    yield len(view), zlib.crc32(b"".join(windows))
    yield len(view), zlib.crc32(view), 0


def copy_of(view: memoryview) -> bytes:
    """The bytes of a buffer. A large copy gets its pages all at once: their faults would cost more than the copying."""
    if len(view) < NEW_PAGES_BYTES or sys.platform != "linux":
        return view.tobytes()
    # `BytesIO` takes these untouched bytes and gives them back, both without a copy.
    file = io.BytesIO(bytes(len(view)))
    with file.getbuffer() as target:
        # It is only a hint, which Linux knows from 5.14 on.
        with contextlib.suppress(ImportError, OSError):
            import ctypes  # noqa: PLC0415 - some builds of Python lack it

            address = ctypes.addressof(ctypes.c_char.from_buffer(target))
            page = ctypes.c_void_p(address - address % os.sysconf("SC_PAGESIZE"))
            ctypes.CDLL(None).madvise(page, ctypes.c_size_t(len(view)), MADV_POPULATE_WRITE)
        target[:] = view
    return file.getvalue()


def value_of(buffer: bytes | bytearray | memoryview) -> InMemory:
    """The value with the present bytes of a buffer. Comparing them with a known one is much faster than a digest."""
    with memoryview(buffer) as view:
        for key in _keys(view):
            with _lock:
                known = _known.get(key)
            if known is None:
                break
            # Unlike `==`, this takes any buffer, and compares whole words.
            if known.content is buffer or known.content.startswith(view):
                return known
        value = InMemory(buffer if isinstance(buffer, bytes) else copy_of(view))
    with _lock:
        _known[key] = value
    return value


def _after_fork() -> None:
    with contextlib.suppress(RuntimeError):
        _lock.release()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
