"""Tells the cluster which calls the processes of a job have run. The cluster itself sees only processes."""

from __future__ import annotations

import math
import threading
import time
from typing import TYPE_CHECKING

from grey.errors import GreyError, RefusedError

from .calls import shortened

if TYPE_CHECKING:
    from grey.client import Client

UNIT = "call"
# The cluster takes one more part, which has the remaining functions.
MAX_FUNCTIONS = 15
OTHERS = "other functions"
# Each report is an entry in the cluster's log.
FIRST_REPORT_SECONDS = 0.5
REPORT_SECONDS = 5.0
REQUEST_SECONDS = 2.0


class Tally:
    """The calls of one job. No result depends on it, so a report that fails is no error. Several threads may use it."""

    def __init__(self, client: Client, job: str, function: str) -> None:
        self._client, self._job, self._function = client, job, function
        self._counting, self._sending = threading.Lock(), threading.Lock()
        # The completed and the failed calls of each function.
        self._calls: dict[str, list[int]] = {}
        self._sent: object = None
        self._due_at = time.monotonic() + FIRST_REPORT_SECONDS
        self._paused_until = 0.0
        self.spare_tasks: set[str] = set()
        """The processes that are cancelled although no call was, because other tasks run the calls."""

    def count(self, function: str, *, has_failed: bool) -> None:
        """Count a call that has ended."""
        with self._counting:
            name = function if function in self._calls or len(self._calls) < MAX_FUNCTIONS else OTHERS
            self._calls.setdefault(name, [0, 0])[has_failed] += 1

    def report_if_due(self) -> None:
        """Keep the numbers of a running job up to date."""
        if time.monotonic() >= self._due_at:
            self.report()

    def report(self) -> None:
        """Send the numbers if they have changed. A job takes none after its last task has ended."""
        with self._sending:
            with self._counting:
                calls = (self._calls or {self._function: [0, 0]}).items()
                parts = [{"name": shortened(name), "completed": good, "failed": bad} for name, (good, bad) in calls]
            body, now = {"unit": UNIT, "parts": parts, "spare_tasks": len(self.spare_tasks)}, time.monotonic()
            if body == self._sent or now < self._paused_until:
                return
            self._due_at, path = now + REPORT_SECONDS, f"/v1/jobs/{self._job}/tally"
            try:
                self._client.transport.json(
                    "POST", path, json_body=body, repeatable=True, deadline=now + REQUEST_SECONDS
                )
                self._sent = body
            except (GreyError, TimeoutError) as error:
                # A refusal would repeat. In an outage, the processes must not wait one after another.
                is_final = isinstance(error, RefusedError) and error.retry_after is None
                self._paused_until = math.inf if is_final else time.monotonic() + REQUEST_SECONDS
