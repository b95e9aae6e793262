"""Writes the bytecode of the modules below a prefix into another directory, under the same relative paths.

A layer never changes, so the bytecode is of the kind that Python does not check against its source (PEP 552).
"""

from __future__ import annotations

import gc
import marshal
import os
import struct
import sys
from collections.abc import Iterator
from importlib.util import MAGIC_NUMBER, cache_from_source, source_hash

# Tests are more than half of the code of pandas and SciPy. Python compiles these when something imports them.
SKIPPED = {"__pycache__", "tests", "idlelib", "lib2to3", "turtledemo", "pydoc_data"}
BY_TIME, UNCHECKED, BY_HASH = (MAGIC_NUMBER + struct.pack("<I", flags) for flags in (0, 1, 3))


def modules() -> Iterator[str]:
    for directory, below, names in os.walk("."):
        below[:] = sorted(set(below) - SKIPPED)
        yield from (os.path.join(directory, name) for name in sorted(names) if name.endswith(".py"))


def code_of(path: str, source: bytes) -> bytes:
    """The standard library and conda's packages come with bytecode, which only needs another header."""
    stamp = struct.pack("<II", int(os.stat(path).st_mtime) & 0xFFFFFFFF, len(source))
    if os.path.exists(cache_from_source(path)):
        with open(cache_from_source(path), "rb") as file:
            if file.read(16) in (BY_TIME + stamp, BY_HASH + source_hash(source)):
                return file.read()
    return marshal.dumps(compile(source, path, "exec", dont_inherit=True))


def main(prefix: str, target: str, share: str, shares: str) -> None:
    gc.disable()
    # The prefix must not become a place of imports.
    sys.path[:] = filter(None, sys.path)
    os.chdir(prefix)
    for path in list(modules())[int(share) :: int(shares)]:
        try:
            with open(path, "rb") as file:
                source = file.read()
            # The worker rewrites such a file.
            if os.fsencode(prefix) in source:
                continue
            code = code_of(path, source)
        except (OSError, SyntaxError, ValueError, RecursionError, MemoryError):
            # Packages have templates and code for other versions of Python.
            continue
        cached = os.path.join(target, cache_from_source(path))
        os.makedirs(os.path.dirname(cached), exist_ok=True)
        with open(cached, "wb") as output:
            output.write(UNCHECKED + source_hash(source) + code)


main(*sys.argv[1:])
