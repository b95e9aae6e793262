"""Python functions and commands as tasks of a Grey cluster."""

from __future__ import annotations

from concurrent.futures import as_completed, wait
from typing import TYPE_CHECKING

from .client import Client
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
from .executor import Executor
from .functions import Function, function
from .futures.future import Future
from .joblib_backend import register_when_imported
from .notes import is_incomplete
from .options import Options
from .shipping.packed import Handle

if TYPE_CHECKING:
    from .aio import AsyncClient
else:

    def __getattr__(name: str) -> object:
        """The import of `asyncio` takes as long as that of this package, and few programs need it."""
        if name != "AsyncClient":
            raise AttributeError(f"module 'grey' has no attribute {name!r}")
        from .aio import AsyncClient  # noqa: PLC0415

        return AsyncClient


register_when_imported()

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
