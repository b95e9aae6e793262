"""Pickles an initializer, and lets the variables of later functions refer to its objects, as they do after `fork`."""

from __future__ import annotations

import dis
import operator
import warnings
from types import BuiltinFunctionType, CellType, CodeType, FunctionType, MethodType, ModuleType
from typing import TYPE_CHECKING, Any

from grey.caller import level_of_caller
from grey.worker.formats import PLAIN, Reduced
from grey.worker.initialized import initialized_object, is_immutable

from .edits import codes_in
from .pickling import Pickler, Rewriter, variables_of

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from .packed import Packed

# A copy of these is as good as the original, or the worker finds the original by itself.
UNSHARED = PLAIN | {tuple, frozenset, BuiltinFunctionType, CodeType, FunctionType, MethodType, ModuleType, Reduced}
# They enclose the variables of a function or a class in a pickle.
BEGIN, END = Reduced((tuple, ())), Reduced((tuple, ()))


def assigned_by(function: FunctionType, operation: str) -> set[str]:
    """The names that a function assigns with an operation such as `STORE_GLOBAL`."""
    codes = function.__code__, *codes_in(function.__code__)
    return {one.argval for code in codes for one in dis.get_instructions(code) if one.opname == operation}


def is_shareable(value: object) -> bool:
    """Whether the initializer's work on an object would be missing in a copy."""
    return type(value) not in UNSHARED and not isinstance(value, type)


class SharedCells(Rewriter):
    """Keeps the `nonlocal` variables of functions shared. `cloudpickle` gives each function cells of its own."""

    def __init__(self, functions: Sequence[FunctionType]) -> None:
        # The original of each cell keeps its id in use.
        self.cells = {
            id(cell): (cell, CellType())
            for function in functions
            if function.__closure__ and (names := assigned_by(function, "STORE_DEREF"))
            for name, cell in zip(function.__code__.co_freevars, function.__closure__, strict=True)
            if name in names
        }

    def closure(self, function: FunctionType, others: Sequence[object]) -> tuple[object, ...]:
        """The shared cells of a function, and `others` in the remaining places."""
        pairs = zip(function.__closure__ or (), others, strict=True)
        return tuple(self.cells[id(cell)][1] if id(cell) in self.cells else other for cell, other in pairs)

    def definition(self, value: object, reduced: tuple[Any, ...]) -> tuple[Any, ...]:
        """Create a function with the shared cells."""
        if not (isinstance(value, FunctionType) and value.__closure__):
            return reduced
        make, (*arguments, closure), *rest = reduced
        return make, (*arguments, self.closure(value, closure)), *rest


class PickledInitializer:
    """The pickle of an initializer with its arguments, of its objects, and of the variables that it assigns."""

    def __init__(self, pickler: Pickler, cells: SharedCells, assigned: list[tuple[str, str]]) -> None:
        """`pickler` has written the first of these."""
        self.cells = cells
        # Each function has these, and sharing them would only cost time.
        parts = {id(one.__kwdefaults__) for one, _ in pickler.functions} | set(map(id, pickler.annotations))
        self.objects = [one for one in pickler.objects() if is_shareable(one) and id(one) not in parts]
        self.numbers = {id(one): number for number, one in enumerate(self.objects)}
        self.packed = pickler.pack([self.objects, assigned])


class SharedObjects(Rewriter):
    """Refers to the initializer's objects in variables. Arguments and a method's object stay copies, as in a pool."""

    def __init__(self, initializer: PickledInitializer) -> None:
        self._initializer = initializer
        self._depth = 0
        self.used: dict[int, object] = {}

    def substitute(self, value: object) -> object:
        """The reference to an object of the initializer."""
        self._depth += (value is BEGIN) - (value is END)
        if (number := self._initializer.numbers.get(id(value))) is None:
            return None
        if type(value) is CellType:
            # The other cells in the initializer's pickle have only carried their values.
            if not any(value is shared for _, shared in self._initializer.cells.cells.values()):
                return None
        elif self._depth:
            self.used[id(value)] = value
        else:
            return None
        return Reduced((initialized_object, (number,)))

    def definition(self, value: object, reduced: tuple[Any, ...]) -> tuple[Any, ...]:
        """Mark the variables of a function or a class."""
        cells = self._initializer.cells
        make, arguments, state, *rest = cells.definition(value, reduced)
        if isinstance(value, FunctionType) and value.__closure__:
            state[1]["__closure__"] = cells.closure(value, value.__closure__)
        return make, arguments, Reduced((operator.itemgetter(1), ((BEGIN, state, END),))), *rest


