"""Decides how many processes an executor has. `docs/reference/python.md` states the rules."""

from __future__ import annotations

import contextlib
import sys
import threading
import time
from typing import TYPE_CHECKING

from grey import cancellation
from grey.errors import ConfigurationError, GreyError

from .calls import Call, Origin, number_of_task
from .process import Process, Start
from .queues import MAX_INPUT_VALUES, Queue
from .submission import Submitter, smaller_size
from .tally import Tally
from .tasks import TaskBuilder, lifetime

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from grey.shipping.snapshots import Setup
    from grey.types import TaskRequest

    from .returns import Returns
    from .room import Room
    from .single import SingleCalls
    from .state import State
    from .waits import WaitLog

# The processes that start for the first calls. Their number doubles whenever calls have waited so long.
FIRST_PROCESSES = 4
BACKLOG_SECONDS = 0.05
MAX_PROCESSES = 1000
# How long a process waits for a call, and how long if other tasks wait for its room.
IDLE_SECONDS = 30.0
WANTED_IDLE_SECONDS = 0.1
# If other tasks wait, a busy process lets the cluster decide again after this time.
TURN_SECONDS = 60.0
# A process that no call needs any more is cancelled if it has not started by then.
START_SECONDS = 1.0
POLL_SECONDS = 0.25
# The upload of a value waits up to this time for a running process to get it. Side by side, both would arrive late.
HEAD_START_SECONDS = 1.0
FIRST_RETRY_SECONDS = 0.1
MAX_RETRY_SECONDS = 30.0
MAX_DOUBLINGS = 10


