"""Prepares the exception of a call for its way back."""

from __future__ import annotations

import _pickle
import sys

from .formats import NO_NESTED_CALLS, Reduced

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any


def explained(error: BaseException) -> BaseException:
    """Explain errors that only calls have, such as a module or a file that the worker lacks."""
    if isinstance(error, AttributeError) and error.name in ("submit", "map") and type(error.obj) is type(explained):
        message = f"{error}: {NO_NESTED_CALLS}; a plain call runs the function within this one"
        return AttributeError(message).with_traceback(error.__traceback__)
    if isinstance(error, (FileNotFoundError, NotADirectoryError)) and "calls.zip/" in str(error):
        name = str(error).partition("calls.zip/")[2].strip("'\")")
        message = (
            f"the worker has only the Python files of your project, and not `{name}`. Install the project, and use "
            'grey.Options(environment="local"); or pass the data as an argument'
        )
        return FileNotFoundError(message).with_traceback(error.__traceback__)
    if isinstance(error, _pickle.PicklingError) and "__main__" in str(error):
        message = f"{error}: other processes cannot import a definition of your script; move it into a module"
        return _pickle.PicklingError(message).with_traceback(error.__traceback__)
    # Libraries raise this type, too, with advice of their own.
    if type(error) is not ModuleNotFoundError or not error.name or not str(error).startswith("No module named"):
        return error
    name = error.name.partition(".")[0]
    message = (
        f"the worker has no module `{error.name}`. Install it on the worker or in your image, "
        'or send your packages: grey.Options(environment="local"), or "auto" for those of your lock file; '
        f'or, if it is a module of your project, send that: grey.Executor(modules=["{name}"]); '
        f"or name another Python than {sys.executable}: grey.Executor(python=PATH)"
    )
    return ModuleNotFoundError(message, name=error.name).with_traceback(error.__traceback__)


def shown(error: BaseException) -> str:
    """The traceback of an exception, without the frames of this package, which all have the same globals."""
    import traceback  # noqa: PLC0415

    trace = error.__traceback__
    while trace and trace.tb_frame.f_globals is globals():
        trace = trace.tb_next
    return "".join(traceback.format_exception(type(error), error, trace))


def state_of(error: BaseException) -> dict[str, Any]:
    """The attributes that make the message of an exception."""
    names = ("errno", "strerror", "filename", "filename2") if isinstance(error, OSError) else ()
    return {name: value for name in ("args", *names) if (value := getattr(error, name, None)) is not None}


def identities(error: BaseException) -> list[int]:
    """Stands for the message of an exception. `==` cannot compare arguments such as arrays."""
    state = state_of(error)
    return [*map(id, state.pop("args")), *map(id, state.values())]


def loadable(error: BaseException) -> object:
    """An exception in a form that is loaded as it is. `pickle` calls its constructor with the message alone."""
    kind, state = type(error), state_of(error)
    if sys.version_info >= (3, 11) and isinstance(error, BaseExceptionGroup):  # noqa: F821 - 3.11 introduced it
        members = [loadable(member) for member in error.exceptions]
        if any(isinstance(member, Reduced) for member in members):
            return Reduced((BaseExceptionGroup.__new__, (kind, error.message, members), vars(error)))  # noqa: F821
    try:
        reduced: Any = error.__reduce__()
        rebuilt = reduced[0](*reduced[1])
    except Exception:  # noqa: BLE001 - constructors raise anything
        from operator import methodcaller  # noqa: PLC0415

        return Reduced((methodcaller("__new__", kind, *error.args), (kind,), vars(error) | state))
    has_own_way = any(type(method) is type(loadable) for method in (kind.__reduce__, kind.__reduce_ex__))
    if has_own_way or type(rebuilt) is not kind or identities(rebuilt) == identities(error):
        return error
    # The constructor has made another message of the message.
    return Reduced((*reduced[:2], dict(*reduced[2:3]) | state))
