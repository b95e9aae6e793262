"""Ignore files, as Git reads them."""

from __future__ import annotations

import codecs
from typing import NamedTuple

from .wildcards import Glob, glob_of

MAX_RULES_BYTES = 4 << 20


class Rule(NamedTuple):
    """A line of an ignore file."""

    source: str
    """Its text and its place, for messages."""
    glob: Glob
    includes: bool
    """Whether it begins with `!`."""
    is_for_directories: bool
    is_anchored: bool
    """Whether it matches paths from its file's directory. Otherwise it matches names at any depth."""


def text_of_rules(content: bytes) -> bytes:
    """An ignore file without its byte order mark.

    PowerShell's `echo` writes UTF-16. Git cannot read that, but its author wants those files to stay at home.
    """
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return content[: len(content) & ~1].decode("utf-16", "replace").encode()
    return content.removeprefix(codecs.BOM_UTF8)


def trimmed(line: bytes) -> bytes:
    """A line without the spaces at its end, unless a backslash protects them."""
    bare = line.rstrip(b" ")
    return line[: len(bare) + (len(bare) - len(bare.rstrip(b"\\"))) % 2]


def rule_of(line: bytes, place: str, *, ignores_case: bool) -> Rule | None:
    """None for a comment, and for a line that matches nothing."""
    text = trimmed(line.removesuffix(b"\r"))
    pattern = text.removeprefix(b"!").removesuffix(b"/")
    if text[:1] in (b"", b"#") or not (glob := glob_of(pattern.removeprefix(b"/"), ignores_case=ignores_case)):
        return None
    source = f"`{text.decode(errors='replace')}` in {place}"
    return Rule(source, glob, text.startswith(b"!"), text.endswith(b"/"), b"/" in pattern)


def ignore_file(name: str, content: bytes, *, ignores_case: bool) -> IgnoreFile:
    """The rules in a file. `name` is for messages."""
    lines = enumerate(text_of_rules(content).split(b"\n"), 1)
    rules = [rule_of(line, f"{name}:{number}", ignores_case=ignores_case) for number, line in lines]
    return IgnoreFile([rule for rule in reversed(rules) if rule])


class IgnoreFile:
    """Rules of a file, the strongest first."""

    def __init__(self, rules: list[Rule]) -> None:
        self.rules = rules
        self._candidates: dict[tuple[int, bool], list[Rule]] = {}

    def below(self, directory: bytes) -> IgnoreFile:
        """Those that can match anything below a directory, by its path from that of the file."""
        rules = [rule for rule in self.rules if not rule.is_anchored or rule.glob.may_match_below(directory)]
        return self if len(rules) == len(self.rules) else IgnoreFile(rules)

    def candidates(self, name: bytes, *, is_directory: bool) -> list[Rule]:
        """The rules that can match. Most patterns end with a fixed byte, and most names with another one."""
        key = name[-1], is_directory
        if key not in self._candidates:
            fitting = (rule for rule in self.rules if is_directory or not rule.is_for_directories)
            self._candidates[key] = [rule for rule in fitting if rule.glob.may_end_with(name[-1])]
        return self._candidates[key]


class Layers(NamedTuple):
    """The ignore files that apply in one directory."""

    directory: bytes = b""
    """Its path from the outermost one. It is empty, or ends with `/`."""
    files: tuple[tuple[int, IgnoreFile], ...] = ()
    """Each file with the length of the path of its own directory, the strongest first."""

    def with_file(self, file: IgnoreFile) -> Layers:
        """Add a file whose patterns begin at this directory."""
        return Layers(self.directory, ((len(self.directory), file), *self.files))

    def below(self, name: bytes) -> Layers:
        """The layers of a subdirectory, without its own file."""
        directory = self.directory + name + b"/"
        return Layers(directory, tuple((start, file.below(directory[start:])) for start, file in self.files))

    def rule_for(self, name: bytes, *, is_directory: bool) -> Rule | None:
        """The rule that decides about an entry of the directory."""
        for start, file in self.files:
            path = self.directory[start:] + name
            for rule in file.candidates(name, is_directory=is_directory):
                if rule.glob.matches(path if rule.is_anchored else name):
                    return rule
        return None

    def may_include(self) -> bool:
        """Whether a rule with `!` can match anything below the directory."""
        return any(rule.includes for _, file in self.files for rule in file.rules)
