"""The files that were fetched into a directory. A later fetch may replace those, because they are nobody's work.

The command line uses the same records: each directory has a file in the cache with a short hash of the path and the
content of each result. Programs only append to it, so they need no lock. If it is lost, a fetch keeps more files.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import os
from typing import TYPE_CHECKING

from .memory import records_directory, remove_old_records
from .originals import steps_to

if TYPE_CHECKING:
    from .originals import Content

DOMAIN = b"grey/fetched/v1"
ENTRY_BYTES = 16
# The size from which a file keeps only its newer half, which has more entries than a result.
MAX_HISTORY_BYTES = 64 << 20
MAX_OPEN_HISTORIES = 16


def entry_of(path: str, content: Content) -> bytes:
    """The entry for a file or a symlink."""
    value = b"link " + os.fsencode(content.value) if content.kind == "link" else bytes.fromhex(content.value)
    fields = (len(one).to_bytes(8, "little") + one for one in (DOMAIN, os.fsencode(path), value))
    return hashlib.sha256(b"".join(fields)).digest()[:ENTRY_BYTES]


class History:
    """The history of one directory, for one thread at a time."""

    def __init__(self, directory: bytes) -> None:
        if records := records_directory("fetched"):
            remove_old_records(records)
        self._file = records / hashlib.sha256(directory).hexdigest() if records else os.devnull
        self._directory = directory
        self._below: dict[str, History] = {}
        self._known: set[bytes] = set()
        self._read_bytes = 0

    def renew(self) -> None:
        """Delay the removal of the file, to which a fetch without a change adds nothing."""
        if self._file != os.devnull:
            with contextlib.suppress(OSError):
                os.utime(self._file)

    def add(self, path: str, content: Content) -> None:
        """Note a result."""
        with contextlib.suppress(OSError), open(self._file, "a+b") as file:
            # A full disk can leave a part of an entry, behind which no further one would be found.
            if (size_bytes := file.tell()) > MAX_HISTORY_BYTES or size_bytes % ENTRY_BYTES:
                end = size_bytes - size_bytes % ENTRY_BYTES
                newer = file.read(end - file.seek(max(0, end - MAX_HISTORY_BYTES // 2)))
                file.truncate(0)
                file.write(newer)
                self._known, self._read_bytes = set(), 0
            file.write(entry_of(path, content))
        self._known.add(entry_of(path, content))

    def has(self, path: str, content: Content) -> bool:
        """Whether a path has had this content as a result, also of a fetch into a subdirectory."""
        if self._lists(path, content):
            return True
        for above in list(steps_to(path))[:-1]:
            if above not in self._below:
                self._below[above] = History(os.path.join(self._directory, os.fsencode(above)))
            if self._below[above]._lists(path.removeprefix(f"{above}/"), content):  # noqa: SLF001 - it is this class
                return True
        return False

    def _lists(self, path: str, content: Content) -> bool:
        if (entry := entry_of(path, content)) not in self._known:
            with contextlib.suppress(OSError), open(self._file, "rb") as file:
                is_shortened = file.seek(0, os.SEEK_END) < self._read_bytes
                begin = file.seek(0 if is_shortened else self._read_bytes)
                unread = file.read()
                end = len(unread) - len(unread) % ENTRY_BYTES
                self._known.update(unread[at : at + ENTRY_BYTES] for at in range(0, end, ENTRY_BYTES))
                self._read_bytes = begin + end
        return entry in self._known


@functools.lru_cache(MAX_OPEN_HISTORIES)
def history_of(directory: bytes) -> History:
    """The history of a directory whose path has no symlinks. Many calls that save there read it only once."""
    return History(directory)
