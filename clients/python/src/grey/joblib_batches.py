"""Runs a batch of joblib as few calls, so that each item has its own inputs and no files of another."""

from __future__ import annotations

import contextlib
import copy
import functools
import itertools
import threading
from concurrent import futures
from typing import TYPE_CHECKING, Any, NamedTuple

from .executor import Executor, name_of
from .shipping.arrays import JoblibCalls
from .worker.items import run_items

if TYPE_CHECKING:
    from collections.abc import Iterator

    from .scheduling.calls import Function

# The intended duration of a batch, and the most by which its size grows from one to the next.
BATCH_SECONDS = 0.1
BATCH_GROWTH = 32
MAX_BATCH_ITEMS = 4096


class Item(NamedTuple):
    """A result of `joblib.delayed`, and `run_items` with the files for it."""

    call: Any
    function: Function


def take_files_with_items(parallel: Any, executor: Executor) -> None:
    """Take the files of each item when its generator yields it. joblib reads further ones before it submits any."""
    if parallel is None or not executor._series_for(None).names_files:  # noqa: SLF001
        return
    function = executor._function(run_items)  # noqa: SLF001

    def dispatch_one_batch(calls: Iterator[Any]) -> Any:
        return type(parallel).dispatch_one_batch(parallel, (Item(call, function.renewed()) for call in calls))

    parallel.dispatch_one_batch = dispatch_one_batch


class BatchSize:
    """The size of the next batches. It follows the time of items in their process, which latency does not distort."""

    def __init__(self) -> None:
        self.items = 1

    def note(self, items: int, seconds: float) -> None:
        """Learn from a batch that has ended."""
        fitting = int(items * BATCH_SECONDS / max(seconds, 1e-6))
        self.items = max(1, min(fitting, max(self.items, BATCH_GROWTH * items), MAX_BATCH_ITEMS))


class Batch(futures.Future[list[Any]]):
    """The results of a batch. It is one call, unless its items write files or have different inputs."""

    def __init__(self, executor: Executor, batch: Any, mapping: tuple[int | None, str | None], size: BatchSize) -> None:
        """`mapping` has `max_nbytes` and `mmap_mode`."""
        super().__init__()
        self._executor, self._batch, self._mapping = executor, batch, mapping
        self._size = size
        self._lock = threading.Lock()
        self._values: dict[int, object] = {}
        self.calls: set[futures.Future[Any]] = set()
        """Those that have not ended."""

    def start(self) -> None:
        """Submit the items."""
        try:
            items, first = self._batch.items, 0
            if not isinstance(items[0], Item):
                self._submit(self._executor._function(run_items), first, items)  # noqa: SLF001
                return
            for _, group in itertools.groupby(items, key=lambda item: item.function.snapshot):
                equal = list(group)
                self._submit(equal[0].function, first, [item.call for item in equal])
                first += len(equal)
        except Exception as error:  # noqa: BLE001 - joblib also submits from callbacks, where it would be lost
            self._fail(error)

    def _submit(self, function: Function, first: int, items: list[Any]) -> None:
        if len(items) > 1 and (function.setup.needs_own_task or function.setup.retries):
            self._submit_each(function, first, items)
            return
        part, name = self._batch, name_of(items[0][0])
        if items is not part.items:
            part = copy.copy(part)
            part.items = items
        named = function._replace(name=name, key=function.key + name.encode())
        self.calls.add(call := self._executor._submit(named, [JoblibCalls(part, *self._mapping)]))  # noqa: SLF001
        call.add_done_callback(functools.partial(self._ended, function, first, items))
        if self.done():
            call.cancel()

    def _submit_each(self, function: Function, first: int, items: list[Any]) -> None:
        for number, item in enumerate(items, first):
            if not self.done():
                self._submit(function, number, [item])

    def _ended(self, function: Function, first: int, items: list[Any], call: futures.Future[Any]) -> None:
        self.calls.discard(call)
        try:
            values, seconds = call.result()
            if seconds:
                self._size.note(len(values), seconds)
            self._submit_each(function, first + len(values), items[len(values) :])
        except BaseException as error:  # noqa: BLE001 - the caller gets all of them
            self._fail(error)
            return
        with self._lock:
            self._values.update(enumerate(values, first))
            is_complete = len(self._values) == len(self._batch)
        if is_complete:
            with contextlib.suppress(futures.InvalidStateError):
                self.set_result([self._values[number] for number in range(len(self._values))])

    def _fail(self, error: BaseException) -> None:
        with contextlib.suppress(futures.InvalidStateError):
            self.set_exception(error)
        self._executor.cancel(list(self.calls))
