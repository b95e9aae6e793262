"""The files with which each call starts, and how the present ones differ from them."""

from __future__ import annotations

import os
import time
from stat import S_ISDIR, S_ISREG

from .formats import DIRECTORY
from .holdings import buffered_writers, fault_again, maps_set_times, shared_maps
from .watching import IN_ATTRIB, IN_CLOSE_WRITE, IN_MODIFY, IN_NAMES, IN_OPEN, IN_Q_OVERFLOW, Watcher

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import Any

IN_CHANGES = IN_MODIFY | IN_ATTRIB | IN_NAMES
# So many files have a watch of their own, which also reports a write through a new hard link.
MAX_WATCHED_FILES = 1000
# Reading the maps of a process takes about as long as so many `lstat`.
MAX_SUSPECT_CHECKS = 200
# Two changes within this time can get the same timestamp. Some file systems have only whole seconds.
TIMESTAMP_SECONDS = 0.011
COARSE_TIMESTAMP_SECONDS = 2.0
SECOND_NS = 1_000_000_000


def status_of(path: str) -> os.stat_result | None:
    """The status of a file, or None if it is gone."""
    try:
        return os.lstat(path)
    except (FileNotFoundError, NotADirectoryError):
        return None


def stamp(status: os.stat_result) -> tuple[int, ...]:
    """Numbers that each change of a file alters. Those of a directory do not depend on its entries."""
    if S_ISDIR(status.st_mode):
        return status.st_mode, status.st_uid, status.st_gid
    return status.st_mode, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def entries_of(directory: str) -> list[str]:
    """The paths in a directory."""
    return [f"{directory}/{name}" for name in os.listdir(directory)]  # noqa: PTH208


