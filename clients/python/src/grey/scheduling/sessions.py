"""Runs short calls one after the other in a process that waits for them.

Most of a short call is the start of its process. So when a program submits short calls singly, a task holds a process
ready. A program inside of the task receives the calls and returns their results over one connection. The task ends when
no call comes for a moment, and its result and proof cover all calls.
"""

from __future__ import annotations

import _pickle
import contextlib
import queue
import threading
import time
from collections import Counter
from typing import TYPE_CHECKING, TypeAlias

from grey import programs
from grey.errors import BrokenConnectionError, GreyError, RefusedError
from grey.futures.results import NO_OUTPUT, Place, output_after
from grey.worker.formats import HOLD, INLINE, LENGTH_BYTES, PROTOCOL, SERVE, Outcome

from .calls import Call, Function, Origin, Task

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from grey.futures.future import Future
    from grey.futures.mapped import MappedCall
    from grey.types import TaskRequest

    from .state import State
    from .submission import Submitter
    from .tasks import TaskBuilder

# Calls that wait for a process, with the time since when.
Waiting: TypeAlias = "queue.SimpleQueue[tuple[float, Call]]"

# A task holds a process after so many calls that came singly.
SINGLE_CALLS = 2
# Threads can submit calls singly at the same time. With more open calls, tasks with several calls are faster.
MAX_SINGLE_CALLS = 16
MAX_SESSIONS = 4
MAX_KEYS = 1000
# Calls that have waited longer for a process get tasks of their own.
MAX_WAIT_SECONDS = 1.0
# Further processes start if the calls that wait take longer than this.
MAX_BACKLOG_SECONDS = 0.05
# How long a process waits for the next call, how often it looks whether it should end, and how long it is used.
IDLE_SECONDS = 1.0
IDLE_INTERVAL = 0.05
MAX_AGE_SECONDS = 60.0
MAX_RESULT_BYTES = 64 << 20
# Larger arguments travel as blobs.
MAX_ARGUMENT_BYTES = 1 << 20
# How long a task may wait for a worker, in seconds.
START_SECONDS = 10.0
FIRST_WAIT = 0.01
RETRY_SECONDS = 2.0
MAX_FAILURES = 8


def left_in(waiting: Waiting) -> Iterator[tuple[float, Call]]:
    """Take all calls that wait."""
    with contextlib.suppress(queue.Empty):
        while True:
            yield waiting.get_nowait()


