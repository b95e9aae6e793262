"""The paths in Git's index, in its versions 2 to 4, also if it is split or sparse; see `gitformat-index(5)`."""

from __future__ import annotations

import bisect
import os
import struct
from typing import TYPE_CHECKING

from grey.errors import ConfigurationError

if TYPE_CHECKING:
    from grey.files.evidence import Evidence

MAX_INDEX_BYTES = 1 << 30
MAX_PATH_BYTES = 4095
# The kinds of entries, in the upper bits of their modes. A directory stands for the part outside of a sparse checkout.
KIND, DIRECTORY, SUBMODULE = 0o170000, 0o040000, 0o160000
# The flag of an entry that has 2 further bytes of flags.
EXTENDED = 0x4000
# This version keeps the start of the previous path.
COMPRESSED = 4


class Tracked:
    """The tracked paths. The path of a submodule ends with `/`."""

    def __init__(self, paths: list[bytes], *, ignores_case: bool) -> None:
        self._ignores_case = ignores_case
        self._paths = sorted(map(bytes.lower, paths) if ignores_case else paths)

    def has(self, path: bytes) -> bool:
        """Whether a file is tracked or, if the path ends with `/`, a submodule."""
        key = path.lower() if self._ignores_case else path
        place = bisect.bisect_left(self._paths, key)
        return self._paths[place : place + 1] == [key]

    def has_below(self, directory: bytes) -> bool:
        """Whether anything below a directory is tracked. Its path is empty, or ends with `/`."""
        key = directory.lower() if self._ignores_case else directory
        place = bisect.bisect_right(self._paths, key)
        return place < len(self._paths) and self._paths[place].startswith(key)


def tracked_paths(evidence: Evidence, directory: bytes, hash_bytes: int) -> list[bytes]:
    """The paths in the index of a working tree whose own files are in this directory."""
    path = os.path.join(directory, b"index")
    if (content := evidence.optional(path, MAX_INDEX_BYTES)) is None:
        return []
    try:
        entries, link = parse(content, hash_bytes)
        # A split index has only the changes of a shared one.
        if any(link[:hash_bytes]):
            name = os.path.join(directory, b"sharedindex." + link[:hash_bytes].hex().encode())
            shared, _ = parse(evidence.optional(name, MAX_INDEX_BYTES) or b"", hash_bytes)
            deleted = set_bits(link[hash_bytes:], len(shared))
            entries += [entry for number, entry in enumerate(shared) if number not in deleted]
    except (ValueError, IndexError, struct.error):
        text = f"Git's index {os.fsdecode(path)} is damaged or has an unknown format"
        raise ConfigurationError(f"{text}, so Grey cannot tell which files are tracked", "see `git status`") from None
    # An entry without a path replaces a shared one.
    return [path + b"/" * (kind == SUBMODULE) for path, kind in entries if path and kind != DIRECTORY]


def parse(content: bytes, hash_bytes: int) -> tuple[list[tuple[bytes, int]], bytes]:
    """The paths and kinds of the entries of an index, and the content of its extension `link`, which may be empty."""
    content = content[:-hash_bytes]
    magic, version, count = struct.unpack_from(">4sII", content)
    if magic != b"DIRC" or version not in (2, 3, COMPRESSED):
        raise ValueError(version)
    # Times, device and inode come before the mode, and owner, size and hash after it.
    head = struct.Struct(f">24xI{12 + hash_bytes}xH")
    entries, path, place = [], b"", 12
    for _ in range(count):
        start = place
        mode, flags = head.unpack_from(content, place)
        place += head.size + (2 if flags & EXTENDED else 0)
        dropped = len(path)
        if version == COMPRESSED:
            dropped, place = short_number(content, place, len(path))
        end = content.index(0, place)
        path = path[: len(path) - dropped] + content[place:end]
        place = end + (1 if version == COMPRESSED else 8 - (end - start) % 8)
        # No walk reaches a longer path. Its entry stays, because a split index counts entries.
        entries.append((b"" if len(path) > 2 * MAX_PATH_BYTES else path, mode & KIND))
    link = b""
    while place != len(content):
        name, length = struct.unpack_from(">4sI", content, place)
        place += 8 + length
        if name == b"link":
            link = content[place - length : place]
        # A reader may skip only the extensions that begin with a capital letter.
        elif name != b"sdir" and not name[:1].isupper():
            raise ValueError(name)
    return entries, link


def short_number(content: bytes, place: int, limit: int) -> tuple[int, int]:
    """A number of 7 bits for each byte, in which every further byte also adds 1, and the place after it."""
    value = 0
    while (value := value | content[place] & 0x7F) <= limit:
        if not content[place] & 0x80:
            return value, place + 1
        value, place = value + 1 << 7, place + 1
    raise ValueError(value)


def set_bits(bitmap: bytes, length: int) -> set[int]:
    """The set ones of the first `length` bits of an EWAH bitmap: runs of equal words, each before literal words."""
    count = struct.unpack_from(">4xI", bitmap)[0] if bitmap else 0
    words = struct.unpack_from(f">{count}Q", bitmap, 8) if count else ()
    found: set[int] = set()
    place = bit = 0
    while place < count and bit < length:
        head, place = words[place], place + 1
        end = bit + 64 * (head >> 1 & 0xFFFF_FFFF)
        found.update(range(bit, min(end, length)) if head & 1 else ())
        bit = end
        for _ in range(head >> 33):
            found.update(bit + one for one in range(64) if words[place] >> one & 1)
            bit, place = bit + 64, place + 1
    return found
