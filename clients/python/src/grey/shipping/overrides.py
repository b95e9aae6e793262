"""Warns if the program has changed a constant of one of its modules. Workers import the module from its source."""

from __future__ import annotations

import ast
import contextlib
import dis
import functools
import logging
import sys

from grey.worker.formats import PLAIN

LOGGER = logging.getLogger("grey")
MAX_PARSED = 512


@functools.lru_cache(maxsize=MAX_PARSED)
def literals_in(source: bytes) -> dict[str, object]:
    """The variables that the top level of a module sets to an immutable literal."""
    found = {}
    with contextlib.suppress(SyntaxError, ValueError):
        for node in ast.parse(source).body:
            if isinstance(node, (ast.Assign, ast.AnnAssign)) and node.value:
                targets = node.targets if isinstance(node, ast.Assign) else [node.target]
                with contextlib.suppress(TypeError, ValueError):
                    if type(value := ast.literal_eval(node.value)) in PLAIN:
                        found.update({one.id: value for one in targets if isinstance(one, ast.Name)})
    return found


def assigns_once(source: bytes, name: str) -> bool:
    """Whether a module leaves a variable alone after setting it. Otherwise it may be a counter or a lazy cache."""
    try:
        code = compile(source, "", "exec", dont_inherit=True)
    except SyntaxError:
        return False
    # If any function declares the name `global`, the top level uses `STORE_GLOBAL`, too.
    stores = sum((one.opname, one.argval) == ("STORE_NAME", name) for one in dis.get_instructions(code))
    return stores == 1 and b"import *" not in source and b"globals()" not in source


class Overrides:
    """Warns once for each variable."""

    def __init__(self) -> None:
        self._watched: list[tuple[str, bytes, dict[str, object]]] = []
        self._judged: set[tuple[str, str]] = set()

    def watch(self, sources: dict[str, bytes]) -> None:
        """Take the source that calls get for each module."""
        self._watched = [(module, source, literals_in(source)) for module, source in sources.items()]

    def check(self) -> None:
        """Compare the variables with their sources."""
        for module, source, literals in self._watched:
            variables = getattr(sys.modules.get(module), "__dict__", {})
            for name, literal in literals.items():
                value = variables.get(name, literal)
                if (type(value) is not type(literal) or value != literal) and (module, name) not in self._judged:
                    self._judged.add((module, name))
                    if assigns_once(source, name):
                        text = "your program has changed `%s.%s`, but workers import `%s` from its source; %s"
                        advice = "pass the value as an argument, or set it in an `initializer`"
                        LOGGER.warning(text, module, name, module, advice)
