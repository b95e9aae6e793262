"""Decides about the entries of a project: those that Git would show belong to it, unless `.greyignore` disagrees."""

from __future__ import annotations

import enum
import os
from typing import TYPE_CHECKING, NamedTuple

from .git_config import ConfigReader
from .git_index import Tracked, tracked_paths
from .git_repository import GIT, Repository, repository_at
from .ignore import MAX_RULES_BYTES, Layers, ignore_file

if TYPE_CHECKING:
    from collections.abc import Container

    from grey.files.evidence import Evidence

GIT_IGNORE = b".gitignore"
GREY_IGNORE = b".greyignore"


class Verdict(enum.Enum):
    """The verdict of the rules about an entry. The entries of a directory inherit it."""

    SHOWN = enum.auto()
    IGNORED = enum.auto()
    """Git ignores it, unless it is tracked. `.greyignore` can still ask for a part of it."""
    INCLUDED = enum.auto()
    """`.greyignore` asks for it, so Git has no say about it or anything in it."""
    EXCLUDED = enum.auto()
    """`.greyignore` leaves it out, with everything in it."""


class Standing(NamedTuple):
    """A verdict, with the rule that leaves the entry out."""

    verdict: Verdict
    reason: str = ""


SHOWN, INCLUDED = Standing(Verdict.SHOWN), Standing(Verdict.INCLUDED)


class Scope(NamedTuple):
    """The rules within one directory. The default has none."""

    git: Layers = Layers()
    grey: Layers = Layers()
    tracked: Tracked | None = None
    ignores_case: bool = False
    standing: Standing = SHOWN

    def standing_of(self, name: bytes, *, is_directory: bool) -> Standing:
        """The verdict about an entry of the directory, as if it were untracked."""
        if rule := self.grey.rule_for(name, is_directory=is_directory):
            return INCLUDED if rule.includes else Standing(Verdict.EXCLUDED, rule.source)
        if self.standing is not SHOWN:
            return self.standing
        rule = self.git.rule_for(name, is_directory=is_directory)
        return Standing(Verdict.IGNORED, rule.source) if rule and not rule.includes else SHOWN

    def reason_against(self, name: bytes) -> str:
        """The rule that leaves out a file or a symlink; empty if it is sent."""
        verdict, reason = self.standing_of(name, is_directory=False)
        return "" if verdict is Verdict.IGNORED and self.tracks(name) else reason

    def tracks(self, name: bytes) -> bool:
        """Whether Git tracks an entry of the directory as a file or, if its name ends with `/`, as a submodule."""
        return self.tracked is not None and self.tracked.has(self.git.directory + name)

    def has_tracked(self) -> bool:
        """Whether Git tracks anything below the directory."""
        return self.tracked is not None and self.tracked.has_below(self.git.directory)

    def below(self, name: bytes, standing: Standing) -> Scope:
        """The rules within a subdirectory, without its own files."""
        return Scope(self.git.below(name), self.grey.below(name), self.tracked, self.ignores_case, standing)


class RuleReader:
    """Reads the rules of directories from the disk."""

    def __init__(self, evidence: Evidence, top: bytes) -> None:
        """Messages name files from `top`, the project."""
        self._evidence = evidence
        self._top = os.path.join(top, b"")

    def _with_file(self, layers: Layers, file: bytes, *, ignores_case: bool = False) -> Layers:
        if not (content := self._evidence.optional(file, MAX_RULES_BYTES)):
            return layers
        name = file.removeprefix(self._top).decode(errors="replace")
        return layers.with_file(ignore_file(name, content, ignores_case=ignores_case))

    def _begin(self, scope: Scope, top: bytes, repository: Repository | None) -> Scope:
        """Replace Git's rules with those at the top of a working tree."""
        excludes, ignores_case, hash_bytes = ConfigReader(self._evidence, repository).settings(top)
        git, tracked = Layers(), None
        if repository:
            tracked = Tracked(tracked_paths(self._evidence, repository.own, hash_bytes), ignores_case=ignores_case)
        for file in excludes:
            git = self._with_file(git, file, ignores_case=ignores_case)
        return Scope(git, scope.grey, tracked, ignores_case, scope.standing)

    def _with_own_files(
        self, scope: Scope, directory: bytes, names: Container[bytes] = (GIT_IGNORE, GREY_IGNORE)
    ) -> Scope:
        file = os.path.join(directory, GIT_IGNORE)
        # Git does not follow such a symlink.
        if GIT_IGNORE in names and scope.standing is SHOWN and self._evidence.probe(file) and not os.path.islink(file):
            scope = scope._replace(git=self._with_file(scope.git, file, ignores_case=scope.ignores_case))
        if GREY_IGNORE in names:
            # Unlike Git's, these rules mean the same on every machine.
            scope = scope._replace(grey=self._with_file(scope.grey, os.path.join(directory, GREY_IGNORE)))
        return scope

    def enter(self, scope: Scope, directory: bytes, names: Container[bytes]) -> Scope:
        """Add the rules of a subdirectory, which has at most these names.

        A repository there has its own rules, unless the outer one tracks files in it.
        """
        is_open = GIT in names and scope.standing is SHOWN and not scope.has_tracked()
        if is_open and (repository := repository_at(self._evidence, directory)):
            scope = self._begin(scope, directory, repository)
        return self._with_own_files(scope, directory, names)

    def open(self, directory: bytes) -> Scope:
        """The rules within a directory that the user has named, with those of the repository around it.

        If that repository ignores the whole directory and tracks nothing in it, Git has no files to show. The user
        means the files there, though, so only the rules about those count.
        """
        top, names = directory, list[bytes]()
        while not (repository := repository_at(self._evidence, top)) and top != b"/":
            top, name = os.path.split(top)
            names.insert(0, name)
        if not repository:
            top, names = directory, []
        scope, reason = self._with_own_files(self._begin(Scope(), top, repository), top), ""
        for name in names:
            top = os.path.join(top, name)
            reason = reason or Scope(scope.git).standing_of(name, is_directory=True).reason
            scope = self._with_own_files(scope.below(name, SHOWN), top)
        return scope._replace(standing=Standing(Verdict.IGNORED, reason)) if reason and scope.has_tracked() else scope

    def follow(self, at_link: Scope, target: bytes) -> Scope:
        """The rules within the target of a symlink that leaves the project.

        Git's rules are those of the place where the files are, and `.greyignore` sees them at the place of the link.
        """
        scope = self.open(target) if at_link.standing is SHOWN else at_link._replace(tracked=None)
        return scope._replace(grey=self._with_file(at_link.grey, os.path.join(target, GREY_IGNORE)))
