"""Gives a process the local files as they were at the submission of its next calls."""

from __future__ import annotations

import os
import sys
from stat import S_ISDIR

from .carrying import OF_DIRECTORY, OF_REMOVAL, entries_in, entry_of, remove_tree, tree_of
from .copies import MORE_COPIES
from .holdings import open_files
from .loading import WORK, open_part

TYPE_CHECKING = False
if TYPE_CHECKING:
    from .carrying import Entry
    from .cleaning import Cleaner
    from .formats import Part

# A process that has replaced so many bytes makes way for a new one, which frees them.
MAX_REPLACED_BYTES = 1 << 30
MAX_STEP_BYTES = 128 << 20


class Updates:
    """The changes that a process has applied. It can undo them, because a call may have waited for others."""

    def __init__(self, cleaner: Cleaner) -> None:
        self.cleaner = cleaner
        self.undoing: list[tuple[int, int]] = []
        self.has_replaced = False
        """Whether the latest `follow` has changed or removed a file, instead of only adding some."""

    def follow(self, steps_back: int, changes: list[Part]) -> bool:
        """Undo the latest changes, or apply further ones. Returns False if only a new process can have those files."""
        copies = self.cleaner.copies
        self.has_replaced = False
        try:
            for _ in range(steps_back):
                if self.apply(copies.entries_at(self.undoing.pop())) is None:
                    return False
            for part in changes:
                with open_part(part) as file:
                    reverse = self.apply(list(entries_in(file)))
                if reverse is None or copies.size > MAX_REPLACED_BYTES:
                    return False
                self.undoing.append(copies.store(reverse))
        except OSError:
            return False
        # A finder remembers the names in its directory.
        for path, finder in list(sys.path_importer_cache.items()):
            if path.startswith(WORK) and not hasattr(finder, "archive"):
                del sys.path_importer_cache[path]
        return True

    def apply(self, entries: list[Entry]) -> list[bytes] | None:
        """Change the files, and return the entries that undo it. None if the process depends on an old one."""
        baseline = self.cleaner.baseline
        replaced = []
        for entry in entries:
            status = baseline.recorded.get(path := f"{WORK}/{entry.name}")
            if status and not (entry.kind == OF_DIRECTORY and S_ISDIR(status.st_mode)):
                replaced.append(path)
        old = tree_of(replaced, baseline.is_exempt)
        if old and self.depends_on(old):
            return None
        self.has_replaced |= bool(old)
        created = [entry for entry in entries if entry.kind != OF_REMOVAL]
        new_names = {self.outermost_new(entry.name) for entry in created} - {""}
        reverse = [piece for name in new_names for piece in entry_of("", None, name)]
        for path, status in old.items():
            reverse += entry_of(path, status, path.removeprefix(f"{WORK}/"))
        remove_tree(old)
        for entry in created:
            path = f"{WORK}/{entry.name}"
            os.makedirs(path.rpartition("/")[0], exist_ok=True)  # noqa: PTH103
            entry.create(path)
        self.cleaner.copies.add(baseline.adopt_own({*replaced, *(f"{WORK}/{name}" for name in new_names)}), MORE_COPIES)
        return reverse

    def outermost_new(self, name: str) -> str:
        """The first directory above a path that the process lacks, or the path. Empty if it has that, too."""
        found = ""
        while name and f"{WORK}/{name}" not in self.cleaner.baseline.recorded:
            found, name = name, name.rpartition("/")[0]
        return found

    def depends_on(self, old: dict[str, os.stat_result]) -> bool:
        """Whether the process has imported or opened one of these files, or they are too large to keep."""
        if any(variables.get("__file__") in old for variables in self.cleaner.modules.values()):
            return True
        held = {file for _, file in open_files()}
        if any((status.st_dev, status.st_ino) in held for status in old.values()):
            return True
        return sum(status.st_size for status in old.values()) > MAX_STEP_BYTES
