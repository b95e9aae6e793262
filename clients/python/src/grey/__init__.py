"""Python functions and commands as tasks of a Grey cluster."""

from __future__ import annotations

from concurrent.futures import as_completed, wait

from .aio import AsyncClient
from .client import Client
from .errors import (
    BrokenConnectionError,
    CallError,
    ConfigurationError,
    ConflictError,
    GreyError,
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
