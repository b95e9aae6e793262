"""Copies of the files with which calls start. With them, a process can go on after a call has changed one."""

from __future__ import annotations

import io
import os
from stat import S_ISDIR

from .carrying import Entry, entries_in, entry_of, has_entry
from .formats import DIRECTORY, VALUE_FILE
from .journal import write_all
from .loading import WORK

# The files and the bytes that a process copies before its first call, and once another one has lacked a copy.
USUAL_COPIES = 2000, 16 << 20
MORE_COPIES = 200_000, 512 << 20


class Copies:
    """Entries in a file that has no name."""

    def __init__(self) -> None:
        path = f"{WORK}/{VALUE_FILE.format('copies')}"
        self.file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
        os.unlink(path)  # noqa: PTH108
        self.size = 0
        self.places: dict[str, tuple[int, int]] = {}

    def store(self, pieces: list[bytes]) -> tuple[int, int]:
        """Append entries, and return their place."""
        content = b"".join(pieces)
        write_all(self.file, [content])
        self.size += len(content)
        return self.size - len(content), len(content)

    def entries_at(self, place: tuple[int, int]) -> list[Entry]:
        """The entries that `store` has appended."""
        return list(entries_in(io.BytesIO(os.pread(self.file, place[1], place[0]))))

    def add(self, files: dict[str, os.stat_result], limits: tuple[int, int]) -> None:
        """Copy as many of these files as the limits allow. Calls seldom change code, so it comes last."""
        own = f"{WORK}/{DIRECTORY}/"
        paths = []
        for path, status in files.items():
            self.places.pop(path, None)
            if has_entry(status) and not S_ISDIR(status.st_mode) and not path.startswith(own):
                paths.append(path)
        paths.sort(key=lambda path: (path.endswith(".py"), files[path].st_size))
        most_files, room = limits
        for path in paths[:most_files]:
            if files[path].st_size <= room:
                room -= files[path].st_size
                try:
                    self.places[path] = self.store(entry_of(path, files[path], ""))
                except PermissionError:  # No call can read it either.
                    continue
