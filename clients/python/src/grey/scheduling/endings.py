"""Ends the calls of a process that have failed or have left files."""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING, Any, NamedTuple

from grey.errors import CallError
from grey.futures.future import Future
from grey.futures.results import Output, Place
from grey.worker import formats

from .calls import Call, Function, left_by
from .records import EndedTaskReader, exit_reason, settle, without_result
from .returns import Arrival, Returns

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from grey.futures.saving import Left
    from grey.shipping.values import Value

    from .state import State

SIGNAL_EXIT_CODE = 128
TIMEOUT_EXIT_CODE = 124


class Ending(NamedTuple):
    """The last record of a call."""

    call: Call
    kind: bytes
    body: Any
    traceback: str
    output: Output
    carried: Sequence[bytes | Value]
    """The lists of its files."""


class Endings:
    """Those of one process."""

    def __init__(self, task: str, returns: Returns, retry: Callable[[Call], None], timeout_ms: int) -> None:
        self._task = task
        self._returns = returns
        self._retry = retry
        self._timeout_ms = timeout_ms

    def end(self, ending: Ending, ended: EndedTaskReader | None = None) -> None:
        """End a call that has a value or an exception. With `ended`, the task's result has its files."""
        call = ending.call
        if ending.traceback and self._is_retried(call):
            return
        files = [left_by(call.function, self._task, one) for one in ending.carried] + self._in_task(call, ended)
        place = Place(self._task, files if call.function.setup.outputs else ())
        self._finish(call, files, functools.partial(settle, call, ending.body, ending.traceback, ending.output, place))

    def end_last(self, ending: Ending, ended: EndedTaskReader, state: State, *, is_orderly: bool) -> bool:
        """End the call with which the process has ended. Returns False if the cluster has interrupted it."""
        call, function = ending.call, ending.call.function
        if ending.kind == formats.TIMED_OUT:
            text = f"the call of `{function.name}` ran longer than its timeout of {self._timeout_ms / 1000:g} s"
            self.fail(call, ended, CallError(text, self._task, "timed_out", TIMEOUT_EXIT_CODE))
        elif ending.kind == formats.KEPT and (kept := ended.kept()) is not None:
            self.end(ending._replace(body=kept), ended)
        elif not is_orderly or ending.kind == formats.KEPT:
            return False
        elif ending.kind == formats.DIED:
            self.fail(call, ended, self._crash(ending))
        else:
            ended.warn_of_files(state, function)
            self.end(ending, ended)
        return True

    def fail(self, call: Call, ended: EndedTaskReader, error: CallError) -> None:
        """End a call that has no result. It keeps the files that it has written."""
        if self._is_retried(call):
            return
        files = self._in_task(call, ended)
        if isinstance(call.future, Future) and call.function.setup.outputs:
            call.future.place = Place(self._task, files)
        self._finish(call, files, functools.partial(call.future.end, error=error))

    def return_own_files(self, function: Function) -> None:
        """Save the files of the task's result, which belong to no call."""
        self._returns.add(Arrival(left_by(function, self._task), function.series))

    def _crash(self, ending: Ending) -> CallError:
        code, tail = ending.body
        begin, end = ending.output[1]
        # The end of the stream can have the output of earlier calls.
        errors = tail[max(0, len(tail) - ((end or 0) - begin)) :]
        text = without_result(ending.call.function, exit_reason(code), errors)
        if code < 0:
            return CallError(text, self._task, "signaled", SIGNAL_EXIT_CODE - code)
        return CallError(text, self._task, "exited", code)

    def _in_task(self, call: Call, ended: EndedTaskReader | None) -> list[Left]:
        return [left_by(call.function, self._task)] if ended and ended.has_files else []

    def _is_retried(self, call: Call) -> bool:
        """Run a failed call again if it has retries left. As with a task, only the last attempt keeps its files."""
        if call.failures >= call.function.setup.retries or call.future.done():
            return False
        output = call.future.output
        call.future.accepted(None)
        if isinstance(call.future, Future):
            call.future.earlier += ((self._task, output),)
        self._retry(call)
        return True

    def _finish(self, call: Call, files: Sequence[Left], end: Callable[[], None]) -> None:
        if not files or call.function.setup.outputs is not None or call.future.done():
            end()
            return
        for left in files:
            self._returns.add(Arrival(left, call.function.series, call, end if left is files[-1] else None))
