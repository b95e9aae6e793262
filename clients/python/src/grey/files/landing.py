"""Puts result files into a local directory without destroying an edit. No path passes through a symlink."""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import os
import stat
import threading
import uuid
from typing import TYPE_CHECKING, Literal

from grey.errors import ConflictError, GreyError

from .evidence import hashed
from .originals import Content, Originals, file_content
from .stamps import stamp_of

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

# The directory among the results for the versions that cannot have their own path. Each fetch has a number in it.
KEPT = "grey-kept"
FROM_TASK = "from-task"
MAX_NAMED_CONFLICTS = 5
MAX_SAVED = 1 << 20


# The content that this program has last saved at each path. Such a file is nobody's work.
_saved: dict[bytes, Content] = {}
_lock = threading.Lock()


def content_at(path: Path, status: os.stat_result) -> Content:
    """The content of a path with these facts. It is "other" if it cannot be read, or changes meanwhile."""
    with contextlib.suppress(OSError):
        if stat.S_ISLNK(status.st_mode):
            return Content("link", os.readlink(path))
        if stat.S_ISREG(status.st_mode):
            with path.open("rb") as file:
                digest = hashed(file.fileno())[1]
            if stamp_of(path.stat()) == stamp_of(status):
                return file_content(digest, is_executable=bool(status.st_mode & stat.S_IXUSR))
    return Content("other")


def make_directory(path: Path) -> bool:
    """Create a directory. Returns False if something else is in its place, also a symlink to a directory."""
    with contextlib.suppress(FileExistsError):
        path.mkdir()
    return stat.S_ISDIR(path.lstat().st_mode)


def names_of(path: str) -> list[str]:
    """The names in the path of a result."""
    names = path.split("/")
    if any(name in ("", ".", "..") for name in names):
        raise GreyError(f"the result has the path `{path}`, which does not lie below its directory")
    return names


class Landing:
    """A directory for the results of one call. It may be a symlink itself, because the user has named it."""

    def __init__(self, top: Path, originals: Originals) -> None:
        self._top, self._originals = top, originals
        self._real = os.path.realpath(top)
        self._kept: Path | None = None
        self._saved: dict[Path, None] = {}
        self._conflicts: dict[Path, Path] = {}

    def directory(self, path: str) -> None:
        """Create a directory."""
        if not self._open_way(names := names_of(path)):
            self._kept_path(names).mkdir(exist_ok=True)

    def file(self, path: str, pieces: Iterable[bytes], digest: str | None, *, is_executable: bool) -> tuple[str, int]:
        """Save a file, whole or not at all. Returns its digest and its size."""
        names, found = names_of(path), hashlib.sha256()
        part, flags = self._part(names), os.O_WRONLY | os.O_CREAT | os.O_EXCL
        try:
            with os.fdopen(os.open(part, flags, 0o777 if is_executable else 0o666), "wb") as opened:
                for piece in pieces:
                    found.update(piece)
                    opened.write(piece)
                size_bytes = opened.tell()
            if digest not in (None, found.hexdigest()):
                raise GreyError(f"the download of `{path}` does not have the digest that the result names")
            self._put(names, part, file_content(found.hexdigest(), is_executable=is_executable))
        finally:
            part.unlink(missing_ok=True)
        return found.hexdigest(), size_bytes

    def link(self, path: str, target: str) -> None:
        """Save a symlink."""
        part = self._part(names := names_of(path))
        try:
            part.symlink_to(target)
            self._put(names, part, Content("link", target))
        finally:
            part.unlink(missing_ok=True)

    def finish(self) -> list[Path]:
        """The paths of the files and symlinks. Raises `ConflictError` if some had to go elsewhere."""
        if not self._conflicts:
            return list(self._saved)
        named = ", ".join(map(str, itertools.islice(self._conflicts, MAX_NAMED_CONFLICTS)))
        more = len(self._conflicts) - MAX_NAMED_CONFLICTS
        text = f"{named}{f' and {more} more' if more > 0 else ''} changed here after the submission, or cannot be"
        text += f" replaced safely; your versions stay, and those of the call are in {self._kept}"
        raise ConflictError(text, self._conflicts)

    def _open_way(self, names: list[str]) -> bool:
        """Create a directory with those above it, unless something is in its way."""
        self._top.mkdir(parents=True, exist_ok=True)
        return all(make_directory(self._top.joinpath(*names[: depth + 1])) for depth in range(len(names)))

    def _part(self, names: list[str]) -> Path:
        """The name under which an entry is written."""
        return self._top.joinpath(*(names[:-1] if self._open_way(names[:-1]) else ()), f".grey-{uuid.uuid4().hex}")

    def _put(self, names: list[str], part: Path, incoming: Content) -> None:
        place, key = self._top.joinpath(*names), os.fsencode(os.path.join(self._real, *names))
        with _lock:
            verdict = self._verdict(place, key, incoming) if part.parent == place.parent else "conflict"
            if verdict == "conflict":
                self._conflicts[place] = part.replace(self._kept_path(names))
                return
            if verdict == "write":
                # A private file stays private.
                with contextlib.suppress(FileNotFoundError):
                    if incoming.kind != "link" and stat.S_ISREG(mode := place.lstat().st_mode):
                        part.chmod(mode & 0o666 | ((mode & 0o444) >> 2 if incoming.kind == "program" else 0))
                part.replace(place)
                if len(_saved) >= MAX_SAVED:
                    _saved.clear()
                _saved[key] = incoming
            self._saved[place] = None

    def _verdict(self, place: Path, key: bytes, incoming: Content) -> Literal["write", "skip", "conflict"]:
        sent = self._originals.sent.get(key)
        try:
            status = place.lstat()
        except FileNotFoundError:
            return "skip" if sent == incoming else "write"
        if sent is None and stat.S_ISREG(status.st_mode) and status.st_ctime_ns < self._originals.submitted_ns:
            # The call would have replaced it here, too.
            return "write"
        local = content_at(place, status)
        # A symlink to a file can travel as that file.
        if local.kind == "link" and sent and sent.kind != "link" and place.is_file():
            local = content_at(place, place.stat())
        if local == incoming or sent == incoming != local != _saved.get(key):
            return "skip"
        return "write" if local in (sent, _saved.get(key)) else "conflict"

    def _kept_path(self, names: list[str]) -> Path:
        """The place of a version that cannot have its own path. Its directory exists afterwards."""
        if self._kept is None:
            self._make_own(self._top / KEPT)
            # Under its new name, an ignored file would otherwise become a part of the project.
            with contextlib.suppress(FileExistsError), (self._top / KEPT / ".gitignore").open("x") as rules:
                rules.write("*\n")
            for number in itertools.count(1):
                with contextlib.suppress(FileExistsError):
                    (self._top / KEPT / str(number)).mkdir()
                    break
            self._kept = self._top / KEPT / str(number) / FROM_TASK
        for depth in range(len(names)):
            self._make_own(self._kept.joinpath(*names[:depth]))
        return self._kept.joinpath(*names)

    def _make_own(self, path: Path) -> None:
        if not make_directory(path):
            raise GreyError(f"{path} is no directory, so Grey cannot keep a second version of a result there")
