"""The local files that a call got, with which its results are compared."""

from __future__ import annotations

import itertools
import os
import stat
from typing import TYPE_CHECKING, Literal, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Container, Iterator, Mapping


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
    merged: tuple[bytes, ...] = ()
    """The paths of further directories that the call got at the same place."""


class Originals(NamedTuple):
    """The local files when a call was submitted."""

    sent: Mapping[bytes, Sent]
    """By their paths in the working directory. A project has the empty path."""
    submitted_ns: int
    names_outputs: bool = True
    """False if the call only asks for all of its changes, with `**`."""
    ignored: Container[bytes] = ()
    """The directories that the project ignores, by their paths on this machine."""

    def sent_from(self, top: bytes, path: str) -> Content | None:
        """The version that the call got from a path below `top` at that path, so that its result is the next one."""
        sent = self.sent.get(exact := os.fsencode(path))
        if not sent or os.path.join(top, exact) not in (sent.local, *sent.merged):
            return None
        # An input that is no directory replaces a directory of the project, with all below it.
        above = (self.sent.get(os.fsencode(step)) for step in steps_to(os.path.dirname(path)))
        return sent.content if all(not one or one.content == A_DIRECTORY for one in above) else None


def steps_to(path: str) -> Iterator[str]:
    """The directories above a relative path, from the outermost one, and then the path itself."""
    return itertools.accumulate(path.split("/"), "{}/{}".format)


def is_executable(status: os.stat_result) -> bool:
    """Whether the owner of a file may execute it."""
    return bool(status.st_mode & stat.S_IXUSR)


def file_content(digest: str, *, is_executable: bool) -> Content:
    """The content of a regular file."""
    return Content("program" if is_executable else "file", digest)
