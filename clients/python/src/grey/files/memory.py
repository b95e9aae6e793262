"""Remembers digests between programs, so that unchanged files are not read again.

Each record is a file whose name is a hash over the stamps of the files that it describes. It is written only for
reliable stamps, so no record is ever wrong, and old ones only need to be removed. A failure here costs only time.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import stat
import time
from pathlib import Path
from typing import TYPE_CHECKING

from .evidence import status_of

if TYPE_CHECKING:
    from collections.abc import Callable

DAY_SECONDS = 24 * 3600
KEPT_SECONDS = 30 * DAY_SECONDS
# The file whose time is that of the last removal of old records.
SWEPT = "swept"
# Another form of keys, records, packs or archives needs another one.
DOMAIN = "grey/python/remembered/v1"
SUM_BYTES = 32


def records_directory(name: str) -> Path | None:
    """A directory in Grey's cache; None if this user cannot have it."""
    shared = Path(os.environ.get("XDG_CACHE_HOME", ""))
    try:
        directory = (shared if shared.is_absolute() else Path.home() / ".cache") / "grey" / name
        directory.mkdir(0o700, parents=True, exist_ok=True)
        if directory.stat().st_uid != os.getuid():
            return None
    except (OSError, RuntimeError):
        return None
    return directory


def memory_directory() -> Path | None:
    """The directory of the digests; None if there is none that only this user can change."""
    if not (directory := records_directory("python-digests")) or not (status := status_of(bytes(directory))):
        return None
    # Others must not choose which content our tasks get.
    return None if status.st_mode & (stat.S_IWGRP | stat.S_IWOTH) else directory


def remove_old_records(directory: Path) -> None:
    """Remove the records that were not written for 30 days. It looks at them once a day."""
    swept, now = directory / SWEPT, time.time()
    with contextlib.suppress(OSError):
        if swept.exists() and now - swept.stat().st_mtime < DAY_SECONDS:
            return
        swept.touch()
        for path in directory.iterdir():
            with contextlib.suppress(OSError):
                if now - path.stat().st_mtime > KEPT_SECONDS:
                    path.unlink()


class Memory:
    """The records of this user."""

    def __init__(self, *, rehashes: bool) -> None:
        """With `rehashes`, records are only written."""
        self._rehashes = rehashes
        self._directory = memory_directory()
        if self._directory:
            remove_old_records(self._directory)

    def recall(self, key: object, compute: Callable[[], tuple[bytes, bool]]) -> bytes:
        """The record under a key. Without one, `compute` makes it, and says whether all stamps were reliable."""
        if not self._directory:
            return compute()[0]
        path = self._directory / hashlib.sha256(ascii((DOMAIN, key)).encode()).hexdigest()
        with contextlib.suppress(OSError):
            if self._rehashes:
                # The user doubts it, and a new one may not follow.
                path.unlink()
            else:
                stored = path.read_bytes()
                # A crash, or another program at the same moment, can leave a part of a record.
                if hashlib.sha256(stored[SUM_BYTES:]).digest() == stored[:SUM_BYTES]:
                    return stored[SUM_BYTES:]
        record, is_reliable = compute()
        if is_reliable:
            with contextlib.suppress(OSError):
                path.write_bytes(hashlib.sha256(record).digest() + record)
        return record
