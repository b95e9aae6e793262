"""Calls with futures among their arguments: the wait for those, and the way of their results to the task."""

from __future__ import annotations

import functools
import itertools
import threading
from collections import deque
from typing import TYPE_CHECKING, NamedTuple, cast

from .errors import GreyError
from .worker import RESULT, read_index

if TYPE_CHECKING:
    from collections.abc import Callable

    from .client import Client
    from .futures import Call, Place

# A task has at most 1,024 inputs, and the program's modules are among them.
MAX_FILES = 512
# The most bytes of further files, which go through the program.
MAX_RELAYED_BYTES = 256 << 20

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


def _result_files(call: Call) -> list[Place]:
    """The files with the results that the program does not have pickled, the largest first."""
    places = (dependency.place for dependency in call.dependencies if dependency.pickled is None)
    stored = {place.digest: place for place in places if place and place.content is None}
    return sorted(stored.values(), key=lambda place: -place.size_bytes)


def _refusal(call: Call) -> GreyError | None:
    """The error of a call whose results are too many."""
    files = _result_files(call)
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
        dependency.add_done_callback(one_ended)


class EarlierResults(NamedTuple):
    """The results among the arguments of a call."""

    places: list[bytes | tuple[int, int]]
    """The value of `Calls.places`."""
    files: list[Place]
    """The result files that become inputs, each once."""


def earlier_results(call: Call, client: Client) -> EarlierResults:
    """Decide for each result whether it travels with the call or as an input of its task."""
    files = _result_files(call)
    files, others = files[:MAX_FILES], files[MAX_FILES:]
    numbers = {place.digest: number for number, place in enumerate(files)}
    contents = {place.digest: client.output(place.task, RESULT) for place in others}
    indexes = {digest: read_index(content) for digest, content in contents.items()}

    def way(place: Place) -> bytes | tuple[int, int]:
        if place.digest in numbers:
            return numbers[place.digest], place.position
        outcome = indexes[place.digest][place.position]
        return contents[place.digest][outcome.begin : outcome.begin + outcome.size]

    found = ((dependency.pickled, cast("Place", dependency.place)) for dependency in call.dependencies)
    return EarlierResults([small or place.content or way(place) for small, place in found], files)
