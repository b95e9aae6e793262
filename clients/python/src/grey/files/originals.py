"""The local files that a call got, with which its results are compared."""

from __future__ import annotations

import stat
from typing import TYPE_CHECKING, Literal, NamedTuple

if TYPE_CHECKING:
    import os
    from collections.abc import Mapping


class Content(NamedTuple):
    """A file by its digest, a symlink by its target, or a directory."""

    kind: Literal["file", "program", "link", "directory", "other"]
    value: str = ""


A_DIRECTORY = Content("directory")


class Sent(NamedTuple):
    """An entry of a call's working directory."""

    local: bytes
    """Its path on this machine. No directory in it is a symlink."""
    content: Content


class Originals(NamedTuple):
    """The local files when a call was submitted."""

    sent: Mapping[bytes, Sent]
    """By their paths in the working directory. A project has the empty path."""
    submitted_ns: int
    names_outputs: bool = True
    """False if the call only asks for all of its changes, with `**`."""


def is_executable(status: os.stat_result) -> bool:
    """Whether the owner of a file may execute it."""
    return bool(status.st_mode & stat.S_IXUSR)


def file_content(digest: str, *, is_executable: bool) -> Content:
    """The content of a regular file."""
    return Content("program" if is_executable else "file", digest)
