"""Packs files into archives, and uploads each content once."""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import posixpath
import stat
import tarfile
import tempfile
import threading
from pathlib import Path
from typing import IO, TYPE_CHECKING, cast

from grey.cluster import variable
from grey.errors import ConfigurationError

from .blobs import Reference

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from grey.client import Client

BUFFER_BYTES = 1 << 20
# Digests that the cache keeps.
MAX_KNOWN = 1000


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


def pack(entries: Mapping[str, Path], file: IO[bytes], *, keeps_links: bool) -> Reference:
    """Write an archive. Without `keeps_links`, links stay links only if they lead to another entry."""
    hashing = HashingFile(file)
    opened = cast("IO[bytes]", hashing)
    with tarfile.TarFile(fileobj=opened, mode="w", format=tarfile.GNU_FORMAT, copybufsize=BUFFER_BYTES) as writer:
        for name, path in sorted(entries.items()):
            member = tarfile.TarInfo(name)
            if path.is_symlink():
                target = os.readlink(path)  # noqa: PTH115 - a path loses `./`
                if keeps_links or posixpath.normpath(posixpath.join(posixpath.dirname(name), target)) in entries:
                    member.type, member.linkname = tarfile.SYMTYPE, target
                    writer.addfile(member)
                    continue
            if path.is_dir():
                member.type, member.mode = tarfile.DIRTYPE, 0o755
                writer.addfile(member)
                continue
            with path.open("rb") as source:
                status = os.fstat(source.fileno())
                member.size, member.mtime = status.st_size, int(status.st_mtime)
                member.mode = 0o755 if status.st_mode & 0o100 else 0o644
                try:
                    writer.addfile(member, source)
                except OSError as error:
                    raise ConfigurationError(f"{path} has changed while it was read: {error}") from error
    return hashing.reference()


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


def entries_below(root: Path) -> Iterator[tuple[str, Path]]:
    """The files, directories and links below a directory, with their relative names, as `grey` packs them."""
    for path in root.iterdir():
        if path.is_symlink() or path.is_file():
            yield path.name, path
        elif path.is_dir():
            yield path.name, path
            yield from ((f"{path.name}/{name}", below) for name, below in entries_below(path))


def fingerprint(entries: Mapping[str, Path], *, keeps_links: bool) -> str:
    """Changes when the files change."""
    found = hashlib.sha256()
    for name, path in sorted(entries.items()):
        status = path.lstat() if keeps_links else path.stat()
        target = path.readlink() if stat.S_ISLNK(status.st_mode) else ""
        facts = f"{name}\0{path}\0{status.st_size}\0{status.st_mtime_ns}\0{status.st_mode}\0{target}\0"
        found.update(facts.encode(errors="replace"))
    return found.hexdigest()


class Archives:
    """Uploads archives of one program. A cache knows the digests of those that earlier programs have packed."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._lock = threading.Lock()
        self._uploaded: dict[str, Reference] = {}

    def forget(self) -> None:
        """Upload everything again, if the cluster lacks it."""
        self._uploaded.clear()

    def upload_path(self, source: Path) -> Reference:
        """Upload an archive, or a directory as an archive."""
        if source.is_dir():
            return self.upload(dict(entries_below(source)), str(source), keeps_links=True)
        status = source.stat()
        key = f"{source.absolute()}\0{status.st_size}\0{status.st_mtime_ns}"
        with self._lock:
            if key not in self._uploaded:
                self._uploaded[key] = self._upload_file(source, key)
            return self._uploaded[key]

    def upload(self, entries: Mapping[str, Path], what: str, *, keeps_links: bool = False) -> Reference:
        """Upload an archive of these files."""
        if not entries:
            raise ConfigurationError(f"{what} has no files")
        with self._lock:
            key = fingerprint(entries, keeps_links=keeps_links)
            if key not in self._uploaded:
                known = known_digests().get(key)
                if not known or self._client.missing_blobs([known[0]]):
                    with tempfile.TemporaryFile() as file:
                        known = pack(entries, file, keeps_links=keeps_links)
                        file.seek(0)
                        self._client.upload(file)
                    remember(key, known)
                self._uploaded[key] = Reference(*known)
            return self._uploaded[key]

    def _upload_file(self, source: Path, key: str) -> Reference:
        name = hashlib.sha256(key.encode(errors="replace")).hexdigest()
        known = known_digests().get(name)
        if not known or self._client.missing_blobs([known[0]]):
            created = self._client.upload(source)
            known = Reference(created["digest"], created["size_bytes"])
            remember(name, known)
        return Reference(*known)


def cache_file() -> Path:
    """The file with the digests of earlier archives."""
    shared = variable("XDG_CACHE_HOME")
    return (Path(shared) if shared and Path(shared).is_absolute() else Path.home() / ".cache") / "grey/archives.json"


def known_digests() -> dict[str, Reference]:
    """Digests and sizes by fingerprint. Nothing depends on them: without them, an archive is packed again."""
    path = cache_file()
    with contextlib.suppress(OSError, ValueError, TypeError, AttributeError):
        status = path.stat()
        # Others must not choose which content our tasks get.
        if status.st_uid == os.getuid() and not status.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
            found = json.loads(path.read_text(encoding="utf-8"))
            return {str(name): Reference(str(digest), int(size)) for name, (digest, size) in found.items()}
    return {}


def remember(name: str, reference: Reference) -> None:
    """Add a digest to the cache, and drop the oldest ones."""
    known = known_digests() | {name: reference}
    path = cache_file()
    with contextlib.suppress(OSError):
        path.parent.mkdir(parents=True, exist_ok=True)
        temporary = path.with_name(f"{path.name}.{os.getpid()}")
        temporary.write_text(json.dumps(dict(list(known.items())[-MAX_KNOWN:])), encoding="utf-8")
        temporary.chmod(0o600)
        temporary.replace(path)
