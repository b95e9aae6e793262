"""The digest of a directory: that of its `Directory` message in the Remote Execution API.

It covers what a symlink leads to only if that symlink stays inside.
"""

from __future__ import annotations

import hashlib
import itertools

MORE = 0x80


def stays_inside(path: bytes, target: bytes) -> bool:
    """Whether the target of the link at this path first climbs within the top, and then only descends."""
    steps = [name for name in target.split(b"/") if name not in (b"", b".")]
    up = len(list(itertools.takewhile(b"..".__eq__, steps)))
    return target[:1] not in (b"", b"/") and up <= path.count(b"/") and b".." not in steps[up:]


def varint(number: int) -> bytes:
    """A number of Protocol Buffers."""
    return bytes([number]) if number < MORE else bytes([number & 0x7F | MORE]) + varint(number >> 7)


def field(number: int, value: bytes) -> bytes:
    """A field of Protocol Buffers with a length."""
    return b"%c%b%b" % (number << 3 | 2, varint(len(value)), value)


def node(name: bytes, digest: str, size_bytes: int) -> bytes:
    """The fields that a file and a directory share. Protocol Buffers leave out a zero."""
    return field(1, name) + field(2, field(1, digest.encode()) + (b"\x10" + varint(size_bytes) if size_bytes else b""))


class Merkle:
    """Takes entries by name, each directory just before its content."""

    def __init__(self) -> None:
        # The name, and the fields for files, directories and links, of the top and of each open directory below it.
        self._open = [(b"", bytearray(), bytearray(), bytearray())]
        self.files = 0
        """The number of files and symlinks."""
        self.size_bytes = 0

    def _leave(self, depth: int) -> None:
        while len(self._open) > depth:
            name, *fields = self._open.pop()
            message = b"".join(fields)
            self._open[-1][2].extend(field(2, node(name, hashlib.sha256(message).hexdigest(), len(message))))

    def _name(self, path: bytes) -> bytes:
        self._leave(path.count(b"/") + 1)
        return path.rpartition(b"/")[2]

    def add_directory(self, path: bytes) -> None:
        """Add a directory."""
        name = self._name(path)
        self._open.append((name, bytearray(), bytearray(), bytearray()))

    def add_link(self, path: bytes, target: bytes) -> None:
        """Add a symlink."""
        name = self._name(path)
        self._open[-1][3].extend(field(3, field(1, name) + field(2, target)))
        self.files += 1

    def add_file(self, path: bytes, digest: str, size_bytes: int, *, is_executable: bool) -> None:
        """Add a file."""
        name = self._name(path)
        self._open[-1][1].extend(field(1, node(name, digest, size_bytes) + b"\x20\x01" * is_executable))
        self.files, self.size_bytes = self.files + 1, self.size_bytes + size_bytes

    def finish(self) -> str:
        """The digest."""
        self._leave(1)
        return hashlib.sha256(b"".join(self._open[0][1:])).hexdigest()
