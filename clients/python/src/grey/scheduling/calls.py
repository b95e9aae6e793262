"""Functions and their calls."""

from __future__ import annotations

import itertools
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from grey.futures.saving import Left
from grey.shipping.packed import Packed

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from grey.client import Client
    from grey.futures.callbacks import Callbacks
    from grey.futures.future import Future
    from grey.futures.mapped import MappedCall
    from grey.shipping.pickling import Finish
    from grey.shipping.places import Source
    from grey.shipping.snapshots import Series, Setup, Snapshot
    from grey.shipping.values import Value

MAX_NAME_BYTES = 128

_results = itertools.count(1)


class Origin(Protocol):
    """The part of an `Executor` that its threads use. They keep it alive, so that the end of the program finds it."""

    client: Client
    callbacks: Callbacks
    labels: dict[str, str]
    echo: bool
    is_in_block: bool

    def job_name(self, function: Function) -> str: ...
    def session_ended(self) -> None: ...


class Function(NamedTuple):
    """A pickled function, with the options and the files of its calls."""

    name: str
    packed: Packed
    key: bytes
    finish: Finish | None
    """Completes the pickles of its arguments."""
    initializer: Packed | None
    series: Series
    snapshot: Snapshot
    submitted_ns: int
    """The time of `snapshot`."""
    chunksize: int = 1

    @property
    def setup(self) -> Setup:
        """The same for functions whose calls can share a process."""
        return self.snapshot.setup

    def renewed(self) -> Function:
        """The function with the local files and the variables as they are now."""
        now_ns = time.time_ns()
        return self._replace(snapshot=self.series.take(self.key, self.packed), submitted_ns=now_ns)


@dataclass(eq=False, slots=True)
class Call:
    """A call that has not ended."""

    future: Future[Any] | MappedCall
    function: Function
    arguments: bytes | Packed
    chunk: int = 0
    """Calls with the same number, other than 0, share a copy of their function."""
    sources: Mapping[str, Source] | None = None
    """The places that the code in its task lacks."""
    failures: int = 0
    """The retries that it has used in processes."""

    @property
    def dependencies(self) -> list[Any]:
        """The futures among its arguments."""
        references = () if isinstance(self.arguments, bytes) else self.arguments.references
        return [one for one in references if not isinstance(one, Packed)]

    @property
    def pickles(self) -> list[Packed]:
        """Its parts that can have code."""
        return [
            one for one in (self.function.initializer, self.function.packed, self.arguments) if isinstance(one, Packed)
        ]

    def values(self) -> Iterator[Value]:
        """The large values of its function and its arguments."""
        yield from self.function.packed.values()
        if isinstance(self.arguments, Packed):
            yield from self.arguments.values()


def left_by(function: Function, task: str, source: bytes | Value | None = None) -> Left:
    """The files of a call in a task: those in a list, or else those in the task's result."""
    name = task if source is None else f"{task}-{next(_results)}"
    return Left(function.snapshot, function.submitted_ns, name, task if source is None else source)


def batch_of(
    calls: Sequence[Call], number_of: Callable[[Value], int]
) -> tuple[dict[bytes, object], list[tuple[bytes, int, object]]]:
    """The functions and the calls of a batch, as a runner gets them."""
    functions: dict[bytes, object] = {}
    sent: list[tuple[bytes, int, object]] = []
    for call in calls:
        function, arguments = call.function, call.arguments
        if function.key not in functions:
            numbers = [number_of(value) for value in function.packed.values()]
            functions[function.key] = function.name, function.packed.sent(number_of), numbers
        sent.append(
            (function.key, call.chunk, arguments if isinstance(arguments, bytes) else arguments.sent(number_of))
        )
    return functions, sent


def number_of_task(task: str) -> int:
    """The number of a task such as `t42`."""
    return int(task.removeprefix("t"))


def shortened(name: str) -> str:
    """A name as far as the cluster takes it."""
    return name.encode()[:MAX_NAME_BYTES].decode(errors="ignore")
