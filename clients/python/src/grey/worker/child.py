"""The supervisor's child, which runs the calls."""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]
import os

from .exits import clean_up, exit_now
from .formats import BATCH, MAX_BATCH_CALLS, MESSAGE, message
from .journal import write_all
from .runner import Runner
from .streams import Streams

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from typing import NoReturn

# The child writes it after a batch. Signals write their numbers into the same pipe.
BATCH_DONE = b"\0"


def take_tickets(pipe: int, count: int) -> int:
    """Take up to so many tickets, and return their number."""
    try:
        return len(os.read(pipe, count))
    except BlockingIOError:
        return 0


class Child:
    """A runner in a process of its own.

    It takes a ticket from a pipe before each call. So the supervisor can take back all others at any time, and knows
    exactly which calls have started.
    """

    def __init__(self, out: str, streams: Sequence[int]) -> None:
        (batches, self.batches), (self.tickets, self.new_tickets), (self.events, events) = (os.pipe() for _ in range(3))
        os.set_blocking(self.tickets, False)
        os.set_blocking(events, False)
        self.process = os.fork()
        if not self.process:
            for descriptor in (self.batches, self.new_tickets, self.events):
                os.close(descriptor)
            self.serve(Runner(out, Streams(streams)), batches, events)
        os.close(batches)
        _signal.set_wakeup_fd(events)
        _signal.signal(_signal.SIGCHLD, lambda *_: None)
        self.exit_code: int | None = None

    def serve(self, runner: Runner, batches: int, events: int) -> NoReturn:
        """Run batches until the supervisor has no more."""
        source = os.fdopen(batches, "rb")
        while (head := source.read(MESSAGE.size)) and (size := MESSAGE.unpack(head)[1]):
            runner.run_batch(source.read(size), lambda: take_tickets(self.tickets, 1) == 1)
            os.write(events, BATCH_DONE)
        try:
            clean_up()
            runner.finish()
        finally:
            exit_now(0, has_run_calls=False)

    def send(self, batch: bytes, count: int) -> None:
        """Let the child run a batch of so many calls. An empty one ends it."""
        os.write(self.new_tickets, bytes(count))
        try:  # noqa: SIM105 - the import of `contextlib` takes longer
            write_all(self.batches, [message(BATCH, batch)])
        except BrokenPipeError:  # `has_ended` says so.
            pass

    def take_back(self) -> int:
        """Let no further call of the batch start. Returns their number."""
        return take_tickets(self.tickets, MAX_BATCH_CALLS)

    def has_ended(self) -> bool:
        """Whether the process has ended."""
        if self.exit_code is None:
            process, status = os.waitpid(self.process, os.WNOHANG)
            self.exit_code = os.waitstatus_to_exitcode(status) if process else None
        return self.exit_code is not None
