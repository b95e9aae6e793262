"""Logs why a task waits. It may demand what no worker has."""

from __future__ import annotations

import contextlib
import logging
import time
from typing import TYPE_CHECKING

from grey.errors import GreyError

if TYPE_CHECKING:
    from grey.client import Client

LOGGER = logging.getLogger("grey")

LOG_WAIT_SECONDS = 10.0


class WaitLog:
    """The warnings of one executor."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._next_check = 0.0
        self._reason = ""

    def check(self, task: str, name: str, sent_at: float) -> None:
        """Log the reason of a task that has waited long, once for each reason."""
        if (now := time.monotonic()) < max(self._next_check, sent_at + LOG_WAIT_SECONDS):
            return
        self._next_check = now + LOG_WAIT_SECONDS
        with contextlib.suppress(GreyError):
            status = self._client.task(task)
            reason = status.get("reason") or ""
            if status["state"] == "pending" and reason not in ("", self._reason):
                self._reason = reason
                LOGGER.warning("task %s of `%s` waits: %s", task, name, reason)
