"""An executor that runs Python functions as tasks."""

from __future__ import annotations

import atexit
import contextlib
import functools
import inspect
import itertools
import logging
import math
import operator
import os
import sys
import threading
import time
import weakref
from concurrent import futures
from typing import TYPE_CHECKING, Any, NoReturn, ParamSpec, TypeVar, cast

from .caller import IS_IN_CALL
from .client import Client, random_key
from .collector import without_collection
from .errors import GreyError, PickleError
from .frames import warn
from .futures.callbacks import Callbacks
from .futures.future import Future
from .futures.mapped import Backlog, MappedCall, Mapping
from .futures.progress import REDRAW_SECONDS, Progress
from .options import Options, whole_number
from .scheduling.calls import Call, Function, shortened
from .scheduling.scheduler import Scheduler
from .scheduling.state import State
from .scheduling.tasks import TaskBuilder
from .shipping import pickling
from .shipping.bundle import Bundle
from .shipping.packed import Handle, Packed
from .shipping.packer import Packer, StablePacker, dump_shared
from .shipping.snapshots import Series
from .worker.formats import NO_NESTED_CALLS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

LOGGER = logging.getLogger("grey")

P = ParamSpec("P")
T = TypeVar("T")
F = TypeVar("F", "Future[Any]", MappedCall)

# How long a second Ctrl-C waits for the cluster to confirm the cancel.
LAST_CANCEL_SECONDS = 3.0
# The size of the first block of calls that `map` submits. Each further block is twice as large.
FIRST_BLOCK = 256
# The options of functions for which an executor remembers the files.
MAX_SERIES = 256
NESTED_HINT = "return values, and submit calls with them from your program; futures can be arguments of other calls"

_chunks = itertools.count(1)


