"""Keeps many checks of a large directory cheap: between 2 full ones, Linux says which stamps are worth a look."""

from __future__ import annotations

import os
import stat
import struct
import time
import weakref
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from grey.files.evidence import Evidence

# Checks begin to use events after they have compared so many stamps in vain.
MIN_COMPARED_STAMPS = 10_000
MIN_STAMPS = 32
MAX_TOUCHED = 1000
# No event tells of a write through a hard link that was made meanwhile, or through a memory map that is older than the
# watch and still open. So a full check follows after this time, or after so many times the duration of the last one.
FULL_CHECK_SECONDS = 1.0
FULL_CHECK_SPACING = 10
# From `inotify(7)`: modify, attrib, close after a write, open, both ends of a move, create, delete, and both for the
# directory itself. A program opens a file before it writes through a memory map.
WATCHED_EVENTS = 0xFEE
# Unmount, overflow of the queue, and the end of a watch.
LOST_EVENTS = 0xE000
# The opening of a directory says nothing.
DIRECTORY_OPENED = 0x4000_0020
EVENT = struct.Struct("iIII")


def is_directory(path: bytes) -> bool:
    """Whether a path is a directory, and no symlink to one."""
    return os.path.isdir(path) and not os.path.islink(path)


def has_other_name(path: bytes) -> bool:
    """Whether the file at a path can change without an event in its directory."""
    try:
        status = os.lstat(path)
    except OSError:
        return False
    return stat.S_ISLNK(status.st_mode) or (status.st_nlink > 1 and not stat.S_ISDIR(status.st_mode))


class Events:
    """The paths in some directories that were opened or changed."""

    def __init__(self, evidence: Evidence) -> None:
        """Raises `OSError` or `ImportError` if this machine or its limits allow no watch."""
        import ctypes  # noqa: PLC0415 - its import takes long, and some builds of Python lack it

        library = ctypes.CDLL(None)
        self._descriptor = library.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        if self._descriptor < 0:
            raise OSError("no instance of inotify is left")
        self.close = weakref.finalize(self, os.close, self._descriptor)
        self._known = evidence.stamps.keys() | evidence.identities.keys()
        listed = set(evidence.directories)
        # An ignored directory is not listed, but may get a file with rules.
        probed = {os.path.dirname(path) for path in evidence.identities}
        watched = listed | {one for one in probed - listed if os.path.dirname(one) in listed and is_directory(one)}
        # Symlinks can lead to one directory by several paths.
        self._directories: dict[int, set[bytes]] = {}
        self._touched: set[bytes] = set()
        for directory in watched:
            if (number := library.inotify_add_watch(self._descriptor, directory, WATCHED_EVENTS)) < 0:
                self.close()
                raise OSError("no watch of inotify is left")
            self._directories.setdefault(number, set()).add(directory)
        self._unwatched = {one for one in self._known if os.path.dirname(one) not in watched or has_other_name(one)}

    def touched(self) -> set[bytes] | None:
        """All such paths so far, and those of which no event tells; None after lost events, or too many paths."""
        while len(self._touched) <= MAX_TOUCHED:
            try:
                events, place = os.read(self._descriptor, 1 << 16), 0
            except BlockingIOError:
                return self._touched | self._unwatched
            while place < len(events):
                number, kind, _, length = EVENT.unpack_from(events, place)
                place += EVENT.size + length
                if kind & LOST_EVENTS:
                    return None
                name = events[place - length : place].rstrip(b"\0")
                for directory in self._directories[number] if kind != DIRECTORY_OPENED else ():
                    self._touched |= self._known & {directory, os.path.join(directory, name)}
        return None


class Watch:
    """Tells again and again whether evidence holds."""

    def __init__(self, evidence: Evidence) -> None:
        self._evidence = evidence
        is_local = set(evidence.file_systems.values()) == {"local"}
        self._may_listen = is_local and len(evidence.stamps) >= MIN_STAMPS
        self._events: Events | None = None
        self._compared = 0
        self._full_check_at = 0.0

    def holds(self) -> bool:
        """Whether everything is as it was."""
        touched = self._events.touched() if self._events else None
        if touched is not None and time.monotonic() < self._full_check_at:
            return self._evidence.holds(touched)
        if touched is None and self._may_listen and self._compared >= MIN_COMPARED_STAMPS:
            try:
                # The full check below covers the time before the first event.
                self._events = Events(self._evidence)
            except (OSError, ImportError):
                self._events, self._may_listen = None, False
        begun, self._full_check_at = time.monotonic(), 0.0
        self._compared += len(self._evidence.stamps)
        if not self._evidence.holds():
            return False
        self._full_check_at = begun + max(FULL_CHECK_SECONDS, FULL_CHECK_SPACING * (time.monotonic() - begun))
        return True
