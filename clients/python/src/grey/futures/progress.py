"""The line that shows how far a `map` is."""

from __future__ import annotations

import sys
import time

REDRAW_SECONDS = 0.2


class Progress:
    """Rewrites one line of stderr. Terminals and notebooks both understand that."""

    def __init__(self, name: str, total: int) -> None:
        self._name, self._total = name, total
        self._begun, self._next = time.monotonic(), 0.0
        self._width = 0

    def show(self, ended: int, *, is_last: bool = False) -> None:
        """Draw the line, at most a few times a second."""
        if (now := time.monotonic()) < self._next and not is_last:
            return
        self._next, seconds = now + REDRAW_SECONDS, now - self._begun
        line = f"{self._name}: {ended:,} of {self._total:,} calls in {seconds:.0f} s"
        if 0 < ended < self._total and not is_last:
            line += f", about {seconds * (self._total - ended) / ended:.0f} s left"
        sys.stderr.write(f"\r{line:{self._width}}" + ("\n" if is_last else ""))
        sys.stderr.flush()
        self._width = len(line)
