"""The calls that wait for a process."""

from __future__ import annotations

import itertools
import threading
import time
from collections import Counter, deque
from typing import TYPE_CHECKING

from grey.shipping.packed import Packed
from grey.worker.formats import MAX_BATCH_CALLS

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from grey.shipping.values import Value

    from .calls import Call, Function
    from .state import State

# A batch ends with the call that takes its arguments beyond this size.
MAX_BATCH_BYTES = 4 << 20
# The first calls, whose large values a new process may get as inputs. A task has at most 1,024 of those.
CALLS_AHEAD = 64
MAX_INPUT_VALUES = 512


def size_of(arguments: bytes | Packed) -> int:
    """The bytes that a process may need for the arguments of a call."""
    if isinstance(arguments, bytes):
        return len(arguments)
    parts = (*arguments.parts, *arguments.buffers, *arguments.targets())
    # Many calls have the same handle, so its large values do not count.
    sizes = (
        sum(len(one) for one in part.parts if isinstance(one, bytes)) for part in parts if isinstance(part, Packed)
    )
    return sum(sizes) + sum(len(one) if isinstance(one, bytes) else getattr(one, "size", 0) for one in parts)


class Queue:
    """Calls that the same processes can run. The state's lock guards all members."""

    def __init__(self, state: State, function: Function, results: Sequence[Value]) -> None:
        """`results` stay in the cluster, so each process needs them as inputs."""
        self.function = function
        """The function of its latest call."""
        self.results = results
        self.calls: deque[Call] = deque()
        self.arrived = threading.Condition(state.lock)
        self.since = 0.0
        """The time since which calls wait."""
        self.processes = 0
        """The processes that take its calls now."""

    def add(self, calls: Sequence[Call], *, is_first: bool = False) -> None:
        """Let calls wait, before all others if a process has given them back."""
        if not self.calls:
            self.since = time.monotonic()
        if is_first:
            self.calls.extendleft(reversed(calls))
        else:
            self.calls.extend(calls)
        self.function = calls[-1].function
        self.arrived.notify(len(calls))

    def take(self, most: int) -> list[Call]:
        """The next batch of a process: a chunk, or up to so many calls and no more than its part of those that wait.

        Its calls have the same files.
        """
        self.drop_ended()
        if not self.calls:
            return []
        chunk = self.calls[0].chunk
        snapshot = self.calls[0].function.snapshot
        most = MAX_BATCH_CALLS if chunk else min(most, MAX_BATCH_CALLS, -(-len(self.calls) // max(1, self.processes)))
        batch, size = list["Call"](), 0
        while self.calls and self.calls[0].chunk == chunk and size < MAX_BATCH_BYTES and len(batch) < most:
            if self.calls[0].function.snapshot is not snapshot:
                break
            if not (call := self.calls.popleft()).future.done():
                batch.append(call)
                size += size_of(call.arguments)
        return batch

    def take_all(self) -> list[Call]:
        """All calls that wait."""
        calls = list(self.calls)
        self.calls.clear()
        return calls

    def drop_ended(self) -> None:
        """Forget the first calls while they have ended, so that the queue is empty if all have."""
        while self.calls and self.calls[0].future.done():
            self.calls.popleft()

    def shared_values(self, always: Iterable[Value]) -> list[Value]:
        """The large values with which a new process starts: those that several of the next calls use."""
        ahead = itertools.islice(self.calls, CALLS_AHEAD)
        uses = Counter(value for call in ahead for value in set(call.values()))
        shared = (value for value, count in uses.items() if count > 1)
        return list(dict.fromkeys([*self.results, *always, *shared]))[:MAX_INPUT_VALUES]
