"""Ends a process in which calls have left threads or children."""

from __future__ import annotations

import os
import sys

from .streams import c_flusher, flush

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, NoReturn

# The longest wait for a pool that calls have left. A busy one would hold back their results.
POOL_SECONDS = 0.3


def exit_of_child(value: object, text: str) -> NoReturn:
    """End a process that a call has forked. It must not write a result, or run further calls."""
    code = value.code if isinstance(value, SystemExit) else text or None
    if code is not None and not isinstance(code, int):
        print(code, file=sys.stderr)  # noqa: T201 - as Python does
        code = 1
    exit_now(code or 0, has_run_calls=False)


def exit_now(status: int, *, has_run_calls: bool) -> NoReturn:
    """End the process without Python's own cleanup."""
    if has_run_calls:
        import atexit  # noqa: PLC0415

        # Pools of `concurrent.futures` end their processes there, and the handler of `multiprocessing` waits for these.
        threading: Any = sys.modules.get("threading")
        for handler in reversed(getattr(threading, "_threading_atexits", [])):
            (ending := threading.Thread(target=handler, daemon=True)).start()
            ending.join(POOL_SECONDS)
        for child in children():
            child.kill()
        atexit._run_exitfuncs()  # noqa: SLF001
        c_flusher()()
    flush()
    os._exit(status)


def children() -> list[Any]:
    """The processes of `multiprocessing` that calls have left."""
    module = sys.modules.get("multiprocessing")
    return [child for child in module.active_children() if not child.daemon] if module else []


def without_threads(status: int) -> int:
    """End the process if calls have left threads or processes. Python would wait for them, and the results with it."""
    threading = sys.modules.get("threading")
    if children() or (threading and sum(not thread.daemon for thread in threading.enumerate()) > 1):
        exit_now(status, has_run_calls=True)
    return status
