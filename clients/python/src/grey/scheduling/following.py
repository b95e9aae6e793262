"""Keeps the files of a process up with those of its calls."""

from __future__ import annotations

import weakref
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from grey.shipping.snapshots import Snapshot
    from grey.shipping.values import Value

    from .calls import Function


class Following:
    """The snapshots that a process has had. It can return to each of them."""

    def __init__(self, function: Function) -> None:
        self.function = function
        """The function of the present batch, with the files that the process has for it."""
        self._before = function
        self._count = 0
        self._earlier: list[weakref.ref[Snapshot]] = []
        self._steps_back = 0
        self._steps: list[Snapshot] = []

    def head_for(self, function: Function) -> bool:
        """Find the way to the files of the next batch. Returns False if there is none."""
        present, target = self.function.snapshot, function.snapshot
        self._steps_back = 0
        self._steps = []
        if target is not present and not (self._go_back(target) or self._go_on(present, target)):
            return False
        if target is not present:
            self._before = self.function
            self._count += 1
        self.function = function
        return True

    def function_after(self, count: int) -> Function:
        """A function with the files that the process has after so many changes. It can have declined the latest one."""
        return self.function if count == self._count else self._before

    def _go_back(self, target: Snapshot) -> bool:
        for position, earlier in enumerate(self._earlier):
            if earlier() is target:
                self._steps_back = len(self._earlier) - position
                del self._earlier[position:]
                return True
        return False

    def _go_on(self, present: Snapshot, target: Snapshot) -> bool:
        way = [present]
        while way[-1] is not target:
            if (following := way[-1].following) is None:
                return False
            way.append(following)
        self._earlier += map(weakref.ref, way[:-1])
        self._steps = way[1:]
        return True

    def changes(self, number_of: Callable[[Value], int]) -> tuple[int, list[bytes | int]] | None:
        """The changes that the process undoes before the batch, and those that it applies."""
        if not (self._steps_back or self._steps):
            return None
        contents = (step.changes for step in self._steps)
        return self._steps_back, [one if isinstance(one, bytes) else number_of(one) for one in contents]
