"""Keeps the results of ended calls where other processes of the task can read them."""

from __future__ import annotations

import _pickle
import os
import time
from errno import ENOSPC

from .formats import RESULT, index_of

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# Results of calls that have ended, while others of the task have not.
PARTIAL = f"{RESULT}.part"
# The index of these results. It grows with each call.
INDEX = f"{RESULT}.index"
# The index begins with the time at which its latest call began, and with a mark that lets no further call start.
TIME_BYTES = 8
HEAD_BYTES = TIME_BYTES + 1
JOURNAL_BYTES = 1 << 16


class Unmapped:
    """Stands for the mapping of a file where Python lacks the module `mmap`, as Debian's `python3-minimal` does."""

    def __init__(self, file: int) -> None:
        self.file = file

    def __getitem__(self, place: int) -> int:
        return os.pread(self.file, 1, place)[0]

    def __setitem__(self, places: slice, content: bytes) -> None:
        place, rest = places.start or 0, memoryview(content)
        while rest:
            written = os.pwrite(self.file, rest, place)
            place, rest = place + written, rest[written:]

    def resize(self, _: int) -> None:
        """The file has its size already."""


class Journal:
    """A file that other processes can read while it grows. A change costs no system call."""

    def __init__(self, path: str, size: int = 0) -> None:
        self.size = size
        self.capacity = JOURNAL_BYTES
        self.file = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        self.reserve()
        try:
            import mmap  # noqa: PLC0415
        except ImportError:
            self.memory: mmap.mmap | Unmapped = Unmapped(self.file)
        else:
            self.memory = mmap.mmap(self.file, self.capacity)

    def reserve(self) -> None:
        """Take room on the disk. Without it, a change would end the process."""
        try:
            os.posix_fallocate(self.file, 0, self.capacity)
        except OSError as error:
            if error.errno == ENOSPC:
                raise
            os.ftruncate(self.file, self.capacity)

    def note_time(self) -> None:
        """Write the time into the head."""
        self.memory[:TIME_BYTES] = int(1000 * time.monotonic()).to_bytes(TIME_BYTES, "little")

    def add(self, content: bytes) -> None:
        """Append to the file."""
        end = self.size + len(content)
        if end > self.capacity:
            self.capacity = 2 * end
            self.reserve()
            self.memory.resize(self.capacity)
        self.memory[self.size : end] = content
        self.size = end


def read_so_far(out: str) -> tuple[list[tuple[Any, ...]], int]:
    """The outcomes of calls that have ended, and the length of their results."""
    outcomes: list[tuple[Any, ...]] = []
    try:
        with open(out + INDEX, "rb") as index:  # noqa: PTH123
            index.seek(HEAD_BYTES)
            while True:
                outcomes.append(_pickle.load(index))
    except (EOFError, FileNotFoundError, _pickle.UnpicklingError):
        return outcomes, sum(outcome[2] for outcome in outcomes)


def finish_partial(out: str) -> bool:
    """Make a result file of the results so far. Returns whether no call has raised an exception."""
    outcomes, size = read_so_far(out)
    with open(out + PARTIAL, "ab") as result:  # noqa: PTH123
        result.truncate(size)
        result.write(index_of(outcomes))
    os.replace(out + PARTIAL, out + RESULT)  # noqa: PTH105
    return all(outcome[0] for outcome in outcomes)
