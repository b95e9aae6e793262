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
    from collections.abc import Iterator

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
        self.count = 0
        """How often `follow` has succeeded. By that, the client knows which files the process has."""
        self.is_torn = False
        """Whether a change has failed halfway."""
        self.has_replaced = False
        """Whether the latest `follow` has changed or removed a file, instead of only adding some."""

    def follow(self, steps_back: int, changes: list[Part]) -> bool:
        """Undo the latest changes, or apply further ones. Returns False if only a new process can have those files."""
        copies = self.cleaner.copies
        try:
            replaced = {path for entries in self.steps(steps_back, changes) for path in self.replaced_by(entries)}
            if copies.size > MAX_REPLACED_BYTES or (replaced and self.depends_on(replaced)):
                return False
            self.is_torn = True
            for entries in self.steps(steps_back, changes):
                reverse = self.apply(entries)
                if changes:
                    self.undoing.append(copies.store(reverse))
        except OSError:
            return False
        del self.undoing[len(self.undoing) - steps_back :]
        self.count += 1
        self.is_torn = False
        self.has_replaced = bool(replaced)
        # A finder remembers the names in its directory.
        for path, finder in list(sys.path_importer_cache.items()):
            if path.startswith(WORK) and not hasattr(finder, "archive"):
                del sys.path_importer_cache[path]
        return True

    def steps(self, steps_back: int, changes: list[Part]) -> Iterator[list[Entry]]:
        """The entries of each step."""
        for place in self.undoing[::-1][:steps_back]:
            yield self.cleaner.copies.entries_at(place)
        for part in changes:
            with open_part(part) as file:
                yield list(entries_in(file))

    def replaced_by(self, entries: list[Entry]) -> list[str]:
        """The present paths that have to go for these entries."""
        replaced = []
        for entry in entries:
            status = self.cleaner.baseline.recorded.get(path := f"{WORK}/{entry.name}")
            if status and not (entry.kind == OF_DIRECTORY and S_ISDIR(status.st_mode)):
                replaced.append(path)
        return replaced

    def apply(self, entries: list[Entry]) -> list[bytes]:
        """Change the files, and return the entries that undo it."""
        baseline = self.cleaner.baseline
        replaced = self.replaced_by(entries)
        old = tree_of(replaced, baseline.is_exempt)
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

    def depends_on(self, paths: set[str]) -> bool:
        """Whether the process has imported or opened a file at these paths, or they are too large to keep."""
        old = self.cleaner.baseline.recorded_at(paths)
        if any(variables.get("__file__") in old for variables in self.cleaner.modules.values()):
            return True
        held = {file for _, file in open_files()}
        if any((status.st_dev, status.st_ino) in held for status in old.values()):
            return True
        return sum(status.st_size for status in old.values()) > MAX_STEP_BYTES
