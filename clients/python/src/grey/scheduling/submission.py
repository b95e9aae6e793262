"""Submits the tasks of an executor as jobs, through outages of the cluster and within the quota of the tenant."""

from __future__ import annotations

import functools
import time
from typing import TYPE_CHECKING, TypeVar

from grey.client import random_key
from grey.errors import BrokenConnectionError, RefusedError, UnreachableError
from grey.transport import without_wait_for_quota

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from grey.types import JobCreated, TaskRequest

    from .tasks import TaskBuilder

T = TypeVar("T")

# How long a cluster may be unreachable or unavailable before calls fail that have no task yet.
MAX_OUTAGE_SECONDS = 600.0
RETRY_SECONDS = 0.5
# A new leader does not know the earlier uploads of a tenant.
MAX_RESENDS = 5
OUTAGE_CODES = frozenset({"unavailable", "overloaded", "outcome_unknown"})
# With a retry time, these refusals end when time passes or other tasks of the tenant start.
QUOTA_CODES = frozenset({"queue_full", "rate_exceeded"})


class Submitter:
    """The submissions of one executor, and the retries of its other requests."""

    def __init__(self, builder: TaskBuilder) -> None:
        self._builder = builder
        self._client = builder.client
        self._was_reached = False

    def patiently(self, request: Callable[[], T], is_wanted: Callable[[], bool] | None = None) -> T:
        """Repeat a request during an outage, for example while the cluster restarts or has no leader.

        With `is_wanted`, a wait for the tenant's quota is no outage: it lasts as long as that function returns True.
        """
        deadline = time.monotonic() + MAX_OUTAGE_SECONDS
        while True:
            try:
                response = request()
            except (UnreachableError, BrokenConnectionError):
                # Without an earlier response the address may be wrong.
                if not self._was_reached or time.monotonic() > deadline:
                    raise
                time.sleep(RETRY_SECONDS)
            except RefusedError as error:
                self._was_reached = True
                is_of_quota = error.code in QUOTA_CODES and error.retry_after is not None
                if is_of_quota and is_wanted:
                    if not wait_while(is_wanted, error.retry_after or RETRY_SECONDS):
                        raise
                    deadline = time.monotonic() + MAX_OUTAGE_SECONDS
                elif (is_of_quota or error.code in OUTAGE_CODES) and (left := deadline - time.monotonic()) > 0:
                    time.sleep(min(max(error.retry_after or 0, RETRY_SECONDS), left))
                else:
                    raise
            else:
                self._was_reached = True
                return response

    def submit(
        self,
        requests: Callable[[], list[TaskRequest]],
        name: str,
        labels: Mapping[str, str],
        is_wanted: Callable[[], bool],
    ) -> JobCreated:
        """Submit tasks as one job. `requests` uploads their content."""
        key, resends_left = random_key(), MAX_RESENDS
        while True:
            tasks = self.patiently(requests)
            submit = functools.partial(
                self._client.submit, tasks, name=name, labels=labels, key=key, refuse_unplaceable=True
            )
            try:
                with without_wait_for_quota():
                    return self.patiently(submit, is_wanted)
            except RefusedError as error:
                field = error.problem.get("field") or ""
                if error.code == "quota_exceeded" and field.endswith("output_limit_bytes"):
                    fitting = f'output_limit="{fitting_output_limit(error.problem.get("limit") or 0)}"'
                    error.hint = f"each task reserves its output limit; lower it: grey.Options({fitting})"
                # The servers are of an earlier release.
                if error.reason == "unknown_field" and self._builder.has_hints:
                    self._builder.has_hints = False
                    continue
                if not (resends_left and error.reason == "blob_not_sent"):
                    raise
            resends_left -= 1
            self._builder.forget_uploads()


def fitting_output_limit(quota_bytes: int) -> str:
    """An output limit with which several tasks and their inputs fit into a quota of storage."""
    kib = max(1, min(64 << 10, quota_bytes // 16 >> 10))
    return f"{kib >> 10}MiB" if kib >> 10 else f"{kib}KiB"


def smaller_size(error: Exception, size: int) -> int:
    """How many tasks to submit at once after a job of `size` tasks has failed; 0 if a smaller job would fail, too."""
    if not isinstance(error, RefusedError) or size == 1:
        return 0
    if error.code != "burst_exceeded" and not (error.code == "queue_full" and error.retry_after is None):
        return 0
    # A job of the whole limit would fit only into an empty queue, and workers would be idle until its retry.
    return max(1, min(size, error.problem.get("limit") or size) // 2)


def wait_while(is_wanted: Callable[[], bool], seconds: float) -> bool:
    """Wait for so long. Returns False as soon as `is_wanted` does."""
    end = time.monotonic() + seconds
    while is_wanted():
        if (left := end - time.monotonic()) <= 0:
            return True
        time.sleep(min(left, RETRY_SECONDS))
    return False
