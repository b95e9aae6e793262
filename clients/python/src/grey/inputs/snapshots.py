"""Takes the local files of a call as they are at its submission."""

from __future__ import annotations

import os
import threading
import warnings
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from grey.caller import level_of_caller
from grey.errors import ConfigurationError
from grey.files.originals import A_DIRECTORY, Sent, file_content
from grey.files.stamps import changed
from grey.files.switches import KEEP_LINKS, REHASH, switch
from grey.shipping.archives import entries_below, read_archive
from grey.shipping.reading import Reading

from . import remarks
from .directories import read_directory
from .walk import Walk
from .watch import Watch

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from grey.options import Options
    from grey.shipping.blobs import OnDisk, Reference

# The sets of files whose last snapshot an executor keeps.
MAX_LATEST = 16
# A project that changes so often in a row has a file that the program itself writes.
MAX_CHANGES_IN_A_ROW = 20


class Sources(NamedTuple):
    """The local files that options name, by absolute paths, and how they are read."""

    project: Path | None
    has_outputs: bool
    inputs: tuple[tuple[str, Path], ...]
    archives: tuple[tuple[str, Path], ...]
    keeps_links: bool
    rehashes: bool


def sources_of(options: Options) -> Sources:
    """The files of these options, from the present directory."""
    return Sources(
        Path(options.project).absolute() if options.project else None,
        bool(options.outputs),
        tuple(options.files.items()),
        tuple((place, source.absolute()) for place, source in options.archives().items()),
        switch(options.keep_links, KEEP_LINKS),
        switch(options.rehash, REHASH),
    )


@dataclass(eq=False)
class Snapshot:
    """The files of some calls. It stays the same object for as long as their content does."""

    members: dict[str, Any]
    """The members of a task that name them."""
    parts: Mapping[Reference, bytes | OnDisk]
    sent: Mapping[bytes, Sent]
    ignored: set[bytes]
    """The directories that the project ignores, by their paths on this machine."""
    remarks: list[str]
    leads_outside: bool
    is_superseded: bool = False
    """Whether later calls get other content."""
    changes_in_a_row: int = 0
    """The number of the latest submissions that each had other content than the one before."""


def snapshot_of(sources: Sources, reading: Reading) -> Snapshot:
    """Read all files, as far as they are not remembered."""
    members: dict[str, Any] = {"inputs": [], "directories": [], "trees": []}
    walks: list[Walk] = []

    def add_directory(place: str, source: Path | None, *, is_project: bool) -> None:
        if source:
            top = os.fsencode(source)
            walks.append(Walk(reading.evidence, top, is_project=is_project, keeps_links=sources.keeps_links))
            reading.note_sent(os.fsencode(place), os.path.realpath(top), A_DIRECTORY)
        entries = walks[-1].entries if source else ()
        members["directories"].append({"path": place, **read_directory(reading, os.fsencode(place), entries)})

    # Only with a project does a pattern match in the working directory and in `GREY_OUT`, which has the result.
    if sources.project or sources.has_outputs:
        add_directory("", sources.project, is_project=True)
    for place, source in sources.inputs:
        if source.is_dir():
            add_directory(place, source, is_project=False)
        else:
            blob, is_executable = reading.named_file(source)
            local = os.fsencode(source.parent.resolve() / source.name)
            reading.note_sent(os.fsencode(place), local, file_content(blob.digest, is_executable=is_executable))
            members["inputs"].append({"path": place, **blob._asdict(), "executable": is_executable})
    for place, source in sources.archives:
        if source.is_dir():
            blob = read_archive(reading, entries_below(reading.evidence, source), str(source), keeps_links=True)
        else:
            blob, _ = reading.named_file(source)
        if place == "/":
            members["image"] = blob._asdict()
        else:
            members["trees"].append({"path": place, **blob._asdict()})
    members = {name: value for name, value in members.items() if value}
    found = [remark for walk in walks for remark in walk.remarks]
    ignored = {directory for walk in walks for directory in walk.ignored_directories()}
    return Snapshot(members, reading.parts, reading.sent, ignored, found, any(walk.leads_outside for walk in walks))


class Snapshots:
    """The snapshots of one executor. Several threads may use it."""

    def __init__(self, upload: Callable[[Mapping[Reference, OnDisk]], None]) -> None:
        """`upload` secures the content that a snapshot does not keep itself."""
        self._upload = upload
        self._lock = threading.RLock()
        self._latest: dict[Sources, tuple[Snapshot, Watch]] = {}
        self._warned: set[str] = set()

    def take(self, options: Options) -> Snapshot:
        """The files of these options as they are now."""
        sources = sources_of(options)
        with self._lock:
            snapshot, watch = self._latest.pop(sources, (None, None))
            if snapshot and watch and watch.holds():
                snapshot.changes_in_a_row = 0
            else:
                snapshot, watch = self._read(sources, snapshot)
            self._latest[sources] = snapshot, watch
            if len(self._latest) > MAX_LATEST:
                del self._latest[next(iter(self._latest))]
            is_uncached = snapshot.leads_outside and options.caches_if_safe
            for text in snapshot.remarks + [remarks.NOT_CACHED] * is_uncached:
                if text not in self._warned:
                    warnings.warn(text, stacklevel=level_of_caller())
                    self._warned.add(text)
            return snapshot

    def _read(self, sources: Sources, earlier: Snapshot | None) -> tuple[Snapshot, Watch]:
        reading = Reading(rehashes=sources.rehashes)
        try:
            snapshot = snapshot_of(sources, reading)
            self._upload({blob: part for blob, part in snapshot.parts.items() if not isinstance(part, bytes)})
        except OSError as error:
            path = os.fsdecode(error.filename) if isinstance(error.filename, (str, bytes)) else "the files of a call"
            if isinstance(error, FileNotFoundError) and os.fsencode(path) in reading.evidence.stamps:
                raise changed(path) from None
            raise ConfigurationError(f"cannot read {path}: {error.strerror or error}") from error
        if earlier and (earlier.members, earlier.leads_outside) == (snapshot.members, snapshot.leads_outside):
            earlier.parts, earlier.sent, earlier.remarks = snapshot.parts, snapshot.sent, snapshot.remarks
            earlier.ignored = snapshot.ignored
            snapshot, earlier.changes_in_a_row = earlier, 0
        elif earlier:
            earlier.is_superseded, snapshot.changes_in_a_row = True, earlier.changes_in_a_row + 1
            if sources.project and snapshot.changes_in_a_row == MAX_CHANGES_IN_A_ROW:
                named = {os.fsencode(source.resolve()) for _, source in sources.inputs}
                top = os.path.join(os.fsencode(sources.project.resolve()), b"")
                new = {one.local for one in {*snapshot.sent.values()} - {*earlier.sent.values()}} - named
                new = {path for path in new if path.startswith(top)}
                snapshot.remarks += [remarks.always_changing(os.fsdecode(path)) for path in sorted(new)[:1]]
        return snapshot, Watch(reading.evidence)
