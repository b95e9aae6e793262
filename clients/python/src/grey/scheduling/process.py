"""A task that serves calls, and the thread that talks to it."""

from __future__ import annotations

import codecs
import contextlib
import pickle
import sys
import threading
import time
import weakref
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from grey.errors import BrokenConnectionError, GreyError, RefusedError, UnreachableError
from grey.futures.results import Place
from grey.programs import Program
from grey.worker import formats
from grey.worker.formats import MESSAGE, NUMBERS, PROGRESS, PROTOCOL, message

from .calls import Call, Function, Origin, batch_of
from .endings import Ending, Endings
from .following import Following
from .records import EndedTaskReader, RecordReader, loaded, settle

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from grey.shipping.bundle import BundleFile
    from grey.shipping.values import Value

    from .queues import Queue
    from .returns import Returns
    from .state import State
    from .submission import Submitter
    from .tally import Tally
    from .tasks import TaskBuilder

# The intended duration of a batch, and the most by which its size grows from one to the next.
BATCH_SECONDS = 0.05
BATCH_GROWTH = 16
MIN_BATCH_SECONDS = 1e-6
# The pauses between attempts to connect.
FIRST_WAIT = 0.004
MAX_WAIT = 0.5
WAIT_GROWTH = 1.3
# A running task that refuses so many first connections will take none.
MAX_REFUSALS = 8
ENDED_STATES = ("completed", "failed", "cancelled")
# The exit codes of a supervisor whose last call has its record.
ORDERLY = (0, 1, 70, 124)


class Owner(Protocol):
    """The part of the pool that its processes use."""

    executor: Origin
    state: State
    builder: TaskBuilder
    submitter: Submitter
    returns: Returns
    owed: int
    copied_up: set[str]
    copies_more: bool

    def give_back(self, queue: Queue, calls: Sequence[Call]) -> None: ...
    def retry(self, call: Call) -> None: ...
    def run_alone(self, calls: Sequence[Call]) -> None: ...
    def without_processes(self, queue: Queue) -> None: ...
    def remove(self, process: Process) -> None: ...


class Start(NamedTuple):
    """What the processes of one job start with."""

    function: Function
    files: list[BundleFile]
    values: Sequence[Value]
    timeout_ms: int
    submissions: int
    """The executor's submissions before it has read the files."""
    wanted_at: float
    """The time at which calls were found waiting for them."""
    max_age_seconds: float
    """The time for which each takes calls."""


