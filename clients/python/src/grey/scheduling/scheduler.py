"""The interface of this package: `Executor` knows nothing else of how its calls become tasks."""

from __future__ import annotations

import functools
import os
import time
from collections import deque
from typing import TYPE_CHECKING, Any

from grey.futures.future import Future
from grey.futures.mapped import MappedCall

from .dependencies import when_ready
from .pool import Pool
from .returns import Returns
from .room import Room
from .single import SingleCalls
from .submission import Submitter
from .waits import WaitLog

if TYPE_CHECKING:
    from collections.abc import Iterable
    from concurrent import futures

    from grey.shipping.snapshots import Setup
    from grey.shipping.values import Value

    from .calls import Call, Origin
    from .state import State
    from .tasks import TaskBuilder

# The large values of so many calls stay after their end, because a loop would submit them again.
RECENT_CALLS = 2


class Scheduler:
    """Runs the calls of one executor in one process. Its threads start with the first call."""

    def __init__(self, executor: Origin, state: State, builder: TaskBuilder) -> None:
        self.state = state
        self._callbacks = executor.callbacks
        submitter, log = Submitter(builder), WaitLog(executor.client)
        self._room = room = Room(executor.client, submitter)
        self.returns = Returns(executor)
        shared: dict[str, Any] = {"builder": builder, "submitter": submitter, "returns": self.returns, "log": log}
        self._single = SingleCalls(executor, state, **shared)
        self._pool = Pool(executor, state, room=room, single=self._single, **shared)
        self._recent: deque[list[Value]] = deque(maxlen=RECENT_CALLS)

    def check_open(self) -> None:
        """Raise an error if the executor takes no further calls."""
        if self.state.broken:
            raise self.state.broken_error()
        if self.state.is_shut:
            raise RuntimeError("cannot schedule new futures after shutdown")

    def accept(self, calls: list[Call]) -> None:
        """Run calls of one function with the same setup, each as soon as the calls among its arguments have ended."""
        dependent = [call for call in calls if not isinstance(call.arguments, bytes) and call.dependencies]
        others = set(dependent)
        with self.state.lock:
            self.check_open()
            self.state.open.update([call.future for call in calls])
            self.state.submissions += 1
            if ready := [call for call in calls if call not in others] if others else calls:
                self._pool.accept(ready)
                if values := list(ready[-1].values()):
                    self._recent.append(values)
        for call in dependent:
            when_ready(call, functools.partial(self._pool.accept, [call], has_results=True))

    def task_ended(self) -> None:
        """Count the end of a process."""
        self.state.count_tasks(-1)
        if not self.state.tasks:
            self._recent.clear()

    def size(self, setup: Setup) -> int:
        """How many calls the cluster can run at once. If it does not say, the number of CPUs of this machine."""
        self._room.refresh()
        return self._room.size(setup) or os.cpu_count() or 1

    def is_running(self, future: Future[Any] | MappedCall) -> bool:
        """Whether a call runs in a process, or its own task runs."""
        if (task := future.task) is None:
            return False
        process = self._pool.process_of(task)
        return process.runs(future) if process else self._single.is_running(task)

    def awaited_task(self, future: Future[Any]) -> str | None:
        """The task that has not started, and for which a call waits."""
        return self._pool.awaited_task(future)

    def cancel(self, calls: Iterable[futures.Future[Any] | MappedCall]) -> int:
        """Cancel calls, also while they run. Returns how many had not ended."""
        cancelled = [call for call in calls if isinstance(call, (Future, MappedCall)) and self._cancel(call)]
        if cancelled:
            self._pool.end_cancelled({call.task for call in cancelled})
            self._single.end_cancelled()
        return len(cancelled)

    def _cancel(self, call: Future[Any] | MappedCall) -> bool:
        # This comes first, because the end of the call wakes the threads that cancel its processes.
        if not call.done():
            self.state.cancelled_at = time.monotonic()
        return call.cancel_here()

    def retire(self, task: str) -> None:
        """Let a process end after its present call."""
        if process := self._pool.process_of(task):
            process.retire()

    def shut_down(self, *, cancels_waiting: bool, cancels_running: bool) -> None:
        """Accept no further calls. This also completes a `cancel` that Ctrl-C has interrupted."""
        with self.state.changed:
            self.state.is_shut = True
            # Only a process knows which calls of its batch have started.
            self.state.cancels_returned |= cancels_waiting
            self.state.changed.notify_all()
            calls = list(self.state.open)
            in_processes = self._pool.futures_in_processes() | self.returns.futures()
        for call in calls:
            if cancels_running or (cancels_waiting and call not in in_processes and not self.is_running(call)):
                self._cancel(call)
            if call.cancelled():
                self.state.forget(call)
        self._pool.end_cancelled()
        self._single.end_cancelled()

    def let_processes_end(self, timeout: float) -> None:
        """Give the processes a moment to hear of the end of the program. They would hold their room for a while."""
        self._pool.join(timeout)
        self.returns.join()

    def join(self) -> None:
        """Wait for all calls, callbacks and threads, after `shut_down`."""
        with self.state.changed:
            self.state.changed.wait_for(lambda: not self.state.open)
        self._pool.join()
        self._single.join()
        self.returns.join()
        self._callbacks.join()
        self._recent.clear()
