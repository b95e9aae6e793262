"""Runs one call."""

from __future__ import annotations

import _pickle
import os

from .exceptions import explained, loadable, shown
from .exits import exit_of_child
from .formats import PLAIN, PROTOCOL
from .loading import load_arguments

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import IO, Any

    from .formats import Calls


def dump(value: object, file: IO[bytes], place: int) -> int:
    """Write a pickled value at the end of a file, which is `place`, and return its length."""
    try:
        if type(value) in PLAIN:
            return file.write(_pickle.dumps(value, PROTOCOL))
        _pickle.dump(value, file, PROTOCOL)
    except Exception:  # noqa: BLE001 - objects raise anything when they are pickled
        file.seek(place)
        file.truncate()
        # It takes longer to import, and can also pickle what the calls have defined.
        import cloudpickle  # noqa: PLC0415

        cloudpickle.dump(value, file, PROTOCOL)
    return file.tell() - place


def run(function: Callable[..., Any], call: bytes, head: Calls, result: IO[bytes], place: int) -> tuple[int, str]:
    """Run a call, and write its value or exception at `place`. Returns its length, and the traceback if it failed."""
    value: object
    process = os.getpid()
    try:
        arguments, keywords = load_arguments(call, head)
        value, text = function(*arguments, **keywords), ""
    except BaseException as error:  # noqa: BLE001 - the caller gets all of them
        value = explained(error)
        text = shown(value)
    if os.getpid() != process:
        exit_of_child(value, text)
    try:
        return dump(loadable(value) if isinstance(value, BaseException) else value, result, place), text
    except Exception as error:  # noqa: BLE001 - objects raise anything when they are pickled
        result.seek(place)
        result.truncate()
        if not text:
            kind = type(value).__qualname__
            refused = TypeError(f"the result of `{head.name}`, a `{kind}`, cannot be pickled: {error}")
            return dump(refused, result, place), f"TypeError: {refused}\n"
    return 0, text