class Sessions:
    """The sessions of one executor."""

    def __init__(self, executor: Origin, state: State, builder: TaskBuilder, submitter: Submitter) -> None:
        self.executor = executor
        self.client = executor.client
        # A call whose session has ended runs in a task of its own.
        self.run_again = state.run_alone
        self._state = state
        self._builder = builder
        self._submitter = submitter
        self.lock = threading.Lock()
        self._waiting: dict[str, Waiting] = {}
        self._single: Counter[str] = Counter()
        self._sessions: list[Session] = []
        self._ended = 0
        self._failures = 0
        self._next_start = 0.0

    @property
    def room(self) -> int:
        """How many further processes `max_workers` allows."""
        return self._state.room - len(self._sessions)

    def _key(self, function: Function) -> str:
        """Functions share a session if they have the same options, and modules that have not changed since."""
        return function.options.key + "".join(file.digest for file in self._builder.bundle.files())

    def request(self, function: Function) -> TaskRequest:
        """The task of a session, after its content was uploaded."""
        request = self._submitter.requests([Task(function, [])])[0]
        files = {file.path for file in self._builder.bundle.files()}
        request["command"] = [*request["command"][:-1], HOLD]
        # No program would connect to a further attempt.
        request["retries"] = {"failure": 0, "infrastructure": 0}
        request["inputs"] = [one for one in request["inputs"] if one["path"] in files]
        for variable in INLINE.values():
            request["env"].pop(variable, None)
        return request

    def take(self, call: Call, ended: int) -> bool:
        """Give a single call to an idle process. Returns False if there is none, and starts one after a few calls.

        `ended` counts the calls that have ended. Calls come singly if others end between them.
        """
        function = call.function
        if (
            not function.packing.is_short
            or len(call.arguments) > MAX_ARGUMENT_BYTES
            or "timeout_ms" in function.request
        ):
            return False
        try:
            key = self._key(function)
        except GreyError:  # The call gets the reason when its task is made.
            return False
        with self.lock:
            waiting, is_late = self._waiting.get(key), False
            is_taken = any(session.is_ready for session in self._sessions if session.key == key)
            if waiting is not None and is_taken:
                waiting.put((time.monotonic(), call))
                is_late = waiting.qsize() * function.packing.seconds > MAX_BACKLOG_SECONDS
            if ended != self._ended and (not is_taken or is_late):
                self._ended = ended
                self._start(key, function)
            return is_taken

    def _start(self, key: str, function: Function) -> None:
        """Start a process after a few single calls that found none."""
        if len(self._single) >= MAX_KEYS:
            self._single.clear()
        self._single[key] += 1
        is_starting = any(session.key == key and not session.was_ready for session in self._sessions)
        is_possible = len(self._sessions) < MAX_SESSIONS and time.monotonic() >= self._next_start
        # The present call needs a task.
        is_possible = is_possible and self.room > 1
        if self._single[key] >= SINGLE_CALLS and is_possible and not is_starting:
            self._single[key] = 0
            waiting = self._waiting.setdefault(key, queue.SimpleQueue())
            self._sessions.append(Session(self, key, function, waiting))

    @property
    def is_busy(self) -> bool:
        """Whether calls wait for a process that runs another one."""
        idle = Counter(session.key for session in self._sessions if session.is_ready and session.running is None)
        return any(waiting.qsize() > idle[key] for key, waiting in self._waiting.items())

    def rescue(self) -> None:
        """Let calls go elsewhere that have waited long, because those before them are slow."""
        for waiting in list(self._waiting.values()):
            late = []
            with self.lock:
                for since, call in left_in(waiting):
                    if time.monotonic() - since > MAX_WAIT_SECONDS:
                        late.append(call)
                    else:
                        waiting.put((since, call))
            for call in late:
                self.run_again(call)

    def end(self, session: Session) -> None:
        """Forget a session that has ended."""
        with self.lock:
            self._sessions.remove(session)
            # Without a free worker, or without programs inside of tasks, the next attempts come later and later.
            self._failures = 0 if session.was_ready else min(self._failures + 1, MAX_FAILURES)
            if self._failures:
                self._pause(RETRY_SECONDS * 2**self._failures)
            is_last = all(other.key != session.key for other in self._sessions)
            left = list(left_in(self._waiting.pop(session.key))) if is_last else []
        for _, call in left:
            self.run_again(call)
        self._state.notify()

    def _pause(self, seconds: float) -> None:
        self._next_start = max(self._next_start, time.monotonic() + seconds)

    def retire(self, task: str | None = None, *, pause: float = 0.0) -> None:
        """Let the session of a task end after its present call, or all of them. Others start after a pause."""
        with self.lock:
            self._pause(pause)
            for session in self._sessions:
                session.is_retired = session.is_retired or task in (None, session.task)

    def __len__(self) -> int:
        """How many there are."""
        return len(self._sessions)

    def end_cancelled(self) -> None:
        """End the processes that run cancelled calls."""
        with self.lock:
            running = [session for session in self._sessions if (call := session.running) and call.cancelled()]
            for session in running:
                # The cancelled call can end by itself, and the next one must not start.
                session.is_retired = True
        for session in running:
            try:
                # The end of the program alone would count as a crash.
                with contextlib.suppress(GreyError):
                    self.client.cancel_task(session.task)
            finally:
                session.close()

    def join(self) -> None:
        """Wait for the end of all sessions."""
        with self.lock:
            sessions = list(self._sessions)
        for session in sessions:
            session.thread.join()


