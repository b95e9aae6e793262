"""The calls and tasks that the threads of one executor share."""

from __future__ import annotations

import threading
from collections import deque
from typing import TYPE_CHECKING, Any

from .calls import Call, Function, Task, has_cancelled_call, is_cancelled

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from grey.futures.future import Future
    from grey.futures.mapped import MappedCall


class State:
    """Where each call is: it waits for a task, or its task has been sent. `changed` is the lock of all members."""

    def __init__(self, max_tasks: int) -> None:
        self.max_tasks = max_tasks
        lock = threading.RLock()
        self.changed = threading.Condition(lock)
        # Only polls wait for it, so that they do not wake up for each call.
        self.sent = threading.Condition(lock)
        self.open: set[Future[Any] | MappedCall] = set()
        # Calls whose tasks are decided.
        self.alone: deque[list[Call]] = deque()
        self.waiting: dict[Function, deque[Call]] = {}
        self.sending = 0
        self.tasks: dict[int, Task] = {}
        # The jobs of cancelled tasks, until the cluster knows of the cancel.
        self.dropped: dict[int, str] = {}
        self.ended_calls = 0
        self.submissions = 0
        self.is_shut = False
        # Whether calls that leave a running task are cancelled instead of sent again.
        self.cancels_returned = False

    def without_calls(self) -> State:
        """The state for a child of `fork`, which leaves the calls and the lock to its parent."""
        state = State(self.max_tasks)
        state.is_shut, state.cancels_returned = self.is_shut, self.cancels_returned
        return state

    @property
    def is_over(self) -> bool:
        """Whether no call is open, and none will come."""
        return self.is_shut and not self.open

    @property
    def room(self) -> int:
        """How many further tasks `max_workers` allows, apart from sessions."""
        return self.max_tasks - len(self.tasks) - self.sending

    def notify(self) -> None:
        """Let the threads see that there is room for a further task."""
        with self.changed:
            self.changed.notify_all()

    def first_task(self) -> int:
        """The number of the oldest task that has not ended, or 0."""
        with self.changed:
            return min(self.tasks, default=0)

    def count(self) -> int:
        """How many calls wait for a task."""
        with self.changed:
            return len(self.alone) + sum(map(len, self.waiting.values()))

    def queue(self, calls: Iterable[Call]) -> None:
        """Let calls wait for their tasks."""
        with self.changed:
            for call in calls:
                if call.is_alone:
                    self.alone.append([call])
                else:
                    self.waiting.setdefault(call.function, deque()).append(call)
            if self.alone or any(function.packing.has_room for function in self.waiting):
                self.changed.notify_all()

    def run_alone(self, call: Call) -> None:
        """Run a call in a task of its own."""
        call.future.is_from_session = False
        with self.changed:
            self.alone.append([call])
            self.changed.notify_all()

    def give_back(self, task: Task, calls: Sequence[Call]) -> None:
        """Let calls wait for another task, before all others."""
        with self.changed:
            if calls and not self.cancels_returned:
                self.waiting.setdefault(task.function, deque()).extendleft(reversed(calls))
                self.changed.notify_all()
                return
        for call in calls:
            call.future.cancel_here()

    def left(self, task: Task, seconds: Sequence[float] = (), *, is_cut: bool = False) -> None:
        """Count the end of a task, with the durations of its calls."""
        with self.changed:
            if task.is_packed:
                task.function.packing.ended(seconds, task.seconds, is_cut=is_cut)
            if self.waiting or self.alone:
                self.changed.notify_all()

    def fail(self, tasks: Iterable[Task], error: Exception) -> None:
        """End all calls of these tasks with an error."""
        for task in tasks:
            self.left(task)
            for call in task.calls:
                call.future.end(error=error)

    def drop_if_cancelled(self, number: int) -> None:
        """Stop watching a task that nobody waits for. The caller has the lock."""
        if is_cancelled(task := self.tasks[number]):
            self.dropped[number] = task.job
            self.left(self.tasks.pop(number))
        elif has_cancelled_call(task):
            # Other calls of the task have not ended. If the cancelled one runs, they leave it.
            task.split_at = 0.0

    def forget(self, future: Future[Any] | MappedCall) -> None:
        """Count a call that has ended."""
        self.open.discard(future)
        self.ended_calls += 1
        if self.is_shut and not self.open:
            with self.changed:
                self.changed.notify_all()
                self.sent.notify_all()
