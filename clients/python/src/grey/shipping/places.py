"""Takes file names and line numbers out of the code of cached calls, and puts them back into their tracebacks."""

from __future__ import annotations

import re
import sys
import zlib
from typing import TYPE_CHECKING, NamedTuple

from grey.worker.formats import DIRECTORY

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from types import CodeType

# The file name of a module's code begins with this in a cached call.
IN_ARCHIVE = f"{DIRECTORY}/calls.zip/"
# A line as tracebacks and warnings name it.
LINE = rf'(<cached [a-z]+ [0-9]+ [0-9a-f]{{8}}>|(?<!/){re.escape(IN_ARCHIVE)}[^":\n]+)(", line |:)([0-9]+)'
# The first byte of an entry in the location table of Python 3.11, without its length.
NO_COLUMNS, NO_LOCATION = 0xE8, 0xF8


class Source(NamedTuple):
    """The place of some code in this program."""

    file: str
    lines: tuple[int, ...] = ()
    """The lines for the numbers from 1 on, if the code has other numbers."""


def located(text: str, sources: Mapping[str, Source] | None) -> str:
    """The output of a call with the files and lines of this program."""

    def real(found: re.Match[str]) -> str:
        if not (source := (sources or {}).get(found[1])):
            return found[0]
        number = int(found[3])
        return f"{source.file}{found[2]}{source.lines[number - 1] if 0 < number <= len(source.lines) else number}"

    return re.sub(LINE, real, text) if sources else text


def without_place(code: CodeType, label: str) -> tuple[CodeType, Source]:
    """Code that is the same after comments and in any file: it counts only its own lines, and has no columns."""
    ranges = list(code.co_lines())
    lines = sorted({code.co_firstlineno, *(line for _, _, line in ranges if line is not None)})
    numbers = {line: number for number, line in enumerate(lines, 1)}
    first = previous = numbers[code.co_firstlineno]
    table, entry = bytearray(), location_entry if sys.version_info >= (3, 11) else line_entry
    for begin, end, line in ranges:
        for _ in range(begin, end, 2):
            table.extend(entry(None if line is None else numbers[line] - previous))
            previous = previous if line is None else numbers[line]
    # A function that another call has returned can have the same label.
    name = f"<cached {label} {zlib.crc32(code.co_name.encode() + code.co_code):08x}>"
    bare = code.replace(co_filename=name, co_firstlineno=first, co_linetable=bytes(table))
    return bare, Source(code.co_filename, tuple(lines))


def location_entry(step: int | None) -> Iterator[int]:
    """The bytes for one instruction that is so many lines further, from Python 3.11 on."""
    if step is None:
        yield NO_LOCATION
        return
    yield NO_COLUMNS
    rest = abs(step) << 1 | (step < 0)
    while rest >> 6:
        yield 64 | rest & 63
        rest >>= 6
    yield rest


def line_entry(step: int | None) -> Iterator[int]:
    """The same for Python 3.10: pairs of a length and a signed step."""
    while step is not None and (part := max(-127, min(127, step))) != step:
        yield from (0, part & 255)
        step -= part
    yield from (2, 128 if step is None else step & 255)
