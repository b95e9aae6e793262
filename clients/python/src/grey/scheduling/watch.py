"""Asks the cluster which tasks have ended, and looks after the others."""

from __future__ import annotations

import contextlib
import functools
import itertools
import logging
import time
from typing import TYPE_CHECKING

from grey.errors import GreyError

from . import split
from .calls import number_of
from .sessions import MAX_WAIT_SECONDS, Sessions
from .tasks import ranges

if TYPE_CHECKING:
    from concurrent import futures

    from grey.client import Client

    from .endings import Endings
    from .state import State
    from .submission import Submitter

LOGGER = logging.getLogger("grey")

# The longest poll for ended tasks, in seconds.
POLL_SECONDS = 0.5
# While the durations of calls are unknown, the executor decides more often whether to send more.
UNKNOWN_POLL_SECONDS = 0.25
MAX_POLL_TASKS = 10_000
# Polls at the same time. A poll does not include tasks that are sent later, so that these need another one.
POLLS = 3
# The pause between polls, per task: with many tasks, one response has the ends of several.
PAUSE_SECONDS = 5e-6
# The most slow tasks that one check splits.
MAX_SPLITS = 4
# The executor logs why its oldest task waits if it has waited this long.
LOG_WAIT_SECONDS = 10.0


class Watcher:
    """Watches the tasks of one executor, on `POLLS` threads."""

    def __init__(
        self,
        client: Client,
        state: State,
        *,
        submitter: Submitter,
        sessions: Sessions,
        endings: Endings,
        transfers: futures.Executor,
    ) -> None:
        self._client = client
        self._state = state
        self._submitter = submitter
        self._sessions = sessions
        self._endings = endings
        self._transfers = transfers
        self._next_check = 0.0
        self._next_wait_check = 0.0
        self._logged_reason = ""

    def watch(self) -> None:
        """Ask which tasks have ended, until the end."""
        while asked := self._next_asked():
            with self._state.changed:
                is_unknown = any(not function.packing.is_known for function in self._state.waiting)
            # With more tasks than one request may name, each request names others.
            wait = UNKNOWN_POLL_SECONDS if is_unknown or len(asked) == MAX_POLL_TASKS else POLL_SECONDS
            poll = functools.partial(self._client.ended_tasks, ranges(asked), wait=wait, with_content=True)
            try:
                response = self._submitter.patiently(poll)
            except Exception as error:  # noqa: BLE001 - the callers get all of them
                if not self._client.transport.is_outage(error):
                    with self._state.changed:
                        tasks = [self._state.tasks.pop(number) for number in asked if number in self._state.tasks]
                    self._state.fail(tasks, error)
                    continue
                response = {"ended": [], "others": 0}
            with self._state.changed:
                ended = [(self._state.tasks.pop(number_of(entry["id"]), None), entry) for entry in response["ended"]]
                for number in asked:
                    if number in self._state.tasks:
                        self._state.tasks[number].is_asked = False
            for task, entry in ended:
                if task is None:  # It was cancelled.
                    continue
                try:
                    self._endings.ended(task, entry)
                except Exception as error:  # noqa: BLE001 - the callers get all of them
                    self._state.fail([task], error)
            self._check()
            if response["others"]:
                time.sleep(PAUSE_SECONDS * response["others"])

    def _next_asked(self) -> list[int]:
        """Wait for tasks that no other poll asks for. Returns nothing at the end."""
        with self._state.changed:
            while True:
                others = (number for number, task in self._state.tasks.items() if not task.is_asked)
                if asked := sorted(itertools.islice(others, MAX_POLL_TASKS)):
                    for number in asked:
                        # The next poll begins with other tasks.
                        task = self._state.tasks.pop(number)
                        task.is_asked = True
                        self._state.tasks[number] = task
                    return asked
                if self._state.is_over:
                    return []
                if not self._state.sent.wait(MAX_WAIT_SECONDS if self._sessions.is_busy else None):
                    self._sessions.rescue()

    def _check(self) -> None:
        """Look after tasks that have not ended, from time to time."""
        now = time.monotonic()
        with self._state.changed:
            if now < self._next_check:
                return
            unknown = {function for function in self._state.waiting if not function.packing.is_known}
            self._next_check = now + (UNKNOWN_POLL_SECONDS if unknown else POLL_SECONDS) / 2
            # Polls change the order of the tasks.
            numbers = sorted(number for number, task in self._state.tasks.items() if task.function in unknown)
            latest = {self._state.tasks[number].function: number for number in numbers}
            shared = ((number, task) for number, task in self._state.tasks.items() if len(task.calls) > 1)
            slow = list(
                itertools.islice(((number, task) for number, task in shared if now > task.split_at), MAX_SPLITS)
            )
            for _, task in slow:
                task.split_at = now + max(split.SPLIT_SECONDS, now - task.sent_at)
            oldest = min(self._state.tasks, default=0) if self._sessions else 0
            is_late = oldest and now - self._state.tasks[oldest].sent_at > POLL_SECONDS
        self._sessions.rescue()
        if is_late and not self._runs(oldest):
            # Processes that wait for calls keep it from a worker.
            self._sessions.retire(pause=split.SPLIT_SECONDS)
        for number, task in slow:
            self._transfers.submit(split.split_task, self._client, self._state, number, task)
        for function, number in latest.items():
            # More tasks make sense if the cluster has room for those before.
            if self._runs(number):
                with self._state.changed:
                    function.packing.grow()
                    self._state.changed.notify_all()
        self._log_wait(now)

    def _log_wait(self, now: float) -> None:
        """Log why the oldest task waits, once for each reason. It may demand what no worker has."""
        with self._state.changed:
            oldest = min(self._state.tasks, default=0)
            if not oldest or now < max(self._next_wait_check, self._state.tasks[oldest].sent_at + LOG_WAIT_SECONDS):
                return
            self._next_wait_check = now + LOG_WAIT_SECONDS
            name = self._state.tasks[oldest].function.name
        with contextlib.suppress(GreyError):
            task = self._client.task(f"t{oldest}")
            reason = task.get("reason") or ""
            if task["state"] == "pending" and reason not in ("", self._logged_reason):
                self._logged_reason = reason
                LOGGER.warning("task t%d of `%s` waits: %s", oldest, name, reason)

    def _runs(self, number: int) -> bool:
        """Whether a task has started."""
        try:
            return self._client.task(f"t{number}")["state"] not in ("pending", "assigned")
        except GreyError:
            return False
