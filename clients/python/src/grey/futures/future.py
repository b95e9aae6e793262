"""The future of a call."""

from __future__ import annotations

import contextlib
import threading
import time
from concurrent import futures
from typing import TYPE_CHECKING, Any, Protocol, TypeVar, cast

from grey.errors import AttemptEndedError, GreyError, RefusedError

from .results import ALL_OUTPUT, Place, Stored, load_outcome

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from grey.client import Client, Stream
    from grey.types import ExecutionProof
    from grey.worker.formats import Outcome, Output

    from .callbacks import Callbacks

T = TypeVar("T")
# A result up to this size travels with the calls that use it.
SMALL_BYTES = 4096
# How often a future looks whether its call has got a task. This needs no request.
TASK_INTERVAL = 0.02
# For a moment after the end of a process, neither the worker nor the cluster has its output.
REPORT_SECONDS = 2.0
REPORT_INTERVAL = 0.02


class Owner(Protocol):
    """The part of an `Executor` that its futures use."""

    client: Client
    callbacks: Callbacks

    def cancel(self, calls: Iterable[Future[Any]]) -> int: ...
    def forget(self, future: Future[Any]) -> None: ...
    def is_running(self, future: Future[Any]) -> bool: ...
    def end_session(self, task: str) -> None: ...


class Future(futures.Future[T]):
    """A call on a cluster: a `concurrent.futures.Future` with output and a proof."""

    def __init__(self, executor: Owner, name: str) -> None:
        super().__init__()
        self._executor = executor
        self._name = name
        self.place: Place | None = None
        self.is_from_session = False
        self.pickled: bytes | None = None
        self.output: Output = ALL_OUTPUT
        self._task: str | None = None
        # The first cancel takes it for good: only one may notify the waiters, and callbacks can cancel, too.
        self._first_cancel = threading.Lock()

    @property
    def task(self) -> str | None:
        """The task that runs the call, such as `t42`; None until the cluster has accepted it."""
        return self._task

    def result(self, timeout: float | None = None) -> T:
        """The value of the call. Raises its exception, with the remote traceback as `__cause__`."""
        value = super().result(timeout)
        return cast("T", value.value()) if isinstance(value, Stored) else value

    def running(self) -> bool:
        """Whether the call runs, as far as the cluster knows. Calls that share a task run as long as it does."""
        if self._task is None or self.done():
            return False
        return self._executor.is_running(self)

    def cancel(self) -> bool:
        """Cancel the call, also while it runs. Returns False if it has ended."""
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
        """Call `fn` with the future when it has ended. It may cancel calls, and read logs and proofs."""
        super().add_done_callback(lambda _: self._executor.callbacks.run(fn, self))

    def add_inline_callback(self, fn: Callable[[object], object]) -> None:
        """Add a done callback that never waits, so that it needs no change of threads."""
        super().add_done_callback(fn)

    def logs(self, stream: Stream = "stdout") -> str:
        """Return the output of the call so far. It is empty until the call writes something."""
        if self._task is None:
            return ""
        if self.is_from_session and self.done():
            self._executor.end_session(self._task)
            self._executor.client.wait_task(self._task)
        begin, end = self.output[stream == "stderr"]
        content, client = self._output(self._task, stream, begin), self._executor.client
        is_short = self.output is not ALL_OUTPUT and len(content) < (1 if end is None else end - begin)
        if is_short and client.task(self._task)["state"] == "cancelled":
            # A shared task writes its output when it stops, which is after its state has changed.
            with contextlib.suppress(AttemptEndedError):
                content = b"".join(client.follow_logs(self._task, stream, offset=begin))
        return content[: None if end is None else end - begin].decode(errors="replace")

    def _output(self, task: str, stream: Stream, begin: int) -> bytes:
        """The output of a task so far, also if it has not started."""
        client, deadline = self._executor.client, time.monotonic() + REPORT_SECONDS
        while True:
            try:
                return client.logs(task, stream, offset=begin)
            except RefusedError as error:
                # The second one means a cancelled task, or one that the cluster does not know.
                if error.code not in ("not_ended", "not_found"):
                    raise
            status = client.task(task)
            has_started = status["attempt"] > 0 and status["state"] not in ("pending", "assigned")
            if not has_started or time.monotonic() > deadline:
                return b""
            time.sleep(REPORT_INTERVAL)

    def follow_logs(self, stream: Stream = "stdout") -> Iterator[bytes]:
        """Return the output of the call's task as bytes while it runs, until its end. Waits for its start."""
        while self._task is None:
            if self.done():
                return iter(())
            futures.wait([self], TASK_INTERVAL)
        return self._executor.client.follow_attempts(self._task, stream)

    def proof(self) -> ExecutionProof:
        """The signed proof of the task that ran the call."""
        if self._task is None and self.done():
            raise GreyError(f"`{self._name}` did not run, so there is no proof")
        if self._task is None or not self.done():
            raise GreyError(f"`{self._name}` has not ended, so there is no proof")
        if self.place and self.place.content is not None:
            # The result came before the end of the task.
            self._executor.end_session(self._task)
            self._executor.client.wait_task(self._task)
        return self._executor.client.proof(self._task)

    def accepted(self, task: str) -> None:
        """Set the task of the call."""
        self._task, self.output = task, ALL_OUTPUT

    def settle(self, outcome: Outcome, content: bytes | memoryview, place: Place) -> None:
        """Set the value or exception of an ended call."""
        self.output, self.place = outcome.output, place
        pickled = content[outcome.begin : outcome.begin + outcome.size]
        value, error = load_outcome(self._name, outcome, pickled, place.task)
        if error is None and outcome.size <= SMALL_BYTES:
            self.pickled = bytes(pickled)
        self.end(value, error)

    def settle_stored(self, stored: Stored, place: Place) -> None:
        """Set a value that is downloaded when somebody asks for it."""
        self.place = place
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
