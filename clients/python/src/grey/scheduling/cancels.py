"""Ends the tasks of cancelled calls."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from grey.errors import GreyError
from grey.futures.future import Future
from grey.futures.mapped import MappedCall

from .calls import number_of

if TYPE_CHECKING:
    from collections.abc import Iterable
    from concurrent import futures

    from grey.client import Client

    from .sessions import Sessions
    from .state import State


class Cancels:
    """The cancels of one executor. Ctrl-C can interrupt each step, so the state keeps what is left to do."""

    def __init__(self, client: Client, state: State, sessions: Sessions) -> None:
        self._client = client
        self._state = state
        self._sessions = sessions

    def cancel(self, calls: Iterable[futures.Future[Any] | MappedCall]) -> int:
        """Cancel calls of this executor, also while they run. Returns how many had not ended."""
        cancelled = [call for call in calls if isinstance(call, (Future, MappedCall)) and call.cancel_here()]
        with self._state.changed:
            for number in {number_of(call.task) for call in cancelled if call.task} & self._state.tasks.keys():
                self._state.drop_if_cancelled(number)
        self.end_cancelled()
        return len(cancelled)

    def end_cancelled(self) -> None:
        """End the sessions and the dropped tasks of cancelled calls. After Ctrl-C, the next use does the rest."""
        self._sessions.end_cancelled()
        with self._state.changed:
            dropped = dict(self._state.dropped)
            live_jobs = {task.job for task in self._state.tasks.values()}
        try:
            for job in set(dropped.values()) - live_jobs:
                self._client.cancel_job(job)
            for number, job in dropped.items():
                # Another thread can cancel the task or its whole job in the meantime.
                if job in live_jobs and number in self._state.dropped:
                    self._client.cancel_task(f"t{number}")
                    self._forget_dropped([number])
        except GreyError:
            # Only this caller gets the error.
            self._forget_dropped(dropped)
            raise
        self._forget_dropped(dropped)

    def finish(self) -> None:
        """End the tasks of all cancelled calls, also those that a `cancel` leaves if Ctrl-C interrupts it."""
        with self._state.changed:
            for call in list(self._state.open):
                if call.cancelled():
                    self._state.forget(call)
            for number in list(self._state.tasks):
                self._state.drop_if_cancelled(number)
        self.end_cancelled()

    def _forget_dropped(self, numbers: Iterable[int]) -> None:
        with self._state.changed:
            for number in numbers:
                self._state.dropped.pop(number, None)
