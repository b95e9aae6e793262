"""The entries of a local directory that are sent, in the order of its digest."""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from grey.errors import ConfigurationError
from grey.files.evidence import Evidence, target_of
from grey.files.landing import KEPT, REBUILDABLE_MARKS

from . import remarks
from .git_index import MAX_PATH_BYTES
from .git_repository import GIT
from .links import Destination, Leads, Root, destination_of, path_inside
from .selection import GIT_IGNORE, GREY_IGNORE, SHOWN, RuleReader, Scope, Standing, Verdict

if TYPE_CHECKING:
    from collections.abc import Iterator

MAX_ENTRIES = 2_000_000
AROUND = "it leads to a directory around itself"

# A part of a walk yields the parts that it needs first. Calls would exceed the recursion limit in deep directories.
Steps: TypeAlias = "Iterator[Steps]"


class Entry(NamedTuple):
    """A file, a symlink, or else a directory."""

    local: bytes
    """Its path on this machine. No directory in it is a symlink."""
    path: bytes
    """Its path from the top of the directory."""
    status: os.stat_result | None = None
    """The facts about a file."""
    target: bytes | None = None
    """The target of a symlink."""


class LeftOut(NamedTuple):
    """An entry that is not sent. A directory stands for everything in it."""

    path: bytes
    reason: str
    is_ignored: bool = True
    """Whether the reason is a rule of an ignore file."""
    directory: bytes | None = None
    """Its path on this machine, if it is a directory."""


