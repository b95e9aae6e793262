"""Runs the items of a batch of joblib, which travel as one call."""

from __future__ import annotations

import time

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from typing import Any

# Tells whether the present call has left the files as they were. A task with a single call has no such check.
clean_checks: list[Callable[[], bool]] = []


def while_clean(items: list[Any]) -> Iterator[Any]:
    """The items up to the first one that may have left files."""
    yield items[0]
    for item in items[1:]:
        if not (clean_checks and clean_checks[0]()):
            return
        yield item


def run_items(batch: Any) -> Any:
    """The results of the items that can start with clean files, and their time. The client submits the others again."""
    begun = time.monotonic()
    batch.items = while_clean(batch.items)
    values = batch()
    # The result of a task with a single call may have to be reproducible.
    return values, time.monotonic() - begun if clean_checks else 0.0
