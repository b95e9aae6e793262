"""Pickles equal sets alike. Their own order depends on addresses and on the hash seed of the program."""

from __future__ import annotations

import hashlib
import itertools
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import TYPE_CHECKING, Any

from grey.worker.formats import PLAIN, Reduced

from .pickling import Rewriter

if TYPE_CHECKING:
    from collections.abc import Iterable

# Members that differ only below this depth keep their order, which can cause a miss, and never a wrong hit.
MAX_DEPTH = 12
# The last protocol without out-of-band buffers.
KEY_PROTOCOL = 4


def is_usual_set(kind: type) -> bool:
    """Whether objects of a class are pickled as sets are."""
    if not issubclass(kind, (set, frozenset)):
        return False
    reducers: tuple[object, ...] = set.__reduce__, frozenset.__reduce__
    return kind.__reduce__ in reducers and kind.__reduce_ex__ is object.__reduce_ex__


class SortedSets(Rewriter):
    """Writes the members of each set in an order that depends only on their values."""

    def __init__(self) -> None:
        # Both keep their objects, so that the ids stay in use.
        self._sets: dict[int, tuple[object, Reduced]] = {}
        self._keys: dict[tuple[int, int], tuple[object, bytes]] = {}

    def substitute(self, value: Any) -> object:
        """The same substitute for each use of a set, so that it stays one object."""
        if not is_usual_set(type(value)):
            return None
        if id(value) not in self._sets:
            kind, (members,), state = value.__reduce__()
            is_ordered = set(map(type, members)) in ({str}, {int}, {bytes})
            members.sort(key=None if is_ordered else self._key)
            # A set exists before its members, because they can refer to it.
            reduced = (set, (), members, None, None, set.update) if kind is set else (kind, (members,), state)
            self._sets[id(value)] = value, Reduced(reduced)
        return self._sets[id(value)][1]

    def originals(self) -> Iterable[object]:
        """The sets."""
        return [one for one, _ in self._sets.values()]

    def _key(self, value: Any, depth: int = MAX_DEPTH) -> bytes:
        if type(value) in PLAIN:
            return (hex(value) if type(value) is int else ascii(value)).encode()
        if (id(value), depth) not in self._keys:
            keys = [self._key(part, depth - 1) for part in parts_in(value)] if depth else []
            keys = sorted(keys) if isinstance(value, (set, frozenset)) else keys
            content = repr((type(value).__qualname__, keys)).encode()
            self._keys[id(value), depth] = value, hashlib.blake2b(content, digest_size=16).digest()
        return self._keys[id(value), depth][1]


def parts_in(value: Any) -> Iterable[object]:
    """The values that tell an object from others of its class."""
    if isinstance(value, dict):
        return itertools.chain.from_iterable(value.items())
    if isinstance(value, (tuple, list, set, frozenset)):
        return value
    if isinstance(value, (type, FunctionType, BuiltinFunctionType, ModuleType)):
        return [getattr(value, name, None) for name in ("__module__", "__qualname__", "__name__")]
    try:
        reduced = value.__reduce_ex__(KEY_PROTOCOL)
    except Exception:  # noqa: BLE001 - the pickler has its own way for some classes, such as regular expressions
        return [repr(value)]
    return [reduced] if isinstance(reduced, str) else list(reduced[1:3])
