"""Loads functions, arguments and the results of earlier calls."""

from __future__ import annotations

import _pickle
import io
import os
import sys

from .formats import LENGTH_BYTES, PLAIN, WITH_RESULTS, Calls, Outcome

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Container, Sequence
    from typing import IO, Any


# `cloudpickle` needs much longer to import than Python to start. Most functions need only these parts of it.


def make_function(code: Any, variables: dict[str, Any], name: str, defaults: Any, closure: Any) -> Any:
    """Create a function, as `cloudpickle` does."""
    variables["__builtins__"] = __builtins__
    kind: Any = type(make_function)
    return kind(code, variables, name, defaults, closure)


def set_state(function: Any, state: tuple[dict[str, Any], dict[str, Any]]) -> None:
    """Set the attributes and the variables of a function, as `cloudpickle` does."""
    attributes, slots = state
    function.__dict__.update(attributes)
    slots.pop("_cloudpickle_submodules", None)
    function.__globals__.update(slots.pop("__globals__"))
    function.__globals__["__builtins__"] = __builtins__
    for number, cell in enumerate(slots.pop("__closure__") or ()):
        try:
            function.__closure__[number].cell_contents = cell.cell_contents
        except ValueError:  # The variable has no value yet.
            continue
    for name, value in slots.items():
        setattr(function, name, value)


def builtin_type(name: str) -> Any:
    """A type of the module `types`."""
    import types  # noqa: PLC0415

    return getattr(types, name)


def module_of(name: str) -> Any:
    """Import a module."""
    __import__(name)
    return sys.modules[name]


def make_cell(*value: object) -> Any:
    """A variable of an enclosing function."""
    import types  # noqa: PLC0415

    return types.CellType(*value)


LIGHT = {
    "_make_cell": make_cell,
    "_make_empty_cell": make_cell,
    "_make_function": make_function,
    "_function_setstate": set_state,
    "_builtin_type": builtin_type,
    "subimport": module_of,
}
# `cloudpickle` calls this function to write the methods and attributes of a pickle into a class, also into one that the
# process has already.
SET_CLASS = "_class_setstate"
# The classes that the present function has defined.
function_classes: list[type] = []


def without_members(kind: type, attributes: dict[str, Any], rest: object) -> tuple[dict[str, Any], object]:
    """The state of a class without the members that it has as an enum."""
    members = getattr(kind, "__members__", ())
    return {name: value for name, value in attributes.items() if name not in members}, rest


class ResultLoader(_pickle.Unpickler):
    """Loads a result. Its copy of a class must not replace the methods and attributes of the newer ones in `kept`."""

    def __init__(self, file: IO[bytes], kept: Container[type]) -> None:
        super().__init__(file)
        self.kept = kept

    def find_class(self, module: str, name: str) -> Any:
        """The object of this name."""
        found, kept = super().find_class(module, name), self.kept
        if name != SET_CLASS:
            return found
        # An enum refuses to set its aliases again.
        return lambda kind, state: kind if kind in kept else found(kind, without_members(kind, *state))


class Loader(_pickle.Unpickler):
    """Loads functions and arguments. Futures among the arguments become the results of earlier calls."""

    def __init__(self, file: IO[bytes], places: Sequence[bytes | tuple[int, int]] = ()) -> None:
        super().__init__(file)
        self.places = places
        self.indexes: dict[int, Any] = {}
        self.classes: list[type] = []

    def find_class(self, module: str, name: str) -> Any:
        """The object of this name, without an import of `cloudpickle` if possible."""
        if module == "cloudpickle.cloudpickle" and name in LIGHT:
            return LIGHT[name]
        found, classes = super().find_class(module, name), self.classes
        if name != SET_CLASS:
            return found
        return lambda kind, state: classes.append(found(kind, state))

    def persistent_load(self, number: int) -> object:
        """The result of an earlier call."""
        place = self.places[number]
        kept = function_classes + self.classes
        if isinstance(place, bytes):
            return ResultLoader(io.BytesIO(place), kept).load()
        name, position = place
        with open(f"result-{name}", "rb") as file:  # noqa: PTH123 - the import of `pathlib` takes longer
            if name not in self.indexes:
                file.seek(-LENGTH_BYTES, os.SEEK_END)
                size = int.from_bytes(file.read(), "little")
                file.seek(-LENGTH_BYTES - size, os.SEEK_END)
                self.indexes[name] = _pickle.load(file)
            outcome = Outcome(*self.indexes[name][position])
            file.seek(outcome.begin)
            return ResultLoader(file, kept).load()


class Failing:
    """Stands for a function that cannot be loaded."""

    def __init__(self, error: BaseException) -> None:
        self.error = error

    def __call__(self, *_: object, **__: object) -> None:
        """Raise the reason."""
        raise self.error


def load_function(file: IO[bytes]) -> Callable[..., Any]:
    """Load the function of calls. If that fails, each of them raises the reason."""
    loader = Loader(file)
    try:
        function: Callable[..., Any] = loader.load()
    except BaseException as error:  # noqa: BLE001 - the caller gets all of them
        return Failing(error)
    function_classes[:] = loader.classes
    return function


def is_constant(value: Any, depth: int = 8) -> bool:
    """Whether a call cannot change a value. Variables of modules do not count: the calls of a process share them."""
    kind = type(value)
    if kind in PLAIN or isinstance(value, (type, type(sys), Failing)):
        return True
    if kind is type(is_constant):
        try:
            parts = [cell.cell_contents for cell in value.__closure__ or ()]
        except ValueError:  # A variable has no value yet.
            return False
    elif kind is type(len):
        parts = [value.__self__]
    elif kind in (tuple, frozenset):
        parts = value
    elif (kind.__module__, kind.__name__) == ("functools", "partial"):
        parts = [value.func, value.args, *value.keywords.values()]
    else:
        # The cache of a function is meant to be shared.
        return kind.__name__ == "_lru_cache_wrapper"
    return depth > 0 and all(part is value or is_constant(part, depth - 1) for part in parts)


class SentFunction:
    """Gives each call its own copy of a function with state, such as a method or a `partial` with a list."""

    def __init__(self, content: bytes) -> None:
        self.content = content
        self.shared: Callable[..., Any] | None = None

    def __call__(self) -> Callable[..., Any]:
        """The function for the next call."""
        if self.shared is not None:
            return self.shared
        function = load_function(io.BytesIO(self.content))
        if is_constant(function):
            self.shared, self.content = function, self.content if function_classes else b""
        return function

    def resume(self) -> None:
        """Prepare for a call after that of another function, which may have redefined the classes of this one."""
        function_classes.clear()
        if self.content:
            self.shared = None


def load_arguments(call: bytes, head: Calls) -> Any:
    """Load the arguments of a call."""
    if call.startswith(WITH_RESULTS):
        file = io.BytesIO(call)
        file.seek(len(WITH_RESULTS))
        results = _pickle.load(file)
        return Loader(file, results).load()
    if head.places or b"cloudpickle" in call:
        return Loader(io.BytesIO(call), head.places).load()
    return _pickle.loads(call)
