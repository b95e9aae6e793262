"""Writes the bytecode of batches of modules below a prefix into other directories, under the same relative paths.

A layer never changes, so the bytecode is of the kind that Python does not check against its source (PEP 552).
"""

from __future__ import annotations

import gc
import marshal
import os
import struct
import sys
from importlib.util import MAGIC_NUMBER, cache_from_source, source_hash

BY_TIME, UNCHECKED, BY_HASH = (MAGIC_NUMBER + struct.pack("<I", flags) for flags in (0, 1, 3))


def code_of(path: str, source: bytes) -> bytes:
    """The standard library and conda's packages come with bytecode, which only needs another header."""
    stamp = struct.pack("<II", int(os.stat(path).st_mtime) & 0xFFFFFFFF, len(source))
    if os.path.exists(cache_from_source(path)):
        with open(cache_from_source(path), "rb") as file:
            if file.read(16) in (BY_TIME + stamp, BY_HASH + source_hash(source)):
                return file.read()
    return marshal.dumps(compile(source, path, "exec", dont_inherit=True))


def compile_batch(prefix: str, batch: str) -> None:
    """The file has the target directory, and then the modules."""
    with open(batch, "rb") as file:
        target, *names = os.fsdecode(file.read()).split("\0")
    for name in names:
        path = "./" + name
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


def main(prefix: str, batches: str, first: str, end: str, step: str) -> None:
    gc.disable()
    # The prefix must not become a place of imports.
    sys.path[:] = filter(None, sys.path)
    os.chdir(prefix)
    for number in range(int(first), int(end), int(step)):
        if os.fork() == 0:
            compile_batch(prefix, os.path.join(batches, str(number)))
            os._exit(0)
        if os.wait()[1] != 0:
            sys.exit(1)


main(*sys.argv[1:])
