"""The state that the initializer leaves to the calls of its process."""

from __future__ import annotations

from .formats import PLAIN

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping
    from typing import Any

# The variables that the initializer has used or set, for each module that travels by value.
initialized: dict[object, dict[str, Any]] = {}
# The classes that the initializer has used. Later pickles change only their constants.
initialized_classes: list[type] = []
# The objects in the initializer's pickle, and those of them that functions have referred to, by their numbers.
initialized_objects: list[object] = []
used_objects: dict[int, object] = {}


def initialized_object(number: int) -> object:
    """Stands in a pickle for an object of the initializer."""
    return used_objects.setdefault(number, initialized_objects[number])


def is_immutable(value: Any) -> bool:
    """Whether only an assignment can change a variable with this value."""
    return type(value) in PLAIN or (type(value) in (tuple, frozenset) and all(map(is_immutable, value)))


def is_same_constant(one: Any, other: Any) -> bool:
    """Whether 2 values are immutable and alike. `==` alone takes 1 for True, and 0.0 for -0.0."""
    if not (type(one) is type(other) and is_immutable(one) and is_immutable(other) and one == other):
        return False
    return type(one) in (int, str, bytes) or repr(one) == repr(other)


class Constants:
    """The immutable values of modules and classes that the initializer has only read. They follow the program."""

    def __init__(self) -> None:
        self.sent: dict[object, dict[str, Any]] = {}
        self.version = 0
        """Rises with each change. A function that was loaded before must set its own values again."""

    def note(self, owner: object, before: Mapping[str, Any], after: Mapping[str, Any]) -> None:
        """Find them among the variables of a module or a class."""
        kept = (name for name, value in before.items() if name in after and after[name] is value)
        self.sent[owner] = {name: before[name] for name in kept if is_immutable(before[name])}

    def changes(self, owner: object, sent: Mapping[str, Any]) -> dict[str, Any]:
        """Those of them that have other values than in the previous pickle."""
        known = self.sent.get(owner, {})
        found = {name: one for name, one in sent.items() if name in known and not is_same_constant(known[name], one)}
        known.update(found)
        self.version += bool(found)
        return found


constants = Constants()
