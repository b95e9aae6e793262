"""Decides how many calls go into one task, by the measured duration of earlier ones."""

from __future__ import annotations

import os
import sys
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Sequence

# A task of this duration returns results often, and hides the start of its process.
TARGET_SECONDS = 0.2
# If the start takes longer, for example because it imports modules, tasks last as long as their start.
MAX_TARGET_SECONDS = 10.0
# Without any duration, a few tasks with one call each start. Long calls need more tasks at once, so their number
# doubles while the cluster has room for them.
FIRST_TASKS = min(max(2, os.cpu_count() or 2), 8)
MAX_IN_FLIGHT = 1000
# So much work is worth a process of its own.
WORTH_SECONDS = 0.05
# Tasks with a single long call. A large cluster runs as many at once.
MAX_LONG_IN_FLIGHT = 10_000
# Longer calls gain little from a process that waits for them.
SHORT_SECONDS = 0.05
# Further calls are tried in the same process if the first one took less time than this.
MAX_FIRST_SECONDS = 5.0
# A first call may take so many times the average of first calls, for example on a busy worker.
IMPORT_MARGIN = 2
# The weight of the latest task in an average.
LATEST = 0.3
# After a slow call, so many tasks end before more are sent than can start. The average has forgotten the call by then.
DOUBT_TASKS = 30


@dataclass
class Packing:
    """The state of one function."""

    fixed: int | None = None
    """Calls per task, if the caller chose it."""
    in_flight: int = 0
    _start: float = 0.0
    """The average time until a process runs its first call."""
    _first: float | None = None
    """The average duration of a process's first call, which often imports modules."""
    _later: float | None = None
    """The average duration of further calls."""
    _window: int = FIRST_TASKS
    _is_probing: bool = False
    _doubt: int = 0
    """The tasks that have to end before `_later` is trusted again."""

    @property
    def target(self) -> float:
        """The intended duration of a task's calls, in seconds."""
        return min(max(TARGET_SECONDS, self._start), MAX_TARGET_SECONDS)

    @property
    def is_known(self) -> bool:
        """Whether the sizes of tasks are known, so that more tasks are sent than can start."""
        return self.fixed is not None or (self._later is not None and not self._doubt)

    @property
    def has_room(self) -> bool:
        """Whether a further task may be sent."""
        if not self.is_known:
            return self.in_flight < self._window
        is_long = self.fixed == 1 or (self._later or 0) > self.target
        return self.in_flight < (MAX_LONG_IN_FLIGHT if is_long else MAX_IN_FLIGHT)

    @property
    def is_short(self) -> bool:
        """Whether calls are worth a process that waits for them, as far as is known.

        The first call of a process can take longer than others, because it imports modules.
        """
        if self.fixed is not None or self._first is None:
            return False
        return self._later < SHORT_SECONDS if self._later is not None else self._first < MAX_FIRST_SECONDS

    @property
    def seconds(self) -> float:
        """The expected duration of a call that is not the first one of its process."""
        return self._later or 0.0

    @property
    def import_seconds(self) -> float:
        """How long the first call of a process may take before it says that further calls are slow."""
        return IMPORT_MARGIN * self._first if self._first is not None and self._first < MAX_FIRST_SECONDS else 0.0

    def measured(self, seconds: float) -> None:
        """Count the duration of a call in a process that has run others."""
        self._later = average(self._later, seconds)

    def take(self, waiting: int, most: int = sys.maxsize) -> list[int]:
        """The sizes of the tasks to send now, at most so many."""
        sizes: list[int] = []
        spread = self._spread(waiting)
        while waiting > 0 and self.has_room and len(sizes) < most:
            size = min(spread or self._size(), waiting)
            sizes.append(size)
            waiting -= size
            self.in_flight += 1
        return sizes

    def grow(self) -> None:
        """Allow more tasks: those before are running, and their durations are not known yet."""
        self._window = min(2 * self._window, MAX_IN_FLIGHT)

    def slow(self, seconds: float) -> None:
        """Expect calls to take at least so long: one of a task does."""
        self._expect(max(self._later or 0.0, seconds))

    def _expect(self, seconds: float) -> None:
        """Replace the average by a duration that may be that of one unusual call."""
        if self._later is not None and self._later <= self.target and not self._doubt:
            self._window = FIRST_TASKS
        self._later, self._doubt = seconds, DOUBT_TASKS

    def ended(self, seconds: Sequence[float] = (), task_seconds: float = 0.0, *, is_cut: bool = False) -> None:
        """Count the end of a task, with the durations of its calls and its own.

        `is_cut` says that it has given calls back, because they took longer than expected.
        """
        self.in_flight -= 1
        self._doubt = max(0, self._doubt - 1)
        if seconds:
            self._first = average(self._first, seconds[0])
            self._start = average(self._start or None, max(0.0, task_seconds - sum(seconds)))
        if is_cut and seconds:
            self._expect(sum(seconds) / len(seconds))
        elif seconds[1:]:
            self._later = average(self._later, sum(seconds[1:]) / len(seconds[1:]))
        elif seconds and self._later is not None:
            # After a slow call, all go singly. First calls are no faster than others, so short ones show the way back.
            self._later = min(self._later, average(self._later, seconds[0]))
        self._is_probing = self._is_probing and self._later is None

    def _spread(self, waiting: int) -> int | None:
        """The size of equal tasks, if the calls would not fill a task for each processor."""
        if self.fixed is not None or self._later is None:
            return None
        total = waiting * self._later
        count = min(FIRST_TASKS, int(total / WORTH_SECONDS))
        return -(-waiting // count) if count > 1 and total < count * self.target else None

    def _size(self) -> int:
        if self.fixed is not None:
            return self.fixed
        if self._later is not None:
            return max(1, int(self.target / max(self._later, 1e-6)))
        if self._first is None:
            return 1
        if self._first <= self.target:
            return max(2, int(self.target / max(self._first, 1e-6)))
        # The first call was slow. One task finds out whether a second call in the same process is, too.
        if self._is_probing:
            return 1
        self._is_probing = True
        return 2


def average(before: float | None, latest: float) -> float:
    """A moving average."""
    return latest if before is None else (1 - LATEST) * before + LATEST * latest
