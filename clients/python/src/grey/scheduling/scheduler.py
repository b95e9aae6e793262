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
from .room import Room
from .single import SingleCalls
from .submission import Submitter
from .waits import WaitLog

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping
    from concurrent import futures

    from grey.inputs.snapshots import Snapshots
    from grey.options import Options
    from grey.shipping.blobs import OnDisk, Reference
    from grey.shipping.values import Value

    from .calls import Call, Function, Origin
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
        self._single = single = SingleCalls(executor, state, builder, submitter, log)
        self._pool = Pool(executor, state, builder=builder, submitter=submitter, room=room, single=single, log=log)
        self._recent: deque[list[Value]] = deque(maxlen=RECENT_CALLS)
        self._submitter, self._uploads = submitter, builder.uploads
        self._environments = builder.environments
        self._snapshots: Snapshots | None = None

    def with_files(self, function: Function) -> Function:
        """The function with the local files and the built environment of its options, as they are now."""
        options = function.options
        if options.has_files:
            function = self._with_snapshot(function)
        if options.builds_environment:
            self._check_open()
            project = function.files.members["directories"][0] if function.files and options.project else None
            function = function._replace(environment=self._environments.take(options, project))
        return function

    def _with_snapshot(self, function: Function) -> Function:
        self._check_open()
        if self._snapshots is None:
            from grey.inputs import snapshots  # noqa: PLC0415 - calls lack it, and programs without files need not wait

            with self.state.changed:
                self._snapshots = self._snapshots or snapshots.Snapshots(self._upload)
        now_ns = time.time_ns()
        return function._replace(files=self._snapshots.take(function.options), submitted_ns=now_ns)

    def _upload(self, parts: Mapping[Reference, OnDisk]) -> None:
        self._submitter.patiently(lambda: self._uploads.ensure(parts))

    def _check_open(self) -> None:
        if self.state.broken:
            raise self.state.broken_error()
        if self.state.is_shut:
            raise RuntimeError("cannot schedule new futures after shutdown")

    def accept(self, calls: list[Call]) -> None:
        """Run calls of one function with the same files, each as soon as the calls among its arguments have ended."""
        dependent = [call for call in calls if not isinstance(call.arguments, bytes) and call.dependencies]
        others = set(dependent)
        with self.state.changed:
            self._check_open()
            self.state.open.update(call.future for call in calls)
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

    def size(self, options: Options) -> int:
        """How many calls the cluster can run at once. If it does not say, the number of CPUs of this machine."""
        self._room.refresh()
        return self._room.size(options) or os.cpu_count() or 1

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
            calls, in_processes = list(self.state.open), self._pool.futures_in_processes()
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

    def join(self) -> None:
        """Wait for all calls, callbacks and threads, after `shut_down`."""
        with self.state.changed:
            self.state.changed.wait_for(lambda: not self.state.open)
        self._pool.join()
        self._single.join()
        self._callbacks.join()
        self._recent.clear()
