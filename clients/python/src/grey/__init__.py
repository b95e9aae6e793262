"""Python functions and commands as tasks of a Grey cluster."""

from __future__ import annotations

import importlib
from concurrent.futures import as_completed, wait
from typing import TYPE_CHECKING

from .errors import (
    BrokenConnectionError,
    CallError,
    ConfigurationError,
    ConflictError,
    GreyError,
    GreyWarning,
    PickleError,
    RefusedError,
    RemoteTraceback,
    UnreachableError,
)
from .joblib_finder import register_when_imported
from .notes import is_incomplete

if TYPE_CHECKING:
    from .aio import AsyncClient
    from .client import Client
    from .executor import Executor
    from .functions import Function, function
    from .futures.future import Future
    from .options import Options
    from .shipping.packed import Handle
else:
    # Each process imports this package with the modules of its calls, and seldom uses these names.
    _MODULES = {
        "AsyncClient": "aio",
        "Client": "client",
        "Executor": "executor",
        "Function": "functions",
        "Future": "futures.future",
        "Handle": "shipping.packed",
        "Options": "options",
        "function": "functions",
    }

    def __getattr__(name: str) -> object:
        if name not in _MODULES:
            raise AttributeError(f"module 'grey' has no attribute {name!r}")
        globals()[name] = getattr(importlib.import_module(f"{__name__}.{_MODULES[name]}"), name)
        return globals()[name]

    def __dir__() -> list[str]:
        return sorted({*globals(), *_MODULES})


__all__ = [
    "AsyncClient",
    "BrokenConnectionError",
    "CallError",
    "Client",
    "ConfigurationError",
    "ConflictError",
    "Executor",
    "Function",
    "Future",
    "GreyError",
    "GreyWarning",
    "Handle",
    "Options",
    "PickleError",
    "RefusedError",
    "RemoteTraceback",
    "UnreachableError",
    "as_completed",
    "function",
    "is_incomplete",
    "wait",
]

register_when_imported()