class Process:
    """Takes batches from a queue until it is retired, and reconnects for as long as its task runs."""

    def __init__(self, pool: Owner, queue: Queue, task: str, start: Start, tally: Tally) -> None:
        self._pool = pool
        self._state = pool.state
        self._client = pool.executor.client
        self.queue = queue
        self.task = task
        self.tally = tally
        self._wanted_at = start.wanted_at
        self._max_age_seconds = start.max_age_seconds
        self._files = start.files
        self._checked = start.submissions
        self._following = Following(start.function)
        self._endings = Endings(task, pool.returns, pool.retry, start.timeout_ms)
        self.created_at = time.monotonic()
        self.connected_at: float | None = None
        self.idle_since: float | None = None
        self.is_retired = False
        self._is_cancelled = False
        self._attempt = 0
        self._program: Program | None = None
        self._sending = threading.Lock()
        # The large values that it has, and those of them that are inputs of its task.
        self._values = {value.number: weakref.ref(value) for value in start.values}
        self._inputs = set(self._values)
        self.arriving: Value | None = None
        """The value that is on its way to the process."""
        # The present batch, the last one that the process has, and how many of the calls have ended.
        self.calls: list[Call] = []
        self._batch = self._sent_batch = self._ended = self._ended_in_all = 0
        self._is_ready = False
        self._size = 1
        self._batch_seconds = 0.0
        self._reader = RecordReader(pool.state)
        self._ends = (0, 0)
        self._place = Place(task)
        # A call that needs the end of the task.
        self._last: Ending | None = None
        self._was_stopped = False
        self._decoders = [codecs.getincrementaldecoder("utf-8")("replace") for _ in range(2)]
        self.thread = threading.Thread(target=self._run, name="grey-process", daemon=True)

    def retire(self) -> None:
        """Let the process end after its present batch."""
        with self._state.changed:
            if self.connected_at is not None and not self.is_retired:
                self.queue.processes -= 1
            self.is_retired = True
            self.queue.arrived.notify_all()

    def runs(self, future: object) -> bool:
        """Whether a call is the one that the process runs, as far as it has said."""
        return any(call.future is future for call in self.calls[self._ended : self._ended + 1])

    def end_cancelled(self) -> None:
        """Stop the cancelled calls of the batch. Other threads may call this."""
        with self._state.changed:
            left = list(enumerate(self.calls))[self._ended :]
            positions, batch = [position for position, call in left if call.future.done()], self._batch
            is_unused = self.connected_at is None and (self.is_retired or self._state.is_over)
            # Without other calls, the task has no proof to lose, and its state can say what has happened.
            is_only_call = not self._ended_in_all and 0 < len(positions) == len(left)
            if is_unused and self._state.cancelled_at < self._wanted_at and not self._state.broken:
                self.tally.spare_tasks.add(self.task)
            if is_unused or is_only_call:
                self.retire()
                self._is_cancelled = True
        if is_unused or is_only_call:
            self.tally.report()
            self._client.cancel_task(self.task)
        elif positions:
            # A new connection sends it again.
            with contextlib.suppress(BrokenConnectionError):
                self._send(message(formats.STOP, pickle.dumps((batch, positions), PROTOCOL)))

    def _run(self) -> None:
        # `logs` and `proof` can wait for the task, which needs this thread.
        self._pool.executor.callbacks.defer_on_this_thread()
        try:
            while self._connect():
                with contextlib.suppress(BrokenConnectionError):
                    self._serve()
                self._close()
                if self.is_retired and not self.calls[self._ended :]:
                    break
            self._end()
        except Exception as error:  # noqa: BLE001 - the callers get all of them
            self._fail(error)
        finally:
            self._close()
            self._pool.remove(self)

    def _fail(self, error: Exception) -> None:
        self.retire()
        with self._state.changed:
            # Another process would meet the same error.
            waiting = [] if self.connected_at else self.queue.take_all()
        for call in [*self.calls[self._ended :], *waiting, *(self._last or ())[:1]]:
            call.future.end(error=error)
        with contextlib.suppress(GreyError):
            self._client.cancel_task(self.task)

    def _ask(self, request: Callable[[], Any]) -> Any:
        """The response to a request. A task outlasts an outage of any length, and so does the wait for it."""
        while True:
            try:
                return self._pool.submitter.patiently(request)
            except GreyError as error:
                if not self._client.transport.is_outage(error) or self._state.is_over:
                    raise

    def _connect(self) -> bool:
        """Connect to the process as soon as it runs. Returns False if its task has ended."""
        wait, refusals = FIRST_WAIT, 0
        while not self._is_cancelled:
            if self.connected_at is None and self.is_retired:
                self.end_cancelled()
                break
            status = self._ask(lambda: self._client.task(self.task))
            if (state := status["state"]) in ENDED_STATES:
                break
            if self.connected_at is not None and (state == "pending" or status["attempt"] != self._attempt):
                self._abandon()
                break
            self._attempt = status["attempt"]
            try:
                if state == "running":
                    self._greet()
                    return True
            except (BrokenConnectionError, RefusedError, UnreachableError) as error:
                self._close()
                is_refusal = not isinstance(error, RefusedError) or error.retry_after is None
                refusals += is_refusal and self.connected_at is None
                if refusals == MAX_REFUSALS:
                    self._pool.without_processes(self.queue)
                    self.retire()
            time.sleep(wait)
            wait = min(WAIT_GROWTH * wait, MAX_WAIT)
        return False

    def _abandon(self) -> None:
        """End a task that starts again, as after a drain of its worker. The new process has none of the calls."""
        self._is_cancelled = True
        # Other tasks take its calls.
        self.tally.spare_tasks.add(self.task)
        self.tally.report()
        lost = [*(self._last or ())[:1]] or self.calls[self._ended : self._ended + 1]
        self._ended += bool(lost and not self._last)
        if lost:
            self._pool.run_alone(lost)
        self._ask(lambda: self._client.cancel_task(self.task))

    def _greet(self) -> None:
        """Open a connection, and learn which batch the process has."""
        self._program = Program(self._client.transport, self.task, None)
        self._send(message(formats.HELLO, pickle.dumps((self._reader.offset, self._pool.executor.echo), PROTOCOL)))
        while self._receive() != formats.STATE:
            pass
        if self._sent_batch < self._batch:
            # Its values may have been lost with the batch.
            self._values = {number: value for number, value in self._values.items() if number in self._inputs}
        with self._state.changed:
            if self.connected_at is None and not self._is_cancelled:
                self.connected_at = time.monotonic()
                self.queue.processes += not self.is_retired
                self._state.changed.notify_all()

    def _close(self) -> None:
        program, self._program = self._program, None
        if program:
            program.close()

    def _send(self, content: bytes, rest: bytes | memoryview = b"") -> None:
        with self._sending:
            if not (program := self._program):
                raise BrokenConnectionError(f"there is no connection to task {self.task}")
            program.write(content, rest)

    def _serve(self) -> None:
        """Run batches until the process ends, which breaks the connection."""
        while self.calls or self._take():
            if self._sent_batch < self._batch:
                self._send_batch()
            if any(call.future.done() for call in self.calls[self._ended :]):
                self.end_cancelled()
            while not self._is_ready or self._sent_batch < self._batch:
                self._receive()
            # The time here would include the way to the cluster, which can be longer than a whole batch.
            calls_per_batch = self._ended * BATCH_SECONDS / max(self._batch_seconds, MIN_BATCH_SECONDS)
            self._size = max(1, min(int(calls_per_batch), BATCH_GROWTH * max(self._size, self._ended)))
            with self._state.changed:
                self.calls, self._ended = [], 0
        self._finish()
        while True:
            self._receive()

    def _finish(self) -> None:
        """Let the process exit. It may be the last one of its job, which takes no report afterwards."""
        self.tally.report()
        self._send(message(formats.FINISH))

    def _is_spent(self) -> bool:
        """Whether a further call would have too little of the task's time or output limit."""
        limit = self.queue.function.setup.members["output_limit_bytes"]
        is_full = formats.OUTPUT_PARTS * (self._reader.offset + sum(self._ends)) >= limit
        return bool(is_full) or time.monotonic() > (self.connected_at or 0) + self._max_age_seconds

    def _is_outdated(self) -> bool:
        """Whether the program has other modules than the process, after it has submitted further calls."""
        if (submissions := self._state.submissions) == self._checked:
            return False
        self._checked = submissions
        try:
            return self._pool.builder.bundle.files() != self._files
        except (GreyError, OSError):  # The calls get the reason from the start of the next process.
            return True

    def _take(self) -> bool:
        """Wait for the next batch. Returns False if the process should end."""
        with self._state.changed:
            self.idle_since = time.monotonic()
            while not (self.is_retired or self.calls):
                # Each process runs a batch, or nothing would get done.
                is_owed = self._batch > 0 and self._pool.owed > 0
                if is_owed or self._state.is_over or self._is_spent():
                    self._pool.owed -= is_owed
                    self.retire()
                elif calls := self.queue.take(self._size):
                    self.calls = calls
                else:
                    self.queue.arrived.wait()
            self.idle_since = None
        if self.calls and (self._is_outdated() or not self._following.head_for(self.calls[0].function)):
            self.retire()
            self._give_back(0)
        if not self.calls:
            return False
        with self._state.changed:
            self._batch += 1
            for call in self.calls:
                call.future.accepted(self.task)
        self._note_output()
        return True

    def _note_output(self) -> None:
        """Let the running call find its output so far."""
        for call in self.calls[self._ended : self._ended + 1]:
            call.future.output = ((self._ends[0], None), (self._ends[1], None))

    def _give_back(self, kept: int) -> None:
        """Let the calls of the batch after the first ones wait again."""
        with self._state.changed:
            self.calls, rest = self.calls[:kept], self.calls[kept:]
        self._pool.give_back(self.queue, rest)

    def _send_batch(self) -> None:
        """Send the large values that the process lacks, and then the batch."""
        needed: dict[int, Value] = {}

        def number_of(value: Value) -> int:
            needed[value.number] = value
            return value.number

        function = self.queue.function
        settings = self._pool.builder.settings(function, number_of, is_single=False) if self._batch == 1 else None
        if settings:
            settings["copied_up"] = list(self._pool.copied_up)
            settings["copies_more"] = self._pool.copies_more
        changes = self._following.changes(number_of)
        attempts = {position: call.failures + 1 for position, call in enumerate(self.calls) if call.failures}
        functions, calls = batch_of(self.calls, number_of)
        for number, value in needed.items():
            if number not in self._values:
                self._send_value(value)
        dropped = [number for number, value in self._values.items() if value() is None]
        for number in dropped:
            del self._values[number]
        batch = pickle.dumps((settings, dropped, changes, functions, calls, attempts), PROTOCOL)
        kind = formats.CHUNK if self.calls[0].chunk else formats.BATCH
        self._send(message(kind, NUMBERS.pack(self._batch, len(calls)) + batch))

    def _send_value(self, value: Value) -> None:
        offset, self.arriving = 0, value
        try:
            for piece in value.views():
                head = MESSAGE.pack(formats.PIECE, NUMBERS.size + len(piece)) + NUMBERS.pack(value.number, offset)
                self._send(head, piece)
                offset += len(piece)
        finally:
            with self._state.changed:
                self.arriving = None
                self._state.changed.notify_all()
        self._values[value.number] = weakref.ref(value)

    def _receive(self) -> bytes:
        """Handle a message, and return its kind."""
        if not (program := self._program):
            raise BrokenConnectionError(f"there is no connection to task {self.task}")
        kind, size = MESSAGE.unpack(program.read(MESSAGE.size))
        content = bytes(program.read(size))
        if kind == formats.RECORDS:
            self._read_records(content)
        elif kind == formats.STATE:
            self._sent_batch, allowed, self._is_ready, is_spent, self._batch_seconds = PROGRESS.unpack(content)
            if is_spent:
                self._pool.copied_up.update(self._reader.retimed)
                self._pool.copies_more |= self._reader.needs_copies
                self.retire()
            if self._sent_batch == self._batch and allowed < len(self.calls):
                self._give_back(allowed)
        elif kind == formats.LAST:
            self._finish()
        else:
            is_error = kind == formats.STDERR
            (sys.stderr if is_error else sys.stdout).write(self._decoders[is_error].decode(content))
        return bytes(kind)

    def _read_records(self, piece: bytes) -> None:
        reader = self._reader
        for kind, body, traceback, out, err in reader.feed(piece):
            call, output = self.calls[self._ended], ((self._ends[0], out), (self._ends[1], err))
            self._ended, self._ended_in_all, self._ends = self._ended + 1, self._ended_in_all + 1, (out, err)
            if kind != formats.STOPPED:
                self.tally.count(call.function.name, has_failed=kind not in (formats.VALUE, formats.KEPT))
            if kind == formats.VALUE and not (reader.carried or reader.has_files_in_task):
                settle(call, body, traceback, output, self._place)
                continue
            ending = Ending(
                call, kind, loaded(body) if kind == formats.DIED else body, traceback, output, reader.carried
            )
            reader.carried = []
            call.future.output = output
            if kind in (formats.VALUE, formats.EXCEPTION) and not reader.has_files_in_task:
                self._endings.end(ending)
                continue
            self.retire()
            if kind == formats.STOPPED:
                self._was_stopped = True
            else:
                self._last = ending
        self._note_output()

    def _end(self) -> None:
        """Wait for the end of the task, and deal with the calls and the files that it has left."""
        was_retired = self.is_retired
        self.retire()
        while not (self._is_cancelled or (self._state.is_over and not self._has_own_files())):
            found = self._ask(lambda: self._client.ended_tasks([self.task], wait=MAX_WAIT, with_content=True))
            for entry in found["ended"]:
                self._read_end(
                    EndedTaskReader(self._pool.builder, self._pool.submitter, entry), was_retired=was_retired
                )
                return
        self._give_back(self._ended)

    def _has_own_files(self) -> bool:
        """Whether its result has files that belong to no call. A stopped call would have mixed its own with them."""
        are_wanted = not self._was_stopped and self.queue.function.setup.outputs is None
        return are_wanted and self._reader.own_files_after is not None

    def _read_end(self, ended: EndedTaskReader, *, was_retired: bool) -> None:
        # The connection may have broken before the last records.
        for piece in ended.records(self._reader.offset) if self.calls[self._ended :] else ():
            self._read_records(piece)
        if ended.is_cancelled or ended.cannot_start:
            with self._state.changed:
                calls = [*self.calls[self._ended :], *(self._last or ())[:1], *self.queue.take_all()]
            error = None if ended.is_cancelled else ended.error(self.queue.function)
            for call in calls:
                call.future.end(error=error) if error else call.future.cancel_here()
            return
        if self.connected_at is None and not was_retired and ended.outcome not in (None, "infrastructure"):
            # A task of their own tells the calls why.
            self._pool.without_processes(self.queue)
        is_orderly = ended.outcome == "exited" and ended.exit_code in ORDERLY
        if self._last:
            if not self._endings.end_last(self._last, ended, self._state, is_orderly=is_orderly):
                self._interrupted(self._last.call, ended, is_first=self._ended_in_all == 1)
        elif not is_orderly and (running := self.calls[self._ended : self._ended + 1]):
            self._ended += 1
            self._interrupted(running[0], ended, is_first=not self._ended_in_all)
        elif self._has_own_files() and ended.has_files:
            self._endings.return_own_files(self._following.function_after(self._reader.own_files_after or 0))
        self._give_back(self._ended)

    def _interrupted(self, call: Call, ended: EndedTaskReader, *, is_first: bool) -> None:
        """The cluster has ended the task during a call. The earlier calls or the worker may be to blame."""
        if is_first and ended.outcome in ("out_of_memory", "output_limit"):
            self._endings.fail(call, ended, ended.error(call.function))
        else:
            self._pool.run_alone([call])
