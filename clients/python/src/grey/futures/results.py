"""The results of calls: where they are stored, and how they are loaded."""

from __future__ import annotations

import threading
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from grey.errors import CallError, RemoteTraceback
from grey.shipping.pickling import load_result, read_index

if TYPE_CHECKING:
    from collections.abc import Callable

    from grey.types import FileStatus
    from grey.worker.formats import Outcome, Output

ALL_OUTPUT: Output = ((0, None), (0, None))
NO_OUTPUT: Output = ((0, 0), (0, 0))


class Place(NamedTuple):
    """Where the result of a call is stored."""

    task: str
    digest: str
    size_bytes: int
    position: int
    """The position of the call among those of its task."""
    value_bytes: int
    """The part of the file that is the call's value."""
    content: bytes | None = None
    """The pickled value itself, if its task has not ended yet."""

    @classmethod
    def of_file(cls, task: str, file: FileStatus, position: int) -> Place:
        """The place in the result file of an ended task."""
        return cls(task, file["digest"], file["size_bytes"], position, file["size_bytes"])

    @classmethod
    def of_value(cls, task: str, pickled: bytes) -> Place:
        """A value that no file of the cluster has yet."""
        return cls(task, "", len(pickled), 0, len(pickled), pickled)


@dataclass(eq=False)
class Stored:
    """A large value that stays in the cluster until somebody reads it."""

    download: Callable[[], bytes]
    lock: threading.Lock = field(default_factory=threading.Lock)
    values: list[Any] = field(default_factory=list)

    def value(self) -> object:
        """Download the value once."""
        with self.lock:
            if not self.values:
                content = memoryview(self.download())
                outcome = read_index(content)[0]
                self.values.append(load_result(content[outcome.begin : outcome.begin + outcome.size]))
            return self.values[0]


def load_outcome(
    name: str, outcome: Outcome, pickled: bytes | memoryview, task: str
) -> tuple[Any, BaseException | None]:
    """Load the value or the exception of the call of a function."""
    try:
        value = load_result(pickled)
    except Exception as error:  # noqa: BLE001 - objects raise anything when they are loaded
        what = "result" if outcome.is_value else "exception"
        # The traceback of an exception group ends with a frame.
        lines = (line.strip(" |+-") for line in reversed(outcome.traceback.splitlines()))
        last = next(filter(None, lines), "")
        wrong = CallError(f"the {what} of `{name}` cannot be loaded here: {last or error}", task)
        wrong.__cause__ = RemoteTraceback(outcome.traceback) if outcome.traceback else error
        return None, wrong
    if outcome.is_value:
        return value, None
    value.__cause__ = RemoteTraceback(outcome.traceback)
    return None, value


def output_after(earlier: Output) -> Output:
    """The output of a task's last call, which follows that of the call before it."""
    (_, out), (_, err) = earlier
    return (out or 0, None), (err or 0, None)
