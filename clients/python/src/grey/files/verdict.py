"""Decides what a fetch may do with a local path.

The command line has the same table, and `tests/test_fetch_oracle.py` compares the two.
"""

from __future__ import annotations

import contextlib
import enum
import os
import stat
from typing import TYPE_CHECKING, NamedTuple

from .evidence import hashed
from .originals import A_DIRECTORY, Content, file_content, is_executable
from .stamps import stamp_of

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

FILES = ("file", "program")


class Verdict(enum.Enum):
    """The treatment of a local path for which there is a result."""

    WRITE = enum.auto()
    """Nothing of the user's is there."""
    SKIP = enum.auto()
    """The local state stays, and the result is not needed."""
    DISPLACE = enum.auto()
    """The result takes the place of something older, which is kept elsewhere."""
    DISPLACE_RESULT = enum.auto()
    """The same for an earlier result that the call did not get. In a shell, it might have continued that file."""
    CONFLICT = enum.auto()
    """The user's version stays, and the result is kept elsewhere."""


class Fetch(NamedTuple):
    """The facts that hold for all paths of a fetch."""

    submitted_ns: int
    has_project: bool
    """Whether the directory of the results is the call's project, or has it in it."""
    is_like_shell: bool
    """Whether all changes return to such a directory, so that the user expects the effect of a local run."""


def content_at(path: Path) -> Content | None:
    """The content of a path, if it exists. It is "other" if it cannot be read, or changes meanwhile."""
    with contextlib.suppress(OSError):
        try:
            status = path.lstat()
        except FileNotFoundError:
            return None
        if stat.S_ISDIR(status.st_mode):
            return A_DIRECTORY
        if stat.S_ISLNK(status.st_mode):
            return Content("link", os.readlink(path))
        if stat.S_ISREG(status.st_mode):
            with path.open("rb") as file:
                digest = hashed(file.fileno())[1]
            if stamp_of(path.lstat()) == stamp_of(status):
                return file_content(digest, is_executable=is_executable(status))
    return Content("other")


def verdict_of(
    fetch: Fetch,
    place: Path,
    local: Content | None,
    *,
    sent: Content | None,
    incoming: Content,
    is_listed: bool,
    was_fetched: Callable[[Content], bool],
) -> Verdict:
    """Compare the versions of a path: the present one, the one that the call got there, and its result.

    `is_listed` says that the result is a list of files, and no archive.
    """
    # A repository is never sent, so the call's has nothing to do with it.
    if local and fetch.has_project and place.name == ".git":
        return Verdict.CONFLICT
    if local and local.kind == "other":
        return Verdict.CONFLICT
    if sent == incoming and incoming not in (local, A_DIRECTORY):
        return Verdict.SKIP
    if local and local.kind == "link" and sent:
        # A symlink that was sent as a copy of its file counts as that file.
        if sent.kind in FILES:
            is_there = incoming.kind in FILES and content_at(place.parent / os.path.realpath(place)) == incoming
            return Verdict.SKIP if is_there else Verdict.CONFLICT
        # A list has a symlink to a file as a copy of that file.
        if is_listed and content_at(place.parent / local.value) == incoming:
            return Verdict.SKIP
    if local is None or local == incoming:
        return Verdict.WRITE
    if local == sent:
        # A directory may have files that were not sent.
        return Verdict.DISPLACE if local == A_DIRECTORY else Verdict.WRITE
    if sent or local == A_DIRECTORY:
        return Verdict.CONFLICT
    if was_fetched(local):
        return Verdict.DISPLACE_RESULT if fetch.is_like_shell and incoming != A_DIRECTORY else Verdict.WRITE
    # The user has pointed it somewhere on purpose, and results never pass through a symlink.
    if local.kind == "link" and incoming == A_DIRECTORY:
        return Verdict.CONFLICT
    return Verdict.DISPLACE if place.lstat().st_ctime_ns < fetch.submitted_ns else Verdict.CONFLICT
