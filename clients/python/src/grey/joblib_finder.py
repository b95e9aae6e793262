"""Registers the backend `grey` with joblib. Importing joblib takes long, so this waits for the program."""

from __future__ import annotations

import sys
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

from .caller import IS_IN_CALL

if TYPE_CHECKING:
    from importlib.machinery import ModuleSpec
    from types import ModuleType


def register(joblib: ModuleType) -> None:
    """Let joblib know the backend."""
    from .joblib_backend import backend_for  # noqa: PLC0415 - it imports the executor

    joblib.register_parallel_backend("grey", backend_for(joblib))


class JoblibFinder:
    """Registers the backend at the end of joblib's import."""

    is_finding = False

    def find_spec(self, name: str, _path: object = None, _target: object = None) -> ModuleSpec | None:
        """The usual specification of joblib, with a loader that also registers the backend."""
        if name != "joblib" or self.is_finding:
            return None
        self.is_finding = True
        try:
            spec = find_spec(name)
        finally:
            self.is_finding = False
        loader: Any = spec and spec.loader
        if execute := getattr(loader, "exec_module", None):

            def execute_and_register(module: ModuleType) -> None:
                execute(module)
                if module.__name__ == name:
                    register(module)

            loader.exec_module = execute_and_register
        return spec


def register_when_imported() -> None:
    """Register the backend now if the program has imported joblib, and else once it does."""
    if hasattr(joblib := sys.modules.get("joblib"), "register_parallel_backend") and joblib:
        register(joblib)
    elif not IS_IN_CALL:
        sys.meta_path.insert(0, JoblibFinder())
