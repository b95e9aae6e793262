"""Chooses how the functions and the arguments of one executor are pickled."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from . import pickling
from .initializer import Initializer, SharedObjects
from .pickling import Pickler

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from .packed import Packed

# The pickles with objects of the initializer that an executor remembers.
MAX_REMEMBERED = 64


class Packer:
    """Pickles objects a second time if their plain pickle does not do. Only that way costs a call for each object."""

    def __init__(self, initializer: Callable[..., object] | None, initargs: Sequence[Any]) -> None:
        self._initializer: Initializer | None = None
        self._remembered: dict[object, Packed] = {}
        if initializer is not None:
            call = initializer, tuple(initargs)
            plain = pickling.pickler_of(call, "the initializer")
            plain.warn_of_maps("the initializer")
            self._initializer = Initializer(call, plain)
        self.initializer = self._initializer.pickled.packed if self._initializer else None

    def finish(self, objects: Sequence[object], plain: Pickler) -> Packed:
        """The pickle of a function or of arguments."""
        if not (initializer := self._initializer):
            return plain.packed
        initializer.check_names(plain)
        if not (common := initializer.shared_with(plain)):
            return plain.packed
        # Programs submit the same function many times. Arguments differ, and can have futures.
        key = None if plain.future else (plain.packed.key(), common)
        if not (packed := self._remembered.get(key)):
            packed = Pickler.of(objects, plain.future, [shared := SharedObjects(initializer.pickled)]).packed
            initializer.check_objects(plain, shared)
            if len(self._remembered) >= MAX_REMEMBERED or any(packed.values()):
                self._remembered.clear()
            if key:
                self._remembered[key] = packed
        return packed
