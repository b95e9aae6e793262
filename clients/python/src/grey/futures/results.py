"""The results of calls: where they are from, and how they are loaded."""

from __future__ import annotations

import threading
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

from grey.errors import CallError, RemoteTraceback
from grey.shipping.pickling import load_result

from .hints import add_hint, with_sources

if TYPE_CHECKING:
    from collections.abc import Sequence

    from grey.shipping.values import Value

    from .saving import Left

# The begin and the end of what a call wrote in its task's stdout and stderr.
Output: TypeAlias = tuple[tuple[int, int | None], tuple[int, int | None]]

ALL_OUTPUT: Output = ((0, None), (0, None))
NO_OUTPUT: Output = ((0, 0), (0, 0))


class Outcome(NamedTuple):
    """How a call has ended."""

    output: Output
    traceback: str
    """Empty if the call has returned."""


class Place(NamedTuple):
    """The task of a result, with the files that the call has kept."""

    task: str
    files: Sequence[Left] = ()
    """Those that wait for `save_files`."""


@dataclass(eq=False)
class Stored:
    """A large result, which is loaded when somebody reads it."""

    pickled: Value
    output: Output
    lock: threading.Lock = field(default_factory=threading.Lock)
    values: list[Any] = field(default_factory=list)

    def value(self) -> object:
        """Load the result once."""
        with self.lock:
            if not self.values:
                self.values.append(load_result(self.pickled))
            return self.values[0]


def load_outcome(name: str, traceback: str, pickled: bytes | Value, task: str) -> tuple[Any, BaseException | None]:
    """Load the value or the exception of the call of a function."""
    try:
        value = load_result(pickled)
    except BaseException as error:  # noqa: BLE001 - objects raise anything when they are loaded
        what = "exception" if traceback else "result"
        # The traceback of an exception group ends with a frame.
        lines = (line.strip(" |+-") for line in reversed(traceback.splitlines()))
        last = next(filter(None, lines), "")
        wrong = CallError(f"the {what} of `{name}` cannot be loaded here: {last or error}", task)
        wrong.__cause__ = RemoteTraceback(traceback) if traceback else error
        return None, wrong
    if not traceback:
        return value, None
    value.__cause__ = RemoteTraceback(add_hint(value, with_sources(traceback)))
    return None, value
