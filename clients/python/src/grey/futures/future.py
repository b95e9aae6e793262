"""The future of a call."""

from __future__ import annotations

import logging
import threading
import time
from concurrent import futures
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol, TypeVar, cast

from grey.errors import GreyError, RefusedError

from .hints import with_places
from .results import ALL_OUTPUT, NO_OUTPUT, Outcome, Output, Place, Stored, load_outcome
from .saving import Left, save_files

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping
    from os import PathLike

    from grey.client import Client, Stream
    from grey.shipping.places import Source
    from grey.shipping.values import Value
    from grey.types import ExecutionProof

    from .callbacks import Callbacks

T = TypeVar("T")
LOGGER = logging.getLogger("grey")
# How often `follow_logs` asks for the output of a call that shares its task.
FOLLOW_INTERVAL = 0.1
# For a moment after a process has written output, or has ended, neither its worker nor the cluster has all of it.
REPORT_SECONDS = 5.0
REPORT_INTERVAL = 0.02


class Owner(Protocol):
    """The part of an `Executor` that its futures use."""

    client: Client
    callbacks: Callbacks

    def cancel(self, calls: Iterable[Future[Any]]) -> int: ...
    def forget(self, future: Future[Any]) -> None: ...
    def is_running(self, future: Future[Any]) -> bool: ...
    def end_session(self, task: str) -> None: ...
    def awaited_task(self, future: Future[Any]) -> str | None: ...


