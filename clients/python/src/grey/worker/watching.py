"""Asks Linux which files were touched, by inotify."""

from __future__ import annotations

import os
from _struct import Struct
from select import poll

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator
    from typing import Any

IN_MODIFY, IN_ATTRIB, IN_CLOSE_WRITE, IN_OPEN = 0x2, 0x4, 0x8, 0x20
# An entry of a directory was moved out, moved in, created or deleted, or the watched file was deleted or moved.
IN_NAMES = 0xFC0
IN_Q_OVERFLOW, IN_DONT_FOLLOW, IN_MASK_ADD = 0x4000, 0x200_0000, 0x2000_0000
# The head of an event: its watch, its mask, a cookie, and the length of its name.
EVENT = Struct("iIII")
EVENTS_BYTES = 1 << 16


class Watcher:
    """An instance of inotify. The import of `ctypes` takes longer than that of its part in C."""

    def __init__(self) -> None:
        self.paths: dict[int, str] = {}
        self.poller = poll()
        try:
            native: Any = __import__("_ctypes")
            library, self.call = native.dlopen(None), native.call_function
            self.add_watch = native.dlsym(library, "inotify_add_watch")
            self.file = self.call(native.dlsym(library, "inotify_init1"), (os.O_NONBLOCK | os.O_CLOEXEC,))
        except (AttributeError, ImportError, OSError):
            self.file = -1
        # Linux limits the instances and the watches of each user.
        self.is_working = self.file >= 0
        if self.is_working:
            self.poller.register(self.file)

    def watch(self, path: str, mask: int) -> None:
        """Also report these events of a file, or of a directory and its entries."""
        if not self.is_working:
            return
        number = self.call(self.add_watch, (self.file, os.fsencode(path), mask | IN_DONT_FOLLOW | IN_MASK_ADD))
        if number >= 0:
            self.paths[number] = path
        else:
            self.is_working = False
            self.poller.unregister(self.file)
            os.close(self.file)

    def events(self) -> Iterator[tuple[str, int]]:
        """The path and the mask of each event since the last time."""
        while self.poller.poll(0):
            content, place = os.read(self.file, EVENTS_BYTES), 0
            while place < len(content):
                number, mask, _, size = EVENT.unpack_from(content, place)
                place += EVENT.size + size
                path, name = self.paths.get(number, ""), content[place - size : place].rstrip(b"\0")
                yield f"{path}/{os.fsdecode(name)}" if name else path, mask
