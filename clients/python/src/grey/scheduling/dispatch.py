"""Packs the calls that wait into tasks, and submits these as jobs."""

from __future__ import annotations

import contextlib
import itertools
import time
from typing import TYPE_CHECKING

from grey.errors import GreyError

from . import split
from .calls import Origin, Task, is_awaited, is_cancelled, number_of
from .sessions import MAX_SINGLE_CALLS, Sessions
from .submission import Submitter, smaller_size
from .tasks import MAX_JOB_TASKS, job_size

if TYPE_CHECKING:
    from grey.types import JobCreated

    from .cancels import Cancels
    from .state import State

# How long a job waits for further calls, while they keep coming in each interval.
GATHER_SECONDS = 0.5
GATHER_INTERVAL = 0.003


class Dispatcher:
    """Sends the tasks of one executor."""

    def __init__(
        self, executor: Origin, state: State, submitter: Submitter, sessions: Sessions, cancels: Cancels
    ) -> None:
        self._executor = executor
        self._state = state
        self._submitter = submitter
        self._sessions = sessions
        self._cancels = cancels

    def dispatch(self) -> None:
        """Send tasks until the end of the executor."""
        try:
            self._send_tasks()
        except Exception as error:  # noqa: BLE001 - no other thread would end the calls
            self._state.is_shut = True
            for call in list(self._state.open):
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
        before, count, deadline = 0, self._state.count(), time.monotonic() + GATHER_SECONDS
        while before < count < MAX_JOB_TASKS and time.monotonic() < deadline:
            time.sleep(GATHER_INTERVAL)
            before, count = count, self._state.count()

    def _next_tasks(self) -> list[Task]:
        """Wait for calls, and pack them into tasks. Returns nothing at the end."""
        with self._state.changed:
            while True:
                self._state.sending, has_dropped = 0, False
                room, tasks = self._sessions.room, list[Task]()
                while self._state.alone and len(tasks) < room:
                    if alone := [call for call in self._state.alone.popleft() if not call.future.done()]:
                        tasks.append(Task(alone[0].function, alone))
                for function, waiting in list(self._state.waiting.items()):
                    for size in function.packing.take(len(waiting), room - len(tasks)):
                        calls = [waiting.popleft() for _ in range(size)]
                        if waited_for := [call for call in calls if not call.future.done()]:
                            tasks.append(Task(function, waited_for, is_packed=True))
                        else:
                            has_dropped = True
                            function.packing.ended()
                    if not waiting:
                        del self._state.waiting[function]
                if tasks or self._state.is_over:
                    self._state.sending = len(tasks)
                    return tasks
                if room <= 0 and (self._state.alone or self._state.waiting):
                    # Processes that wait for single calls count, too.
                    self._sessions.retire()
                # Cancelled calls have left room for others.
                if not has_dropped:
                    self._state.changed.wait()

    def _submit(self, tasks: list[Task]) -> None:
        """Submit tasks as one job, or as several if the tenant's quota allows no job of this size."""
        name, size = self._executor.job_name(tasks[0].function), len(tasks)
        while tasks:
            part = tasks[:size]
            try:
                created = self._submitter.submit(part, name, self._executor.labels)
            except Exception as error:  # noqa: BLE001 - the callers get all of them
                if smaller := smaller_size(error, len(part)):
                    size = smaller
                    continue
                # The refusal of a part whose calls were cancelled says nothing about the others.
                if any(map(is_awaited, part)):
                    self._state.fail(tasks, error)
                    return
                self._state.fail(part, error)
            else:
                self._submitted(part, created)
            rest, tasks = tasks[size:], []
            for task in rest:
                if is_awaited(task):
                    tasks.append(task)
                else:
                    self._state.left(task)

    def _submitted(self, tasks: list[Task], created: JobCreated) -> None:
        first, now = number_of(created["first_task"]), time.monotonic()
        with self._state.changed:
            for number, task in enumerate(tasks, first):
                task.job, task.sent_at, task.split_at = created["job"], now, now + split.SPLIT_SECONDS
                self._state.tasks[number] = task
                for call in task.calls:
                    call.future.accepted(f"t{number}")
            self._state.submissions += 1
            self._state.changed.notify_all()
            cancelled = [number for number, task in enumerate(tasks, first) if is_cancelled(task)]
            for number in cancelled:
                self._state.drop_if_cancelled(number)
            self._state.sent.notify()
        if cancelled:
            with contextlib.suppress(GreyError):
                self._cancels.end_cancelled()
