"""Selects the files of a call that the client gets with its result. The worker's rules for outputs are the model."""

from __future__ import annotations

import os
from stat import S_ISDIR, S_ISREG

from .carrying import entry_of
from .formats import DIRECTORY, OUTPUT_PARTS
from .loading import WORK

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable
    from typing import Any

# A process holds them in memory. More stay in its task, which must end for that.
MAX_CARRIED_BYTES = 256 << 20
# The worker decides about a directory with one of these, which may be an environment or a cache.
MARKS = ("/pyvenv.cfg", "/conda-meta", "/CACHEDIR.TAG")


class Returning:
    """The files that the calls of a process keep."""

    def __init__(self, out: str, settings: dict[str, Any]) -> None:
        self.roots = f"{os.path.realpath(out)}/", f"{WORK}/"
        # For each pattern, the text before its first wildcard and after its last one, and whether it has none.
        self.ends: list[tuple[str, str, bool]] = settings["output_ends"]
        self.most_bytes = min(MAX_CARRIED_BYTES, settings["output_limit"] // OUTPUT_PARTS)

    def name_of(self, path: str) -> str:
        """The path of a file among the outputs. Empty for a temporary one."""
        for root in self.roots:
            if path.startswith(root):
                name = path[len(root) :]
                is_own = name.startswith(f"{DIRECTORY}/") or "/__pycache__/" in f"/{name}/"
                return "" if is_own else name
        return ""

    def may_match(self, name: str) -> bool:
        """False if no pattern keeps a file. One that matches a directory keeps everything in it."""
        for start, end, is_literal in self.ends:
            if f"{name}/".startswith(f"{start}/") if is_literal else name.startswith(start) and f"{end}/" in f"{name}/":
                return True
        return False

    def select(self, paths: Iterable[str]) -> tuple[dict[str, str], list[str]]:
        """The names of the paths that are kept, and the names of the other ones."""
        kept = {}
        others = []
        for path in paths:
            if name := self.name_of(path):
                if self.may_match(name):
                    kept[path] = name
                else:
                    others.append(name)
        return kept, others

    def carried(self, kept: dict[str, str], tree: dict[str, os.stat_result]) -> list[bytes] | None:
        """The list of these files. None if the worker has to collect them."""
        size = 0
        for path in kept:
            if path.endswith(MARKS):
                return None
            size += tree[path].st_size if S_ISREG(tree[path].st_mode) else 0
        if size > self.most_bytes:
            return None
        parents = {path.rpartition("/")[0] for path in kept}
        pieces = []
        for path, name in kept.items():
            status = tree[path]
            # A file brings its directories, unless they are private.
            if not (S_ISDIR(status.st_mode) and path in parents and status.st_mode & 0o077):
                pieces += entry_of(path, status, name)
        return pieces


def names_beside() -> set[str]:
    """The visible entries of the task's home and of its parent directory. The worker keeps new ones, too."""
    found = set()
    for directory in {os.environ.get("HOME", WORK), WORK.rpartition("/")[0]} - {WORK}:
        try:
            found |= {f"{directory}/{name}" for name in os.listdir(directory) if not name.startswith(".")}  # noqa: PTH208
        except OSError:  # A call has removed it.
            continue
    return found
