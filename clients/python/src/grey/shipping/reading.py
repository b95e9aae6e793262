"""Turns local files into blobs. It reads only the files that it does not remember."""

from __future__ import annotations

import os
import stat
import struct
from typing import TYPE_CHECKING

from grey.files.evidence import Evidence, check_size, content_of, hashed
from grey.files.memory import Memory
from grey.files.originals import A_DIRECTORY, Content, Sent, is_executable
from grey.files.stamps import changed, stamp_of

from .blobs import LargeFile, OnDisk, Reference, reference_of

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

LARGE_FILE_BYTES = 512 << 10
BLOB = struct.Struct("<32sQ")


def encoded(blobs: Iterable[Reference]) -> bytes:
    """Blobs as records and packs have them."""
    return b"".join(BLOB.pack(bytes.fromhex(digest), size_bytes) for digest, size_bytes in blobs)


def decoded(record: bytes) -> list[Reference]:
    """The blobs in a record."""
    return [Reference(digest.hex(), size_bytes) for digest, size_bytes in BLOB.iter_unpack(record)]


def read_again(path: bytes, blob: Reference) -> bytes:
    """As many bytes of a file as its blob has, so that a log that has grown meanwhile arrives as it was."""
    try:
        descriptor = os.open(path, os.O_RDONLY)
    except FileNotFoundError:
        raise changed(path) from None
    try:
        content = content_of(descriptor, blob.size_bytes)
    finally:
        os.close(descriptor)
    if reference_of(content) != blob:
        raise changed(path)
    return content


class Reading:
    """One reading of local files, with the content that it has found."""

    def __init__(self, *, rehashes: bool) -> None:
        self.evidence = Evidence(rehashes=rehashes)
        self.memory = Memory(rehashes=rehashes)
        self.parts: dict[Reference, bytes | OnDisk] = {}
        self.sent: dict[bytes, Sent] = {}
        """The entries of a call's working directory, by their paths there."""

    def note_sent(self, place: bytes, local: bytes, content: Content) -> None:
        """Add an entry of the working directory. Directories merge, and any other replaces the earlier one."""
        earlier = self.sent.get(place) if content == A_DIRECTORY else None
        merged = (earlier.local, *earlier.merged) if earlier and earlier.content == content else ()
        self.sent[place] = Sent(local, content, merged)

    def in_memory(self, content: bytes) -> Reference:
        """Add bytes."""
        self.parts[blob := reference_of(content)] = content
        return blob

    def large_file(self, path: bytes, status: os.stat_result) -> Reference:
        """Add a file that stays on the disk."""
        check_size(os.fsdecode(path), status.st_size)

        def compute() -> tuple[bytes, bool]:
            size_bytes, digest, is_reliable = self.evidence.read(path, hashed)
            return encoded([Reference(digest, size_bytes)]), is_reliable

        [blob] = decoded(self.memory.recall(("file", self.evidence.stamp(path, status)), compute))
        self.parts.setdefault(blob, LargeFile(path))
        return blob

    def named_file(self, source: Path) -> tuple[Reference, bool]:
        """Add a file that the user has named, and say whether it is executable. A small one stays in memory."""
        path, status = os.fsencode(source), source.stat()
        if not stat.S_ISREG(status.st_mode):
            # A pipe can be read only once for each time that it is written.
            blob = self.in_memory(source.read_bytes())
            self.evidence.stamps[path] = stamp_of(source.stat())
        elif status.st_size >= LARGE_FILE_BYTES:
            blob = self.large_file(path, status)
        else:
            # The kernel's files state a size of 0, and differ in each reading.
            content, _, is_reliable = self.evidence.content(path, LARGE_FILE_BYTES if status.st_size else 1 << 62)
            if status.st_size and len(content) == LARGE_FILE_BYTES:
                raise changed(path)
            blob = self.in_memory(content)
            if status.st_size and not is_reliable:
                read_again(path, blob)
        return blob, is_executable(status)
