"""Reads a file for its upload, although it may grow, shrink or be overwritten meanwhile."""

from __future__ import annotations

import hashlib
import io
import os
import stat
from typing import IO, TYPE_CHECKING, cast

from .evidence import PIECE_BYTES
from .stamps import changed, file_system_of, is_reliable, stamp_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from grey.types import BlobCreated


class Bounded(io.RawIOBase):
    """A file up to an offset."""

    def __init__(self, file: IO[bytes], end: int) -> None:
        self._file, self._end = file, end
        name = getattr(file, "name", None)
        self.name = name if isinstance(name, (str, bytes)) else "a file"

    def readable(self) -> bool:
        """It always is."""
        return True

    def seekable(self) -> bool:
        """It always is."""
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        """Move to an offset."""
        return self._file.seek(self._end + offset) if whence == io.SEEK_END else self._file.seek(offset, whence)

    def read(self, size: int = -1) -> bytes:
        """Read up to the end. A file that has become shorter is refused, because the server would wait for the rest."""
        left = max(0, self._end - self._file.tell())
        wanted = left if size < 0 else min(size, left)
        if not (content := self._file.read(wanted)) and wanted:
            raise changed(self.name)
        return content


def bounded(file: IO[bytes], end: int) -> IO[bytes]:
    """A file up to an offset."""
    return cast("IO[bytes]", Bounded(file, end))


def change_check(file: IO[bytes]) -> Callable[[BlobCreated], None]:
    """A check of the blob that the rest of a file will become.

    Unless its stamp rules out a change, it reads the file again, and refuses it if the readings differ.
    """
    # Others, such as a `GzipFile`, have the descriptor of a file with other bytes.
    if not isinstance(getattr(file, "raw", file), io.FileIO):
        return lambda _: None
    file.flush()
    before = os.fstat(descriptor := file.fileno())
    # The kernel's files state a size of 0, and differ in each reading. Nobody else finds a file without a name.
    if not (stat.S_ISREG(before.st_mode) and before.st_size and before.st_nlink):
        return lambda _: None
    begin, is_sure = file.tell(), is_reliable(descriptor, before, file_system_of(descriptor))

    def check(blob: BlobCreated) -> None:
        if is_sure and stamp_of(os.fstat(descriptor)) == stamp_of(before):
            return
        found = hashlib.sha256()
        for offset in range(0, blob["size_bytes"], PIECE_BYTES):
            found.update(os.pread(descriptor, min(PIECE_BYTES, blob["size_bytes"] - offset), begin + offset))
        if found.hexdigest() != blob["digest"]:
            raise changed(Bounded(file, 0).name)

    return check
