"""NumPy's arrays in the calls of joblib, whose own backend passes them as memory maps."""

from __future__ import annotations

import mmap
import operator
import sys
import warnings
from typing import TYPE_CHECKING, Any, NamedTuple

from grey.caller import level_of_caller
from grey.errors import PickleError
from grey.worker.formats import PROTOCOL, Reduced

if TYPE_CHECKING:
    from collections.abc import Callable

SHARED_HINT = "return the values from each call, and write them in your program"


def memory_map_of(array: Any) -> Any:
    """The `numpy.memmap` of which an array is a view, if any."""
    while (base := getattr(array, "base", None)) is not None:
        if isinstance(base, mmap.mmap):
            return array if isinstance(array, sys.modules["numpy"].memmap) else None
        array = base
    return None


def writes_to_file(value: Any) -> bool:
    """Whether the changes to an array go to a file."""
    return (whole := memory_map_of(value)) is not None and whole.mode != "c" and bool(value.flags.writeable)


_warned: set[str] = set()


def warn_of_map(subject: str, array: Any, variable: str | None) -> None:
    """Say once that the writes of a function to an array do not reach its file."""
    place = f" in `{variable}`" if variable else ""
    text = (
        f"{subject} carries a writable `numpy.memmap` of {memory_map_of(array).filename}{place}, and writes to its "
        f'copy are lost; open it with mode="r" to read it, or {SHARED_HINT}'
    )
    if text not in _warned:
        warnings.warn(text, stacklevel=level_of_caller())
        _warned.add(text)


class JoblibCalls(NamedTuple):
    """Calls with the options of their `Parallel`. A `Pickler` writes the calls alone, and their arrays by these."""

    calls: Callable[[], Any]
    max_nbytes: int | None
    mmap_mode: str | None

    def reduced_array(self, value: Any) -> Any:
        """The form in which an array is pickled. Writes that joblib would share between processes are refused."""
        numpy = sys.modules.get("numpy")
        if numpy is None or type(value) not in (numpy.ndarray, numpy.memmap):
            return NotImplemented
        if (whole := memory_map_of(value)) is not None:
            mode = whole.mode if value.flags.writeable else "r"
            subject = f"a call has a writable `numpy.memmap` of {whole.filename}, and its writes would be lost"
            advice = f'open it with mode="r" to read it, or {SHARED_HINT}'
        elif self.max_nbytes is not None and value.nbytes > self.max_nbytes and not value.dtype.hasobject:
            mode = self.mmap_mode
            subject = f"`mmap_mode` is {mode!r}, and calls on a cluster cannot share their writes to an array"
            advice = f'write mmap_mode="c", or {SHARED_HINT}'
        else:
            return NotImplemented
        if mode not in ("r", "readonly", "c", "copyonwrite", None):
            raise PickleError(subject, advice)
        # The pickle of a subclass would have a copy of the data.
        reduced = numpy.asarray(value).__reduce_ex__(PROTOCOL)
        if mode not in ("r", "readonly"):
            return reduced
        array = Reduced(reduced)
        return operator.itemgetter(0), ((array, Reduced((operator.methodcaller("setflags", write=False), (array,)))),)