class Session:
    """A process inside of a task, and the thread that talks to it."""

    def __init__(self, owner: Sessions, key: str, function: Function, calls: Waiting) -> None:
        self.key = key
        self.task = ""
        self.calls = calls
        self.is_retired = False
        self.was_ready = False
        self.running: Future[object] | MappedCall | None = None
        self._owner = owner
        self._function = function
        self._limit_bytes: int = function.request["output_limit_bytes"]
        self._program: programs.Program | None = None
        self._known: set[str] = set()
        self._last_output = NO_OUTPUT
        self.thread = threading.Thread(target=self._run, name="grey-session", daemon=True)
        self.thread.start()

    @property
    def is_ready(self) -> bool:
        """Whether it takes calls."""
        return self.was_ready and not self.is_retired

    def close(self) -> None:
        """End the process at once."""
        if self._program:
            self._program.close()

    def _run(self) -> None:
        client, executor = self._owner.client, self._owner.executor
        # `logs` and `proof` wait for the end of the task, which needs this thread.
        executor.callbacks.defer_on_this_thread()
        try:
            request = self._owner.request(self._function)
            created = client.submit(request, name=executor.job_name(self._function), labels=executor.labels)
            self.task = created["first_task"]
            self._serve(self._open([*request["command"][:-1], SERVE]))
        except Exception:  # noqa: BLE001 - the calls run without a session
            # After a crash, the task ends by itself, and its proof covers the earlier calls.
            has_crashed = self.was_ready and self._program is not None and self._program.has_exited
            # A server notices a lost client only when the program writes something.
            if self.task and not has_crashed:
                with contextlib.suppress(GreyError):
                    client.cancel_task(self.task)
        finally:
            self.close()
            self.is_retired = True
            self._owner.end(self)

    def _open(self, command: Sequence[str]) -> programs.Program:
        """Start the program that runs the calls, as soon as the task runs."""
        deadline, wait = time.monotonic() + START_SECONDS, FIRST_WAIT
        while True:
            try:
                self._program = programs.start(self._owner.client.transport, self.task, command)
                # The program says that it is ready.
                self._program.read(LENGTH_BYTES)
            except (BrokenConnectionError, RefusedError) as error:
                is_early = isinstance(error, BrokenConnectionError) or error.code == "conflict"
                if not is_early or time.monotonic() > deadline or self.is_retired:
                    raise
                time.sleep(wait)
                wait *= 1.5
            else:
                return self._program

    def _serve(self, program: programs.Program) -> None:
        """Run calls until none has come for a while."""
        begun, size, self.was_ready = time.monotonic(), 0, True
        latest = begun
        # All calls share the output limit of the task, and the last one should find most of it.
        most = min(MAX_RESULT_BYTES, self._limit_bytes // 4)
        while not self.is_retired and time.monotonic() < begun + MAX_AGE_SECONDS and size < most:
            try:
                _, call = self.calls.get(timeout=IDLE_INTERVAL)
            except queue.Empty:
                if time.monotonic() > latest + IDLE_SECONDS:
                    break
            else:
                size += self._call(program, call)
                latest = time.monotonic()
        with self._owner.lock:
            self.is_retired = True
        program.finish()

    def _call(self, program: programs.Program, call: Call) -> int:
        """Run a call. Returns the bytes that it takes of the output limit."""
        function, self.running = call.function, call.future
        if call.future.cancelled():
            self.running = None
            return 0
        call.future.accepted(self.task)
        call.future.is_from_session, call.future.output = True, output_after(self._last_output)
        content = None if function.digest in self._known else function.content
        request = _pickle.dumps((function.name, function.digest, content, call.arguments, self._limit_bytes), PROTOCOL)
        try:
            program.write(len(request).to_bytes(LENGTH_BYTES, "little") + request)
            size = int.from_bytes(program.read(LENGTH_BYTES), "little")
            outcome = Outcome(*_pickle.loads(program.read(size)))
            value = program.read(outcome.size)
        except Exception:
            # The call has ended the process, or was cancelled. By itself, it gets the reason.
            if not call.future.done():
                self._owner.run_again(call)
            raise
        if content is None:
            # The first call has also loaded the function.
            function.packing.measured(outcome.seconds)
        self._known.add(function.digest)
        outcome.begin = 0
        self.running, self._last_output = None, outcome.output
        call.future.settle(outcome, value, Place.of_value(self.task, value))
        # The outcome is part of the index, which the task has twice at its end.
        return len(value) + 2 * size + sum((end or 0) - begin for begin, end in outcome.output)
