"""Functions and their calls."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from grey.shipping.packed import Packed

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from grey.client import Client
    from grey.futures.callbacks import Callbacks
    from grey.futures.future import Future
    from grey.futures.mapped import MappedCall
    from grey.inputs.snapshots import Snapshot
    from grey.options import Options
    from grey.shipping.bundle import BundleFile
    from grey.shipping.pickling import Finish
    from grey.shipping.places import Source
    from grey.shipping.values import Value

    from .environments import Environment

MAX_NAME_BYTES = 128


class Origin(Protocol):
    """The part of an `Executor` that its threads use. They keep it alive, so that the end of the program finds it."""

    client: Client
    callbacks: Callbacks
    labels: dict[str, str]
    echo: bool

    def job_name(self, function: Function) -> str: ...
    def session_ended(self) -> None: ...


class Surroundings(NamedTuple):
    """What the tasks of a function see."""

    python: str
    members: dict[str, Any]
    variables: dict[str, str]
    partial: dict[str, dict[str, bytes]]
    """`Bundle.partial` at their creation. Calls use the uploaded copy of such a package only while it is current."""


class Workplace(NamedTuple):
    """The modules and the surroundings with which a task starts."""

    files: list[BundleFile]
    surroundings: Surroundings


class Function(NamedTuple):
    """A pickled function with the options of its calls."""

    name: str
    packed: Packed
    key: bytes
    options: Options
    finish: Finish | None = None
    """Completes the pickles of its arguments."""
    initializer: Packed | None = None
    chunksize: int = 1
    files: Snapshot | None = None
    submitted_ns: int = 0
    """The time of `files`."""
    environment: Environment | None = None

    @property
    def place(self) -> object:
        """Equal for functions whose calls can share a process or a job."""
        return self.options.key, self.files, self.environment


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
