"""Puts result files into a local directory without destroying anything of the user's.

A fetch replaces only the files that were sent from there or that Grey has fetched. Of any other file both versions are
kept. No path passes through a symlink.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import itertools
import logging
import os
import stat
import threading
import uuid
from typing import TYPE_CHECKING

from grey.errors import ConflictError, GreyError

from .history import history_of
from .merkle import stays_inside
from .originals import A_DIRECTORY, Content, Originals, file_content, steps_to
from .verdict import Fetch, Verdict, content_at, verdict_of

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator
    from pathlib import Path

LOGGER = logging.getLogger("grey")
# The directory among the results for the versions that cannot have their own path. Each fetch has a number in it.
KEPT = "grey-kept"
# Below that: the call's version of a conflict, and the user's version of a file that was replaced.
FROM_TASK, REPLACED = "from-task", "replaced"
# A directory with one of these is an environment or a cache.
REBUILDABLE_MARKS = ("pyvenv.cfg", "conda-meta", "CACHEDIR.TAG")
MAX_NAMED_PATHS = 5

# No other thread changes a path between its verdict and its replacement.
_lock = threading.Lock()


def make_directory(path: Path) -> None:
    """Make sure that a path is a directory, and no symlink to one."""
    with contextlib.suppress(FileExistsError):
        path.mkdir()
    if not stat.S_ISDIR(path.lstat().st_mode):
        raise GreyError(f"{path} is not a directory, so Grey cannot save files in it", "rename it")


def checked(path: str) -> str:
    """The path of a result, unless it could lead elsewhere."""
    if any(name in ("", ".", "..") for name in path.split("/")):
        raise GreyError(f"the result has the path `{path}`, which does not lie below its directory")
    return path


def permissions_like(mode: int, *, is_executable: bool) -> int:
    """The permissions of a result that replaces a file with this mode. A private file stays private."""
    if is_executable == bool(mode & stat.S_IXUSR):
        return mode & 0o777
    return mode & 0o777 | (mode & 0o444) >> 2 if is_executable else mode & 0o666


def some_of(paths: Collection[Path]) -> str:
    """The first paths, and the number of the others."""
    more = len(paths) - MAX_NAMED_PATHS
    return ", ".join(map(str, itertools.islice(paths, MAX_NAMED_PATHS))) + (f" and {more} more" if more > 0 else "")


class Landing:
    """A directory for the results of one call. It may be a symlink itself, because the user has named it.

    The end of its `with` reports the paths that have 2 versions, also after a failure.
    """

    def __init__(self, top: Path, originals: Originals) -> None:
        self._top, self._originals = top, originals
        self._real = os.fsencode(os.path.realpath(top))
        self._history = history_of(self._real)
        project = os.path.join(originals.sent[b""].local, b"") if b"" in originals.sent else b""
        has_project = project.startswith(os.path.join(self._real, b""))
        self._fetch = Fetch(originals.submitted_ns, has_project, has_project and not originals.names_outputs)
        # The verdict that the entries of each directory inherit. With `WRITE`, each gets its own.
        self._ways = {"": Verdict.WRITE}
        self.saved: dict[Path, None] = {}
        """The files and symlinks that have their own paths, in order."""
        self._conflicts: dict[Path, Path] = {}
        self._obstacles: dict[Path, None] = {}
        self._displaced: list[Path] = []
        self._has_missed_results = False
        self._spared: list[Path] = []

    def __enter__(self) -> Landing:
        self._top.mkdir(parents=True, exist_ok=True)
        self._history.renew()
        return self

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        if self._displaced:
            text = "the results replace %s; your earlier version is in %s"
            LOGGER.warning(text, some_of(self._displaced), self._kept / REPLACED)
        if self._has_missed_results:
            LOGGER.warning(
                "the call did not get the earlier version; if Git ignores it, `!PATH` in .greyignore sends it"
            )
        if self._spared:
            text = "your own caches and environments stay as they are unless `outputs` names them: %s"
            LOGGER.warning(text, some_of(self._spared))
        if self._obstacles:
            text = f"{some_of(self._obstacles)} changed here after the submission, or cannot be replaced safely; your"
            text += f" versions stay, and those of the call are in {self._kept / FROM_TASK}"
            if not failure:
                raise ConflictError(text, self._conflicts)
            LOGGER.warning("%s", text)

    def directory(self, path: str) -> None:
        """Create a directory."""
        self._way(checked(path))

    def file(self, path: str, pieces: Iterable[bytes], digest: str | None, *, is_executable: bool) -> tuple[str, int]:
        """Save a file, whole or not at all. Returns its digest and its size.

        Only the files of a list come with a `digest`.
        """
        found, flags = hashlib.sha256(), os.O_WRONLY | os.O_CREAT | os.O_EXCL
        with self._part(path) as part:
            with os.fdopen(os.open(part, flags, 0o777 if is_executable else 0o666), "wb") as opened:
                for piece in pieces:
                    found.update(piece)
                    opened.write(piece)
                size_bytes = opened.tell()
            if digest not in (None, found.hexdigest()):
                raise GreyError(f"the download of `{path}` does not match the digest in the result")
            incoming = file_content(found.hexdigest(), is_executable=is_executable)
            self._put(path, part, incoming, is_listed=digest is not None)
        return found.hexdigest(), size_bytes

    def link(self, path: str, target: str) -> None:
        """Save a symlink."""
        if not stays_inside(os.fsencode(path), os.fsencode(target)):
            raise GreyError(f"the symlink `{path}` leads out of the results, so it is not created")
        with self._part(path) as part:
            part.symlink_to(target)
            self._put(path, part, Content("link", target))

    @contextlib.contextmanager
    def _part(self, path: str) -> Iterator[Path]:
        """The temporary name under which an entry is written."""
        parent = os.path.dirname(checked(path))
        part = self._top / (parent if self._way(parent) is Verdict.WRITE else "") / f".grey-{uuid.uuid4().hex}.part"
        try:
            yield part
        finally:
            part.unlink(missing_ok=True)

    def _put(self, path: str, part: Path, incoming: Content, *, is_listed: bool = False) -> None:
        place, way = self._top / path, self._way(os.path.dirname(path))
        with _lock:
            verdict = self._judge(path, incoming, is_listed=is_listed) if way is Verdict.WRITE else way
            if verdict is Verdict.CONFLICT:
                self._conflicts[place] = part.replace(self._kept_path(FROM_TASK, path))
                return
            if verdict is not Verdict.SKIP:
                with contextlib.suppress(FileNotFoundError):
                    if incoming.kind != "link" and stat.S_ISREG(mode := place.lstat().st_mode):
                        part.chmod(permissions_like(mode, is_executable=incoming.kind == "program"))
                if verdict in (Verdict.DISPLACE, Verdict.DISPLACE_RESULT):
                    self._displace(path)
                    self._has_missed_results |= verdict is Verdict.DISPLACE_RESULT
                part.replace(place)
            if way is Verdict.WRITE:
                self.saved[place] = None

    def _way(self, path: str) -> Verdict:
        """Create a directory with those above it. Returns the verdict for its entries."""
        for step in () if path in self._ways else steps_to(path):
            if step not in self._ways:
                outer = self._ways[os.path.dirname(step)]
                self._ways[step] = self._open(step) if outer is Verdict.WRITE else outer
                if self._ways[step] is Verdict.CONFLICT:
                    make_directory(self._kept_path(FROM_TASK, step))
        return self._ways[path]

    def _open(self, path: str) -> Verdict:
        """Create a directory within an open one, unless something of the user's is in its way."""
        place = self._top / path
        with _lock:
            if (verdict := self._judge(path, A_DIRECTORY)) is Verdict.CONFLICT:
                return verdict
            if verdict is Verdict.DISPLACE:
                self._displace(path)
            elif place.is_symlink() or place.is_file():
                place.unlink()
            elif self._is_own_environment(path):
                self._spared.append(place)
                return Verdict.SKIP
            make_directory(place)
        return Verdict.WRITE

    def _is_own_environment(self, path: str) -> bool:
        """Whether a directory is an environment or a cache that the project ignores.

        The worker leaves those behind, too, but it knows only the ignore files that it got.
        """
        above = (os.path.join(self._real, os.fsencode(step)) for step in steps_to(path))
        if self._originals.names_outputs or not any(one in self._originals.ignored for one in above):
            return False
        return any((self._top / path / mark).exists() for mark in REBUILDABLE_MARKS)

    def _judge(self, path: str, incoming: Content, *, is_listed: bool = False) -> Verdict:
        """Decide about a path whose directory is open."""
        local, sent = content_at(place := self._top / path), self._originals.sent_from(self._real, path)
        was_fetched = functools.partial(self._history.has, path)
        verdict = verdict_of(
            self._fetch, place, local, sent=sent, incoming=incoming, is_listed=is_listed, was_fetched=was_fetched
        )
        if verdict is Verdict.CONFLICT:
            self._obstacles[place] = None
        # A file that the user has written, or that the call has only continued, remains the user's work.
        elif not sent and incoming not in (local, A_DIRECTORY):
            self._history.add(path, incoming)
        return verdict

    def _displace(self, path: str) -> None:
        (self._top / path).rename(self._kept_path(REPLACED, path))
        self._displaced.append(self._top / path)

    @functools.cached_property
    def _kept(self) -> Path:
        """A new directory in `KEPT`."""
        make_directory(self._top / KEPT)
        # Under its new name, an ignored file would otherwise become a part of the project.
        with contextlib.suppress(FileExistsError), (self._top / KEPT / ".gitignore").open("x") as rules:
            rules.write("*\n")
        for number in itertools.count(1):
            with contextlib.suppress(FileExistsError):
                (kept := self._top / KEPT / str(number)).mkdir()
                break
        return kept

    def _kept_path(self, side: str, path: str) -> Path:
        """The place of a version that cannot have its own path. Its directory exists afterwards."""
        place = self._kept / side
        for name in path.split("/"):
            make_directory(place)
            place /= name
        return place
