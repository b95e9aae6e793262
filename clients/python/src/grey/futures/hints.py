"""Adds to the exception of a call what only the program knows."""

from __future__ import annotations

import linecache
import os
import re
from pathlib import Path
from typing import TYPE_CHECKING

from grey.shipping.places import Source, located

if TYPE_CHECKING:
    from collections.abc import Mapping

# A frame without its line of source.
BARE_FRAME = re.compile(r'^  File "(.+)", line ([0-9]+), in .*\n(?!    )', re.MULTILINE)


def with_sources(traceback: str) -> str:
    """A traceback with the lines of scripts and notebook cells, which workers do not have."""

    def completed(frame: re.Match[str]) -> str:
        line = linecache.getline(frame[1], int(frame[2])).strip()
        return f"{frame[0]}    {line}\n" if line else frame[0]

    return BARE_FRAME.sub(completed, traceback)


def with_places(text: str, sources: Mapping[str, Source] | None) -> str:
    """The output of a call as it would be without the cache."""
    return text if (found := located(text, sources)) == text else with_sources(found)


def hint_for(error: BaseException, traceback: str) -> str | None:
    """How a call gets the file or the variable that it has missed, if this program has it."""
    if isinstance(error, FileNotFoundError) and isinstance(error.filename, (str, os.PathLike)):
        path = Path(error.filename)
        if os.path.exists(path):  # noqa: PTH110 - the method raises errors, too
            inputs = [str(path)] if path.is_absolute() or len(path.parts) == 1 else {str(path): str(path)}
            way = f", and open `{path.name}`" if path.is_absolute() else ""
            return f"the call did not get this file; send it with grey.Options(inputs={inputs}){way}"
    if isinstance(error, OSError) and re.search("get source|source code not available", str(error)):
        return "a cached or remote call lacks the source of your script; move the function into a module"
    name = error.args[0] if type(error) is KeyError and error.args else None
    if isinstance(name, str) and name in os.environ and re.search(r'environ|<frozen os>|/os\.py"', traceback):
        return f"the call did not get this variable; pass it with grey.Options(env={{{name!r}: os.environ[{name!r}]}})"
    return None


def add_hint(error: BaseException, traceback: str) -> str:
    """Give an exception its hint as a note. Python 3.10 has no notes, so there the returned traceback has it."""
    if not (hint := hint_for(error, traceback)):
        return traceback
    if hasattr(error, "add_note"):
        error.add_note(f"hint: {hint}")
        return traceback
    return f"{traceback}hint: {hint}\n"
