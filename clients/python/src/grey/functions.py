"""Functions that run on a cluster."""

from __future__ import annotations

import functools
import operator
import threading
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, TypeVar, overload

from .executor import Executor
from .options import Options

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from typing_extensions import Unpack

    from .futures.future import Future
    from .task_options import OptionKeywords

P = ParamSpec("P")
T = TypeVar("T")


_lock = threading.Lock()
_shared: list[Executor] = []


def default_executor() -> Executor:
    """The executor that all functions share. It uses the cluster of `Client()`."""
    with _lock:
        if not _shared:
            _shared.append(Executor())
        return _shared[0]


class Function(Generic[P, T]):
    """A function with options. A plain call runs here, `submit` and `map` run on the cluster."""

    def __init__(self, function: Callable[P, T], options: Options) -> None:
        functools.update_wrapper(self, function)
        self.function = function
        self.options = options

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call the function here."""
        return self.function(*args, **kwargs)

    def __get__(self, instance: object, owner: type | None = None) -> Function[..., T]:
        """Bind a method to its object."""
        bind = getattr(self.function, "__get__", None)
        return self if instance is None or bind is None else Function(bind(instance, owner), self.options)

    def submit(self, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Run a call on the cluster. All decorated functions share one executor for this."""
        return default_executor().submit(self, *args, **kwargs)

    def map(self, *iterables: Iterable[Any]) -> Iterator[T]:
        """Run a call for each item on the cluster, and return the results in their order."""
        return default_executor().map(self, *iterables)

    def __reduce__(self) -> tuple[Any, ...]:
        """Become the plain function on workers, which then need nothing of this module."""
        return operator.itemgetter(0), ((self.function,),)


@overload
def function(plain: Callable[P, T], /) -> Function[P, T]: ...
@overload
def function(**given: Unpack[OptionKeywords]) -> Callable[[Callable[P, T]], Function[P, T]]: ...
def function(plain: Callable[P, T] | None = None, /, **given: Any) -> Any:
    """Set the options for calls of a function, as in `@grey.function(cpu=1, memory="2GiB")`.

    `Options` describes them. They are merged with the executor's options, and win over those, but the higher isolation
    level holds. Without options, you can leave out the parentheses.
    """
    options = Options(**{name: value for name, value in given.items() if value is not None})
    if plain is None:
        return lambda plain: Function(plain, options)
    if not callable(plain):
        raise TypeError(f"the argument {plain!r} is not a function; pass options by name: `@grey.function(cpu=1)`")
    return Function(plain, options)
