"""Chooses how the functions and the arguments of one executor are pickled."""

from __future__ import annotations

import contextlib
import logging
from types import CodeType
from typing import TYPE_CHECKING, Any

from grey.errors import PickleError

from . import pickling
from .initializer import Initializer, PickledInitializer, SharedObjects
from .movable import WithoutPlaces, needs_place
from .pickling import Pickler, Rewriter
from .sets import SortedSets, is_usual_set

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from .packed import Packed

LOGGER = logging.getLogger("grey")
# The pickles with objects of the initializer that an executor remembers.
MAX_REMEMBERED = 64

_warned: set[str] = set()


def warn_of_classes(plain: Pickler) -> None:
    """Say once that a class of the script is in a cached call. It has another id in each program."""
    for name in sorted({kind.__qualname__ for kind in plain.classes} - _warned):
        _warned.add(name)
        LOGGER.warning("a cached call uses the class `%s`, so the next run misses the cache; move it to a module", name)


class Packer:
    """Pickles objects a second time if their plain pickle does not do. Only that way costs a call for each object."""

    def __init__(self, initializer: Callable[..., object] | None, initargs: Sequence[Any]) -> None:
        self._initializer: Initializer | None = None
        self._remembered: dict[object, Packed] = {}
        self._stable: dict[bool, PickledInitializer] = {}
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

    def stable_initializer(self, *, keeps_place: bool) -> PickledInitializer | None:
        """The initializer for cached calls. Only its first pickle will do if the program has changed it since."""
        if (initializer := self._initializer) and keeps_place not in self._stable:
            pickled = initializer.pickled
            with contextlib.suppress(PickleError):
                if (plain := pickling.pickler_of(initializer.call, "the initializer")).packed.key() == initializer.key:
                    places = (
                        None if keeps_place or needs_place(plain, plain.objects()) else WithoutPlaces("initializer")
                    )
                    warn_of_classes(plain)
                    pickled = initializer.rewritten([SortedSets(), *filter(None, [places])])
                    pickled.packed.sources = places.sources if places else None
            self._stable.setdefault(keeps_place, pickled)
        return self._stable.get(keeps_place)


class StablePacker:
    """Pickles one cached function, and then the arguments of its calls, with the same bytes in every program."""

    def __init__(self, packer: Packer) -> None:
        self._packer = packer
        self._keeps_place = False
        self.initializer: Packed | None = None

    def finish(self, objects: Sequence[object], plain: Pickler) -> Packed:
        """The pickle of the function or of arguments."""
        warn_of_classes(plain)
        written = plain.objects()
        kinds, keeps_place = set(map(type, written)), self._keeps_place or needs_place(plain, written)
        if not plain.future:
            self._keeps_place = keeps_place
        rewriters: list[Rewriter] = []
        if initializer := self._packer.stable_initializer(keeps_place=self._keeps_place):
            self.initializer = initializer.packed
            if self._packer.finish(objects, plain) is not plain.packed:
                rewriters.append(SharedObjects(initializer))
        if any(map(is_usual_set, kinds)):
            rewriters.append(SortedSets())
        places = WithoutPlaces("argument" if plain.future else "function")
        if CodeType in kinds and not keeps_place:
            rewriters.append(places)
        packed = Pickler.of(objects, plain.future, rewriters).packed if rewriters else plain.packed
        packed.sources = None if keeps_place else places.sources
        return packed


def dump_shared(value: object, what: str) -> Packed:
    """Pickle a value of `put` for cached calls."""
    plain = pickling.pickler_of(value, what)
    has_sets = any(map(is_usual_set, {type(one) for _, one in plain.memo.copy().values()}))
    return Pickler.of([value], None, [SortedSets()]).packed if has_sets else plain.packed
