"""An executor that runs Python functions as tasks."""

from __future__ import annotations

import atexit
import contextlib
import functools
import gc
import itertools
import logging
import os
import re
import sys
import threading
import time
import uuid
import weakref
from collections import OrderedDict, deque
from concurrent import futures
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn, ParamSpec, TypeVar, cast

from .client import Client, small_content
from .errors import CallError, GreyError, PickleError
from .futures.callbacks import Callbacks
from .futures.future import Call, Function, Future, Place, Stored, divide_output
from .futures.mapped import MappedCall, Mapping
from .options import Options, whole_number
from .scheduling.dependencies import when_ready
from .scheduling.packing import Packing
from .scheduling.running import RunningTasks
from .scheduling.sessions import MAX_SINGLE_CALLS, MAX_WAIT_SECONDS, Sessions
from .scheduling.submission import Submitter, is_awaited, smaller_size
from .scheduling.tasks import MAX_JOB_TASKS, Task, TaskBuilder, job_size, ranges
from .shipping import pickling
from .shipping.bundle import LAUNCHER, MODULES, Bundle
from .worker.main import CANNOT_START, CONTINUES, HOLD, INLINE, NO_NESTED_CALLS, PEEK, RESULT, SPLIT, TIMED_OUT

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from .types import EndedTask, FileStatus, JobCreated, TaskRequest

LOGGER = logging.getLogger("grey")

P = ParamSpec("P")
T = TypeVar("T")
F = TypeVar("F", "Future[Any]", MappedCall)

