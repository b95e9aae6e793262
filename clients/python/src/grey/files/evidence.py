"""Notes everything that a result was computed from, in order to tell cheaply whether it is still right."""

from __future__ import annotations

import hashlib
import os
import stat
from typing import TYPE_CHECKING, TypeVar

from grey.errors import ConfigurationError

from .stamps import FileSystem, Stamp, file_system_of, is_reliable, stamp_of

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")
PIECE_BYTES = 1 << 20
MAX_FILE_BYTES = 1 << 40


def content_of(descriptor: int, limit_bytes: int) -> bytes:
    """The start of an open file."""
    pieces = []
    while limit_bytes and (piece := os.read(descriptor, min(limit_bytes, PIECE_BYTES))):
        pieces.append(piece)
        limit_bytes -= len(piece)
    return b"".join(pieces)


def check_size(name: str, size_bytes: int) -> None:
    """Refuse a file that no cluster takes. Reading it for its digest would take hours."""
    if size_bytes > MAX_FILE_BYTES:
        raise ConfigurationError(f"{name} has {size_bytes} bytes, and a file can have at most 1 TiB; split it")


def hashed(descriptor: int) -> tuple[int, str]:
    """The length and the digest of an open file."""
    digest, size_bytes = hashlib.sha256(), 0
    while piece := os.read(descriptor, PIECE_BYTES):
        digest.update(piece)
        size_bytes += len(piece)
    return size_bytes, digest.hexdigest()


def listed(directory: bytes) -> tuple[list[os.DirEntry[bytes]], str]:
    """The entries of a directory by name, and a digest of their names, their kinds and the targets of symlinks."""
    with os.scandir(directory) as found:
        entries = sorted(found, key=lambda entry: entry.name)
    facts = [(one.name, target_of(one.path) if one.is_symlink() else (one.is_dir(), one.is_file())) for one in entries]
    return entries, hashlib.sha256(repr(facts).encode()).hexdigest()


def target_of(link: bytes) -> bytes | None:
    """The target of a symlink; None if it is none."""
    try:
        return os.readlink(link)
    except OSError:
        return None


def status_of(path: bytes) -> os.stat_result | None:
    """The facts about the end of a path; None if it leads nowhere."""
    try:
        return os.stat(path)
    except (OSError, ValueError):
        return None


def identity_of(status: os.stat_result | None) -> Stamp | None:
    """The part of a stamp that tells one file from another."""
    return status and (status.st_dev, status.st_ino, status.st_mode)


class Evidence:
    """Reads files, directories and variables, and remembers how they were."""

    def __init__(self, *, rehashes: bool = False) -> None:
        """With `rehashes`, no stamp counts as reliable for a later check."""
        self._rehashes = rehashes
        self.stamps: dict[bytes, Stamp] = {}
        self.directories: list[bytes] = []
        self.file_systems: dict[int, FileSystem] = {}
        self.identities: dict[bytes, Stamp | None] = {}
        self._variables: dict[str, str | None] = {}
        # The digests of the paths whose stamp was not reliable.
        self._doubtful: dict[bytes, str] = {}

    def variable(self, name: str) -> bytes | None:
        """An environment variable."""
        value = self._variables[name] = os.environ.get(name)
        return None if value is None else os.fsencode(value)

    def probe(self, path: bytes) -> os.stat_result | None:
        """The facts about the end of a path, of which only its existence, its kind and its inode matter."""
        status = status_of(path)
        self.identities.setdefault(path, identity_of(status))
        return status

    def stamp(self, path: bytes, status: os.stat_result) -> Stamp:
        """Note the present stamp of a file for which a directory has listed these facts.

        The caller reads the file, or has a record under that stamp.
        """
        if self.file_systems.get(status.st_dev, "other") == "other":
            descriptor = os.open(path, os.O_RDONLY)
            try:
                status = os.fstat(descriptor)
                self._file_system(descriptor, status)
            finally:
                os.close(descriptor)
        return self.stamps.setdefault(path, stamp_of(status))

    def _file_system(self, descriptor: int, status: os.stat_result) -> FileSystem:
        if status.st_dev not in self.file_systems:
            self.file_systems[status.st_dev] = file_system_of(descriptor)
        return self.file_systems[status.st_dev]

    def read(self, path: bytes, read: Callable[[int], tuple[T, str]]) -> tuple[T, str, bool]:
        """Open a path for `read`, which returns a result and a digest. Also returns whether the stamp is reliable."""
        descriptor = os.open(path, os.O_RDONLY)
        try:
            status = os.fstat(descriptor)
            stamp = self.stamps.setdefault(path, stamp_of(status))
            is_sure = stamp == stamp_of(status)
            is_sure = is_sure and is_reliable(descriptor, status, self._file_system(descriptor, status))
            result, digest = read(descriptor)
            is_sure = is_sure and stamp == stamp_of(os.fstat(descriptor))
        finally:
            os.close(descriptor)
        if self._rehashes or not is_sure:
            self._doubtful.setdefault(path, digest)
        return result, digest, is_sure

    def content(self, path: bytes, limit_bytes: int) -> tuple[bytes, str, bool]:
        """The start of a file, its digest, and whether the stamp is reliable."""

        def read(descriptor: int) -> tuple[bytes, str]:
            content = content_of(descriptor, limit_bytes)
            return content, hashlib.sha256(content).hexdigest()

        return self.read(path, read)

    def optional(self, path: bytes, limit_bytes: int) -> bytes | None:
        """The content of a file that is usually absent. Only regular files count, because a pipe would block."""
        if not (status := self.probe(path)) or not stat.S_ISREG(status.st_mode):
            return None
        try:
            content = self.content(path, limit_bytes + 1)[0]
        except FileNotFoundError:
            return None
        if len(content) > limit_bytes:
            raise ConfigurationError(f"{os.fsdecode(path)} is larger than {limit_bytes} bytes")
        return content

    def entries(self, directory: bytes) -> list[os.DirEntry[bytes]]:
        """The entries of a directory, by name."""
        entries = self.read(directory, lambda _: listed(directory))[0]
        self.directories.append(directory)
        return entries

    def holds(self, paths: set[bytes] | None = None) -> bool:
        """Whether everything is as it was. If the caller knows that only some `paths` were touched, it names them."""
        stamps, identities = self.stamps, self.identities
        if paths is not None:
            stamps = {path: stamps[path] for path in paths if path in stamps}
            identities = {path: identities[path] for path in paths if path in identities}
        status = opened_status if "other" in self.file_systems.values() else os.stat
        try:
            return (
                all(os.environ.get(name) == value for name, value in self._variables.items())
                and all(identity_of(status_of(path)) == identity for path, identity in identities.items())
                and all(map(tuple.__eq__, map(stamp_of, map(status, stamps)), stamps.values()))
                and all(self._is_same(path, digest) for path, digest in list(self._doubtful.items()))
            )
        except OSError:
            return False

    def _is_same(self, path: bytes, digest: str) -> bool:
        """Read a doubtful path again."""
        is_directory = stat.S_ISDIR(os.stat(path).st_mode)
        _, found, is_sure = self.read(
            path, lambda opened: (None, (listed(path) if is_directory else hashed(opened))[1])
        )
        if found == digest and is_sure and not self._rehashes:
            del self._doubtful[path]
        return found == digest


def opened_status(path: bytes) -> os.stat_result:
    """The facts about a file, for which a file server is asked."""
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    try:
        return os.fstat(descriptor)
    finally:
        os.close(descriptor)