class Walk:
    """A directory that was listed.

    Of a project, ignored files are left out, and symlinks within it stay symlinks. Of an input, everything counts, and
    a symlink to a file counts as that file. With `keeps_links`, a symlink to a directory elsewhere stays a symlink,
    instead of bringing that directory.
    """

    def __init__(self, evidence: Evidence, named: bytes, *, is_project: bool, keeps_links: bool) -> None:
        self.entries: list[Entry] = []
        """Each directory comes just before its content."""
        self.remarks: list[str] = []
        self.leads_outside = False
        """Whether a call can reach files through a symlink that no digest covers."""
        self._evidence, self._named, self._keeps_links = evidence, named, keeps_links
        evidence.probe(named)
        top = os.path.realpath(named)
        self._rules = RuleReader(evidence, top) if is_project else None
        self._left_out: list[LeftOut] = []
        # The top directory, and the targets of the symlinks that have led to the present one.
        self._roots: list[Root] = []
        # The ignored directories above the present entry. They are sent only with something in them.
        self._waiting: list[Entry] = []
        # The symlinks that stay inside, each with the path at which it ends.
        self._inner_links: list[tuple[bytes, bytes]] = []
        self._files = 0
        scope = self._rules.open(top) if self._rules else Scope()
        stack = [self._root(Root(top, b""), evidence.entries(top), scope)]
        while stack:
            if (needed := next(stack[-1], None)) is None:
                stack.pop()
            else:
                stack.append(needed)
        self._remark_on_missing_targets()

    def ignored_directories(self) -> list[bytes]:
        """The paths on this machine of the directories that a rule leaves out as a whole."""
        return [one.directory for one in self._left_out if one.directory]

    def _shown(self, path: bytes) -> str:
        return os.fsdecode(os.path.join(self._named, path.removesuffix(b"/")) if path else self._named)

    def _listing(self, directory: bytes, path: bytes) -> list[os.DirEntry[bytes]]:
        if len(path) >= MAX_PATH_BYTES:
            raise ConfigurationError(f"{os.fsdecode(directory)} has a path longer than {MAX_PATH_BYTES} bytes")
        try:
            return self._evidence.entries(directory)
        except FileNotFoundError:  # It was removed after its parent was read.
            return []

    def _root(self, root: Root, listing: list[os.DirEntry[bytes]], scope: Scope) -> Steps:
        """Walk the top directory or the target of a symlink."""
        files, left_out = self._files, len(self._left_out)
        self._roots.append(root)
        yield self._directory(listing, root.prefix, scope)
        self._roots.pop()
        first = next((one for one in self._left_out[left_out:] if one.is_ignored), None)
        if first and self._files == files and not self._waiting:
            self.remarks.append(remarks.nothing_sent(self._shown(root.prefix), first.reason))

    def _directory(self, listing: list[os.DirEntry[bytes]], prefix: bytes, scope: Scope) -> Steps:
        for found in listing:
            name, path = found.name, prefix + found.name
            if self._rules and name == GIT:
                self._left_out.append(LeftOut(path, "Git's own files", is_ignored=False))
            elif found.is_symlink():
                yield self._link(Entry(found.path, path), name, scope)
            elif found.is_dir():
                standing = scope.standing_of(name, is_directory=True)
                is_submodule = standing.verdict is Verdict.IGNORED and scope.tracks(name + b"/")
                yield self._subdirectory(Entry(found.path, path), name, scope, SHOWN if is_submodule else standing)
            elif reason := scope.reason_against(name):
                self._left_out.append(LeftOut(path, reason))
            elif not found.is_file():
                self._left_out.append(LeftOut(path, "a socket, a pipe or a device", is_ignored=False))
            else:
                with contextlib.suppress(FileNotFoundError):
                    self._send(Entry(found.path, path, found.stat(follow_symlinks=False)))

    def _subdirectory(
        self, entry: Entry, name: bytes, outer: Scope, standing: Standing, target: bytes | None = None
    ) -> Steps:
        """Walk a directory, or the `target` of a symlink in its place."""
        if standing.verdict is Verdict.EXCLUDED:
            self._left_out.append(LeftOut(entry.path, standing.reason, directory=entry.local))
            return
        is_ignored, directory = standing.verdict is Verdict.IGNORED, target or entry.local
        scope, left_out = outer.below(name, standing), len(self._left_out)
        # An ignored directory is listed only if something in it may be sent.
        listing = [] if is_ignored else self._listing(directory, entry.path)
        if self._rules and target:
            scope = self._rules.follow(scope, target)
        elif self._rules:
            scope = self._rules.enter(scope, directory, [GREY_IGNORE] if is_ignored else {one.name for one in listing})
        if is_ignored and (scope.has_tracked() or scope.grey.may_include()):
            listing = self._listing(directory, entry.path)
        # Tools hide their directories with an ignore file inside, so a clone has none of them.
        inner = scope.standing_of(GIT_IGNORE, is_directory=False)
        if standing is SHOWN and inner.verdict is Verdict.IGNORED and _is_of_tool(directory, listing):
            is_ignored, standing = True, inner
        if is_ignored:
            self._waiting.append(entry)
        else:
            self._send(entry)
        files, prefix = self._files, entry.path + b"/"
        yield self._root(Root(target, prefix), listing, scope) if target else self._directory(listing, prefix, scope)
        if target and self._files > files:
            link = self._shown(entry.path)
            self.remarks.append(remarks.link_followed(link, os.fsdecode(target), self._files - files))
        if is_ignored and self._waiting:
            self._waiting.pop()
            self._left_out[left_out:] = [LeftOut(entry.path, standing.reason, directory=entry.local)]

    def _link(self, entry: Entry, name: bytes, scope: Scope) -> Steps:
        local, path = entry.local, entry.path
        if (target := target_of(local)) is None:
            return
        link, reason = self._shown(path), scope.reason_against(name)
        # An ignored link is not even followed, because it may lead to a server that does not answer.
        leads, end, status = (
            Destination(Leads.TO_SPECIAL)
            if reason and not scope.grey.may_include()
            else destination_of(self._evidence, self._roots, local, path, target, is_project=bool(self._rules))
        )
        if leads is Leads.TO_DIRECTORY and not self._keeps_links:
            yield self._subdirectory(entry, name, scope, self._standing_of_link(link, name, scope, reason), end)
        elif reason:
            self._left_out.append(LeftOut(path, reason))
        elif leads is Leads.AROUND and not self._keeps_links:
            self.remarks.append(remarks.link_left_out(link, AROUND))
            self._left_out.append(LeftOut(path, AROUND, is_ignored=False))
        elif leads is Leads.TO_FILE:
            self._send(Entry(local, path, status))
        elif leads is Leads.INSIDE:
            if os.path.exists(local) and (inside := path_inside(self._roots, os.path.realpath(local))) is not None:
                self._inner_links.append((path, inside))
            self._send(Entry(local, path, target=end))
        else:
            if leads is not Leads.TO_SPECIAL:
                remark = remarks.link_dangling if leads is Leads.NOWHERE else remarks.link_kept
                self.remarks.append(remark(link, os.fsdecode(target)))
                self.leads_outside = True
            self._send(Entry(local, path, target=target))

    def _standing_of_link(self, link: str, name: bytes, scope: Scope, reason: str) -> Standing:
        """The verdict about a symlink that brings a directory.

        To Git the link is a file, and `reason` is the rule against that. But whoever writes `data/` also means such a
        link, so the rules for directories count, too.
        """
        standing = scope.standing_of(name, is_directory=True)
        if standing.verdict in (Verdict.INCLUDED, Verdict.EXCLUDED):
            return standing
        if reason:
            return Standing(Verdict.IGNORED, reason)
        if standing.verdict is Verdict.IGNORED and not scope.tracks(name):
            self.remarks.append(remarks.link_left_out(link, standing.reason))
            return standing
        return SHOWN

    def _send(self, entry: Entry) -> None:
        if len(self.entries) >= MAX_ENTRIES:
            text = f"has more than {MAX_ENTRIES} entries, including the directories that its symlinks lead to"
            raise ConfigurationError(f"{self._shown(b'')} {text}", "send a part of it, or pack a part into an archive")
        self._files += entry.status is not None or entry.target is not None
        self.entries += self._waiting
        self.entries.append(entry)
        self._waiting.clear()

    def _remark_on_missing_targets(self) -> None:
        reasons = {one.path: one.reason for one in self._left_out} if self._inner_links else {}
        for link, end in self._inner_links:
            names = end.split(b"/")
            ways = (b"/".join(names[: length + 1]) for length in range(len(names)))
            if reason := next((reasons[way] for way in ways if way in reasons), None):
                self.remarks.append(remarks.target_left_out(self._shown(link), self._shown(end), reason))


def _is_of_tool(directory: bytes, listing: list[os.DirEntry[bytes]]) -> bool:
    """Whether a tool has made a directory for itself, so that no task needs an empty copy of it."""
    has_mark = any(os.fsdecode(one.name) in REBUILDABLE_MARKS for one in listing)
    return has_mark or os.fsdecode(os.path.basename(directory)) == KEPT
