"""Git's wildcards. They match bytes, and braces mean nothing. Matching takes at most the product of both lengths."""

from __future__ import annotations

import functools
import re
import string
from typing import TYPE_CHECKING, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Callable

# The bytes that one position takes; None for a star.
Step: TypeAlias = frozenset[int] | None

ANY_BYTE = frozenset(range(256))
SINGLE = [frozenset([byte]) for byte in range(256)]
LOWER = bytes(range(256)).lower()
SLASH, BACKSLASH = b"/\\"
CLASSES = {
    b"alnum": (string.ascii_letters + string.digits).encode(),
    b"alpha": string.ascii_letters.encode(),
    b"blank": b" \t",
    b"cntrl": bytes([*range(32), 127]),
    b"digit": string.digits.encode(),
    b"graph": bytes(range(33, 127)),
    b"lower": string.ascii_lowercase.encode(),
    b"print": bytes(range(32, 127)),
    b"punct": string.punctuation.encode(),
    b"space": b" \t\n\r",
    b"upper": string.ascii_uppercase.encode(),
    b"xdigit": string.hexdigits.encode(),
}
CLASS = re.compile(rb":([^]]*):]")


def read_set(text: bytes, place: int, *, ignores_case: bool) -> tuple[frozenset[int], int]:
    """The set behind a `[`, and the place after it. If case is ignored, it is asked about lower-case letters only.

    Raises `LookupError` if it is malformed.
    """
    is_negated = text[place] in b"!^"
    first = place = place + is_negated
    members: set[int] = set()
    # The member at which a range can begin.
    previous: int | None = None
    while text[place] != ord("]") or place == first:
        byte, place, several = text[place], place + 1, b""
        if byte == BACKSLASH:
            previous, place = text[place], place + 1
        elif byte == ord("-") and previous is not None and text[place] != ord("]"):
            place += text[place] == BACKSLASH
            several, previous, place = bytes(range(previous, text[place] + 1)), None, place + 1
        elif byte == ord("[") and (found := CLASS.match(text, place)):
            several, previous, place = CLASSES[found[1]], None, found.end()
        else:
            previous = byte
        members.update(several, several.lower() if ignores_case else b"", [] if previous is None else [previous])
    return ANY_BYTE - members if is_negated else frozenset(members), place + 1


def expression_of(step: frozenset[int]) -> bytes:
    """A regular expression for 1 byte."""
    if step is ANY_BYTE:
        return b"."
    return b"[%b]" % b"".join(b"\\x%02x" % byte for byte in sorted(step)) if step else b"(?!)"


class Name:
    """The piece of a pattern between 2 slashes."""

    def __init__(self, steps: list[Step]) -> None:
        self.steps = steps

    @functools.cached_property
    def matches(self) -> Callable[[bytes], object]:
        """Tells whether a name matches."""
        if all(step and len(step) == 1 for step in self.steps):
            return bytes(min(step) for step in self.steps if step).__eq__
        first, *others = b"".join(b"*" if step is None else expression_of(step) for step in self.steps).split(b"*")
        # A piece between 2 stars takes its first match for good, because a lookahead is never entered again. All that
        # an earlier star could take in addition, a later one can take as well.
        middle = (b"(?=(?P<n%d>.*?%b))(?P=n%d)" % (number, piece, number) for number, piece in enumerate(others[:-1]))
        return re.compile(b"".join([first, *middle, *(b".*" + last for last in others[-1:])]), re.DOTALL).fullmatch


class Glob:
    """A pattern for a whole path."""

    def __init__(self, parts: list[Name | None], *, ignores_case: bool) -> None:
        """None among the parts stands for any number of names, none included."""
        self._parts = parts
        self._ignores_case = ignores_case

    def may_end_with(self, byte: int) -> bool:
        """Whether a path with this last byte can match."""
        last = self._parts[-1]
        step = last.steps[-1] if last and last.steps else None
        return step is None or (LOWER[byte] if self._ignores_case else byte) in step

    def matches(self, path: bytes) -> bool:
        """Whether a path matches. After a mismatch, only the last `**` takes more names."""
        parts, names = self._parts, (path.lower() if self._ignores_case else path).split(b"/")
        part = name = 0
        after_star: tuple[int, int] | None = None
        while part < len(parts) or name < len(names):
            if part < len(parts) and parts[part] is None:
                part += 1
                after_star = part, name
            elif part < len(parts) and name < len(names) and (one := parts[part]) and one.matches(names[name]):
                part, name = part + 1, name + 1
            elif after_star and after_star[1] < len(names):
                part, name = after_star = after_star[0], after_star[1] + 1
            else:
                return False
        return True

    def may_match_below(self, directory: bytes) -> bool:
        """Whether a path below this directory can match. The directory's path is empty, or ends with `/`."""
        names = (directory.lower() if self._ignores_case else directory).split(b"/")[:-1]
        for part, name in zip(self._parts, names, strict=False):
            if part is None or not part.matches(name):
                return part is None
        return len(self._parts) > len(names)


def parts_of(text: bytes, *, ignores_case: bool) -> list[Name | None]:
    """Raises `LookupError` for a malformed pattern."""
    parts: list[Name | None] = []
    steps: list[Step] = []
    place = 0
    while place < len(text):
        byte, place = text[place], place + 1
        step: Step = SINGLE[LOWER[byte] if ignores_case else byte]
        if byte == BACKSLASH:
            step, place = SINGLE[text[place]], place + 1
        elif byte == ord("?"):
            step = ANY_BYTE
        elif byte == ord("["):
            step, place = read_set(text, place, ignores_case=ignores_case)
        elif byte == ord("*"):
            step, begin = None, place
            while text.startswith(b"*", place):
                place += 1
            if place > begin and not steps and (place == len(text) or text.startswith((b"/", b"\\/"), place)):
                parts.append(None)
                if text.startswith(b"/", place):
                    place += 1
                    continue
                # Otherwise it stands for at least 1 name, so `a/**` does not match `a`.
        if step is SINGLE[SLASH]:
            parts.append(Name(steps))
            steps = []
        else:
            steps.append(step)
    return [*parts, Name(steps)]


def glob_of(text: bytes, *, ignores_case: bool = False) -> Glob | None:
    """None for a pattern that matches nothing, such as one with an unclosed `[`."""
    try:
        return Glob(parts_of(text, ignores_case=ignores_case), ignores_case=ignores_case)
    except LookupError:
        return None
