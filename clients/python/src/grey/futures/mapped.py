"""The calls of `Executor.map`.

Nobody gets their futures. So they share a lock, and have no callbacks: both would take longer than a small call.
"""

from __future__ import annotations

import itertools
import threading
from collections import deque
from concurrent import futures
from typing import TYPE_CHECKING, Any, Protocol

from .results import NO_OUTPUT, Outcome, Output, Place, Stored, load_outcome

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from grey.shipping.values import Value


class Owner(Protocol):
    """The part of an `Executor` that the calls of `map` use."""

    def forget(self, future: MappedCall) -> None: ...


class Mapping:
    """One use of `map`."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.changed = threading.Condition(self.lock)
        self.ended = 0
        self.awaited: MappedCall | None = None
        """The call for which the program waits."""


class MappedCall:
    """The part of a `Future` that an executor uses."""

    __slots__ = (
        "_error",
        "_executor",
        "_is_cancelled",
        "_is_done",
        "_mapping",
        "_name",
        "_value",
        "output",
        "task",
    )

    def __init__(self, executor: Owner, name: str, mapping: Mapping) -> None:
        self._executor = executor
        self._name = name
        self._mapping = mapping
        self._is_done = False
        self._is_cancelled = False
        self._value: Any = None
        self._error: BaseException | None = None
        self.task: str | None = None
        self.output: Output = NO_OUTPUT

    def done(self) -> bool:
        """Whether the call has ended."""
        return self._is_done

    def cancelled(self) -> bool:
        """Whether the call was cancelled."""
        return self._is_cancelled

    def wait(self, timeout: float | None) -> bool:
        """Wait for the end of the call. Returns whether it has ended."""
        with self._mapping.changed:
            self._mapping.awaited = self
            return self._mapping.changed.wait_for(self.done, timeout)

    def result(self, timeout: float | None = None) -> Any:
        """Wait for the value of the call, and hand it over. A batch can hold the call for longer."""
        if not self._is_done and not self.wait(timeout):
            raise futures.TimeoutError
        if self._error is not None:
            raise self._error
        value, self._value = self._value, None
        return value.value() if isinstance(value, Stored) else value

    def cancel_here(self) -> bool:
        """Cancel the call alone. Returns whether this did it."""
        return self._end(None, futures.CancelledError(), is_cancelled=True)

    def accepted(self, task: str | None) -> None:
        """Set the task of the call, or none if it waits again."""
        self.task = task

    def settle(self, outcome: Outcome, content: bytes | Value, place: Place) -> None:
        """Set the value or exception of an ended call."""
        self._end(*load_outcome(self._name, outcome.traceback, content, place.task))

    def settle_stored(self, stored: Stored, _: Place) -> None:
        """Set a value that is loaded when its turn comes."""
        self._end(stored, None)

    def end(self, value: object = None, error: BaseException | None = None) -> None:
        """Set the end of the call, unless it was cancelled or has ended."""
        self._end(value, error)

    def _end(self, value: object, error: BaseException | None, *, is_cancelled: bool = False) -> bool:
        mapping = self._mapping
        with mapping.lock:
            if self._is_done:
                return False
            self._value, self._error, self._is_cancelled, self._is_done = value, error, is_cancelled, True
            mapping.ended += 1
            if mapping.awaited is self:
                mapping.changed.notify()
        self._executor.forget(self)
        return True


class Backlog(deque[MappedCall]):
    """The calls of a `map` whose results nobody has read: all of them, or as many chunks as its buffer holds."""

    def __init__(
        self,
        run: Callable[[Sequence[Iterable[Any]]], list[MappedCall]],
        iterables: Sequence[Iterable[Any]],
        chunksize: int,
        buffersize: int | None,
        *,
        progress: bool,
    ) -> None:
        """`run` submits a call for each item."""
        self._run, self._chunksize, self._refill_at = run, chunksize, -1
        if buffersize is None:
            super().__init__(run(iterables))
            return
        if not isinstance(buffersize, int):
            raise TypeError(f"`buffersize` is {buffersize!r}; write a whole number")
        if buffersize < 1:
            raise ValueError(f"`buffersize` is {buffersize}; write 1 or more, or leave it out")
        if progress:
            raise ValueError("`progress` needs the number of items, which is unknown with `buffersize`; leave one out")
        self._iterators, self._refill_at = [iter(one) for one in iterables], (buffersize - 1) * chunksize
        self._submit(buffersize * chunksize)

    def _submit(self, count: int) -> None:
        calls = self._run([itertools.islice(one, count) for one in self._iterators])
        self.extend(calls)
        if len(calls) < count:
            self._refill_at = -1

    def advance(self) -> None:
        """Forget the first call, and submit a further chunk if it has room."""
        self.popleft()
        if len(self) <= self._refill_at:
            self._submit(self._chunksize)