class Baseline:
    """Compares directories with their recorded state: by the events of inotify, or without those by a walk.

    A write through a memory map has no event, and only sets the file's time. So each file that was opened is a suspect,
    whose time is compared after each call until the process is known to have no such map of it.
    """

    def __init__(self, roots: list[str], is_exempt: Callable[[str], bool]) -> None:
        """The last root must not be an overlay."""
        self.roots, self.is_exempt = roots, is_exempt
        self.watcher = Watcher()
        self.recorded: dict[str, os.stat_result] = {}
        # The outermost new paths, and the recorded ones that have changed or are gone.
        self.added: set[str] = set()
        self.changed: set[str] = set()
        self.suspects: set[str] = set()
        self.retimed: set[str] = set()
        """Changed files of which only the time is known to differ."""
        self.suspect_checks = self.files = 0
        self.with_files: set[str] = set()
        self.writers: list[Any] = []
        self.sees_maps: bool | None = None
        self.record(roots)

    def record(self, paths: Iterable[str], *, are_unused: bool = False) -> dict[str, os.stat_result]:
        """Take and return the state of these paths, and of all below them. Nobody has opened unused ones."""
        waiting = list(paths)
        found = {}
        files = {}
        while waiting:
            if self.is_exempt(path := waiting.pop()) or not (status := status_of(path)):
                continue
            self.recorded[path] = found[path] = status
            if S_ISDIR(status.st_mode):
                self.watcher.watch(path, IN_NAMES | IN_ATTRIB)
                waiting += entries_of(path)
            elif S_ISREG(status.st_mode):
                self.watch_file(path)
                files[path] = status
        if files := {path: status for path, status in files.items() if not path.endswith(".pyc")}:
            self.settle(files, are_unused=are_unused)
        return found

    def watch_file(self, path: str) -> None:
        """Report all uses of a file. Directories without any stay silent, although each call writes its record."""
        directory = path.rpartition("/")[0]
        if not directory.endswith(f"/{DIRECTORY}"):
            self.files += 1
            if directory not in self.with_files:
                self.with_files.add(directory)
                self.watcher.watch(directory, IN_MODIFY | IN_OPEN | IN_CLOSE_WRITE)
        if self.files <= MAX_WATCHED_FILES:
            self.watcher.watch(path, IN_MODIFY | IN_ATTRIB)

    def settle(self, files: dict[str, os.stat_result], *, are_unused: bool) -> None:
        """Make sure that any further write to these files shows, also through what the process has open."""
        writers = [] if are_unused else buffered_writers({(one.st_dev, one.st_ino) for one in files.values()})
        if writers:
            self.writers += writers
            self.flush_writers()
            files = {path: os.lstat(path) for path in files}
            self.recorded |= files
        maps = shared_maps() if self.files and not are_unused else {}
        for path in files if maps else ():
            for addresses in maps.get(path.rpartition("/")[2], ()):
                self.suspects.add(path)
                fault_again(addresses)
        newest = max(status.st_mtime_ns for status in files.values())
        is_fine = any(status.st_ctime_ns % SECOND_NS for status in files.values())
        tick = TIMESTAMP_SECONDS if is_fine else COARSE_TIMESTAMP_SECONDS
        time.sleep(max(0, min(tick, newest / SECOND_NS + tick - time.time())))
        # The flush was no change by a call.
        if writers:
            self.compare()
            self.changed -= files.keys()

    def flush_writers(self) -> None:
        """Let the writes that wait in buffers reach the recorded files."""
        for reference in self.writers:
            try:
                reference().flush()
            except (AttributeError, ValueError):  # It is gone, or closed.
                continue

    def adopt(self, *, are_unused: bool = False) -> dict[str, os.stat_result]:
        """Make the differences a part of the baseline, and return their state."""
        paths = self.added | self.changed
        self.added = set()
        self.changed = set()
        for path in self.recorded_at(paths):
            del self.recorded[path]
            self.with_files.discard(path)
        self.suspects &= self.recorded.keys()
        self.retimed.clear()
        return self.record(paths, are_unused=are_unused)

    def adopt_own(self, paths: Iterable[str]) -> dict[str, os.stat_result]:
        """Adopt paths that this module's user has just written, between two calls."""
        self.compare()
        self.changed.update(paths)
        return self.adopt(are_unused=True)

    def recorded_at(self, paths: Iterable[str]) -> dict[str, os.stat_result]:
        """The recorded state of these paths, and of all below them."""
        found = {path: self.recorded[path] for path in paths if path in self.recorded}
        if starts := tuple(f"{path}/" for path, status in found.items() if S_ISDIR(status.st_mode)):
            found |= {path: status for path, status in self.recorded.items() if path.startswith(starts)}
        return found

    def compare(self) -> None:
        """Add to `added` and `changed`. If nothing was touched, this takes one system call."""
        if self.writers:
            self.flush_writers()
        if not self.watcher.is_working:
            self.walk()
        elif self.watcher.poller.poll(0):
            self.read_events()
        if self.suspects:
            self.check_suspects()

    def read_events(self) -> None:
        """Compare by the events."""
        for path, mask in set(self.watcher.events()):
            if mask & IN_Q_OVERFLOW:
                self.walk()
                self.suspects |= {one for one, status in self.recorded.items() if S_ISREG(status.st_mode)}
            elif not (status := self.recorded.get(path)):
                if mask & IN_NAMES and not self.is_exempt(path) and status_of(path):
                    self.added.add(path)
            elif mask & IN_CHANGES or (mask & IN_CLOSE_WRITE and self.is_blind()):
                self.changed.add(path)
            elif mask & (IN_OPEN | IN_CLOSE_WRITE) and S_ISREG(status.st_mode):
                self.suspects.add(path)

    def walk(self) -> None:
        """Compare each file."""
        for path, was in self.recorded.items():
            if not (status := status_of(path)) or stamp(status) != stamp(was):
                self.changed.add(path)
            elif S_ISDIR(status.st_mode):
                self.added.update(one for one in entries_of(path) if not (one in self.recorded or self.is_exempt(one)))
        if self.files and self.is_blind():
            raise OSError("neither events nor times tell whether a memory map has changed a file")

    def is_blind(self) -> bool:
        """Whether a write through a memory map can leave no trace."""
        if self.sees_maps is None:
            self.sees_maps = maps_set_times(self.roots[-1])
        return not self.sees_maps

    def check_suspects(self) -> None:
        """Compare the times of the files that may be mapped."""
        for path in self.suspects:
            if not (status := status_of(path)) or status.st_mtime_ns != self.recorded[path].st_mtime_ns:
                self.retimed |= {path} - self.changed
                self.changed.add(path)
        self.suspect_checks += len(self.suspects)
        if self.is_blind() or self.suspect_checks > MAX_SUSPECT_CHECKS:
            names, self.suspect_checks = shared_maps(), 0
            self.suspects = {path for path in self.suspects if path.rpartition("/")[2] in names}
            if self.is_blind():
                self.changed |= self.suspects
