"""Ends a process in which calls have left threads or children."""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]
import os
import sys

from .streams import c_flusher, flush

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, NoReturn

# The longest wait for a pool that calls have left.
POOL_SECONDS = 0.3


def exit_of_child(value: object, text: str) -> NoReturn:
    """End a process that a call has forked. It must not write a result, or run further calls."""
    code = value.code if isinstance(value, SystemExit) else text or None
    if code is not None and not isinstance(code, int):
        print(code, file=sys.stderr)  # noqa: T201 - as Python does
        code = 1
    exit_now(code or 0, has_run_calls=False)


def exit_now(status: int, *, has_run_calls: bool) -> NoReturn:
    """End the process without Python's own cleanup, which would wait for threads. No error changes the status."""
    try:
        if has_run_calls:
            clean_up()
    finally:
        flush()
        os._exit(status)


def clean_up() -> None:
    """End the pools and processes that calls have left, and run their handlers of `atexit`."""
    import atexit  # noqa: PLC0415

    # Pools of `concurrent.futures` end their processes there, and the handler of `multiprocessing` waits for these.
    threading: Any = sys.modules.get("threading")
    for handler in reversed(getattr(threading, "_threading_atexits", [])):
        (ending := threading.Thread(target=handler, daemon=True)).start()
        ending.join(POOL_SECONDS)
    module = sys.modules.get("multiprocessing")
    for child in module.active_children() if module else ():
        try:
            # The processes of joblib have no method `kill`.
            os.kill(child.pid, _signal.SIGKILL)
        except OSError:
            continue
    atexit._run_exitfuncs()  # noqa: SLF001
    c_flusher()()
