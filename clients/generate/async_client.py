"""Makes `grey/aio.py`: the methods of `Client` as coroutines and asynchronous iterators."""

from __future__ import annotations

import ast
import copy

from operations import SOURCE

HEAD = '''"""The HTTP API as coroutines. `clients/generate` writes this file from `client.py`."""

from __future__ import annotations

import asyncio
import threading
import weakref
from concurrent.futures import Future
from typing import IO, TYPE_CHECKING, Any, Literal, ParamSpec, TypeVar

from . import cancellation
from .client import Client, ProgramResult, Stream

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
    from os import PathLike

    from .options import Options
    from .types import (
{types}
    )

P = ParamSpec("P")
T = TypeVar("T")
# Requests of one client that wait at the same time. Further ones queue.
MAX_REQUESTS = 32


class AsyncClient:
    """`Client` for `asyncio`: the same methods as coroutines and asynchronous iterators.

    Threads send the requests, at most 32 at once. To wait for many tasks, ask for all of them by `ended_tasks`.
    """

    def __init__(
        self,
        address: str | None = None,
        *,
        token: str | None = None,
        ca: str | PathLike[str] | None = None,
        context: str | None = None,
        data_dir: str | PathLike[str] | None = None,
    ) -> None:
        """Select the cluster as `Client` does."""
        self.client = Client(address, token=token, ca=ca, context=context, data_dir=data_dir)
        self._room = weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, asyncio.Semaphore]()

    @property
    def tenant(self) -> str | None:
        """The tenant of jobs that name none."""
        return self.client.tenant

    @tenant.setter
    def tenant(self, tenant: str | None) -> None:
        self.client.tenant = tenant

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections."""
        self.client.close()

    async def _run(self, method: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        return await self._run_with(cancellation.Cancellation(), lambda: method(*args, **kwargs))

    async def _run_with(self, own: cancellation.Cancellation, call: Callable[[], T]) -> T:
        answer = Future[T]()

        def run() -> None:
            cancellation.current.set(own)
            if answer.set_running_or_notify_cancel():
                try:
                    answer.set_result(call())
                except BaseException as error:  # noqa: BLE001 - the caller gets all of them
                    answer.set_exception(error)

        async with self._room.setdefault(asyncio.get_running_loop(), asyncio.Semaphore(MAX_REQUESTS)):
            # The thread of a cancelled call may still connect, and must not keep the program from ending.
            threading.Thread(target=run, name="grey-async", daemon=True).start()
            try:
                return await asyncio.wrap_future(answer)
            except asyncio.CancelledError:
                own.cancel()
                raise

    async def _iterate(self, method: Callable[P, Iterator[T]], *args: P.args, **kwargs: P.kwargs) -> AsyncIterator[T]:
        own, end = cancellation.Cancellation(), object()
        iterator = await self._run_with(own, lambda: method(*args, **kwargs))
        while (item := await self._run_with(own, lambda: next(iterator, end))) is not end:
            yield item  # type: ignore[misc]
'''


def method_of(method: ast.FunctionDef) -> str:
    """The text of an asynchronous method."""
    names = [argument.arg for argument in method.args.args[1:]]
    if method.args.vararg:
        names.append(f"*{method.args.vararg.arg}")
    keywords = [f"{argument.arg}={argument.arg}" for argument in method.args.kwonlyargs]
    call = ", ".join([f"self.client.{method.name}", *names, *keywords])
    returned = ast.unparse(method.returns) if method.returns else "None"
    is_iterator = returned.startswith("Iterator[")
    changed = copy.deepcopy(method)
    docstring = ast.get_docstring(method) or ""
    changed.body = [ast.Pass()]
    changed.decorator_list = []
    head = ast.unparse(changed).removesuffix("\n    pass")
    if is_iterator:
        head = head.replace("-> Iterator[", "-> AsyncIterator[")
        statement = f"return self._iterate({call})"
    else:
        head = f"async {head}"
        statement = f"return await self._run({call})"
    return f'{head}\n    """{docstring}"""\n    {statement}'


def module() -> str:
    """The module's text."""
    texts, names = [], set()
    for file, kind in (("client.py", "Client"), ("operations.py", "Operations")):
        tree = ast.parse((SOURCE / file).read_text(encoding="utf-8"))
        client = next(node for node in tree.body if isinstance(node, ast.ClassDef) and node.name == kind)
        methods = [node for node in client.body if isinstance(node, ast.FunctionDef)]
        public = [method for method in methods if not method.name.startswith("_") and not method.decorator_list]
        own = [method for method in public if method.name != "close" and (kind == "Client" or method.name != "request")]
        texts += [method_of(method) for method in own]
        found = [node for node in ast.walk(tree) if isinstance(node, ast.ImportFrom) and node.module == "types"]
        names |= {alias.name for alias in found[0].names}
    body = "\n\n".join("\n".join(f"    {line}" if line else "" for line in text.split("\n")) for text in texts)
    types = sorted(name for name in names if name in body)
    text = HEAD.replace("{types}", "\n".join(f"        {name}," for name in types))
    return f"{text}\n{body}\n"
