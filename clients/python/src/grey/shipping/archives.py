"""Packs files into archives, unless their digest is remembered."""

from __future__ import annotations

import contextlib
import hashlib
import io
import os
import posixpath
import stat
import tarfile
import tempfile
from pathlib import Path
from typing import IO, TYPE_CHECKING, NamedTuple, cast

from grey.errors import ConfigurationError
from grey.files.evidence import Evidence
from grey.files.originals import is_executable
from grey.files.stamps import Stamp, changed, stamp_of

from .blobs import Reference
from .reading import Reading, decoded, encoded

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from grey.client import Client

BUFFER_BYTES = 1 << 20


class Member(NamedTuple):
    """A file with its stamp, a symlink with its target, a text, or else a directory."""

    name: str
    path: bytes = b""
    stamp: Stamp = ()
    target: str | None = None
    text: bytes = b""


class HashingReader:
    """Passes on what is read, and computes its digest."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self.hash = hashlib.sha256()

    def read(self, size: int) -> bytes:
        """Read bytes."""
        self.hash.update(content := self._file.read(size))
        return content


class HashingFile:
    """Passes on what is written, and computes its digest."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._hash = hashlib.sha256()
        self._size = 0

    def write(self, content: bytes) -> int:
        """Write bytes."""
        self._hash.update(content)
        self._size += len(content)
        return self._file.write(content)

    def tell(self) -> int:
        """The number of bytes so far."""
        return self._size

    def reference(self) -> Reference:
        """The digest and length of everything that was written."""
        return Reference(self._hash.hexdigest(), self._size)


def add_file(writer: tarfile.TarFile, member: Member, evidence: Evidence) -> bool:
    """Add a file to an archive. Returns whether its stamp is reliable."""

    def read(descriptor: int) -> tuple[None, str]:
        status, header = os.fstat(descriptor), tarfile.TarInfo(member.name)
        # Python ignores its compiled files if the time of their source has changed.
        header.size, header.mtime = status.st_size, int(status.st_mtime)
        header.mode = 0o755 if is_executable(status) else 0o644
        with open(descriptor, "rb", closefd=False) as file:
            source = HashingReader(file)
            try:
                writer.addfile(header, cast("IO[bytes]", source))
            finally:
                # The file is read only once, so nothing else would notice a mixture of 2 versions.
                if not member.stamp == stamp_of(status) == stamp_of(os.fstat(descriptor)):
                    raise changed(member.path)
        return None, source.hash.hexdigest()

    return evidence.read(member.path, read)[2]


class Archive:
    """An archive that is packed when its digest or its content is needed."""

    def __init__(self, members: list[Member], what: str) -> None:
        self._members, self._what = members, what
        # It waits for its upload, if the cluster lacks it.
        self._packed: tuple[IO[bytes], Reference] | None = None

    def pack(self, evidence: Evidence) -> tuple[Reference, bool]:
        """Write the archive. Also returns whether all stamps are reliable."""
        with contextlib.ExitStack() as after_failure:
            file = after_failure.enter_context(tempfile.TemporaryFile())
            hashing = HashingFile(file)
            is_reliable = self._write(cast("IO[bytes]", hashing), evidence)
            after_failure.pop_all()
        self._packed = file, hashing.reference()
        return hashing.reference(), is_reliable

    def _write(self, file: IO[bytes], evidence: Evidence) -> bool:
        is_reliable = True
        with tarfile.TarFile(fileobj=file, mode="w", format=tarfile.GNU_FORMAT, copybufsize=BUFFER_BYTES) as writer:
            for member in self._members:
                if member.stamp:
                    is_reliable &= add_file(writer, member, evidence)
                    continue
                header = tarfile.TarInfo(member.name)
                if member.text:
                    header.size = len(member.text)
                elif member.target is None:
                    header.type, header.mode = tarfile.DIRTYPE, 0o755
                else:
                    header.type, header.linkname = tarfile.SYMTYPE, member.target
                writer.addfile(header, io.BytesIO(member.text))
        return is_reliable

    def upload(self, client: Client, expected: Reference) -> None:
        """Upload the archive, which has to be as it was first packed."""
        if not self._packed:
            self.pack(Evidence())
        file, found = cast("tuple[IO[bytes], Reference]", self._packed)
        if found != expected:
            raise changed(self._what)
        file.seek(0)
        client.upload(file)

    def release(self) -> None:
        """Remove the temporary file."""
        packed, self._packed = self._packed, None
        if packed:
            packed[0].close()


def read_archive(
    reading: Reading,
    entries: Mapping[str, Path],
    what: str,
    *,
    keeps_links: bool = False,
    texts: Mapping[str, str] | None = None,
) -> Reference:
    """Add an archive of these files. Without `keeps_links`, links stay links only if they lead to another entry."""
    if not entries:
        raise ConfigurationError(f"{what} has no files")
    members = [Member(name, text=text.encode()) for name, text in (texts or {}).items()]
    for name, source in sorted(entries.items()):
        status = os.lstat(path := os.fsencode(source))
        if stat.S_ISLNK(status.st_mode):
            target = os.readlink(source)  # noqa: PTH115 - a path loses `./`
            if keeps_links or posixpath.normpath(posixpath.join(posixpath.dirname(name), target)) in entries:
                members.append(Member(name, target=target))
                continue
            status = source.stat()
        is_directory = stat.S_ISDIR(status.st_mode)
        members.append(Member(name) if is_directory else Member(name, path, reading.evidence.stamp(path, status)))
    archive = Archive(members, what)

    def compute() -> tuple[bytes, bool]:
        blob, is_reliable = archive.pack(reading.evidence)
        return encoded([blob]), is_reliable

    key = "archive", [(one.name, one.stamp, one.text or one.target) for one in members]
    [blob] = decoded(reading.memory.recall(key, compute))
    reading.parts[blob] = archive
    return blob


def files_below(
    root: Path, is_wanted: Callable[[str], bool] = lambda _: True, followed: tuple[Path, ...] = ()
) -> Iterator[tuple[str, Path]]:
    """The regular files below a directory and its links, with their relative names.

    `followed` are the directories of the links that have led here. A link back to one of them would repeat for ever.
    """
    for directory, names, files in os.walk(root, followlinks=False):
        place = os.path.relpath(directory, root)
        prefix = "" if place == "." else f"{place}/"
        linked = {name for name in names if os.path.islink(os.path.join(directory, name))}  # noqa: PTH114, PTH118
        names[:] = sorted(name for name in names if name not in linked and is_wanted(prefix + name))
        for name in sorted(files):
            path = Path(directory, name)
            if is_wanted(prefix + name) and path.is_file():
                yield prefix + name, path
        for name in sorted(linked):
            link, passed = Path(directory, name), (*followed, Path(directory).resolve())
            if is_wanted(prefix + name) and not any(one.is_relative_to(link.resolve()) for one in passed):
                yield from ((f"{prefix}{name}/{below}", path) for below, path in files_below(link, followed=passed))


def entries_below(evidence: Evidence, root: Path) -> dict[str, Path]:
    """The files, directories and links below a directory, by their relative names, as `grey` packs them."""
    found, waiting = {}, [("", os.fsencode(root))]
    while waiting:
        prefix, directory = waiting.pop()
        for entry in evidence.entries(directory):
            name = prefix + os.fsdecode(entry.name)
            if entry.is_symlink() or entry.is_file() or entry.is_dir():
                found[name] = Path(os.fsdecode(entry.path))
            if entry.is_dir(follow_symlinks=False):
                waiting.append((f"{name}/", entry.path))
    return found
