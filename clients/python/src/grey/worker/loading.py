"""Loads functions, arguments and the results of earlier calls."""

from __future__ import annotations

import _pickle
import io
import os
import sys

from .formats import PLAIN, VALUE_FILE
from .initialized import constants, initialized, initialized_classes, initialized_object, initialized_objects
from .items import run_items
from .results import SET_CLASS, load_stored, read_buffer

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import IO, Any

    from .formats import Packed, Part

# The task's working directory, which a call can leave. Programs that import this module do not use it.
WORK = os.environ.get("CALLS_WORK", "")
# Pickles name these by their modules, whose import would give copies without the state of this process.
OWN_FUNCTIONS = {
    ("grey.worker.initialized", "initialized_object"): initialized_object,
    ("grey.worker.items", "run_items"): run_items,
}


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
    function.__globals__.update(sent := slots.pop("__globals__"))
    if (module := function.__globals__.get("__name__")) in initialized:
        initialized[module].update(constants.changes(module, sent))
        function.__globals__.update(initialized[module])
    function.__globals__["__builtins__"] = __builtins__
    for number, cell in enumerate(slots.pop("__closure__") or ()):
        try:
            function.__closure__[number].cell_contents = cell.cell_contents
        except ValueError:  # The variable has no value yet.
            continue
    for name, value in slots.items():
        setattr(function, name, value)


def set_constants(kind: type, state: tuple[dict[str, Any], object]) -> None:
    """Set the attributes of a class that the initializer has only read."""
    for name, value in constants.changes(kind, state[0]).items():
        setattr(kind, name, value)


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
# The classes that the present function has defined.
function_classes: list[type] = []


def reference(number: int) -> object:
    """Stands in a pickle for the result of a future, or for a value of `put`. `Loader` replaces it."""
    raise NotImplementedError(number)


def open_part(part: Part) -> IO[bytes]:
    """The bytes of a part."""
    if isinstance(part, bytes):
        return io.BytesIO(part)
    return open(f"{WORK}/{VALUE_FILE.format(part)}", "rb")  # noqa: PTH123 - the import of `pathlib` takes longer


def mapped(file: IO[bytes], place: int = 0, size: int | None = None) -> Any:
    """A part of a file in memory. A call that writes to it gets its own copy of those pages."""
    size = file.seek(0, os.SEEK_END) if size is None else size
    try:
        import mmap  # noqa: PLC0415 - Debian's `python3-minimal` lacks it

        return memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY))[place : place + size]
    except (ImportError, OSError):  # Each mapping takes a file descriptor.
        return read_buffer(file, place, size)


class Joined(io.RawIOBase):
    """Reads parts one after the other."""

    def __init__(self, parts: list[Part]) -> None:
        self.rest = iter(parts)
        self.file = open_part(b"")

    def readable(self) -> bool:
        """It is."""
        return True

    def readinto(self, buffer: Any) -> int:
        """Read from the present part."""
        while not (size := self.file.readinto(buffer)) and (part := next(self.rest, None)) is not None:  # type: ignore[attr-defined]
            self.file.close()
            self.file = open_part(part)
        return int(size)

    def close(self) -> None:
        """Close the present part."""
        self.file.close()
        super().close()


class Loader(_pickle.Unpickler):
    """Loads functions and arguments."""

    def __init__(self, file: Any, buffers: list[Any], references: list[Packed | Part], classes: list[type]) -> None:
        """`classes` gets those that the pickles define."""
        super().__init__(file, buffers=buffers)
        self.references = references
        self.classes = classes

    @staticmethod
    def persistent_load(substitute: Any) -> Any:
        """The object that the client has pickled in the place of another."""
        return substitute

    def find_class(self, module: str, name: str) -> Any:
        """The object of this name, without an import of `cloudpickle` if possible."""
        if module == "cloudpickle.cloudpickle" and name in LIGHT:
            return LIGHT[name]
        if (module, name) in OWN_FUNCTIONS:
            return OWN_FUNCTIONS[module, name]
        # A reference to the loader would keep large arguments until the garbage collector runs.
        references, classes = self.references, self.classes
        if (module, name) == ("grey.worker.loading", "reference"):
            return lambda number: load_reference(references[number], classes)
        found = super().find_class(module, name)
        if name != SET_CLASS:
            return found
        return lambda kind, state: (
            set_constants(kind, state) if kind in initialized_classes else classes.append(found(kind, state))
        )


