"""Pickles functions without their place in the script, unless their results may depend on it."""

from __future__ import annotations

import functools
import sys
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Any, TypeVar

from grey.worker.formats import Reduced

from .bundle import MAX_COMPILED, NEVER_SENT, installation, source_of
from .edits import codes_in
from .pickling import Pickler, Rewriter
from .places import Source, without_place

# With these names, code can learn the file, the lines or the source of itself or of another function.
INSPECTING = frozenset(
    {"__code__", "__globals__", "_getframe", "co_filename", "f_globals", "f_lineno", "tb_frame", "tb_lineno"}
    | {"inspect", "currentframe", "getfile", "getsource", "getsourcefile", "getsourcelines", "jit"}
    | {"extract_stack", "extract_tb", "format_exc", "format_exception", "format_stack", "format_tb"}
    | {"TracebackException", "find_dotenv", "load_dotenv"}
)
# With these, it can read its own `__file__` without naming it.
EVALUATING = frozenset({"eval", "exec", "globals"})

installed_directories = functools.cache(installation)


@functools.lru_cache(maxsize=MAX_COMPILED)
def source_inspects(source: bytes) -> bool:
    """Whether the code of a module has one of the names."""
    try:
        code = compile(source, "", "exec", dont_inherit=True)
    except (SyntaxError, ValueError):
        return False
    return any(not INSPECTING.isdisjoint(one.co_names) for one in (code, *codes_in(code)))


def module_inspects(name: str) -> bool:
    """Whether a module is one of the program's own, and has one of the names."""
    file = getattr(sys.modules.get(name), "__file__", None)
    if name.partition(".")[0] in NEVER_SENT or not isinstance(file, str) or file.startswith(installed_directories()):
        return name == "inspect"
    try:
        return file.endswith(".py") and source_inspects(source_of(Path(file).absolute()))
    except OSError:
        return False


def needs_place(plain: Pickler, objects: list[object]) -> bool:
    """Whether the code among the objects of a pickle has to keep its files and lines."""
    # A class of the script has another id in each program, and comes back in results with its methods.
    if plain.classes:
        return True
    modules, by_value = set[str](), {function for function, _ in plain.functions}
    for one in objects:
        if isinstance(one, CodeType):
            if not (INSPECTING.isdisjoint(one.co_names) and EVALUATING.isdisjoint(one.co_names)):
                return True
        elif isinstance(one, ModuleType):
            modules.add(one.__name__)
        elif isinstance(one, type) or (isinstance(one, FunctionType) and one not in by_value):
            if one.__name__ in INSPECTING:
                return True
            modules.add(str(one.__module__))
    return any(map(module_inspects, modules))


class WithoutPlaces(Rewriter):
    """Leaves the path and the line numbers of the script out of a pickle."""

    def __init__(self, role: str) -> None:
        """`role` tells the pickles of one call apart."""
        self._role = role
        self._codes: dict[int, tuple[CodeType, CodeType]] = {}
        self._variables: dict[object, Reduced] = {}
        self.sources: dict[str, Source] = {}

    def substitute(self, value: object) -> object:
        """Code without its place, or a type variable of the script without the id that it has in this program."""
        if isinstance(value, TypeVar) and value.__module__ == "__main__":
            make, (*arguments, _) = Pickler.dispatch_table[TypeVar](value)
            return self._variables.setdefault(value, Reduced((make, (*arguments, None))))
        if type(value) is not CodeType:
            return None
        if id(value) not in self._codes:
            bare, source = without_place(value, f"{self._role} {len(self._codes)}")
            self._codes[id(value)], self.sources[bare.co_filename] = (value, bare), source
        return self._codes[id(value)][1]

    def definition(self, value: object, reduced: tuple[Any, ...]) -> tuple[Any, ...]:
        """A function that names one of these variables still gets it, like any other that it uses."""
        for name in ("__file__", "__path__") if isinstance(value, FunctionType) else ():
            reduced[1][1].pop(name, None)
        return reduced