class Pool:
    """The queues of an executor with their processes. A thread looks after them while there are any."""

    def __init__(
        self,
        executor: Origin,
        state: State,
        *,
        builder: TaskBuilder,
        submitter: Submitter,
        room: Room,
        single: SingleCalls,
        returns: Returns,
        log: WaitLog,
    ) -> None:
        self.executor = executor
        self.state = state
        self.builder = builder
        self.submitter = submitter
        self.returns = returns
        self._room = room
        self._single = single
        self._log = log
        self._queues: dict[object, Queue] = {}
        self._processes: dict[str, Process] = {}
        # The queues for which a job is being submitted, with the number of its tasks.
        self._starting: dict[Queue, int] = {}
        self._uploads: set[cancellation.Cancellation] = set()
        # The setups whose tasks take no connection.
        self._unserved: set[Setup] = set()
        self._thread: threading.Thread | None = None
        self._next_poll = 0.0
        self.owed = 0
        """How many processes should end for other tenants. The first ones that are between calls do."""
        self.copied_up: set[str] = set()
        """The inputs that calls open for writing. New processes do so before they record the times of their files."""
        self.copies_more = False
        """Whether calls change files of which a process keeps no copies by default."""

    def accept(self, calls: Sequence[Call], *, has_results: bool = False) -> None:
        """Queue calls of one function. Only a single call may have results among its arguments."""
        function = calls[0].function
        setup = function.setup
        stored = []
        if has_results:
            results = {value for value in calls[0].values() if value.stored}
            stored = sorted(results, key=lambda value: value.number)[:MAX_INPUT_VALUES]
        key = setup, *stored
        with self.state.lock:
            if setup.needs_own_task or setup in self._unserved:
                self._single.queue(calls)
                return
            if (queue := self._queues.get(key)) is None:
                queue = self._queues[key] = Queue(self.state, function, stored)
            was_empty = not queue.calls
            queue.add(calls)
            if self._thread is None:
                self._thread = threading.Thread(target=self._manage, name="grey-pool", daemon=True)
                self._thread.start()
            elif was_empty and not any(one.idle_since for one in self._of(queue)):
                self.state.changed.notify_all()

    def give_back(self, queue: Queue, calls: Sequence[Call]) -> None:
        """Let calls wait for another process, before all others."""
        for call in calls:
            call.future.accepted(None)
            if self.state.cancels_returned:
                call.future.cancel_here()
        with self.state.changed:
            if waiting := [call for call in calls if not call.future.done()]:
                queue.add(waiting, is_first=True)
                self.state.changed.notify_all()

    def retry(self, call: Call) -> None:
        """Run a failed call again after a pause, which grows as that of a task does."""
        call.failures += 1
        seconds = min(FIRST_RETRY_SECONDS * 2 ** min(call.failures - 1, MAX_DOUBLINGS), MAX_RETRY_SECONDS)
        timer = threading.Timer(seconds, self.accept, [[call]], {"has_results": True})
        timer.daemon = True
        timer.start()

    def run_alone(self, calls: Sequence[Call]) -> None:
        """Give each call a task of its own."""
        for call in calls:
            call.future.accepted(None)
        self._single.queue(calls)

    def without_processes(self, queue: Queue) -> None:
        """Give the calls with these options tasks of their own, because a process cannot serve them."""
        with self.state.changed:
            if not queue.processes:
                self._unserved.add(queue.function.setup)
                self._single.queue(queue.take_all())

    def remove(self, process: Process) -> None:
        """Forget a process that has ended."""
        with self.state.changed:
            del self._processes[process.task]
            self.executor.session_ended()

    def process_of(self, task: str) -> Process | None:
        """The process in a task."""
        return self._processes.get(task)

    def awaited_task(self, future: object) -> str | None:
        """The task that has not started, and for which a call waits."""
        with self.state.changed:
            coming = (one for one in self._processes.values() if one.connected_at is None and not one.is_retired)
            return next((one.task for one in coming if any(call.future is future for call in one.queue.calls)), None)

    def futures_in_processes(self) -> set[object]:
        """The futures of the calls that processes have."""
        with self.state.changed:
            return {call.future for process in self._processes.values() for call in process.calls}

    def end_cancelled(self, tasks: set[str | None] | None = None) -> None:
        """Stop the cancelled calls in these tasks, or in all."""
        with self.state.changed:
            processes = [one for task, one in self._processes.items() if tasks is None or task in tasks]
            self.state.changed.notify_all()
        for process in processes:
            process.end_cancelled()

    def join(self, timeout: float | None = None) -> None:
        """Wait for the end of all processes, after that of all calls."""
        with self.state.changed:
            self.state.changed.wait_for(lambda: not (self._processes or self._starting), timeout)
            thread = self._thread
        if thread:
            thread.join(timeout)

    def _of(self, queue: Queue) -> list[Process]:
        return [one for one in self._processes.values() if one.queue is queue and not one.is_retired]

    def _manage(self) -> None:
        try:
            while self._turn():
                pass
        except Exception as error:  # noqa: BLE001 - no other thread would end the calls
            with self.state.changed:
                self._thread = None
                calls = [call for queue in self._queues.values() for call in queue.take_all()]
                for process in self._processes.values():
                    process.retire()
            for call in calls:
                # The frames of this thread would only hide the advice.
                call.future.end(error=error.with_traceback(None) if isinstance(error, ConfigurationError) else error)

    def _coming(self, queue: Queue) -> int:
        return self._starting.get(queue, 0) + sum(one.connected_at is None for one in self._of(queue))

    def _turn(self) -> bool:
        """Start and retire processes, and wait for a change. Returns False if there is nothing to look after."""
        waiting: dict[Queue, int] = {}
        if time.monotonic() >= self._next_poll and not self.state.is_over:
            with self.state.changed:
                waiting = {queue: self._coming(queue) for queue in self._queues.values()}
            self._room.refresh()
            self._next_poll = time.monotonic() + POLL_SECONDS
            for process in [one for one in list(self._processes.values()) if not one.queue.processes][:1]:
                self._log.check(process.task, process.queue.function.name, process.created_at)
            for tally in {one.tally for one in list(self._processes.values())}:
                tally.report_if_due()
        with self.state.changed:
            now = time.monotonic()
            for key, queue in list(self._queues.items()):
                queue.drop_ended()
                self._grow(queue, now)
                if not (
                    queue.calls
                    or queue in self._starting
                    or any(one.queue is queue for one in self._processes.values())
                ):
                    del self._queues[key]
            self._shrink(now, waiting)
            for upload in self._uploads if self.state.is_over else ():
                upload.cancel()
            if not self._queues:
                self._thread = None
                return False
            has_backlog = any(queue.calls for queue in self._queues.values())
            # An idle process that takes the first of many calls does not wake this thread.
            self.state.changed.wait(BACKLOG_SECONDS if has_backlog or self._processes else POLL_SECONDS)
            return True

    def _grow(self, queue: Queue, now: float) -> None:
        own = self._of(queue)
        is_served = any(one.idle_since for one in own) or (own and now < queue.since + BACKLOG_SECONDS)
        if not queue.calls or is_served or self._coming(queue):
            return
        chunks = -(-len(queue.calls) // queue.calls[0].function.chunksize)
        most = min(self._room.size(queue.function.setup) or sys.maxsize, MAX_PROCESSES)
        if (count := min(chunks, len(own) or FIRST_PROCESSES, most - len(own), self.state.room)) > 0:
            self._starting[queue] = count
            self.state.tasks += count
            threading.Thread(target=self._start, args=(queue, count, now), name="grey-start", daemon=True).start()

    def _shrink(self, now: float, polled: dict[Queue, int]) -> None:
        """`polled` has the processes of each queue that had not started before the cluster was asked, if it was."""
        starved = [queue for queue in self._queues.values() if queue.calls and not self._of(queue)]
        is_limited = self.state.room <= 0 and bool(self._single.waiting or set(starved) - set(self._starting))
        for process in [one for one in self._processes.values() if not one.is_retired]:
            queue = process.queue
            is_wanted = is_limited or (
                queue in polled and self._room.others_wait(max(polled[queue], self._coming(queue)))
            )
            if process.connected_at is None:
                is_due = not queue.calls and (is_limited or now > process.created_at + START_SECONDS)
            elif process.idle_since and not queue.calls:
                is_due = now > process.idle_since + (WANTED_IDLE_SECONDS if is_wanted else IDLE_SECONDS)
                is_due |= queue.function.setup.is_superseded
            else:
                is_due = is_wanted and now > process.connected_at + TURN_SECONDS
            if is_due or self.state.is_over:
                process.retire()
        if polled:
            started = [one for one in self._processes.values() if one.connected_at is not None]
            self.owed = self._room.owed(len(started)) - sum(one.is_retired for one in started)

    def _start(self, queue: Queue, count: int, wanted_at: float) -> None:
        """Submit a job with so many processes, or with fewer if the tenant's quota allows no more at once."""
        started = 0
        try:
            while not started and count:
                try:
                    started = self._submit(queue, count, wanted_at)
                except Exception as error:  # noqa: BLE001 - the callers get all of them
                    if not (count := smaller_size(error, count)):
                        with self.state.changed:
                            # The processes that there are can run the calls.
                            calls = [] if queue.processes else queue.take_all()
                        for call in calls:
                            call.future.end(error=error)
                        time.sleep(0 if calls or self.state.is_over else START_SECONDS)
        finally:
            with self.state.changed:
                self.state.count_tasks(started - self._starting.pop(queue))
                # Idle processes with other options may have the room.
                self._next_poll = min(self._next_poll, time.monotonic() + BACKLOG_SECONDS)

    @contextlib.contextmanager
    def _until_over(self) -> Iterator[None]:
        """Break this thread's requests once no call can need them, so that `shutdown` does not wait for an upload."""
        before = cancellation.current.set(upload := cancellation.Cancellation())
        with self.state.changed:
            self._uploads.add(upload)
        try:
            yield
        finally:
            cancellation.current.reset(before)
            with self.state.changed:
                self._uploads.remove(upload)

    def _submit(self, queue: Queue, count: int, wanted_at: float) -> int:
        with self.state.changed:
            function = queue.calls[0].function if queue.calls else queue.function
            initializer, submissions = queue.function.initializer, self.state.submissions
            values = queue.shared_values(initializer.values() if initializer else ())
            self.state.changed.wait_for(
                lambda: not any(one.arriving in values for one in self._of(queue)), HEAD_START_SECONDS
            )
        timeout_ms, starts = self._room.timeout_ms(function.setup), list[Start]()
        task_timeout_ms, age = lifetime(timeout_ms, self._room.max_timeout_ms(function.setup))

        def requests() -> list[TaskRequest]:
            files = self.builder.bundle.files()
            starts.append(Start(function, files, values, timeout_ms, submissions, wanted_at, age))
            with self._until_over():
                request = self.builder.process(function, files, values, timeout_ms)
            request["timeout_ms"] = task_timeout_ms
            if self.builder.has_hints:
                # The timeout of a process is only a cap. That of a call says more, if the user has chosen it.
                request["expected_ms"] = function.setup.members.get("timeout_ms", 0)
            return [{**request, "count": count} if count > 1 else request]

        def is_wanted() -> bool:
            return bool(queue.calls) and not self.state.is_over

        created = self.submitter.submit(requests, self.executor.job_name(function), self.executor.labels, is_wanted)
        first = number_of_task(created["first_task"])
        tally = Tally(self.executor.client, created["job"], function.name)
        processes = [Process(self, queue, f"t{number}", starts[-1], tally) for number in range(first, first + count)]
        with self.state.changed:
            self._processes |= {process.task: process for process in processes}
        for process in processes:
            if self.state.is_over:
                with contextlib.suppress(GreyError):
                    process.end_cancelled()
            process.thread.start()
        return count