class Initializer:
    """The initializer of an executor, as it was at the creation of that."""

    def __init__(self, call: tuple[Callable[..., object], tuple[object, ...]], plain: Pickler) -> None:
        """`plain` has pickled the function with its arguments."""
        self.call = call
        self.key = plain.packed.key()
        self._cells = SharedCells([function for function, _ in plain.functions])
        assigned = {(module_of(one), name) for one, _ in plain.functions for name in assigned_by(one, "STORE_GLOBAL")}
        self._assigned = sorted(assigned)
        self._globals = {
            place: value for place, value in globals_in(plain).items() if not (place in assigned or is_immutable(value))
        }
        named = (*self._globals.values(), *plain.variables().values(), *variables_of(call[0]).values(), *call[1])
        self._states = {id(one): (one, state_of(one)) for one in named if is_shareable(one)}
        self._warned: set[int] = set()
        self.pickled = (
            self.rewritten([]) if self._cells.cells else PickledInitializer(plain, self._cells, self._assigned)
        )

    def rewritten(self, rewriters: Sequence[Rewriter]) -> PickledInitializer:
        """Pickle it again."""
        return PickledInitializer(Pickler.of([self.call], None, [self._cells, *rewriters]), self._cells, self._assigned)

    def shared_with(self, plain: Pickler) -> frozenset[int]:
        """The ids of its objects that a pickle with functions or classes has, too."""
        if not (plain.functions or plain.classes):
            return frozenset()
        return frozenset(filter(self.pickled.numbers.__contains__, plain.memo.copy()))

    def check_names(self, plain: Pickler) -> None:
        """Warn of global variables in a pickle that the program has given other objects than the initializer has."""
        for place, value in globals_in(plain).items() if self._globals else ():
            if (own := self._globals.get(place, value)) is not value:
                self._compare(own, value, place[1])

    def check_objects(self, plain: Pickler, shared: SharedObjects) -> None:
        """Warn of shared objects that the program has changed."""
        names = {id(value): name for name, value in plain.variables().items()}
        for key, value in shared.used.items():
            self._compare(value, value, names.get(key))

    def _compare(self, own: object, present: object, name: str | None) -> None:
        if id(own) not in self._states:
            self._states[id(own)] = own, state_of(own)
        if id(own) not in self._warned and self._states[id(own)][1].key() != state_of(present).key():
            subject = f"`{name}`" if name else f"a `{type(own).__qualname__}` in the variables of a function"
            warnings.warn(
                f"{subject} has changed since the initializer got it, and calls see the initializer's version; "
                "pass it as an argument, or create a new executor",
                stacklevel=level_of_caller(),
            )
            self._warned.add(id(own))


class WithoutDefinitions(Rewriter):
    """Leaves out the variables of functions and classes, whose changes are none of the object that refers to them."""

    def definition(self, value: object, reduced: tuple[Any, ...]) -> tuple[Any, ...]:
        """Only the code or the name."""
        return tuple, (reduced[1][:1] if isinstance(value, FunctionType) else reduced[1][1:2],)


def state_of(value: object) -> Packed:
    """A pickle that changes with an object."""
    return Pickler(None, [WithoutDefinitions()]).pack([value])


def module_of(function: FunctionType) -> str:
    """The name of the module whose variables a function uses."""
    return str(function.__globals__.get("__name__"))


def globals_in(pickler: Pickler) -> dict[tuple[str, str], object]:
    """The global variables in a pickle, by their modules and names."""
    return {(module_of(one), name): value for one, used in pickler.functions for name, value in used.items()}
