"""The interface of this package: `Executor` knows nothing else of how its calls become tasks."""

from __future__ import annotations

import functools
import threading
from collections import OrderedDict
from concurrent import futures
from typing import TYPE_CHECKING, Any

from .calls import Call, Function, Origin, number_of
from .cancels import Cancels
from .dependencies import when_ready
from .dispatch import Dispatcher
from .endings import Endings
from .packing import Packing
from .running import RunningTasks
from .sessions import MAX_SINGLE_CALLS, Sessions
from .submission import Submitter
from .watch import POLLS, Watcher

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from grey.futures.future import Future
    from grey.futures.mapped import MappedCall
    from grey.options import Options
    from grey.shipping.pickling import PickledFunction

    from .state import State
    from .tasks import TaskBuilder

# How long `map` lets the submission of a block of calls go first.
SUBMIT_SECONDS = 0.02
# Functions whose durations an executor remembers.
MAX_FUNCTIONS = 64


class Scheduler:
    """Runs the calls of one executor in one process. Its threads start with the first call."""

    def __init__(self, executor: Origin, state: State, builder: TaskBuilder) -> None:
        client = executor.client
        self.state = state
        self._callbacks = executor.callbacks
        self._functions: OrderedDict[tuple[str, str], Function] = OrderedDict()
        self._threads: list[threading.Thread] = []
        self._running = RunningTasks(client, state.first_task)
        self._transfers = transfers = futures.ThreadPoolExecutor(4, "grey-transfer")
        submitter = Submitter(builder, transfers)
        self._sessions = sessions = Sessions(executor, state, builder, submitter)
        self._cancels = Cancels(client, state, sessions)
        self._dispatcher = Dispatcher(executor, state, submitter, sessions, self._cancels)
        endings = Endings(state, builder, submitter, transfers)
        self._watcher = Watcher(
            client, state, submitter=submitter, sessions=sessions, endings=endings, transfers=transfers
        )

    def function(self, name: str, pickled: PickledFunction, options: Options, chunksize: int | None) -> Function:
        """The function as tasks get it. The scheduler remembers how long its calls took."""
        # A retry repeats a whole task.
        fixed = 1 if options.retries else chunksize
        key = pickled.digest, options.key
        with self.state.changed:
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

    def accept(self, calls: list[Call]) -> None:
        """Run calls, each as soon as the calls among its arguments have ended."""
        with self.state.changed:
            if self.state.is_shut:
                raise RuntimeError("cannot schedule new futures after shutdown")
            if not self._threads:
                for target in (self._dispatcher.dispatch, *[self._watcher.watch] * POLLS):
                    self._threads.append(threading.Thread(target=target, name=f"grey_{target.__name__}", daemon=True))
                    self._threads[-1].start()
            is_single = len(calls) == 1 and len(self.state.open) < MAX_SINGLE_CALLS and not calls[0].dependencies
            self.state.open.update(call.future for call in calls)
            if not is_single or not self._sessions.take(calls[0], self.state.ended_calls):
                self.state.queue([call for call in calls if not call.dependencies])
            elif self._sessions.is_busy:
                self.state.sent.notify()
        for call in calls:
            if call.dependencies:
                when_ready(call, functools.partial(self._queue_dependent, call))

    def _queue_dependent(self, call: Call) -> None:
        """Start a call whose arguments are complete. The calls of a chain come singly, like those of a loop."""
        with self.state.changed:
            is_single = not (call.dependencies or self.state.waiting or self._sessions.is_busy)
            if not is_single or not self._sessions.take(call, self.state.ended_calls):
                self.state.queue([call])
            elif self._sessions.is_busy:
                self.state.sent.notify()

    def is_running(self, future: Future[Any] | MappedCall) -> bool:
        """Whether a call runs in a session, or its task runs."""
        if future.is_from_session:
            return True
        number = number_of(future.task or "t0")
        with self.state.changed:
            task = self.state.tasks.get(number)
            # The other calls of a split task wait for another one.
            if task is None or (task.is_split and task.calls[-1].future is not future):
                return False
        return number in self._running

    def accept_block(self, calls: list[Call]) -> None:
        """Run calls that further ones will follow, and wait a moment for their submission."""
        before = self.state.submissions
        self.accept(calls)
        # Python changes threads every 5 ms, so that the submission would take longer than making the next block.
        with self.state.changed:
            self.state.changed.wait_for(lambda: self.state.submissions != before, SUBMIT_SECONDS)

    @property
    def room(self) -> int:
        """How many further processes `max_workers` allows."""
        return self._sessions.room

    def cancel(self, calls: Iterable[futures.Future[Any] | MappedCall]) -> int:
        """Cancel calls, also while they run. Returns how many had not ended."""
        return self._cancels.cancel(calls)

    def end_session(self, task: str) -> None:
        """Let a task end that holds a process ready."""
        self._sessions.retire(task)

    def shut_down(self, cancels: Callable[[Future[Any] | MappedCall], bool]) -> None:
        """Accept no further calls, and cancel those for which `cancels` returns True."""
        with self.state.changed:
            self.state.is_shut = True
            self.state.changed.notify_all()
            self.state.sent.notify_all()
            waiting = list(self.state.open)
        self._sessions.retire()
        cancelled = [call for call in waiting if cancels(call)]
        for call in cancelled:
            call.cancel_here()
        self._cancels.finish()

    def join(self) -> None:
        """Wait for all calls, callbacks and threads, after `shut_down`."""
        with self.state.changed:
            while self.state.open:
                self.state.changed.wait()
        self._sessions.retire()
        self._sessions.join()
        self._callbacks.join()
        for thread in self._threads:
            thread.join()
        self._transfers.shutdown()
