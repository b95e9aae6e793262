"""Finds the variables of the environment that the code of calls names, which stands for their command."""

from __future__ import annotations

import contextlib
import os
import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from .bundle import project_modules

if TYPE_CHECKING:
    from collections.abc import Iterator

    from .packed import Packed

MAX_FUNCTIONS = 1024
# The bytes with which `pickle` and `marshal` begin a string, if its length takes 1 byte, and if it takes 4.
SHORT_STRINGS = b"\x8czZ\xfa\xda"
LONG_STRINGS = b"XutaA\xf5\xf4\xe1\xc1"
# Their other instructions are letters, too, and form words of up to this length by chance.
MAX_CHANCE_LETTERS = 2


def sources() -> Iterator[bytes]:
    """The program's own code: its script or the cells of its notebook, and its modules."""
    main = sys.modules["__main__"]
    cells = getattr(main, "In", None) if "IPython" in sys.modules else sys.orig_argv[: 3 * (sys.argv[:1] == ["-c"])]
    yield from (str(text).encode(errors="replace") for text in cells or ())
    # The script of a tool such as pytest or Jupyter is no part of the program.
    script = getattr(main, "__file__", None) if getattr(main, "__spec__", None) is None else None
    for path in [*(path for _, path in project_modules()), *filter(None, [script])]:
        with contextlib.suppress(OSError):
            yield Path(path).read_bytes()


def has_word(text: bytes, word: bytes) -> bool:
    """Whether a text has a name as a whole word."""
    return word in text and bool(re.search(rb"(?<!\w)%b(?!\w)" % re.escape(word), text))


def is_in_pickle(pickled: bytes, word: bytes) -> bool:
    """Whether a name is a string of a pickle, or a word of one. Nothing but its length marks the end of a string."""
    if word not in pickled:
        return False
    length = len(word).to_bytes(4, "little")
    heads = [bytes([kind]) + length[:1] for kind in SHORT_STRINGS] + [bytes([kind]) + length for kind in LONG_STRINGS]
    if any(head + word in pickled for head in heads):
        return True
    if len(word) > MAX_CHANCE_LETTERS:
        return has_word(pickled, word)
    return bool(re.search(rb"\$\{?%b(?!\w)" % re.escape(word), pickled))


class Mentions:
    """The names that the functions of a series have mentioned so far. With all of them, they can share processes."""

    def __init__(self) -> None:
        self.names: set[str] = set()
        self._functions: set[bytes] = set()
        self._modules = 0

    def renewed(self) -> Mentions:
        """The same names, for an environment that may have further variables."""
        mentions = Mentions()
        mentions.names = self.names & os.environ.keys()
        return mentions

    def add(self, key: bytes, packed: Packed | None, *, is_declared: bool) -> bool:
        """Search a function. Returns whether it mentions further names.

        Declared work is refused for each one, so there only the function itself counts.
        """
        if key in self._functions:
            return False
        if len(self._functions) >= MAX_FUNCTIONS:
            self._functions.clear()
        self._functions.add(key)
        pickled = b" ".join(part for part in (packed.parts if packed else ()) if isinstance(part, bytes))
        code, found = b"", set()
        if not is_declared and self._modules != len(sys.modules):
            self._modules = len(sys.modules)
            code = b" ".join(sources())
        # Functions with data have another pickle each time, and decoding all names would take longer than their search.
        for name in getattr(os.environ, "_data", os.environ):
            word = name if isinstance(name, bytes) else name.encode(errors="replace")
            if is_in_pickle(pickled, word) or has_word(code, word):
                found.add(word.decode(errors="replace"))
        # A task gets it with the interpreter whose packages it names.
        found -= {*self.names, "PYTHONPATH"}
        self.names |= found
        return bool(found)
