"""Writes compiled code, for cached calls with the same bytes in every program."""

from __future__ import annotations

import marshal
from types import CodeType
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

# Later versions record which objects are interned or have several references, which depends on the whole program.
STABLE_VERSION = 2
# The type and the length of a set.
SET_HEAD_BYTES = 5


def constants_in(value: object) -> Iterator[object]:
    """A value and all constants in it."""
    yield value
    for part in value.co_consts if isinstance(value, CodeType) else value if isinstance(value, tuple) else ():
        yield from constants_in(part)


def marshalled(code: CodeType | tuple[CodeType, ...], *, is_stable: bool) -> bytes:
    """The bytes of code. The stable form is larger, and takes longer to load."""
    if not is_stable:
        return marshal.dumps(code)
    content = marshal.dumps(code, STABLE_VERSION)
    # Python 3.10 writes a set in the order of its hashes.
    for members in (one for one in constants_in(code) if isinstance(one, frozenset)):
        written = marshal.dumps(members, STABLE_VERSION)
        ordered = sorted(marshal.dumps(one, STABLE_VERSION) for one in members)
        content = content.replace(written, written[:SET_HEAD_BYTES] + b"".join(ordered))
    return content
