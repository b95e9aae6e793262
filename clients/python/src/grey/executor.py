"""An executor that runs Python functions as tasks."""

from __future__ import annotations

import atexit
import contextlib
import itertools
import logging
import os
import sys
import threading
import time
import uuid
import weakref
from collections import deque
from concurrent import futures
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn, ParamSpec, TypeVar, cast

from .client import Client
from .collector import without_collection
from .errors import GreyError, PickleError
from .futures.callbacks import Callbacks
from .futures.future import Future
from .futures.mapped import MappedCall, Mapping
from .options import Options, whole_number
from .scheduling.calls import Call, Function
from .scheduling.scheduler import Scheduler
from .scheduling.state import State
from .scheduling.tasks import TaskBuilder
from .shipping import pickling
from .shipping.bundle import MODULES, Bundle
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
FIRST_BLOCK = 2500
MAX_NAME_BYTES = 128
# Calls import this package from the archive of their task.
IS_IN_CALL = Path(__file__).parents[1].name == MODULES
NESTED_HINT = "return values, and submit calls with them from your program; futures can be arguments of other calls"


class Executor(futures.Executor):
    """A `concurrent.futures.Executor` on a cluster.

    `with Executor() as executor:` waits for all calls at the end of the block. Ctrl-C cancels them. Calls that have not
    ended when the program ends are cancelled.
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
    ) -> None:
        """Create an executor. The first call opens the connection, and starts a local cluster if necessary.

        `max_workers` is the most calls of this executor that run at once; by default the cluster decides. `options` are
        for functions without their own. `python` is the interpreter on the workers: by default this one if the cluster
        is on this machine, else `python3.X` of the same version. `modules` are sent although nothing has imported them.
        """
        if isinstance(client, int):
            wrong = f"the first argument is a `Client`, and not {client}; write `Executor(max_workers={client})`"
            raise TypeError(wrong)
        if isinstance(client, str):
            raise TypeError(f"the first argument is a `Client`, and no text; write `Executor(Client({client!r}))`")
        if isinstance(modules, str):
            raise TypeError(f"`modules` is a text; write a list: modules=[{modules!r}]")
        if options is not None and not isinstance(options, Options):
            raise TypeError(f"`options` is {options!r}; write `grey.Options(...)`")
        if max_workers is not None and whole_number("max_workers", max_workers) < 1:
            raise ValueError(f"`max_workers` is {max_workers}; write at least 1, or leave it out")
        self.client = client or Client()
        # All jobs of the executor have them.
        self.labels = {"client": "python", "executor": uuid.uuid4().hex[:12]}
        self._options = options or Options()
        self._name = name
        self._python, self._modules = os.fspath(python) if python else None, tuple(modules)
        # A task runs one call at a time.
        self._begin_in_process(State(max_tasks=max_workers or sys.maxsize))
        _executors.add(self)

    def _begin_in_process(self, state: State) -> None:
        """Start without calls and threads. A child of `fork` has none of its parent's threads."""
        self.callbacks = Callbacks()
        self._scheduler = Scheduler(self, state, TaskBuilder(self.client, self._python, Bundle(self._modules)))

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Run a call. Futures among the arguments stand for their results.

        Short calls of the same function share tasks if they are submitted together.
        """
        function = self._function(fn)
        arguments, dependencies = pickling.dump_arguments(function.name, args, kwargs, Future)
        call = Call(Future(self, function.name), function, arguments, dependencies, bool(dependencies))
        self._scheduler.accept([call])
        return cast("Future[T]", call.future)

    def map(
        self, fn: Callable[..., T], *iterables: Iterable[Any], timeout: float | None = None, chunksize: int = 1
    ) -> Iterator[T]:
        """Run `fn` for each item, and return the results in the order of the items.

        Short calls share tasks of about 200 ms. A `chunksize` above 1 sets their number of calls instead.
        """
        deadline = None if timeout is None else time.monotonic() + timeout
        mapping = Mapping()
        waiting = deque(self._run_each(fn, iterables, chunksize, lambda name: MappedCall(self, name, mapping)))

        def results() -> Iterator[T]:
            try:
                while waiting:
                    # A call that is not over at the deadline is cancelled with those after it.
                    value = waiting[0].result(None if deadline is None else deadline - time.monotonic())
                    waiting.popleft()
                    yield value
            finally:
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
        function = self._function(fn, chunksize if chunksize > 1 else None)
        # Each item is pickled before the next one is made, because a generator can reuse its object.
        items = zip(*iterables)  # noqa: B905 - as `map` does
        # A generator can run for long, and leave garbage.
        is_listed = all(type(one) in (list, tuple, range) for one in iterables)
        accepted: list[F] = []
        # A block has whole tasks, if the caller has chosen their size.
        size = max(1, FIRST_BLOCK // chunksize) * chunksize
        try:
            while True:
                calls = []
                with without_collection() if is_listed else contextlib.nullcontext():
                    for item in itertools.islice(items, size):
                        arguments, dependencies = pickling.dump_arguments(function.name, item, {}, Future)
                        future = new(function.name)
                        calls.append(Call(future, function, arguments, dependencies, bool(dependencies)))
                        accepted.append(future)
                if len(calls) < size:
                    if calls:
                        self._scheduler.accept(calls)
                    return accepted
                self._scheduler.accept_block(calls)
                size *= 2
        except BaseException:
            self.cancel(accepted)
            raise

    def _function(self, fn: Callable[..., Any], chunksize: int | None = None) -> Function:
        """The function as tasks get it."""
        if IS_IN_CALL:
            raise GreyError(NO_NESTED_CALLS, NESTED_HINT)
        name = getattr(fn, "__qualname__", None) or type(fn).__qualname__
        own = getattr(fn, "options", None)
        options = own if isinstance(own, Options) else self._options
        return self._scheduler.function(name, pickling.dump_function(fn, name), options, chunksize)

    def cancel(self, calls: Iterable[futures.Future[Any] | MappedCall]) -> int:
        """Cancel calls of this executor, also while they run. Returns how many had not ended."""
        return self._scheduler.cancel(calls)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:  # noqa: FBT001, FBT002
        """Accept no further calls. `cancel_futures` cancels those that have not started; running ones end as usual."""
        if cancel_futures:
            # Calls that wait within a running task show only when they leave it.
            self._scheduler.state.cancels_returned = True
        self._shut_down(wait=wait, cancels=lambda call: cancel_futures and not self.is_running(call))

    def abort(self, *, wait: bool = True) -> None:
        """Accept no further calls, and cancel all others, also while they run."""
        self._shut_down(wait=wait, cancels=lambda _: True)

    def _shut_down(self, *, wait: bool, cancels: Callable[[Future[Any] | MappedCall], bool]) -> None:
        self._scheduler.shut_down(cancels)
        # A callback would wait for its own future and thread.
        if wait and not self.callbacks.is_in_callback:
            self._scheduler.join()
            self.client.close()

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Wait for all calls, or cancel them after Ctrl-C."""
        if kind is not None and not issubclass(kind, Exception):
            self._abort_after_interrupt()
            return
        try:
            self.shutdown()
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
        return (self._name or function.name).encode()[:MAX_NAME_BYTES].decode(errors="ignore")

    def is_running(self, future: Future[Any] | MappedCall) -> bool:
        """Whether a call runs in a session, or its task runs."""
        return self._scheduler.is_running(future)

    def forget(self, future: Future[Any] | MappedCall) -> None:
        """Count a call that has ended."""
        self._scheduler.state.forget(future)

    def end_session(self, task: str) -> None:
        """Let a task end that holds a process ready."""
        self._scheduler.end_session(task)

    @property
    def room(self) -> int:
        """How many further processes `max_workers` allows."""
        return self._scheduler.room

    def session_ended(self) -> None:
        """Let a task take the place of a session."""
        self._scheduler.state.notify()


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


@atexit.register
def _cancel_open_calls() -> None:
    """Cancel calls whose results nobody can read any more."""
    for executor in list(_executors):
        _abort_quietly(executor, threading.Event())
