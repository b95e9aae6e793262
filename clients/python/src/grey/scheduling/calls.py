"""Functions, their calls, and the tasks that run them."""

from __future__ import annotations

import pickle
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from grey.futures.results import NO_OUTPUT, output_after
from grey.worker.formats import PROTOCOL, WITH_RESULTS, Outcome

from .packing import Packing

if TYPE_CHECKING:
    from collections.abc import Sequence

    from grey.client import Client
    from grey.futures.callbacks import Callbacks
    from grey.futures.future import Future
    from grey.futures.mapped import MappedCall
    from grey.options import Options

MAX_SMALL_RESULTS = 16


class Origin(Protocol):
    """The part of an `Executor` that its threads use. They keep it alive, so that the end of the program finds it."""

    client: Client
    callbacks: Callbacks
    labels: dict[str, str]

    def job_name(self, function: Function) -> str: ...


class Surroundings(NamedTuple):
    """What the tasks of a function see."""

    python: str
    members: dict[str, Any]
    variables: dict[str, str]
    partial: dict[str, dict[str, bytes]]
    """`Bundle.partial` at their creation. Calls use the uploaded copy of such a package only while it is current."""


@dataclass(eq=False)
class Function:
    """A pickled function with the members of its tasks."""

    name: str
    content: bytes
    request: dict[str, Any]
    digest: str
    options: Options
    packing: Packing = field(default_factory=Packing)
    surroundings: Surroundings | None = None
    """What its tasks see, after the archives are uploaded."""


@dataclass(eq=False)
class Call:
    """A call that has not ended."""

    future: Future[Any] | MappedCall
    function: Function
    arguments: bytes
    dependencies: list[Future[Any]]
    is_alone: bool = False
    """Whether the call gets its own task, because it has inputs of its own."""

    def add_small_results(self) -> None:
        """Put the results among the arguments beside them, if they are small. The call can then share a task."""
        results = [dependency.pickled for dependency in self.dependencies]
        if len(results) <= MAX_SMALL_RESULTS and None not in results:
            self.arguments = WITH_RESULTS + pickle.dumps(results, PROTOCOL) + self.arguments
            self.dependencies, self.is_alone = [], False


@dataclass(eq=False)
class Task:
    """Calls that run in one process."""

    function: Function
    calls: list[Call]
    is_packed: bool = False
    """Whether the packing of the function has decided its size."""
    job: str = ""
    seconds: float = 0.0
    is_asked: bool = False
    """Whether a request waits for its end."""
    sent_at: float = 0.0
    split_at: float = 0.0
    """The time of the next attempt to get results before its end."""
    is_split: bool = False
    """Whether only one call is left, because the others have ended or left the task."""

    @property
    def dependencies(self) -> list[Future[Any]]:
        """The calls whose results are inputs of the task. A call with such inputs has a task of its own."""
        return self.calls[0].dependencies if self.calls else []


def is_awaited(task: Task) -> bool:
    """Whether a call of a task has not ended."""
    return not all(call.future.done() for call in task.calls)


def is_cancelled(task: Task) -> bool:
    """Whether nobody waits for a task any more, because its last calls were cancelled."""
    return all(call.future.done() for call in task.calls) and has_cancelled_call(task)


def has_cancelled_call(task: Task) -> bool:
    """Whether a call of a task was cancelled."""
    return any(call.future.cancelled() for call in task.calls)


def number_of(task: str) -> int:
    """The number of a task such as `t42`."""
    return int(task.removeprefix("t"))


def divide_output(calls: Sequence[Call], outcomes: Sequence[Outcome]) -> None:
    """Set the output of a task's calls: the first one without an outcome has the rest, and later ones have none."""
    parts = [outcome.output for outcome in outcomes]
    parts.append(output_after(parts[-1] if parts else NO_OUTPUT))
    for number, call in enumerate(calls):
        # A later response may have ended the call already.
        if call.future.cancelled() or not call.future.done():
            call.future.output = parts[number] if number < len(parts) else NO_OUTPUT