class Future(futures.Future[T]):
    """A call on a cluster: a `concurrent.futures.Future` with output and a proof."""

    sources: Mapping[str, Source] | None = None
    """The places that the code of a cached call lacks."""
    kept: Left | None = None
    """Its files after a cancel, if it keeps them."""
    earlier: tuple[tuple[str, Output], ...] = ()
    """The task and the output of each attempt that has failed in a process."""

    def __init__(self, executor: Owner, name: str) -> None:
        super().__init__()
        self._executor = executor
        self._name = name
        self.place: Place | None = None
        self.pickled: bytes | Value | None = None
        self.output: Output = NO_OUTPUT
        self._task: str | None = None
        # The first cancel takes it for good: only one may notify the waiters, and callbacks can cancel, too.
        self._first_cancel = threading.Lock()

    def __repr__(self) -> str:
        if self.done():
            state = "cancelled" if self.cancelled() else "returned"
            state = f"raised {type(error).__name__}" if not self.cancelled() and (error := self.exception()) else state
        else:
            state = "running" if self.running() else "waiting"
        return f"<grey.Future of `{self._name}`: {state}" + (f", task {task}>" if (task := self.task) else ">")

    @property
    def task(self) -> str | None:
        """The task that runs the call, such as `t42`. A waiting call has the task that it waits for, or None."""
        return self._task or (None if self.done() else self._executor.awaited_task(self))

    def result(self, timeout: float | None = None) -> T:
        """The value of the call. Raises its exception, with the remote traceback as `__cause__`."""
        value = super().result(timeout)
        return cast("T", value.value()) if isinstance(value, Stored) else value

    def running(self) -> bool:
        """Whether the call runs, as far as the cluster knows."""
        if self._task is None or self.done():
            return False
        return self._executor.is_running(self)

    def cancel(self) -> bool:
        """Cancel the call, even if it is running. Returns False if it has already finished."""
        return self._executor.cancel([self]) == 1

    def cancel_here(self) -> bool:
        """Cancel the future alone. Returns whether this call did it."""
        is_first = self._first_cancel.acquire(blocking=False)
        # A later cancel sets the state, too, because Ctrl-C can interrupt the first one.
        if not (super().cancel() and is_first):
            return False
        self.set_running_or_notify_cancel()
        self._executor.forget(self)
        return True

    def add_done_callback(self, fn: Callable[[Future[T]], object]) -> None:
        """Call `fn` with the future when the call has finished. `fn` may cancel calls, and read logs and proofs."""
        super().add_done_callback(lambda _: self._executor.callbacks.run(fn, self))

    def add_inline_callback(self, fn: Callable[[object], object]) -> None:
        """Add a done callback that never waits, so that it needs no change of threads."""
        super().add_done_callback(fn)

    def logs(self, stream: Stream = "stdout") -> str:
        """Return the output of the call so far. It is empty until the call writes something."""
        return with_places(self._output(stream, 0, self._task).decode(errors="replace"), self.sources)

    def _output(self, stream: Stream, offset: int, task: str | None, output: Output | None = None) -> bytes:
        """The output of the call, or of an earlier attempt, from an offset on. Its task need not have started."""
        begin, end = (output or self.output)[stream == "stderr"]
        if task is None or (end is not None and begin + offset >= end):
            return b""
        client, deadline = self._executor.client, time.monotonic() + REPORT_SECONDS
        while True:
            is_late = time.monotonic() > deadline
            try:
                content = client.logs(task, stream, offset=begin + offset)
            except RefusedError as error:
                # The second one means a cancelled task, or one that the cluster does not know.
                if error.code not in ("not_ended", "not_found"):
                    raise
                status = client.task(task)
                if is_late or status["attempt"] == 0 or status["state"] in ("pending", "assigned"):
                    return b""
            else:
                # The call may have ended meanwhile, and another one may have written more.
                end = (output or self.output)[stream == "stderr"][1]
                if end is None or is_late or begin + offset + len(content) >= end:
                    return content[: None if end is None else max(0, end - begin - offset)]
            time.sleep(REPORT_INTERVAL)

    def follow_logs(self, stream: Stream = "stdout") -> Iterator[bytes]:
        """Return the output of the call as bytes while it runs. Waits for the call to start."""
        followed, offset, attempts = None, 0, 0
        while True:
            is_done, task, earlier = self.done(), self._task, self.earlier
            for failed_task, output in earlier[attempts:]:
                if piece := self._output(stream, offset if failed_task == followed else 0, failed_task, output):
                    yield piece
                followed, attempts = None, attempts + 1
            if task and self.output is ALL_OUTPUT:
                yield from self._executor.client.follow_attempts(task, stream)
                return
            followed, offset = task, offset if task == followed else 0
            # If the attempt fails meanwhile, the piece may be of the next one.
            if (piece := self._output(stream, offset, task)) and self.earlier is earlier:
                offset += len(piece)
                yield piece
            if is_done:
                return
            futures.wait([self], FOLLOW_INTERVAL)

    def save_files(self, directory: str | PathLike[str] = ".") -> list[Path]:
        """Wait for the call, and write the files that `Options(outputs=...)` has kept. Returns their paths.

        If you have changed one of them since the submission, both versions are kept, and this raises `ConflictError`.
        An older file of yours moves to `grey-kept`. The files of a failed call are saved with a warning, as are those
        of a cancelled call with `keep_on_cancel`. Without `outputs`, the files have come back already.
        """
        transport = self._executor.client.transport
        if self.cancelled() and self._task and self.kept:
            LOGGER.warning("`%s` was cancelled, so its files may be incomplete", self._name)
            self._executor.client.wait_task(self._task)
            return save_files(transport, self.kept, Path(directory))
        if (error := self.exception()) is not None:
            LOGGER.warning(
                "`%s` failed, so its files may be incomplete: %s: %s", self._name, type(error).__name__, error
            )
        Path(directory).mkdir(parents=True, exist_ok=True)
        files = self.place.files if self.place else ()
        return [path for left in files for path in save_files(transport, left, Path(directory))]

    def proof(self) -> ExecutionProof:
        """The signed proof of the task that ran the call. To get it, its process exits after its current call."""
        if self._task is None and self.done():
            raise GreyError(f"`{self._name}` did not run, so there is no proof")
        if self._task is None or not self.done():
            raise GreyError(f"`{self._name}` has not finished, so there is no proof")
        if self.output is not ALL_OUTPUT:
            self._executor.end_session(self._task)
            self._executor.client.wait_task(self._task)
        return self._executor.client.proof(self._task)

    def accepted(self, task: str | None) -> None:
        """Set the task of the call, or none if it waits again. A cancelled call keeps its task."""
        if task is not None or not self.done():
            self._task, self.output = task, NO_OUTPUT

    def settle(self, outcome: Outcome, content: bytes | Value, place: Place) -> None:
        """Set the value or exception of an ended call."""
        self.output, self.place, self.pickled = outcome.output, place, content
        self.end(*load_outcome(self._name, outcome.traceback, content, place.task))

    def settle_stored(self, stored: Stored, place: Place) -> None:
        """Set a value that is loaded when somebody asks for it."""
        self.output, self.place, self.pickled = stored.output, place, stored.pickled
        self.end(stored)

    def end(self, value: object = None, error: BaseException | None = None) -> None:
        """Set the end of the call, unless it was cancelled or has ended."""
        # `contextlib.suppress` would take as long as the rest of this method.
        try:
            if error is None:
                self.set_result(value)  # type: ignore[arg-type]
            else:
                self.set_exception(error)
        except futures.InvalidStateError:
            pass
        self._executor.forget(self)