# The longest poll for ended tasks, in seconds.
POLL_SECONDS = 0.5
# While the durations of calls are unknown, the executor decides more often whether to send more.
UNKNOWN_POLL_SECONDS = 0.25
MAX_POLL_TASKS = 10_000
# Polls at the same time. A poll does not include tasks that are sent later, so that these need another one.
POLLS = 3
# The pause between polls, per task: with many tasks, one response has the ends of several.
PAUSE_SECONDS = 5e-6
# A task with several calls that takes longer than this returns the results so far, and the calls that wait.
SPLIT_SECONDS = 1.0
MAX_SPLITS = 4
# A value of this size stays in the cluster until somebody reads it.
STORED_BYTES = 1 << 20
# How long a job waits for further calls, while they keep coming in each interval.
GATHER_SECONDS = 0.5
GATHER_INTERVAL = 0.003
# The executor logs why its oldest task waits if it has waited this long.
LOG_WAIT_SECONDS = 10.0
# How long a second Ctrl-C waits for the cluster to confirm the cancel.
LAST_CANCEL_SECONDS = 3.0
# The size of the first block of calls that `map` submits. Each further block is twice as large.
FIRST_BLOCK = 2500
SUBMIT_SECONDS = 0.02
MAX_NAME_BYTES = 128
TAIL_BYTES = 2000
# Calls import this package from the archive of their task.
IS_IN_CALL = Path(__file__).parents[1].name == MODULES
NESTED_HINT = "return values, and submit calls with them from your program; futures can be arguments of other calls"
# Functions whose durations an executor remembers.
MAX_FUNCTIONS = 64
NO_PYTHON = frozenset({"command_not_found", "command_not_executable"})
# These tasks would fail again.
FINAL_OUTCOMES = NO_PYTHON | {"input_refused"}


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
        self._max_tasks = max_workers or sys.maxsize
        self._is_shut = False
        self._cancels_returned = False
        self._begin_in_process()
        _executors.add(self)

    def _begin_in_process(self) -> None:
        """Start without calls and threads. A child of `fork` has none of its parent's threads."""
        self._builder = TaskBuilder(self.client, self._python, Bundle(self._modules))
        lock = threading.RLock()
        self._changed = threading.Condition(lock)
        # Only polls wait for it, so that they do not wake up for each call.
        self._sent = threading.Condition(lock)
        self._functions: OrderedDict[tuple[str, str], Function] = OrderedDict()
        # Calls whose tasks are decided.
        self._alone: deque[list[Call]] = deque()
        self._waiting: dict[Function, deque[Call]] = {}
        self._tasks: dict[int, Task] = {}
        # The jobs of cancelled tasks, until the cluster knows of the cancel.
        self._dropped: dict[int, str] = {}
        self._sending = 0
        self._running = RunningTasks(self.client, self._first_task)
        self._open: set[Future[Any] | MappedCall] = set()
        self._ended_calls = 0
        self._submissions = 0
        self._next_check = 0.0
        self._next_wait_check = 0.0
        self._logged_reason = ""
        self._threads: list[threading.Thread] = []
        self._transfers = futures.ThreadPoolExecutor(4, "grey-transfer")
        self._submitter = Submitter(self._builder, self._transfers)
        self.callbacks = Callbacks()
        self._sessions = Sessions(self, self._session_key, self._session_request, self._run_alone)

    # Calls

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Run a call. Futures among the arguments stand for their results.

        Short calls of the same function share tasks if they are submitted together.
        """
        function = self._function(fn)
        arguments, dependencies = pickling.dump_arguments(function.name, args, kwargs, Future)
        call = Call(Future(self, function.name), function, arguments, dependencies, bool(dependencies))
        self._accept([call])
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
                before = self._submissions
                if calls:
                    self._accept(calls)
                if len(calls) < size:
                    return accepted
                size *= 2
                # Python changes threads every 5 ms, so that the submission would take longer than all of this.
                with self._changed:
                    self._changed.wait_for(lambda: self._submissions != before, SUBMIT_SECONDS)  # noqa: B023
        except BaseException:
            self.cancel(accepted)
            raise

    def cancel(self, calls: Iterable[futures.Future[Any] | MappedCall]) -> int:
        """Cancel calls of this executor, also while they run. Returns how many had not ended."""
        cancelled = [call for call in calls if isinstance(call, (Future, MappedCall)) and call.cancel_here()]
        with self._changed:
            for number in {number_of(call.task) for call in cancelled if call.task} & self._tasks.keys():
                self._drop_if_cancelled(number)
        self._end_cancelled()
        return len(cancelled)

    def _drop_if_cancelled(self, number: int) -> None:
        """Stop watching a task that nobody waits for. The caller has the lock."""
        if is_cancelled(task := self._tasks[number]):
            self._dropped[number] = task.job
            self._left(self._tasks.pop(number))
        elif has_cancelled_call(task):
            # Other calls of the task have not ended. If the cancelled one runs, they leave it.
            task.split_at = 0.0

    def _end_cancelled(self) -> None:
        """End the sessions and the dropped tasks of cancelled calls. After Ctrl-C, the next use does the rest."""
        self._sessions.end_cancelled()
        with self._changed:
            dropped = dict(self._dropped)
            live_jobs = {task.job for task in self._tasks.values()}
        try:
            for job in set(dropped.values()) - live_jobs:
                self.client.cancel_job(job)
            for number, job in dropped.items():
                # Another thread can cancel the task or its whole job in the meantime.
                if job in live_jobs and number in self._dropped:
                    self.client.cancel_task(f"t{number}")
                    self._forget_dropped([number])
        except GreyError:
            # Only this caller gets the error.
            self._forget_dropped(dropped)
            raise
        self._forget_dropped(dropped)

    def _forget_dropped(self, numbers: Iterable[int]) -> None:
        with self._changed:
            for number in numbers:
                self._dropped.pop(number, None)

    def _finish_cancels(self) -> None:
        """End the tasks of all cancelled calls, also those that a `cancel` leaves if Ctrl-C interrupts it."""
        with self._changed:
            for call in list(self._open):
                if call.cancelled():
                    self.forget(call)
            for number in list(self._tasks):
                self._drop_if_cancelled(number)
        self._end_cancelled()

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:  # noqa: FBT001, FBT002
        """Accept no further calls. `cancel_futures` cancels those that have not started; running ones end as usual."""
        # Calls that wait within a running task show only when they leave it.
        self._cancels_returned = self._cancels_returned or cancel_futures
        self._shut_down(wait=wait, cancels=lambda call: cancel_futures and not self.is_running(call))

    def abort(self, *, wait: bool = True) -> None:
        """Accept no further calls, and cancel all others, also while they run."""
        self._shut_down(wait=wait, cancels=lambda _: True)

    def _shut_down(self, *, wait: bool, cancels: Callable[[Future[Any] | MappedCall], bool]) -> None:
        with self._changed:
            self._is_shut = True
            self._changed.notify_all()
            self._sent.notify_all()
            waiting = list(self._open)
        self._sessions.retire()
        cancelled = [call for call in waiting if cancels(call)]
        for call in cancelled:
            call.cancel_here()
        self._finish_cancels()
        # A callback would wait for its own future and thread.
        if wait and not self.callbacks.is_in_callback:
            with self._changed:
                while self._open:
                    self._changed.wait()
            self._sessions.retire()
            self._sessions.join()
            self.callbacks.join()
            for thread in self._threads:
                thread.join()
            self._transfers.shutdown()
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

    def is_running(self, future: Future[Any] | MappedCall) -> bool:
        """Whether a call runs in a session, or its task runs."""
        if future.is_from_session:
            return True
        number = number_of(future.task or "t0")
        with self._changed:
            task = self._tasks.get(number)
            # The other calls of a split task wait for another one.
            if task is None or (task.is_split and task.calls[-1].future is not future):
                return False
        return number in self._running

    @property
    def room(self) -> int:
        """How many further processes `max_workers` allows."""
        return self._max_tasks - len(self._tasks) - self._sending - len(self._sessions)

    def session_ended(self) -> None:
        """Let a task take the place of a session."""
        with self._changed:
            self._changed.notify_all()

    def _first_task(self) -> int:
        with self._changed:
            return min(self._tasks, default=0)

    def _function(self, fn: Callable[..., Any], chunksize: int | None = None) -> Function:
        """The function as tasks get it. The executor remembers how long its calls took."""
        if IS_IN_CALL:
            raise GreyError(NO_NESTED_CALLS, NESTED_HINT)
        name = getattr(fn, "__qualname__", None) or type(fn).__qualname__
        own = getattr(fn, "options", None)
        options = own if isinstance(own, Options) else self._options
        pickled = pickling.dump_function(fn, name)
        # A retry repeats a whole task.
        fixed = 1 if options.retries else chunksize
        key = pickled.digest, options.key
        with self._changed:
            function = None if fixed else self._functions.get(key)
            if function is None:
                function = Function(name, pickled.content, options.members, pickled.digest, options, Packing(fixed))
                if fixed:
                    return function
                self._functions[key] = function
                if len(self._functions) > MAX_FUNCTIONS:
                    self._functions.popitem(last=False)
            self._functions.move_to_end(key)
            return function

    def _accept(self, calls: list[Call]) -> None:
        with self._changed:
            if self._is_shut:
                raise RuntimeError("cannot schedule new futures after shutdown")
            if not self._threads:
                for target in (self._dispatch, *[self._watch] * POLLS):
                    self._threads.append(threading.Thread(target=target, name=f"grey{target.__name__}", daemon=True))
                    self._threads[-1].start()
            is_single = len(calls) == 1 and len(self._open) < MAX_SINGLE_CALLS and not calls[0].dependencies
            self._open.update(call.future for call in calls)
            if not is_single or not self._sessions.take(calls[0], self._ended_calls):
                self._queue([call for call in calls if not call.dependencies])
            elif self._sessions.is_busy:
                self._sent.notify()
        for call in calls:
            if call.dependencies:
                when_ready(call, functools.partial(self._queue_dependent, call))

    def _queue_dependent(self, call: Call) -> None:
        """Start a call whose arguments are complete. The calls of a chain come singly, like those of a loop."""
        with self._changed:
            is_single = not (call.dependencies or self._waiting or self._sessions.is_busy)
            if not is_single or not self._sessions.take(call, self._ended_calls):
                self._queue([call])
            elif self._sessions.is_busy:
                self._sent.notify()

    def forget(self, future: Future[Any] | MappedCall) -> None:
        """Count a call that has ended."""
        self._open.discard(future)
        self._ended_calls += 1
        if self._is_shut and not self._open:
            with self._changed:
                self._changed.notify_all()
                self._sent.notify_all()

    def _queue(self, calls: Iterable[Call]) -> None:
        """Let calls wait for their tasks."""
        with self._changed:
            for call in calls:
                if call.is_alone:
                    self._alone.append([call])
                else:
                    self._waiting.setdefault(call.function, deque()).append(call)
            if self._alone or any(function.packing.has_room for function in self._waiting):
                self._changed.notify_all()

    # Submission

    def _dispatch(self) -> None:
        try:
            self._send_tasks()
        except Exception as error:  # noqa: BLE001 - no other thread would end the calls
            self._is_shut = True
            for call in list(self._open):
                call.end(error=error)

    def _send_tasks(self) -> None:
        while tasks := self._next_tasks():
            if sum(len(task.calls) for task in tasks) > MAX_SINGLE_CALLS:
                # Calls do not come singly any more, and processes that wait would keep workers from these tasks.
                self._sessions.retire()
            for request, equal in itertools.groupby(tasks, key=lambda task: task.function.request):
                while batch := list(itertools.islice(equal, job_size(request))):
                    self._submit(batch)
            self._gather()

    def _gather(self) -> None:
        """Let the program submit further calls: a few large jobs take less time than many small ones."""
        before, count, deadline = 0, self._count(), time.monotonic() + GATHER_SECONDS
        while before < count < MAX_JOB_TASKS and time.monotonic() < deadline:
            time.sleep(GATHER_INTERVAL)
            before, count = count, self._count()

    def _count(self) -> int:
        with self._changed:
            return len(self._alone) + sum(map(len, self._waiting.values()))

    def _next_tasks(self) -> list[Task]:
        """Wait for calls, and pack them into tasks. Returns nothing at the end."""
        with self._changed:
            while True:
                self._sending, has_dropped = 0, False
                room, tasks = self.room, list[Task]()
                while self._alone and len(tasks) < room:
                    if alone := [call for call in self._alone.popleft() if not call.future.done()]:
                        tasks.append(Task(alone[0].function, alone))
                for function, waiting in list(self._waiting.items()):
                    for size in function.packing.take(len(waiting), room - len(tasks)):
                        calls = [waiting.popleft() for _ in range(size)]
                        if waited_for := [call for call in calls if not call.future.done()]:
                            tasks.append(Task(function, waited_for, is_packed=True))
                        else:
                            has_dropped = True
                            function.packing.ended()
                    if not waiting:
                        del self._waiting[function]
                if tasks or (self._is_shut and not self._open):
                    self._sending = len(tasks)
                    return tasks
                if room <= 0 and (self._alone or self._waiting):
                    # Processes that wait for single calls count, too.
                    self._sessions.retire()
                # Cancelled calls have left room for others.
                if not has_dropped:
                    self._changed.wait()

    def _submit(self, tasks: list[Task]) -> None:
        """Submit tasks as one job, or as several if the tenant's quota allows no job of this size."""
        name, size = self.job_name(tasks[0].function), len(tasks)
        while tasks:
            part = tasks[:size]
            try:
                created = self._submitter.submit(part, name, self.labels)
            except Exception as error:  # noqa: BLE001 - the callers get all of them
                if smaller := smaller_size(error, len(part)):
                    size = smaller
                    continue
                # The refusal of a part whose calls were cancelled says nothing about the others.
                if any(map(is_awaited, part)):
                    self._fail(tasks, error)
                    return
                self._fail(part, error)
            else:
                self._submitted(part, created)
            rest, tasks = tasks[size:], []
            for task in rest:
                if is_awaited(task):
                    tasks.append(task)
                else:
                    self._left(task)

    def _submitted(self, tasks: list[Task], created: JobCreated) -> None:
        first, now = number_of(created["first_task"]), time.monotonic()
        with self._changed:
            for number, task in enumerate(tasks, first):
                task.job, task.sent_at, task.split_at = created["job"], now, now + SPLIT_SECONDS
                self._tasks[number] = task
                for call in task.calls:
                    call.future.accepted(f"t{number}")
            self._submissions += 1
            self._changed.notify_all()
            cancelled = [number for number, task in enumerate(tasks, first) if is_cancelled(task)]
            for number in cancelled:
                self._drop_if_cancelled(number)
            self._sent.notify()
        if cancelled:
            with contextlib.suppress(GreyError):
                self._end_cancelled()

    def job_name(self, function: Function) -> str:
        """The name of jobs with calls of a function."""
        return (self._name or function.name).encode()[:MAX_NAME_BYTES].decode(errors="ignore")

    def _session_key(self, function: Function) -> str:
        """Functions share a session if they have the same options, and modules that have not changed since."""
        return function.options.key + "".join(file.digest for file in self._builder.bundle.files())

    def _session_request(self, function: Function) -> TaskRequest:
        """The task of a session, after its content was uploaded."""
        call = Call(Future(self, function.name), function, b"", [])
        request = self._submitter.requests([Task(function, [call])])[0]
        files = {file.path for file in self._builder.bundle.files()}
        request["command"] = [*request["command"][:-1], HOLD]
        # No program would connect to a further attempt.
        request["retries"] = {"failure": 0, "infrastructure": 0}
        request["inputs"] = [one for one in request["inputs"] if one["path"] in files]
        for variable in INLINE.values():
            request["env"].pop(variable, None)
        return request

    def _run_alone(self, call: Call) -> None:
        """Run a call in a task of its own."""
        call.future.is_from_session = False
        with self._changed:
            self._alone.append([call])
            self._changed.notify_all()

    def end_session(self, task: str) -> None:
        """Let a task end that holds a process ready."""
        self._sessions.retire(task)

    # Results

    def _watch(self) -> None:
        """Ask which tasks have ended, until the end."""
        while asked := self._next_asked():
            with self._changed:
                is_unknown = any(not function.packing.is_known for function in self._waiting)
            # With more tasks than one request may name, each request names others.
            wait = UNKNOWN_POLL_SECONDS if is_unknown or len(asked) == MAX_POLL_TASKS else POLL_SECONDS
            poll = functools.partial(self.client.ended_tasks, ranges(asked), wait=wait, with_content=True)
            try:
                response = self._submitter.patiently(poll)
            except Exception as error:  # noqa: BLE001 - the callers get all of them
                with self._changed:
                    tasks = [self._tasks.pop(number) for number in asked if number in self._tasks]
                self._fail(tasks, error)
                continue
            with self._changed:
                ended = [(self._tasks.pop(number_of(entry["id"]), None), entry) for entry in response["ended"]]
                for number in asked:
                    if number in self._tasks:
                        self._tasks[number].is_asked = False
            for task, entry in ended:
                if task is None:  # It was cancelled.
                    continue
                try:
                    self._ended(task, entry)
                except Exception as error:  # noqa: BLE001 - the callers get all of them
                    self._fail([task], error)
            self._check()
            if response["others"]:
                time.sleep(PAUSE_SECONDS * response["others"])

    def _next_asked(self) -> list[int]:
        """Wait for tasks that no other poll asks for. Returns nothing at the end."""
        with self._changed:
            while True:
                others = (number for number, task in self._tasks.items() if not task.is_asked)
                if asked := sorted(itertools.islice(others, MAX_POLL_TASKS)):
                    for number in asked:
                        # The next poll begins with other tasks.
                        task = self._tasks.pop(number)
                        task.is_asked = True
                        self._tasks[number] = task
                    return asked
                if self._is_shut and not self._open:
                    return []
                if not self._sent.wait(MAX_WAIT_SECONDS if self._sessions.is_busy else None):
                    self._sessions.rescue()

    def _check(self) -> None:
        """Look after tasks that have not ended, from time to time."""
        now = time.monotonic()
        with self._changed:
            if now < self._next_check:
                return
            unknown = {function for function in self._waiting if not function.packing.is_known}
            self._next_check = now + (UNKNOWN_POLL_SECONDS if unknown else POLL_SECONDS) / 2
            # Polls change the order of the tasks.
            numbers = sorted(number for number, task in self._tasks.items() if task.function in unknown)
            latest = {self._tasks[number].function: number for number in numbers}
            shared = ((number, task) for number, task in self._tasks.items() if len(task.calls) > 1)
            slow = list(
                itertools.islice(((number, task) for number, task in shared if now > task.split_at), MAX_SPLITS)
            )
            for _, task in slow:
                task.split_at = now + max(SPLIT_SECONDS, now - task.sent_at)
            oldest = min(self._tasks, default=0) if self._sessions else 0
            is_late = oldest and now - self._tasks[oldest].sent_at > POLL_SECONDS
        self._sessions.rescue()
        if is_late and not self._runs(oldest):
            # Processes that wait for calls keep it from a worker.
            self._sessions.retire(pause=SPLIT_SECONDS)
        for number, task in slow:
            self._transfers.submit(self._split, number, task)
        for function, number in latest.items():
            # More tasks make sense if the cluster has room for those before.
            if self._runs(number):
                with self._changed:
                    function.packing.grow()
                    self._changed.notify_all()
        self._log_wait(now)

    def _log_wait(self, now: float) -> None:
        """Log why the oldest task waits, once for each reason. It may demand what no worker has."""
        with self._changed:
            oldest = min(self._tasks, default=0)
            if not oldest or now < max(self._next_wait_check, self._tasks[oldest].sent_at + LOG_WAIT_SECONDS):
                return
            self._next_wait_check = now + LOG_WAIT_SECONDS
            name = self._tasks[oldest].function.name
        with contextlib.suppress(GreyError):
            task = self.client.task(f"t{oldest}")
            reason = task.get("reason") or ""
            if task["state"] == "pending" and reason not in ("", self._logged_reason):
                self._logged_reason = reason
                LOGGER.warning("task t%d of `%s` waits: %s", oldest, name, reason)

    def _runs(self, number: int) -> bool:
        """Whether a task has started."""
        try:
            return self.client.task(f"t{number}")["state"] not in ("pending", "assigned")
        except GreyError:
            return False

    def _split(self, number: int, task: Task) -> None:
        """Get the results so far of a slow task. If one of its calls takes long, the others leave the task."""
        packing, must_end = task.function.packing, has_cancelled_call(task)
        # A chunk of the caller's size stays whole, unless one of its calls has to be ended.
        argument = PEEK if packing.fixed and not must_end else SPLIT
        import_seconds = 0.0 if must_end else packing.import_seconds
        python = task.function.surroundings.python if task.function.surroundings else ""
        try:
            ended = self.client.exec(f"t{number}", [python, LAUNCHER, argument, str(import_seconds)])
        except GreyError:  # It waits for a worker, or ends now, or its worker has no such programs.
            return
        if ended.exit_code not in (0, CONTINUES):
            return
        outcomes, content = pickling.read_index(ended.stdout), memoryview(ended.stdout)
        with self._changed:
            if self._tasks.get(number) is not task:
                return
            early, rest = list(zip(task.calls, outcomes, strict=False)), []
            divide_output(task.calls if ended.exit_code == 0 else task.calls[: len(outcomes) + 1], outcomes)
            if ended.exit_code == 0:
                # The call after those that have ended can be running.
                rest = task.calls[len(outcomes) + 1 :]
                del task.calls[len(outcomes) + 1 :]
                # The same call must not make the tasks of the others small again.
                if not task.is_split:
                    packing.slow(SPLIT_SECONDS)
                task.is_split = True
        self._give_back(task, rest)
        for call, outcome in early:
            pickled = content[outcome.begin : outcome.begin + outcome.size]
            if len(pickled) == outcome.size and not call.future.done():
                call.future.settle(outcome, content, Place.of_value(f"t{number}", bytes(pickled)))
        with contextlib.suppress(GreyError):
            if is_cancelled(task):
                self.client.cancel_task(f"t{number}")
            elif task.is_split and (timeout := task.function.request.get("timeout_ms")):
                # The timeout of the task was that of several calls.
                self.client.set_task_timeout(f"t{number}", timeout / 1000 + time.monotonic() - task.sent_at)

    def _give_back(self, task: Task, calls: Sequence[Call]) -> None:
        """Let calls wait for another task, before all others."""
        with self._changed:
            if calls and not self._cancels_returned:
                self._waiting.setdefault(task.function, deque()).extendleft(reversed(calls))
                self._changed.notify_all()
                return
        for call in calls:
            call.future.cancel_here()

    def _fail(self, tasks: Iterable[Task], error: Exception) -> None:
        for task in tasks:
            self._left(task)
            for call in task.calls:
                call.future.end(error=error)

    def _left(self, task: Task, seconds: Sequence[float] = (), *, is_cut: bool = False) -> None:
        """Count the end of a task, with the durations of its calls."""
        with self._changed:
            if task.is_packed:
                task.function.packing.ended(seconds, task.seconds, is_cut=is_cut)
            if self._waiting or self._alone:
                self._changed.notify_all()

    def _ended(self, task: Task, entry: EndedTask) -> None:
        result = entry.get("result")
        file = next((file for file in result["files"] if file["path"] == RESULT), None) if result else None
        task.seconds = result["duration_us"] / 1e6 if result else 0.0
        if not result or file is None:
            self._ended_without_result(task, entry)
            return
        inline = (entry.get("content") or {}).get("files", {}).get(RESULT)
        if inline is not None:
            self._settle(task, entry["id"], file, small_content(inline), result["exit_code"])
        elif len(task.calls) == 1 and result["exit_code"] == 0 and file["size_bytes"] > STORED_BYTES:
            self._left(task)
            stored = Stored(lambda: self._submitter.patiently(lambda: self.client.output(entry["id"], RESULT)))
            task.calls[0].future.settle_stored(stored, Place.of_file(entry["id"], file, 0))
        else:
            self._transfers.submit(self._download, task, entry["id"], file, result["exit_code"])

    def _download(self, task: Task, identity: str, file: FileStatus, exit_code: int) -> None:
        try:
            content = self._submitter.patiently(lambda: self.client.output(identity, file["number"]))
            self._settle(task, identity, file, content, exit_code)
        except Exception as error:  # noqa: BLE001 - the callers get all of them
            self._fail([task], error)

    def _settle(self, task: Task, identity: str, file: FileStatus, content: bytes, exit_code: int) -> None:
        """Set the results of an ended task. Calls that it has not started are sent again."""
        outcomes, view = pickling.read_index(content), memoryview(content)
        rest = task.calls[len(outcomes) :]
        self._left(task, [outcome.seconds for outcome in outcomes], is_cut=bool(rest))
        if rest:
            divide_output(task.calls, outcomes)
        if rest and exit_code == TIMED_OUT:
            seconds = task.function.request["timeout_ms"] / 1000
            message = f"the call of `{task.function.name}` ran longer than its timeout of {seconds:g} s"
            rest.pop(0).future.end(error=CallError(message, identity, "timed_out", exit_code))
        elif rest and exit_code != 0 and not (exit_code == 1 and self._cancels_returned):
            # By itself, the call that ended the process gets the reason. A cap such as memory sets its own exit code.
            self._run_alone(rest.pop(0))
        self._give_back(task, rest)
        digest, size = file["digest"], file["size_bytes"]
        with without_collection():
            for position, (call, outcome) in enumerate(zip(task.calls, outcomes, strict=False)):
                call.future.settle(outcome, view, Place(identity, digest, size, position, outcome.size))

    def _ended_without_result(self, task: Task, entry: EndedTask) -> None:
        result = entry.get("result")
        outcome, exit_code = (result["outcome"], result["exit_code"]) if result else (None, None)
        self._left(task)
        if entry["state"] == "cancelled":
            for call in task.calls:
                call.future.cancel_here()
            return
        is_shared = len(task.calls) > 1 and not task.is_split
        if is_shared and outcome not in FINAL_OUTCOMES and exit_code != CANNOT_START:
            # One of the calls took too much memory, for example. In smaller and smaller tasks, only this one fails.
            middle = len(task.calls) // 2
            with self._changed:
                self._alone += [task.calls[:middle], task.calls[middle:]]
                self._changed.notify_all()
            return
        reason = entry.get("reason") or outcome or entry["state"]
        if f"no file matches the pattern `{RESULT}`" in reason:
            reason = "it exited during the call, for example by `os._exit(0)`"
        if outcome == "out_of_memory":
            reason = re.sub(r'`memory = ("[^"]*")` or `--memory [^`]*`', r"`grey.Options(memory=\1)`", reason)
        if outcome in NO_PYTHON and task.function.surroundings:
            reason += f"; {self._builder.advice(task.function.options, task.function.surroundings.python)}"
        if errors := self._last_errors(entry):
            reason += f"; stderr ends with:\n{errors}\n"
        for call in task.calls:
            message = f"the process of `{task.function.name}` ended without a result: {reason}"
            call.future.end(error=CallError(message, entry["id"], outcome, exit_code))

    def _last_errors(self, entry: EndedTask) -> str:
        """The end of a task's stderr."""
        content = small_content((entry.get("content") or {}).get("stderr") or "")
        size = result["stderr"]["size_bytes"] if (result := entry.get("result")) else 0
        if size and not content:
            with contextlib.suppress(GreyError):
                content = self.client.logs(entry["id"], "stderr", offset=max(0, size - TAIL_BYTES))
        return content[-TAIL_BYTES:].decode(errors="replace").rstrip()


@contextlib.contextmanager
def without_collection() -> Iterator[None]:
    """Pause the garbage collector while many objects are made. It would look at all of them again and again."""
    is_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if is_enabled:
            gc.enable()


_executors: weakref.WeakSet[Executor] = weakref.WeakSet()


def _after_fork() -> None:
    """Leave the parent's calls to the parent. The end of the child would cancel them."""
    for executor in _executors:
        executor._begin_in_process()  # noqa: SLF001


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


def is_cancelled(task: Task) -> bool:
    """Whether nobody waits for a task any more, because its last calls were cancelled."""
    return all(call.future.done() for call in task.calls) and has_cancelled_call(task)


def has_cancelled_call(task: Task) -> bool:
    """Whether a call of a task was cancelled."""
    return any(call.future.cancelled() for call in task.calls)


def number_of(task: str) -> int:
    """The number of a task such as `t42`."""
    return int(task.removeprefix("t"))
