"""Lists of files with their data. The files of a call travel so to the client, and changes of its project from there.

`grey-sidecar/src/entries.rs` has the other end.
"""

from __future__ import annotations

import io
import os
from _struct import Struct
from stat import S_IFMT, S_IMODE, S_IRWXU, S_ISDIR, S_ISLNK, S_ISREG

from .baseline import entries_of, status_of

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from typing import IO

# The kind of an entry, its mode, the lengths of its path and its data, and its time. The path and the data follow.
ENTRY = Struct("<cHIQq")
OF_FILE, OF_DIRECTORY, OF_LINK, OF_REMOVAL = b"f", b"d", b"l", b"r"


def tree_of(paths: Iterable[str], is_exempt: Callable[[str], bool]) -> dict[str, os.stat_result]:
    """These paths and all below them, each directory before its entries. Directories become writable."""
    found = {}
    waiting = sorted(paths, reverse=True)
    while waiting:
        path = waiting.pop()
        if path in found or is_exempt(path) or not (status := status_of(path)):
            continue
        found[path] = status
        if S_ISDIR(status.st_mode):
            if status.st_mode & S_IRWXU != S_IRWXU:
                os.chmod(path, S_IMODE(status.st_mode) | S_IRWXU)  # noqa: PTH101
            waiting += entries_of(path)
    return found


def remove_tree(tree: dict[str, os.stat_result]) -> None:
    """Remove a result of `tree_of`."""
    for path, status in reversed(tree.items()):
        (os.rmdir if S_ISDIR(status.st_mode) else os.unlink)(path)


def has_entry(status: os.stat_result) -> bool:
    """Whether a list can have a file. It has no pipes and devices."""
    return S_ISREG(status.st_mode) or S_ISDIR(status.st_mode) or S_ISLNK(status.st_mode)


def is_same_kind(one: os.stat_result, other: os.stat_result) -> bool:
    """Whether both are directories, for example."""
    return S_IFMT(one.st_mode) == S_IFMT(other.st_mode)


def entry_of(path: str, status: os.stat_result | None, name: str) -> list[bytes]:
    """The pieces of the entry for a path, or for its removal."""
    encoded = os.fsencode(name)
    if status is None:
        return [ENTRY.pack(OF_REMOVAL, 0, len(encoded), 0, 0) + encoded]
    if S_ISDIR(status.st_mode):
        kind, data = OF_DIRECTORY, b""
    elif S_ISLNK(status.st_mode):
        kind, data = OF_LINK, os.fsencode(os.readlink(path))  # noqa: PTH115
    else:
        with io.FileIO(path) as file:
            kind, data = OF_FILE, file.readall()
    return [ENTRY.pack(kind, S_IMODE(status.st_mode), len(encoded), len(data), status.st_mtime_ns) + encoded, data]


class Entry:
    """An entry that was read."""

    def __init__(self, head: bytes, file: IO[bytes]) -> None:
        self.kind, self.mode, name_bytes, size, self.modified_ns = ENTRY.unpack(head)
        self.name = os.fsdecode(file.read(name_bytes))
        self.data = file.read(size)

    def create(self, path: str) -> None:
        """Create it where nothing is. A directory may exist."""
        if self.kind == OF_DIRECTORY:
            os.makedirs(path, exist_ok=True)  # noqa: PTH103
            os.chmod(path, self.mode)  # noqa: PTH101
        elif self.kind == OF_LINK:
            os.symlink(self.data, path)  # noqa: PTH211
        else:
            with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:  # noqa: PTH123
                file.write(self.data)
            os.chmod(path, self.mode)  # noqa: PTH101
            os.utime(path, ns=(self.modified_ns, self.modified_ns))


def entries_in(file: IO[bytes]) -> Iterator[Entry]:
    """The entries of a list."""
    while head := file.read(ENTRY.size):
        yield Entry(head, file)
