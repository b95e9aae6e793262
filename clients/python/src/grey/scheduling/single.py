"""Runs calls that each have a task of their own."""

from __future__ import annotations

import contextlib
import functools
import itertools
import sys
import threading
import time
from collections import deque
from concurrent import futures
from dataclasses import dataclass
from typing import TYPE_CHECKING

from grey.errors import GreyError
from grey.futures.future import Future
from grey.futures.hints import with_places
from grey.futures.results import ALL_OUTPUT, Place
from grey.worker.formats import KEPT

from .calls import Call, Origin, left_by, number_of_task
from .records import EndedTaskReader, RecordReader, settle
from .returns import Arrival, Returns
from .running import RunningTasks
from .submission import Submitter, smaller_size
from .tally import UNIT
from .tasks import TaskBuilder, job_size, ranges

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from grey.types import JobCreated

    from .state import State
    from .waits import WaitLog

# A large cluster runs this many at once.
MAX_IN_FLIGHT = 10_000
# The longest poll for ended tasks, in seconds.
POLL_SECONDS = 0.5
# Polls at the same time. A poll does not include tasks that are sent later, so that these need another one.
POLLS = 3
# The pause between polls, per task: with many tasks, one response has the ends of several.
PAUSE_SECONDS = 5e-6
DOWNLOADS = 4


@dataclass(eq=False)
class Task:
    """A call whose task has not ended."""

    call: Call
    job: str
    sent_at: float
    is_asked: bool = False
    """Whether a request waits for its end."""


