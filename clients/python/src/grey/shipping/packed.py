"""Pickled objects, cut into the parts that travel with their call and the large values that travel by themselves."""

from __future__ import annotations

import hashlib
import operator
import pickle
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Generic, NoReturn, Protocol, TypeVar

from grey.errors import PickleError
from grey.worker.formats import LARGE_BYTES, PROTOCOL

from .values import Value, value_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from grey.worker import formats

    from .places import Source

T = TypeVar("T")


class Result(Protocol):
    """The future of an earlier call."""

    pickled: bytes | Value | None


@dataclass(eq=False)
class Packed:
    """Objects that were pickled one after the other."""

    count: int
    parts: list[bytes | Value]
    buffers: list[Value]
    references: list[Packed | Result]
    sources: dict[str, Source] | None = None
    """The places that its code lacks, by the file names that it has instead. None if it has to keep them."""

    def targets(self) -> Iterator[Any]:
        """What its references stand for. Their calls must have ended."""
        return (one if isinstance(one, Packed) else one.pickled for one in self.references)

    def values(self) -> Iterator[Value]:
        """Its large values."""
        for one in (*self.parts, *self.buffers, *self.targets()):
            if isinstance(one, Packed):
                yield from one.values()
            elif isinstance(one, Value):
                yield one

    def key(self) -> bytes:
        """Equal for equal pickles, for as long as their large values exist."""
        content = pickle.dumps(self.sent(operator.attrgetter("number")), PROTOCOL)
        return hashlib.blake2b(content, digest_size=16).digest()

    def sent(self, number_of: Callable[[Value], int]) -> formats.Packed:
        """The form in which a task gets it."""

        def each(parts: Iterable[Any]) -> list[Any]:
            found = (one.sent(number_of) if isinstance(one, Packed) else one for one in parts)
            return [number_of(one) if isinstance(one, Value) else one for one in found]

        return self.count, each(self.parts), each(self.buffers), each(self.targets())


def parts_of_stream(pieces: Iterable[Any]) -> Iterator[bytes | Value]:
    """The parts of one object's pickle. A pickler writes large bytes as a piece of their own."""

    def joined() -> bytes | Value:
        content = b"".join(small)
        small.clear()
        return value_of(content) if len(content) >= LARGE_BYTES else content

    small: list[bytes] = []
    for piece in pieces:
        content = piece.raw() if hasattr(piece, "raw") else piece
        if len(content) < LARGE_BYTES:
            small.append(content)
        else:
            yield from (joined(), value_of(content))
    yield joined()


class Handle(Generic[T]):
    """A reference from `Executor.put`. A call that has it as an argument or a variable gets the value instead."""

    def __init__(self, packed: Packed, kind: str) -> None:
        self._packed = packed
        self._kind = kind

    def __repr__(self) -> str:
        return f"<grey.Handle of a `{self._kind}`>"

    def __reduce__(self) -> NoReturn:
        raise PickleError("a handle from `put` can only be passed to the calls of a `grey.Executor`")
