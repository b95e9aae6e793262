"""Turns a local directory into packs and large files, as docs/design/files.md describes."""

from __future__ import annotations

import hashlib
import json
import os
from typing import TYPE_CHECKING, Any, NamedTuple

from grey.files.merkle import Merkle
from grey.files.originals import A_DIRECTORY, Content, file_content, is_executable
from grey.files.stamps import changed
from grey.shipping.blobs import Reference, reference_of
from grey.shipping.reading import LARGE_FILE_BYTES, Reading, decoded, encoded, read_again

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from grey.client import Client

    from .walk import Entry

USUAL_PACK_BYTES = 2 << 20
MAX_PACK_BYTES = 15 << 20
ENTRY_BYTES = 256
PACK_MAGIC = b"grey pack 1\n"
# The kinds of entries of a pack. The letter of an executable file is a capital one.
DIRECTORY, LINK, SMALL, NAMED = b"d", b"l", b"s", b"n"


class Planned(NamedTuple):
    """An entry of a pack, whose small content is still on the disk."""

    kind: bytes
    path: bytes
    local: bytes
    rest: bytes = b""
    """The target of a symlink, or the blob of a large file."""


def counted(content: bytes) -> bytes:
    """Bytes of a pack, after their length."""
    return len(content).to_bytes(4, "little") + content


def pack_of(plan: list[Planned], read: Callable[[bytes], bytes]) -> bytes:
    """The pack with these entries. `read` returns the small file at a local path."""
    pieces = [PACK_MAGIC]
    for kind, path, local, rest in plan:
        end = counted(read(local)) if kind.lower() == SMALL else counted(rest) if kind == LINK else rest
        pieces += kind, counted(path), end
    return b"".join(pieces)


class Pack(NamedTuple):
    """The entries of a pack, and its small files as they were first read."""

    plan: list[Planned]
    small: list[Reference]

    def upload(self, client: Client, _expected: Reference) -> None:
        """A file arrives only if 2 readings agree."""
        blobs = iter(self.small)
        client.upload(pack_of(self.plan, lambda local: read_again(local, next(blobs))))

    def release(self) -> None:
        """It has no temporary file."""


def cut(entries: Iterable[Entry]) -> Iterator[list[Entry]]:
    """The entries of each pack. An entry alone decides on a cut, so a change leaves the other packs as they were."""
    taken: list[Entry] = []
    taken_bytes = 0
    for entry in entries:
        size_bytes = entry.status.st_size if entry.status else len(entry.target or b"")
        weight = ENTRY_BYTES + len(entry.path) + (size_bytes if size_bytes < LARGE_FILE_BYTES else 0)
        taken.append(entry)
        taken_bytes += weight
        drawn = int.from_bytes(hashlib.sha256(entry.path).digest()[:4], "little")
        if drawn % USUAL_PACK_BYTES < weight or taken_bytes > MAX_PACK_BYTES:
            yield taken
            taken, taken_bytes = [], 0
    if taken:
        yield taken


def read_pack(reading: Reading, entries: list[Entry]) -> tuple[Reference, Pack]:
    """The blob of the pack with these entries."""
    plan, stamps = [], []
    for local, path, status, target in entries:
        if status is None:
            kind, rest = (DIRECTORY, b"") if target is None else (LINK, target)
        elif status.st_size < LARGE_FILE_BYTES:
            kind, rest = SMALL, b""
            stamps.append(reading.evidence.stamp(local, status))
        else:
            kind, rest = NAMED, encoded([reading.large_file(local, status)])
        plan.append(Planned(kind.upper() if status and is_executable(status) else kind, path, local, rest))

    def compute() -> tuple[bytes, bool]:
        small, are_reliable = [], []

        def read(local: bytes) -> bytes:
            content, digest, is_reliable = reading.evidence.content(local, LARGE_FILE_BYTES)
            if len(content) == LARGE_FILE_BYTES:
                raise changed(local)
            small.append(Reference(digest, len(content)))
            are_reliable.append(is_reliable)
            return content

        return encoded([reference_of(pack_of(plan, read)), *small]), all(are_reliable)

    key = "pack", [(one.kind, one.path, one.rest) for one in plan], stamps
    blob, *small = decoded(reading.memory.recall(key, compute))
    return blob, Pack(plan, small)


def read_directory(reading: Reading, place: bytes, entries: Iterable[Entry]) -> dict[str, Any]:
    """The members of a directory in a task, except its path, which is `place`."""
    prefix = os.path.join(place, b"")
    merkle, packs, large = Merkle(), [], set[Reference]()
    for taken in cut(entries):
        blob, pack = read_pack(reading, taken)
        reading.parts[blob], small = pack, iter(pack.small)
        packs.append(blob)
        for kind, path, local, rest in pack.plan:
            if kind == DIRECTORY:
                merkle.add_directory(path)
                content = A_DIRECTORY
            elif kind == LINK:
                merkle.add_link(path, rest)
                content = Content("link", os.fsdecode(rest))
            else:
                file = decoded(rest)[0] if rest else next(small)
                large.update([file] if rest else ())
                merkle.add_file(path, *file, is_executable=kind.isupper())
                content = file_content(file.digest, is_executable=kind.isupper())
            reading.note_sent(prefix + path, local, content)
    listed = [("pack", one) for one in packs] + [("file", one) for one in sorted(large)]
    lines = (json.dumps({"path": kind, **one._asdict()}, separators=(",", ":")) + "\n" for kind, one in listed)
    index = reading.in_memory("".join(lines).encode())
    top = {"digest": merkle.finish(), "files": merkle.files, "size_bytes": merkle.size_bytes}
    return top | {"index_digest": index.digest, "index_size_bytes": index.size_bytes}
