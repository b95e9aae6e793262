"""The local files that a call got, with which its results are compared."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping


class Content(NamedTuple):
    """A file by its digest, or a symlink by its target."""

    kind: Literal["file", "program", "link", "other"]
    value: str = ""


class Originals(NamedTuple):
    """The local files when a call was submitted."""

    sent: Mapping[bytes, Content]
    """By paths in which no directory is a symlink."""
    submitted_ns: int


def file_content(digest: str, *, is_executable: bool) -> Content:
    """The content of a regular file."""
    return Content("program" if is_executable else "file", digest)