def load_reference(target: Packed | Part, classes: list[type]) -> Any:
    """Load a value of `put`, or the result of an earlier call."""
    if isinstance(target, tuple):
        return load_packed(target, classes)[0]
    with open_part(target) as file:
        return load_stored(file, initialized_classes + function_classes + classes, mapped)


def load_packed(packed: Packed, classes: list[type]) -> list[Any]:
    """Load objects that were pickled one after the other."""
    count, parts, buffers, references = packed
    views = []
    for buffer in buffers:
        with open_part(buffer) as file:
            views.append(mapped(file))
    with open_part(parts[0]) if len(parts) == 1 else io.BufferedReader(Joined(parts)) as stream:
        loader = Loader(stream, views, references, classes)
        return [loader.load() for _ in range(count)]


class Failing:
    """Stands for a function that cannot be loaded."""

    def __init__(self, error: BaseException) -> None:
        self.error = error

    def __call__(self, *_: object, **__: object) -> None:
        """Raise the reason."""
        raise self.error


def load_function(packed: Packed) -> Callable[..., Any]:
    """Load the function of calls. If that fails, each of them raises the reason."""
    function_classes.clear()
    try:
        function: Callable[..., Any] = load_packed(packed, function_classes)[0]
    except BaseException as error:  # noqa: BLE001 - the caller gets all of them
        return Failing(error)
    return function


def is_constant(value: Any, depth: int = 8) -> bool:
    """Whether a call cannot change a value. Variables of modules do not count: the calls of a process share them."""
    kind = type(value)
    if kind in PLAIN or isinstance(value, (type, type(sys))):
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
    """Gives each chunk of calls its own copy of a function with state, such as a method or a `partial` with a list."""

    def __init__(self, name: str, packed: Packed, values: list[int]) -> None:
        self.name = name
        self.packed = packed
        self.values = values
        self.loaded: Callable[..., Any] | None = None
        self.is_shared = False
        self.has_classes = False
        self.chunk = self.version = 0

    def for_chunk(self, chunk: int) -> Callable[..., Any]:
        """The function for the next call. A call outside of a chunk has the number 0."""
        is_usable = self.version == constants.version and (self.is_shared or (chunk and chunk == self.chunk))
        if self.loaded is None or not is_usable:
            self.leave()
            self.loaded, self.chunk = load_function(self.packed), chunk
            self.is_shared, self.has_classes = is_constant(self.loaded), bool(function_classes)
            self.version = constants.version
        return self.loaded

    def leave(self) -> None:
        """Prepare for a call of another function, which may redefine the classes of this one."""
        function_classes.clear()
        if self.has_classes or not self.is_shared:
            self.loaded = None


def load_arguments(arguments: bytes | Packed) -> tuple[Any, dict[str, Any]]:
    """Load the arguments of a call. Bytes have only plain positional ones."""
    if isinstance(arguments, bytes):
        return _pickle.loads(arguments), {}
    names, *values = load_packed(arguments, [])
    positional = len(values) - len(names)
    return values[:positional], dict(zip(names, values[positional:], strict=True))


def initialize(packed: Packed) -> None:
    """Run the initializer. Functions that travel by value then see its variables, objects and classes."""
    namespaces: list[dict[str, Any]] = []
    classes: list[type] = []

    def noting(code: Any, variables: dict[str, Any], *rest: Any) -> Any:
        namespaces.append(variables)
        return make_function(code, variables, *rest)

    LIGHT["_make_function"] = noting
    try:
        (initializer, arguments), objects, assigned = load_packed(packed, classes)
    finally:
        LIGHT["_make_function"] = make_function
    modules = {variables.get("__name__"): variables for variables in namespaces}
    owners: dict[Any, Any] = {**modules, **{kind: vars(kind) for kind in classes}}
    before = {
        owner: {name: value for name, value in variables.items() if (owner, name) not in assigned}
        for owner, variables in owners.items()
    }
    # The launcher has the place of the script in `sys.modules`.
    launcher = vars(sys.modules["__main__"])
    own = dict(launcher)
    initializer(*arguments)
    if added := {name: value for name, value in launcher.items() if name not in own or own[name] is not value}:
        modules.setdefault("__main__", {}).update(added)
    for owner, variables in owners.items():
        constants.note(owner, before[owner], variables)
    initialized_objects.extend(objects)
    initialized_classes.extend(classes)
    initialized.update(modules)
