"""Tells where a symlink leads, seen from the directories that are sent."""

from __future__ import annotations

import enum
import os
import stat
from typing import TYPE_CHECKING, NamedTuple

from grey.files.merkle import stays_inside

from .git_repository import GIT

if TYPE_CHECKING:
    from collections.abc import Sequence

    from grey.files.evidence import Evidence


class Root(NamedTuple):
    """A directory whose files are sent: the top one, or the target of a symlink that leaves it."""

    local: bytes
    """Its path on this machine, without symlinks."""
    prefix: bytes
    """Its path among the files that are sent. It is empty, or ends with `/`."""


class Leads(enum.Enum):
    """The kinds of destinations."""

    INSIDE = enum.auto()
    """The link needs nothing from outside, if it gets the destination's path as its target."""
    TO_FILE = enum.auto()
    TO_DIRECTORY = enum.auto()
    """A directory elsewhere. The destination has its path without symlinks."""
    AROUND = enum.auto()
    """A directory around the files that are sent, and so around the link itself."""
    NOWHERE = enum.auto()
    """A path elsewhere that does not exist on this machine."""
    TO_SPECIAL = enum.auto()
    """A device, a pipe or a socket, such as `/dev/null`."""


class Destination(NamedTuple):
    """The end of a symlink."""

    leads: Leads
    path: bytes = b""
    status: os.stat_result | None = None


def below(directory: bytes, path: bytes) -> bytes | None:
    """A path from a directory; None if it lies elsewhere. Neither has symlinks."""
    start = os.path.join(directory, b"")
    return b"" if path == directory else path[len(start) :] if path.startswith(start) else None


def path_inside(roots: Sequence[Root], local: bytes) -> bytes | None:
    """The path among the files that are sent of a local path without symlinks."""
    return next((root.prefix + rest for root in roots if (rest := below(root.local, local)) is not None), None)


def destination_of(
    evidence: Evidence, roots: Sequence[Root], local: bytes, path: bytes, target: bytes, *, is_project: bool
) -> Destination:
    """Follow the symlink at `local`, whose path among the files that are sent is `path`. It lies below the last root.

    A project lacks `.git`, so that counts as outside; git-annex keeps the content of files there.
    """

    def is_sent(path: bytes) -> bool:
        return not is_project or GIT not in path.split(b"/")

    stays = stays_inside(path[len(roots[-1].prefix) :], target) and is_sent(target)
    status = None if stays and is_project else evidence.probe(local)
    if status and stat.S_ISREG(status.st_mode):
        return Destination(Leads.TO_FILE, status=status)
    if stays:
        return Destination(Leads.INSIDE, target)
    if not status or not stat.S_ISDIR(status.st_mode):
        return Destination(Leads.TO_SPECIAL if status else Leads.NOWHERE)
    real = os.path.realpath(local)
    if (inside := path_inside(roots, real)) is not None and is_sent(inside):
        return Destination(Leads.INSIDE, b"../" * path.count(b"/") + (inside or b"."))
    is_around = any(below(real, root.local) is not None for root in roots)
    return Destination(Leads.AROUND if is_around else Leads.TO_DIRECTORY, real)
