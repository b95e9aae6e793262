"""What the threads of one executor share."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any

from grey.errors import RemoteTraceback

if TYPE_CHECKING:
    from grey.futures.future import Future
    from grey.futures.mapped import MappedCall


class State:
    """The open calls of an executor, and the number of its tasks. `changed` is the lock of all parts of a scheduler."""

    def __init__(self, max_workers: int) -> None:
        self.max_workers = max_workers
        self.lock = threading.RLock()
        self.changed = threading.Condition(self.lock)
        self.open: set[Future[Any] | MappedCall] = set()
        # Processes and tasks with a single call, also those that are being submitted.
        self.tasks = 0
        self.submissions = 0
        # The time of the latest cancel of a call. A process that has waited since then may have been meant for it.
        self.cancelled_at = 0.0
        self.is_shut = False
        # Whether calls that a process gives back are cancelled instead of queued again.
        self.cancels_returned = False
        # The traceback of an initializer that has failed.
        self.broken = ""
        # The warnings that were given, by subject and function.
        self._warned: set[tuple[object, str]] = set()

    def is_first_warning(self, subject: object, function: str) -> bool:
        """Whether a function has had no warning about a subject. It has one afterwards."""
        with self.changed:
            is_first = (subject, function) not in self._warned
            self._warned.add((subject, function))
        return is_first

    def without_calls(self) -> State:
        """The state for a child of `fork`, which leaves the calls and the lock to its parent."""
        state = State(self.max_workers)
        state.is_shut, state.cancels_returned, state.broken = self.is_shut, self.cancels_returned, self.broken
        return state

    @property
    def is_over(self) -> bool:
        """Whether no call is open, and none will come."""
        return bool(self.is_shut or self.broken) and not self.open

    @property
    def room(self) -> int:
        """How many further tasks `max_workers` allows."""
        return self.max_workers - self.tasks

    def count_tasks(self, change: int) -> None:
        """Count tasks that begin or end."""
        with self.changed:
            self.tasks += change
            self.changed.notify_all()

    def broken_error(self) -> Exception:
        """The error of all calls after the initializer has failed."""
        from concurrent.futures.process import BrokenProcessPool  # noqa: PLC0415 - its import takes long

        error = BrokenProcessPool(f"the initializer has failed: {self.broken.strip().splitlines()[-1]}")
        error.__cause__ = RemoteTraceback(self.broken)
        return error

    def fail_all(self, error: Exception) -> None:
        """End all open calls with an error."""
        for call in list(self.open):
            call.end(error=error)

    def forget(self, future: Future[Any] | MappedCall) -> None:
        """Count a call that has ended."""
        self.open.discard(future)
        if self.is_over:
            with self.changed:
                self.changed.notify_all()