class SingleCalls:
    """Submits a task for each call, and waits for their ends. Its threads start with the first call."""

    def __init__(
        self,
        executor: Origin,
        state: State,
        *,
        builder: TaskBuilder,
        submitter: Submitter,
        returns: Returns,
        log: WaitLog,
    ) -> None:
        self._executor = executor
        self._client = executor.client
        self._state = state
        self._builder = builder
        self._submitter = submitter
        self._returns = returns
        self._log = log
        self.waiting: deque[Call] = deque()
        self._tasks: dict[int, Task] = {}
        # The jobs of cancelled tasks, until the cluster knows of the cancel. Ctrl-C can interrupt that.
        self._dropped: dict[int, str] = {}
        self._running = RunningTasks(self._client, self._first_task)
        self._downloads = futures.ThreadPoolExecutor(
            DOWNLOADS, "grey-download", executor.callbacks.defer_on_this_thread
        )
        self._threads: list[threading.Thread] = []

    def queue(self, calls: Iterable[Call]) -> None:
        """Let calls wait for their tasks."""
        with self._state.changed:
            if not self._threads:
                for target in (self._dispatch, *[self._watch] * POLLS):
                    self._threads.append(threading.Thread(target=target, name="grey-single", daemon=True))
                    self._threads[-1].start()
            self.waiting.extend(calls)
            self._state.changed.notify_all()

    def join(self) -> None:
        """Wait for the threads, after all calls have ended."""
        for thread in self._threads:
            thread.join()
        self._downloads.shutdown()

    def _first_task(self) -> int:
        with self._state.changed:
            return min(self._tasks, default=0)

    def is_running(self, task: str) -> bool:
        """Whether the task of a call runs."""
        return number_of_task(task) in self._tasks and number_of_task(task) in self._running

    def _dispatch(self) -> None:
        while calls := self._next_calls():
            for _, equal in itertools.groupby(calls, key=lambda call: call.function.snapshot):
                self._submit(list(equal))

    def _next_calls(self) -> list[Call]:
        """Wait for calls that have room. Returns nothing at the end."""
        with self._state.changed:
            while not self._state.is_over:
                room, calls = min(self._state.room, MAX_IN_FLIGHT - len(self._tasks)), list[Call]()
                while self.waiting and len(calls) < room:
                    calls += [call for call in [self.waiting.popleft()] if not call.future.done()]
                if calls:
                    self._state.count_tasks(len(calls))
                    return calls
                self._state.changed.wait()
            return []

    def _submit(self, calls: list[Call]) -> None:
        """Submit tasks as few jobs, or as more if the tenant's quota allows no job of this size."""
        name, size = self._executor.job_name(calls[0].function), job_size(calls[0].function.snapshot)
        labels = {"unit": UNIT, **self._executor.labels}
        while calls:
            part, rest = calls[:size], calls[size:]
            requests, is_awaited = (
                functools.partial(self._builder.single_calls, part),
                functools.partial(any_open, part),
            )
            try:
                self._submitted(part, self._submitter.submit(requests, name, labels, is_awaited))
            except Exception as error:  # noqa: BLE001 - the callers get all of them
                if smaller := smaller_size(error, len(part)):
                    size = smaller
                    continue
                # The refusal of a part whose calls were cancelled says nothing about the others.
                part, rest = (calls, []) if is_awaited() else (part, rest)
                self._fail(part, error)
            calls = [call for call in rest if not call.future.done()]
            self._state.count_tasks(len(calls) - len(rest))

    def _fail(self, calls: list[Call], error: Exception) -> None:
        self._state.count_tasks(-len(calls))
        for call in calls:
            call.future.end(error=error)

    def _submitted(self, calls: list[Call], created: JobCreated) -> None:
        with self._state.changed:
            for number, call in enumerate(calls, number_of_task(created["first_task"])):
                self._tasks[number] = Task(call, created["job"], time.monotonic())
                call.future.accepted(f"t{number}")
                call.future.output = ALL_OUTPUT
                if isinstance(call.future, Future):
                    call.future.sources = call.sources
                    if call.function.setup.members.get("keep_on_cancel"):
                        call.future.kept = left_by(call.function, f"t{number}")
            self._state.changed.notify_all()
        if any(call.future.done() for call in calls):
            with contextlib.suppress(GreyError):
                self.end_cancelled()

    def end_cancelled(self) -> None:
        """End the tasks that nobody waits for. After Ctrl-C, the next use does the rest."""
        with self._state.changed:
            for number in [number for number, task in self._tasks.items() if task.call.future.done()]:
                self._dropped[number] = self._tasks.pop(number).job
                self._state.count_tasks(-1)
            dropped, live_jobs = dict(self._dropped), {task.job for task in self._tasks.values()}
        try:
            for job in set(dropped.values()) - live_jobs:
                self._client.cancel_job(job)
            for number, job in dropped.items():
                # Another thread can cancel the task or its whole job in the meantime.
                if job in live_jobs and number in self._dropped:
                    self._client.cancel_task(f"t{number}")
                    self._forget_dropped([number])
        except GreyError:
            # Only this caller gets the error.
            self._forget_dropped(dropped)
            raise
        self._forget_dropped(dropped)

    def _forget_dropped(self, numbers: Iterable[int]) -> None:
        with self._state.changed:
            for number in numbers:
                self._dropped.pop(number, None)

    def _watch(self) -> None:
        """Ask which tasks have ended, until the end."""
        self._executor.callbacks.defer_on_this_thread()
        while asked := self._next_asked():
            poll = functools.partial(self._client.ended_tasks, ranges(asked), wait=POLL_SECONDS, with_content=True)
            try:
                response = self._submitter.patiently(poll)
            except Exception as error:  # noqa: BLE001 - the callers get all of them
                if not self._client.transport.is_outage(error):
                    with self._state.changed:
                        calls = [self._tasks.pop(number).call for number in asked if number in self._tasks]
                    self._fail(calls, error)
                    continue
                response = {"ended": [], "others": 0}
            with self._state.changed:
                found = [(self._tasks.pop(number_of_task(entry["id"]), None), entry) for entry in response["ended"]]
                # The others were cancelled.
                ended = [(task.call, entry) for task, entry in found if task]
                self._state.count_tasks(-len(ended))
                left = [(number, self._tasks[number]) for number in asked if number in self._tasks]
                for _, task in left:
                    task.is_asked = False
            for call, entry in ended:
                reader = EndedTaskReader(self._builder, self._submitter, entry)
                if reader.is_small:
                    self._ended(call, reader)
                else:
                    self._downloads.submit(self._ended, call, reader)
            for number, task in left[:1]:
                self._log.check(f"t{number}", task.call.function.name, task.sent_at)
            time.sleep(PAUSE_SECONDS * response["others"])

    def _next_asked(self) -> list[int]:
        """Wait for tasks that no other poll asks for. Returns nothing at the end."""
        with self._state.changed:
            while not self._state.is_over:
                if asked := sorted(number for number, task in self._tasks.items() if not task.is_asked):
                    for number in asked:
                        self._tasks[number].is_asked = True
                    return asked
                self._state.changed.wait()
            return []

    def _ended(self, call: Call, ended: EndedTaskReader) -> None:
        """Give a call the result of its task."""
        try:
            if ended.is_cancelled:
                call.future.cancel_here()
                return
            for stream in ("stdout", "stderr") if self._executor.echo else ():
                with contextlib.suppress(GreyError):
                    text = self._client.logs(ended.task, stream).decode(errors="replace")
                    getattr(sys, stream).write(with_places(text, call.sources))
            function = call.function
            files = [left_by(function, ended.task)] if ended.has_files else []
            place = Place(ended.task, files if function.setup.outputs else ())
            if isinstance(call.future, Future):
                # A call that crashes or times out keeps its files, too.
                call.future.place = place
            end = self._end_of(call, ended, place)
            if files and function.setup.outputs is None:
                self._returns.add(Arrival(files[0], function.series, call, end))
            else:
                end()
        except Exception as error:  # noqa: BLE001 - the callers get all of them
            call.future.end(error=error)

    def _end_of(self, call: Call, ended: EndedTaskReader, place: Place) -> Callable[[], None]:
        """Read the result of a task, and return the function that ends its call."""
        function = call.function
        reader = RecordReader(self._state, call.sources)
        # Warnings follow the result, and should be there when the program has it.
        endings = [ending for piece in ended.records() for ending in reader.feed(piece)]
        for kind, body, traceback, _, _ in endings:
            if not traceback and (incomplete := ended.error_of_files(function)):
                return functools.partial(call.future.end, error=incomplete)
            if function.setup.is_cached and not traceback:
                ended.warn_of_cache(self._state, function, body)
            ended.warn_of_files(self._state, function)
            if (result := ended.kept() if kind == KEPT else body) is not None:
                return functools.partial(settle, call, result, traceback, ALL_OUTPUT, place)
        return functools.partial(call.future.end, error=ended.error(function, call.sources))


def any_open(calls: Iterable[Call]) -> bool:
    """Whether one of these calls has not ended."""
    return not all(call.future.done() for call in calls)
