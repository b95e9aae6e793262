"""Finds the files of a Git repository. Git itself need not be installed."""

from __future__ import annotations

import os
import stat
from typing import TYPE_CHECKING, NamedTuple

from grey.errors import ConfigurationError

if TYPE_CHECKING:
    from grey.files.evidence import Evidence

GIT = b".git"
# The size of the largest file that has only a path or the name of a branch.
MAX_LINE_BYTES = 64 << 10


class Repository(NamedTuple):
    """The directories of a working tree."""

    own: bytes
    """Its own files, such as its index."""
    common: bytes
    """The files that it shares with other working trees."""


def line_of(evidence: Evidence, path: bytes) -> bytes:
    """The content of a file with one line; empty if it cannot be read."""
    try:
        return (evidence.optional(path, MAX_LINE_BYTES) or b"").rstrip()
    except (OSError, ConfigurationError):
        return b""


def repository_at(evidence: Evidence, directory: bytes) -> Repository | None:
    """The repository whose working tree begins at this directory."""
    own = os.path.join(directory, GIT)
    if not (status := evidence.probe(own)):
        return None
    # Submodules and further working trees have a file that names their directory.
    if stat.S_ISREG(status.st_mode):
        line = line_of(evidence, own)
        own = os.path.join(directory, line.removeprefix(b"gitdir: "))
        if not line.startswith(b"gitdir: ") or not evidence.probe(own):
            return None
        own = os.path.realpath(own)
    head = os.path.join(own, b"HEAD")
    if not evidence.probe(head) and not os.path.lexists(head):
        return None
    common = os.path.join(own, line_of(evidence, os.path.join(own, b"commondir")))
    is_whole = all(os.path.isdir(os.path.join(common, name)) for name in (b"objects", b"refs"))
    return Repository(own, common) if is_whole else None