class Executor(futures.Executor):
    """A `concurrent.futures.Executor` on a cluster.

    `with Executor() as executor:` waits for all calls at the end of the block. Ctrl-C cancels them. Calls that are
    unfinished when your program exits are cancelled, too. A call gets your project and your variables, and the files
    that it writes come back before its future is done.
    """

    def __init__(
        self,
        client: Client | None = None,
        *,
        max_workers: int | None = None,
        options: Options | None = None,
        name: str = "",
        python: str | os.PathLike[str] | None = None,
        modules: Sequence[str] = (),
        initializer: Callable[..., object] | None = None,
        initargs: Sequence[Any] = (),
        echo: bool | None = None,
    ) -> None:
        """Create an executor. The first call opens the connection, and starts a local cluster if necessary.

        - `max_workers` limits how many calls run at once. By default, only the cluster limits that.
        - `options` apply to every function. Those of `@grey.function` come on top of them.
        - `name` is the name of the executor's jobs. By default, they are named after their function.
        - `python` is the interpreter on the workers. The default is your own on a local cluster. On a remote one, it is
          that of the project's environment, or else `python3.X` of your version.
        - `modules` names modules to send even though your program has not imported them.
        - `initializer(*initargs)` runs in each process before its first call.
        - `echo` prints the output of calls in your program. It is on by default in notebooks.
        """
        if isinstance(client, int):
            wrong = f"the first argument must be a `Client`, not {client}; write `Executor(max_workers={client})`"
            raise TypeError(wrong)
        if isinstance(client, str):
            raise TypeError(f"the first argument is a string, not a `Client`; write `Executor(Client({client!r}))`")
        if isinstance(modules, str):
            raise TypeError(f"`modules` is a string; write a list: modules=[{modules!r}]")
        if options is not None and not isinstance(options, Options):
            raise TypeError(f"`options` is {options!r}; write `grey.Options(...)`")
        if max_workers is not None and whole_number("max_workers", max_workers) < 1:
            raise ValueError(f"max_workers must be greater than 0, and is {max_workers}; leave it out for no limit")
        if initializer is not None and not callable(initializer):
            raise TypeError(f"`initializer` is {initializer!r}; write a function")
        self.client = client or Client()
        self.echo = "ipykernel" in sys.modules if echo is None else echo
        # All jobs of the executor have them. The web page shows those of one function as one row.
        self.labels = {"client": "python", **dict.fromkeys(("executor", "group"), random_key()[:12])}
        self._packer = Packer(initializer, initargs)
        self._limit = max_workers
        self._options = options or Options()
        if self._options.cache:
            self._packer.stable_initializer(keeps_place=False)
        self._name = name
        self._latest_key = b""
        self.is_in_block = False
        self._python, self._modules = os.fspath(python) if python else None, tuple(modules)
        # A task runs one call at a time.
        self._begin_in_process(State(max_workers or sys.maxsize))
        _executors.add(self)

    def _begin_in_process(self, state: State) -> None:
        """Start without calls and threads. A child of `fork` has none of its parent's threads."""
        self.callbacks = Callbacks()
        self._builder = TaskBuilder(self.client, self._python, Bundle(self._modules))
        self._scheduler = Scheduler(self, state, self._builder)
        self._series: dict[str, Series] = {}

    @property
    def _max_workers(self) -> int:
        """How many calls can run at once. Dask asks each executor by this name."""
        return self._limit or self._scheduler.size(self._series_for(None).take().setup)

    def _series_for(self, own: Options | None) -> Series:
        """The snapshots for functions with these options of their own."""
        key = own.key if own and own.given else ""
        if (series := self._series.get(key)) is None:
            if len(self._series) >= MAX_SERIES:
                self._series.clear()
            layers = [self._options, own] if own else [self._options]
            series = self._series.setdefault(key, Series(self.client.transport, layers, self._builder.interpreter))
        return series

    def put(self, value: T) -> Handle[T]:
        """Pickle a large value once, as it is now, and return a handle that you can pass to calls in its place."""
        dump = dump_shared if self._options.cache else pickling.dump_value
        return Handle(dump(value, f"the `{type(value).__qualname__}`"), type(value).__qualname__)

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Run `fn(*args, **kwargs)` on the cluster. Futures and handles in the arguments arrive as their values."""
        function = self._function(fn)
        arguments = pickling.dump_arguments(function.name, args, kwargs, Future, function.finish)
        call = Call(Future(self, function.name), function, arguments)
        self._scheduler.accept([call])
        return cast("Future[T]", call.future)

    def _submit(self, function: Function, args: Sequence[Any]) -> Future[Any]:
        """Run a call of a function that has its files already."""
        arguments = pickling.dump_arguments(function.name, args, {}, Future, function.finish)
        self._scheduler.accept([Call(future := Future[Any](self, function.name), function, arguments)])
        return future

    def map(
        self,
        fn: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
        progress: bool = False,
    ) -> Iterator[T]:
        """Run `fn` for each item, and return the results in the order of the items.

        A chunk runs in one process, with one copy of `fn`. `progress` shows on stderr how many calls have finished.
        `buffersize` limits how many chunks are submitted ahead of the results that you have read.
        """
        deadline = None if timeout is None else time.monotonic() + timeout
        mapping = Mapping()
        run = functools.partial(
            self._run_each, fn, chunksize=chunksize, new=lambda name: MappedCall(self, name, mapping)
        )
        waiting = Backlog(run, iterables, max(1, whole_number("chunksize", chunksize)), buffersize, progress=progress)
        line = Progress(name_of(fn), len(waiting)) if progress else None

        def results() -> Iterator[T]:
            try:
                while waiting:
                    while line and not waiting[0].wait(REDRAW_SECONDS) and time.monotonic() < (deadline or math.inf):
                        line.show(mapping.ended)
                    if line:
                        line.show(mapping.ended)
                    # A call that is not over at the deadline is cancelled with those after it.
                    value = [waiting[0].result(None if deadline is None else deadline - time.monotonic())]
                    waiting.advance()
                    # This frame must not keep a large result.
                    yield value.pop()
            finally:
                if line:
                    line.show(mapping.ended, is_last=True)
                self.cancel(waiting)

        return results()

    def map_futures(self, fn: Callable[..., T], *iterables: Iterable[Any], chunksize: int = 1) -> list[Future[T]]:
        """Like `map`, but return a future for each item, for `as_completed`, logs and proofs."""
        return self._run_each(fn, iterables, chunksize, lambda name: Future[T](self, name))

    def _run_each(
        self, fn: Callable[..., Any], iterables: Sequence[Iterable[Any]], chunksize: int, new: Callable[[str], F]
    ) -> list[F]:
        """Run `fn` for each item. The first calls run while this pickles the others."""
        chunksize = max(1, whole_number("chunksize", chunksize))
        function = self._function(fn)._replace(chunksize=chunksize)
        # Each item is pickled before the next one is made, because a generator can reuse its object. It can also run
        # for long, and leave garbage.
        is_listed = all(type(one) in (list, tuple, range, itertools.repeat) for one in iterables)
        pickled = self._pickled(function, zip(*iterables), is_listed=is_listed)  # noqa: B905 - as `map` does
        accepted: list[F] = []
        size, chunk = max(1, FIRST_BLOCK // chunksize) * chunksize, 0
        try:
            while True:
                calls = []
                with without_collection() if is_listed else contextlib.nullcontext():
                    for number, arguments in enumerate(itertools.islice(pickled, size)):
                        # A generator can also write a file for each item.
                        if not is_listed:
                            function = function.renewed()
                        chunk = next(_chunks) if chunksize > 1 and number % chunksize == 0 else chunk
                        accepted.append(future := new(function.name))
                        calls.append(Call(future, function, arguments, chunk))
                for _, equal in itertools.groupby(calls, key=operator.attrgetter("function.snapshot.setup")):
                    self._scheduler.accept(list(equal))
                if len(calls) < size:
                    return accepted
                size *= 2
        except BaseException:
            self.cancel(accepted)
            raise

    def _pickled(
        self, function: Function, items: Iterable[tuple[Any, ...]], *, is_listed: bool
    ) -> Iterator[bytes | Packed]:
        """The arguments of each call. No code of the program runs between the items of lists, so none can change."""
        large: Sequence[Any] = ()
        handles: dict[int, Handle[Any]] = {}
        for item in items:
            given: Sequence[Any] = item
            if large:
                repeated = {id(one): one for one, earlier in zip(item, large, strict=True) if one is earlier}
                repeated = {key: one for key, one in repeated.items() if is_self_contained(one)}
                handles = {key: handles.get(key) or self.put(one) for key, one in repeated.items()}
                given = [handles.get(id(one), one) for one in item]
            arguments = pickling.dump_arguments(function.name, given, {}, Future, function.finish)
            # A handle would make the cache key of a call depend on the item before it.
            if is_listed and isinstance(arguments, Packed) and not function.setup.is_cached:
                large = item if handles or arguments.buffers or len(arguments.parts) > 1 else ()
            yield arguments

    def _function(self, fn: Callable[..., Any]) -> Function:
        """The function as tasks get it."""
        if IS_IN_CALL:
            raise GreyError(NO_NESTED_CALLS, NESTED_HINT)
        name, own = name_of(fn), getattr(fn, "options", None)
        self._scheduler.check_open()
        series = self._series_for(own if isinstance(own, Options) else None)
        while True:
            is_cached = series.is_cached
            packer = StablePacker(self._packer) if is_cached else self._packer
            packed, key = pickling.dump_function(fn, name, packer.finish, is_cached=is_cached)
            # The test takes a tenth of a submission, and most have the function of the one before.
            if key != self._latest_key and (inspect.isgeneratorfunction(fn) or inspect.isasyncgenfunction(fn)):
                raise PickleError(f"`{name}` yields, and a generator cannot be pickled", "return a list of its values")
            self._latest_key = key
            now_ns = time.time_ns()
            snapshot = series.take(key, packed)
            # Only the snapshot tells whether the defaults of the project turn the cache on.
            if snapshot.setup.is_cached == is_cached:
                return Function(name, packed, key, packer.finish, packer.initializer, series, snapshot, now_ns)

    def cancel(self, calls: Iterable[futures.Future[Any] | MappedCall]) -> int:
        """Cancel calls of this executor, even if they are running. Returns how many were cancelled."""
        return self._scheduler.cancel(calls)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:  # noqa: FBT001, FBT002
        """Accept no further calls. `cancel_futures` cancels those that have not started; running ones continue.

        Raises `ConflictError` if files that calls have written conflict with each other, or with changes of yours.
        """
        self._scheduler.shut_down(cancels_waiting=cancel_futures, cancels_running=False)
        self._join(wait=wait)
        if wait and (error := self._scheduler.returns.take_error()):
            raise error

    def abort(self, *, wait: bool = True) -> None:
        """Accept no further calls, and cancel all unfinished ones, even if they are running."""
        self._scheduler.shut_down(cancels_waiting=True, cancels_running=True)
        self._join(wait=wait)

    def _join(self, *, wait: bool) -> None:
        # A callback would wait for its own future and thread.
        if wait and not self.callbacks.is_in_callback:
            self._scheduler.join()

    def __enter__(self) -> Executor:
        self.is_in_block = True
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Wait for all calls, or cancel them after Ctrl-C."""
        if kind is not None and not issubclass(kind, Exception):
            self._abort_after_interrupt()
            if error := self._scheduler.returns.take_error():
                warn(str(error))
            return
        try:
            self.shutdown()
        except GreyError as late:
            if kind is None:
                raise
            # It must not hide the exception of the block.
            warn(str(late))
        except KeyboardInterrupt:
            self._abort_after_interrupt()
            raise

    def _abort_after_interrupt(self) -> None:
        """Cancel all calls. A second Ctrl-C ends the wait for the cluster."""
        try:
            self.abort()
        except KeyboardInterrupt:
            # The cluster may hang, so the last try has a deadline, and the end of the program makes no other.
            _executors.discard(self)
            confirmed = threading.Event()
            last_try = threading.Thread(target=_abort_quietly, args=(self, confirmed), daemon=True)
            last_try.start()
            last_try.join(LAST_CANCEL_SECONDS)
            if not confirmed.is_set():
                LOGGER.warning("the cluster has not confirmed the cancel; `grey job list` shows the jobs that continue")
            raise

    def __reduce__(self) -> NoReturn:
        """Refuse to travel with a function that uses the executor."""
        raise PickleError(f"a function or an argument uses an executor, and {NO_NESTED_CALLS}", NESTED_HINT)

    def job_name(self, function: Function) -> str:
        """The name of jobs with calls of a function."""
        return shortened(self._name or function.name)

    def is_running(self, future: Future[Any] | MappedCall) -> bool:
        """Whether a call runs."""
        return self._scheduler.is_running(future)

    def forget(self, future: Future[Any] | MappedCall) -> None:
        """Count a call that has ended."""
        self._scheduler.state.forget(future)

    def awaited_task(self, future: Future[Any]) -> str | None:
        """The task that has not started, and for which a call waits."""
        return self._scheduler.awaited_task(future)

    def end_session(self, task: str) -> None:
        """Let the process in a task exit after its current call."""
        self._scheduler.retire(task)

    @property
    def room(self) -> int:
        """How many further processes `max_workers` allows."""
        return self._scheduler.state.room

    def session_ended(self) -> None:
        """Count the end of a process."""
        self._scheduler.task_ended()


def name_of(fn: Callable[..., Any]) -> str:
    """The name of a function, or of the one in a `partial`."""
    while isinstance(fn, functools.partial):
        fn = fn.func
    return getattr(fn, "__qualname__", None) or type(fn).__qualname__


def is_self_contained(value: object) -> bool:
    """Whether an argument is an array, a frame or bytes. Other arguments cannot refer to parts of those."""
    return isinstance(value, (bytes, str)) or (hasattr(value, "__array__") and hasattr(value, "shape"))


_executors: weakref.WeakSet[Executor] = weakref.WeakSet()


def _after_fork() -> None:
    """Leave the parent's calls to the parent. The end of the child would cancel them."""
    for executor in _executors:
        executor._begin_in_process(executor._scheduler.state.without_calls())  # noqa: SLF001


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


def _abort_quietly(executor: Executor, confirmed: threading.Event) -> None:
    with contextlib.suppress(GreyError):
        executor.abort(wait=False)
        confirmed.set()
        executor._scheduler.let_processes_end(LAST_CANCEL_SECONDS)  # noqa: SLF001


@atexit.register
def _cancel_open_calls() -> None:
    """Cancel calls whose results nobody can read any more."""
    for executor in list(_executors):
        _abort_quietly(executor, threading.Event())
