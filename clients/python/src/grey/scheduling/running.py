"""Knows which tasks run, with few requests."""

from __future__ import annotations

import contextlib
import sys
import threading
import time
from typing import TYPE_CHECKING

from grey.client import MAX_PAGE
from grey.errors import GreyError

if TYPE_CHECKING:
    from collections.abc import Callable

    from grey.client import Client

# Programs ask in loops, and for thousands of calls. So one answer covers all of them, and holds for this time.
REFRESH_SECONDS = 0.25
# A list with more pages, because others use the cluster too, continues with the next refresh.
MAX_PAGES = 4


class RunningTasks:
    """The running tasks of an executor, as the cluster knew them a moment ago."""

    def __init__(self, client: Client, first: Callable[[], int]) -> None:
        """`first` returns the number of the oldest task that has not ended."""
        self._client = client
        self._first = first
        self._lock = threading.Lock()
        self._known: set[int] = set()
        self._next_begin: int | None = None
        self._next_refresh = 0.0

    def __contains__(self, number: int) -> bool:
        """Whether the task of this number runs."""
        with self._lock:
            if time.monotonic() >= self._next_refresh:
                # Without an answer, the last one still holds.
                with contextlib.suppress(GreyError):
                    self._refresh()
                self._next_refresh = time.monotonic() + REFRESH_SECONDS
            return number in self._known

    def _refresh(self) -> None:
        """Read the list from where the last refresh stopped."""
        first = self._first()
        for _ in range(MAX_PAGES):
            begin = self._next_begin or first
            query = {"state": "running", "from": f"t{begin}", "limit": MAX_PAGE}
            page = self._client.request("GET", "/v1/tasks", query=query)
            following = page.get("next")
            self._next_begin = int(following.removeprefix("t")) if following else None
            # The page replaces what was known of its tasks.
            end = self._next_begin or sys.maxsize
            self._known = {number for number in self._known if first <= number < begin or number >= end}
            self._known.update(int(task["id"].removeprefix("t")) for task in page["tasks"])
            if self._next_begin is None:
                return
