"""Uploads files and directories as inputs of tasks, in the format of decision 62."""

from __future__ import annotations

import hashlib
import json
import os
import stat
from pathlib import Path
from typing import TYPE_CHECKING, Any

from grey.client import MAX_PAGE, digest_of
from grey.errors import ConfigurationError

from .archives import fingerprint
from .blobs import Reference

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from grey.client import Client

# A later one takes precedence.
IGNORE_FILES = (".gitignore", ".greyignore")
LARGE_FILE_BYTES = 512 << 10
USUAL_PACK_BYTES = 2 << 20
MAX_PACK_BYTES = 15 << 20
ENTRY_BYTES = 256
PACK_MAGIC = b"grey pack 1\n"

Rules = list[tuple[Path, Any]]


def rules_of(directory: Path) -> Rules:
    """The patterns in a directory's files that name what a project leaves out."""
    import pathspec  # noqa: PLC0415 - calls import this package, and workers may lack it

    found: Rules = []
    for file in (directory / name for name in IGNORE_FILES):
        content = file.read_bytes() if file.is_file() else b""
        text = content.decode("utf-16" if content[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig", "replace")
        try:
            found += [(directory, pathspec.GitIgnoreSpec.from_lines(text.splitlines()))] if text else []
        except ValueError as error:
            raise ConfigurationError(f"{file}: {error}") from error
    return found


def rules_above(project: Path) -> Rules:
    """The patterns of the directories between the top of a project's repository and the project."""
    above = [project, *project.parents]
    top = next((number for number, one in enumerate(above) if (one / ".git").exists()), 0)
    return [rule for directory in reversed(above[1 : top + 1]) for rule in rules_of(directory)]


def is_ignored(path: Path, rules: Rules) -> bool:
    """Whether a project leaves out a file or a directory."""
    end = "/" if path.is_dir() and not path.is_symlink() else ""
    verdicts = (spec.check_file(f"{path.relative_to(base)}{end}").include for base, spec in reversed(rules))
    return path.name == ".git" or next((verdict for verdict in verdicts if verdict is not None), False)


def walk(directory: Path, rules: Rules | None = None, prefix: str = "") -> Iterator[tuple[str, Path]]:
    """The entries of a directory, each before its content. Only a project has rules."""
    rules = None if rules is None else rules + rules_of(directory)
    for path in sorted(directory.iterdir(), key=lambda path: os.fsencode(path.name)):
        if rules is not None and is_ignored(path, rules):
            continue
        if path.is_symlink() or path.is_file():
            yield prefix + path.name, path
        elif path.is_dir():
            yield prefix + path.name, path
            yield from walk(path, rules, f"{prefix}{path.name}/")


def field(number: int, value: bytes | int) -> bytes:
    """A field of Protocol Buffers, which leave out a zero."""
    amount, encoded = value if isinstance(value, int) else len(value), b""
    while amount >> 7:
        amount, encoded = amount >> 7, encoded + bytes([amount & 0x7F | 0x80])
    if isinstance(value, int):
        return bytes([number << 3, *encoded, amount]) if value else b""
    return bytes([number << 3 | 2, *encoded, amount]) + value


def node(name: bytes, content: Reference) -> bytes:
    """The fields that a file and a directory have in a `Directory` message of the Remote Execution API."""
    return field(1, name) + field(2, field(1, content.digest.encode()) + field(2, content.size_bytes))


def counted(content: bytes) -> bytes:
    """Bytes of a pack, after their length."""
    return len(content).to_bytes(4, "little") + content


def reference_of(content: bytes) -> Reference:
    """The digest and the size of bytes."""
    return Reference(digest_of(content), len(content))


def reference_of_file(path: Path) -> Reference:
    """The digest and the size of a file."""
    digest, size = hashlib.sha256(), 0
    with path.open("rb") as file:
        while piece := file.read(1 << 20):
            digest.update(piece)
            size += len(piece)
    return Reference(digest.hexdigest(), size)


class DirectoryUpload:
    """Cuts the entries of a directory into packs, and uploads those and the large files that the cluster lacks."""

    def __init__(self, client: Client, project: Path | None) -> None:
        """Links to files within a `project` stay links."""
        self._client = client
        self._project = project
        self._pack, self._weight = bytearray(), 0
        self._packs: list[Reference] = []
        self._large: dict[Reference, Path] = {}
        # The name, and the fields for files, directories and links, of the top and of each open directory below it.
        self._open: list[tuple[bytes, bytearray, bytearray, bytearray]] = []
        self._files = self._size = 0

    def upload(self, entries: Mapping[str, Path]) -> dict[str, Any]:
        """The members of a directory in a task, except its path."""
        self._enter(b"")
        for name, path in entries.items():
            self._add(os.fsencode(name), path)
        self._leave(1)
        self._end_pack()
        large = sorted(self._large)
        for begin in range(0, len(large), MAX_PAGE):
            missing = set(self._client.missing_blobs(one.digest for one in large[begin : begin + MAX_PAGE]))
            for one in (one for one in large[begin : begin + MAX_PAGE] if one.digest in missing):
                if self._client.upload(self._large[one])["digest"] != one.digest:
                    raise ConfigurationError(f"{self._large[one]} has changed while it was read")
        listed = [("pack", one) for one in self._packs] + [("file", one) for one in large]
        lines = (json.dumps({"path": kind, **one._asdict()}, separators=(",", ":")) + "\n" for kind, one in listed)
        index = self._client.upload("".join(lines).encode())
        top = {"digest": digest_of(b"".join(self._open[0][1:])), "files": self._files, "size_bytes": self._size}
        return top | {"index_digest": index["digest"], "index_size_bytes": index["size_bytes"]}

    def _enter(self, name: bytes) -> None:
        self._open.append((name, bytearray(), bytearray(), bytearray()))

    def _leave(self, depth: int) -> None:
        while len(self._open) > depth:
            name, *fields = self._open.pop()
            self._open[-1][2].extend(field(2, node(name, reference_of(b"".join(fields)))))

    def _is_link(self, path: Path) -> bool:
        if not path.is_symlink():
            return False
        is_inner = self._project and not path.readlink().is_absolute() and path.resolve().is_relative_to(self._project)
        return bool(is_inner) or not path.is_file()

    def _add(self, place: bytes, path: Path) -> None:
        self._leave(place.count(b"/") + 1)
        name, content = place.rpartition(b"/")[2], b""
        _, files, _, links = self._open[-1]
        if self._is_link(path):
            content = os.fsencode(os.readlink(path))  # noqa: PTH115 - a path loses `./`
            kind, rest = b"l", counted(content)
            links += field(3, field(1, name) + field(2, content))
        elif stat.S_ISDIR((status := path.stat()).st_mode):
            kind, rest = b"d", b""
            self._enter(name)
        else:
            if status.st_size < LARGE_FILE_BYTES:
                content = path.read_bytes()
                found, kind, rest = reference_of(content), b"s", counted(content)
            else:
                self._large[found := reference_of_file(path)] = path
                kind, rest = b"n", bytes.fromhex(found.digest) + found.size_bytes.to_bytes(8, "little")
            is_executable = bool(status.st_mode & stat.S_IXUSR)
            kind, self._size = kind.upper() if is_executable else kind, self._size + found.size_bytes
            files += field(1, node(name, found) + field(4, int(is_executable)))
        self._files += kind != b"d"
        self._pack += kind + counted(place) + rest
        # The entry alone decides on a cut, so a change leaves the other packs as they were.
        weight = ENTRY_BYTES + len(place) + len(content)
        self._weight += weight
        drawn = int.from_bytes(hashlib.sha256(place).digest()[:4], "little")
        if drawn % USUAL_PACK_BYTES < weight or self._weight > MAX_PACK_BYTES:
            self._end_pack()

    def _end_pack(self) -> None:
        if self._pack:
            self._packs.append(pack := reference_of(content := PACK_MAGIC + self._pack))
            if self._client.missing_blobs([pack.digest]):
                self._client.upload(content)
        self._pack, self._weight = bytearray(), 0


class Directories:
    """Uploads the directories of one executor, each again only after a change."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._uploaded: dict[tuple[Path | None, bool], tuple[str, dict[str, Any]]] = {}

    def forget(self) -> None:
        """Upload everything again, if the cluster lacks it."""
        self._uploaded.clear()

    def upload(self, source: Path | None, *, is_project: bool) -> dict[str, Any]:
        """The members of a directory in a task, except its path. Without a source, it is empty."""
        source = source and source.resolve()
        entries = dict(walk(source, rules_above(source) if is_project else None)) if source else {}
        state = fingerprint(entries, keeps_links=True)
        state += fingerprint(
            {n: one for n, one in entries.items() if one.is_symlink() and one.is_file()}, keeps_links=False
        )
        known = self._uploaded.get((source, is_project))
        if not known or known[0] != state:
            known = state, DirectoryUpload(self._client, source if is_project else None).upload(entries)
            self._uploaded[source, is_project] = known
        return known[1]
