"""Finds modules whose file was edited after their import."""

from __future__ import annotations

import contextlib
import sys
import time
from pathlib import Path
from types import CodeType, FunctionType
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator
    from types import ModuleType


def started_at() -> float:
    """A time before the start of this program. `/proc` has it in hundredths of a second since the boot."""
    with contextlib.suppress(OSError, AttributeError):
        ticks = int(Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()[19])
        return time.time() - time.clock_gettime(time.CLOCK_BOOTTIME) + ticks / 100 - 1
    return 0.0


def codes_in(code: CodeType) -> Iterator[CodeType]:
    """The code of all functions and classes of a module."""
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from codes_in(constant)


def has_changed(module: ModuleType, path: Path) -> bool:
    """Whether a file is known to differ from the module that was imported from it.

    Python keeps no source. But the module's compiled file has the size and the time of that source, and its functions
    have their code.
    """
    status, loader = path.stat(), type(getattr(module, "__loader__", None)).__name__
    # Other loaders, such as that of pytest, change the code.
    if status.st_ctime < started_at() or loader != "SourceFileLoader":
        return False
    with contextlib.suppress(OSError), Path(getattr(module, "__cached__", None) or path.parent).open("rb") as compiled:
        _, flags, time_s, size = (int.from_bytes(compiled.read(4), "little") for _ in range(4))
        if not (sys.dont_write_bytecode or flags) and (time_s, size) != (int(status.st_mtime), status.st_size):
            return True
    try:
        present = set(codes_in(compile(path.read_bytes(), str(path), "exec", dont_inherit=True)))
    except (SyntaxError, ValueError):
        return True
    functions = [value for value in vars(module).values() if isinstance(value, FunctionType)]
    return any(one.__code__.co_filename == module.__file__ and one.__code__ not in present for one in functions)
