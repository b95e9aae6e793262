"""Git's configuration files, with those that they include."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, NamedTuple

from grey.files.switches import is_true

from .git_repository import Repository, line_of
from .git_syntax import Setting, settings_in
from .wildcards import glob_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from grey.files.evidence import Evidence

MAX_CONFIG_BYTES = 16 << 20
# Git's own limit for the depth of includes.
MAX_DEPTH = 10
# Files that include each other several times would otherwise be read millions of times.
MAX_FILES = 1000


class Settings(NamedTuple):
    """The settings that decide about files, beside `.gitignore`."""

    excludes: list[bytes]
    """Ignore files. A later one takes precedence."""
    ignores_case: bool
    hash_bytes: int


def matches(pattern: bytes, path: bytes, *, ignores_case: bool = False) -> bool:
    """Whether the pattern of a condition matches. One that ends with `/` takes everything below."""
    glob = glob_of(pattern + b"**" * pattern.endswith(b"/"), ignores_case=ignores_case)
    return glob is not None and glob.matches(path)


class ConfigReader:
    """Reads the settings of a repository or, without one, those of the user."""

    def __init__(self, evidence: Evidence, repository: Repository | None) -> None:
        self._evidence = evidence
        self._repository = repository
        self._home = evidence.variable("HOME")
        shared = evidence.variable("XDG_CONFIG_HOME") or (self._home and os.path.join(self._home, b".config"))
        self._user_directory = shared and os.path.join(shared, b"git")
        self._parsed: dict[bytes, list[Setting]] = {}
        self._urls: list[bytes] = []
        self._files = 0

    def settings(self, top: bytes) -> Settings:
        """The settings for the working tree at `top`."""
        repository, files = self._repository, list(self._user_files())
        own: dict[bytes, bytes] = {}
        if repository:
            files.append(os.path.join(repository.common, b"config"))
            own = dict(self._parse(files[-1]))
            if is_true(own.get(b"extensions.worktreeconfig")):
                files.append(os.path.join(repository.own, b"config.worktree"))
        # An include can depend on the URL of a remote that a later file names.
        self._urls = [url for key, url in self._all(files) if key.startswith(b"remote.") and key.endswith(b".url")]
        config = dict([*self._all(files), *self._of_variables()])
        if (named := config.get(b"core.excludesfile")) is not None:
            excludes = [os.path.join(top, path)] if (path := self._expanded(named)) else []
        else:
            excludes = [os.path.join(self._user_directory, b"ignore")] if self._user_directory else []
        excludes += [os.path.join(repository.common, b"info/exclude")] if repository else []
        hash_bytes = 32 if own.get(b"extensions.objectformat") == b"sha256" else 20
        return Settings(excludes, is_true(config.get(b"core.ignorecase")), hash_bytes)

    def _user_files(self) -> Iterator[bytes]:
        variable = self._evidence.variable
        if not is_true(variable("GIT_CONFIG_NOSYSTEM")):
            yield b"/etc/gitconfig" if (system := variable("GIT_CONFIG_SYSTEM")) is None else system
        if (named := variable("GIT_CONFIG_GLOBAL")) is not None:
            yield named
            return
        if self._user_directory:
            yield os.path.join(self._user_directory, b"config")
        if self._home:
            yield os.path.join(self._home, b".gitconfig")

    def _of_variables(self) -> Iterator[Setting]:
        count = self._evidence.variable("GIT_CONFIG_COUNT") or b""
        for number in range(int(count) if count.isdigit() else 0):
            key, value = (self._evidence.variable(f"GIT_CONFIG_{part}_{number}") for part in ("KEY", "VALUE"))
            if key is None or value is None:
                return
            yield key.lower(), value

    def _expanded(self, path: bytes) -> bytes | None:
        """A path that may begin with `~/`."""
        if not path.startswith(b"~/"):
            return path
        return os.path.join(self._home, path[2:]) if self._home else None

    def _parse(self, file: bytes) -> list[Setting]:
        if file not in self._parsed:
            try:
                self._parsed[file] = settings_in(self._evidence.optional(file, MAX_CONFIG_BYTES) or b"")
            except PermissionError:  # Git also skips these, as after `sudo` with another user's home directory.
                self._parsed[file] = []
        return self._parsed[file]

    def _all(self, files: list[bytes]) -> list[Setting]:
        self._files = 0
        return [setting for file in files for setting in self._with_includes(file, 0)]

    def _with_includes(self, file: bytes, depth: int) -> Iterator[Setting]:
        self._files += 1
        for key, value in self._parse(file):
            is_conditional = key.startswith(b"includeif.") and key.endswith(b".path")
            condition = key.removeprefix(b"includeif.").removesuffix(b".path")
            includes = key == b"include.path" or (is_conditional and self._holds(condition, file))
            if includes and (path := self._expanded(value)) and depth < MAX_DEPTH and self._files < MAX_FILES:
                yield from self._with_includes(os.path.join(os.path.dirname(file), path), depth + 1)
            else:
                yield key, value

    def _holds(self, condition: bytes, file: bytes) -> bool:
        kind, _, pattern = condition.partition(b":")
        if kind == b"hasconfig" and pattern.startswith(b"remote.*.url:"):
            glob = glob_of(pattern.partition(b":")[2])
            return glob is not None and any(map(glob.matches, self._urls))
        if not self._repository:
            return False
        if kind == b"onbranch":
            head = line_of(self._evidence, os.path.join(self._repository.own, b"HEAD"))
            return head.startswith(b"ref: refs/heads/") and matches(pattern, head.removeprefix(b"ref: refs/heads/"))
        if kind not in (b"gitdir", b"gitdir/i"):
            return False
        if pattern.startswith(b"~/"):
            if not self._home:
                return False
            pattern = os.path.realpath(self._home) + pattern[1:]
        elif pattern.startswith(b"./"):
            pattern = os.path.dirname(os.path.realpath(file)) + pattern[1:]
        elif not pattern.startswith(b"/"):
            pattern = b"**/" + pattern
        return matches(pattern, self._repository.own, ignores_case=kind == b"gitdir/i")
