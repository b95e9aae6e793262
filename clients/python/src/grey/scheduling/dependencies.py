"""Calls with futures among their arguments: the wait for those, and the way of their results to the task."""

from __future__ import annotations

import functools
import itertools
import threading
from collections import Counter, deque
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from grey.errors import GreyError
from grey.shipping.pickling import read_index
from grey.worker.formats import RESULT, Outcome

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from grey.client import Client
    from grey.futures.future import Future
    from grey.futures.results import Place

    from .calls import Call

# A task has at most 1,024 inputs, and the program's modules are among them.
MAX_FILES = 512
# The most bytes of further files, which go through the program.
MAX_RELAYED_BYTES = 256 << 20
# A file of a shared task is an input if it is at most so many times as large as the values that the call uses.
MAX_WASTE = 4

_thread = threading.local()


def _in_turn(step: Callable[[], object]) -> None:
    """Run a step after the one that causes it. Nested steps of a long chain would exceed the recursion limit."""
    steps: deque[Callable[[], object]] = vars(_thread).setdefault("steps", deque())
    steps.append(step)
    if len(steps) > 1:
        return
    try:
        while steps:
            steps[0]()
            steps.popleft()
    finally:
        steps.clear()


def _result_files(dependencies: Sequence[Future[Any]]) -> list[Place]:
    """The result files that are worth being inputs of a call, the largest first."""
    stored, used = dict[str, "Place"](), Counter[str]()
    for dependency in dependencies:
        if (place := dependency.place) and place.content is None and dependency.pickled is None:
            stored[place.digest] = place
            used[place.digest] += place.value_bytes
    files = (place for place in stored.values() if place.size_bytes <= MAX_WASTE * used[place.digest])
    return sorted(files, key=lambda place: -place.size_bytes)


def _refusal(call: Call) -> GreyError | None:
    """The error of a call whose results are too many."""
    files = _result_files(call.dependencies)
    if sum(place.size_bytes for place in files[MAX_FILES:]) <= MAX_RELAYED_BYTES:
        return None
    return GreyError(
        f"`{call.function.name}` gets large results of {len(files)} tasks; the limit is those of {MAX_FILES} tasks, "
        f"and {MAX_RELAYED_BYTES >> 20} MiB of further ones",
        f"reduce in steps, with at most {MAX_FILES} futures in a call",
    )


def when_ready(call: Call, start: Callable[[], None]) -> None:
    """Start a call when the calls among its arguments have ended. Their errors and cancels end it, too."""
    lock, ended, count = threading.Lock(), itertools.count(1), len(call.dependencies)

    def one_ended(_: object) -> None:
        with lock:
            if next(ended) < count:
                return
        if any(dependency.cancelled() for dependency in call.dependencies):
            _in_turn(call.future.cancel_here)
            return
        errors = (dependency.exception() for dependency in call.dependencies)
        if error := next(filter(None, errors), None) or _refusal(call):
            _in_turn(functools.partial(call.future.end, error=error))
        else:
            call.add_small_results()
            start()

    for dependency in call.dependencies:
        dependency.add_inline_callback(one_ended)


class EarlierResults(NamedTuple):
    """The results among the arguments of a call."""

    places: list[bytes | tuple[int, int]]
    """The value of `Calls.places`."""
    files: list[Place]
    """The result files that become inputs, each once."""


def file_reader(client: Client) -> Callable[[str], tuple[bytes, list[Outcome]]]:
    """A function that returns the result file of a task with its index. Calls in a row often need the same one."""

    @functools.lru_cache(maxsize=2)
    def read(task: str) -> tuple[bytes, list[Outcome]]:
        content = client.output(task, RESULT)
        return content, read_index(content)

    return read


def earlier_results(
    dependencies: Sequence[Future[Any]], read: Callable[[str], tuple[bytes, list[Outcome]]]
) -> EarlierResults:
    """Decide for each result whether it travels with the call or as an input of its task."""
    files = _result_files(dependencies)[:MAX_FILES]
    numbers = {place.digest: number for number, place in enumerate(files)}

    def way(place: Place) -> bytes | tuple[int, int]:
        if place.digest in numbers:
            return numbers[place.digest], place.position
        content, index = read(place.task)
        outcome = index[place.position]
        return content[outcome.begin : outcome.begin + outcome.size]

    found = [(dependency.pickled, cast("Place", dependency.place)) for dependency in dependencies]
    by_task = sorted(enumerate(found), key=lambda one: one[1][1].task)
    ways = {number: small or place.content or way(place) for number, (small, place) in by_task}
    return EarlierResults([ways[number] for number in range(len(found))], files)
