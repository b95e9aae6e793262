"""The main process of a task that serves calls. It runs no code of the program, so no call can spoil its work."""

from __future__ import annotations

import _pickle
import _signal  # type: ignore[import-not-found]
import os
import time
from select import select

from .child import BATCH_DONE, Child
from .connection import Connection, scratch_directory, take_channel
from .formats import (
    BATCH,
    BROKEN,
    CHUNK,
    DECLINED,
    DIED,
    ENDINGS,
    EXCEPTION,
    FINISH,
    HELLO,
    KEPT,
    LAST,
    NUMBERS,
    PIECE,
    PIECE_BYTES,
    PROGRESS,
    RECORD,
    RECORDS,
    RESULT,
    SPENT,
    STATE,
    STDERR,
    STDOUT,
    STOP,
    STOPPED,
    STREAM_FILE,
    TIMED_OUT,
    VALUE_FILE,
    message,
)
from .journal import Journal, write_all
from .loading import WORK
from .streams import ends_of

# How often results and output are passed on while a batch runs, and at other times.
TICK_SECONDS = 0.05
IDLE_TICK_SECONDS = 1.0
# After this time, the calls of a batch that have not started go back to the client.
BATCH_SECONDS = 0.1
# Proxies end a silent connection, and the client takes silence for a lost one.
HEARTBEAT_SECONDS = 5.0
# The process ends if its client sends nothing for this time, or has no connection for a part of it.
ABANDONED_SECONDS = 60.0
DISCONNECTED_SECONDS = 10.0
# The time for the handlers of `atexit`, and for the client to read the last results.
LAST_SECONDS = 10.0
# The time for the client to count the last calls in the cluster.
TALLY_SECONDS = 1.0
TAIL_BYTES = 2000
NEVER = float("inf")
# The task's exit status after these records, after SIGTERM, and if a call's output had no room.
EXIT_STATUS = {EXCEPTION: 1, BROKEN: 1, DIED: 70, TIMED_OUT: 124}
TERMINATED = 143
NO_ROOM = 75


class Supervisor:
    """Passes batches to the child, and its records to the client."""

    def __init__(self, out: str, timeout: float, grace: float, output_limit: float) -> None:
        self.timeout, self.grace, self.output_limit = timeout, grace, output_limit
        flags = os.O_RDWR | os.O_CREAT | os.O_APPEND
        self.streams = [os.open(f"{scratch_directory()}/{STREAM_FILE.format(one)}", flags, 0o600) for one in (1, 2)]
        self.channel = take_channel()
        self.child = Child(out, self.streams)
        self.journal = Journal(f"{out}/{RESULT}")
        self.connection: Connection | None = None
        # The bytes of the journal that are whole records, and those that the client has. It says so first.
        self.whole = 0
        self.sent: int | None = None
        # The bytes of the streams that the task's own streams have, and that the client has, if it wants them.
        self.forwarded = [0, 0]
        self.echoed: list[int] = []
        # The latest batch: how many of its calls may start and have ended, and those that the client has cancelled.
        self.batch = self.allowed = self.ended = self.ended_in_all = 0
        self.cancelled: set[int] = set()
        self.is_busy = False
        self.batch_at = self.batch_seconds = 0.0
        self.values: set[str] = set()
        self.told = b""
        self.heard_at = self.told_at = self.call_at = time.monotonic()
        self.take_back_at = self.cancel_at = self.kill_at = NEVER
        self.is_ending = self.is_spent = self.is_dismissed = False
        # The record of a call that the end of the child interrupts.
        self.verdict: bytes | None = DIED
        self.status = 0
        _signal.signal(_signal.SIGTERM, self.terminate)

    def terminate(self, *_: object) -> None:
        """The worker stops the task. The child has got the signal, too, and its call is not to blame."""
        self.is_ending, self.verdict, self.status = True, None, TERMINATED

    def run(self) -> int:
        """Serve calls until the child has ended. Returns the exit status."""
        while not self.child.has_ended():
            is_done = self.wait(TICK_SECONDS if self.is_busy or self.is_ending else IDLE_TICK_SECONDS)
            self.collect()
            if is_done and self.is_busy:
                self.is_busy = False
                self.batch_seconds = time.monotonic() - self.batch_at
            self.check(time.monotonic())
            self.tell()
        self.allowed -= self.child.take_back()
        self.remove_values()
        self.collect()
        os.ftruncate(self.journal.file, self.whole)
        if self.verdict and self.ended < self.allowed:
            ends = ends_of(self.streams)
            tail = os.pread(self.streams[1], TAIL_BYTES, max(0, ends[1] - TAIL_BYTES))
            self.journal.note(self.verdict, (self.child.exit_code, tail), ends)
            self.collect()
        self.is_ending = True
        while not self.tell() and self.connection and select([], [self.connection.sink], [], LAST_SECONDS)[1]:
            pass
        if self.connection and not (self.connection.outgoing or self.is_dismissed or self.status == TERMINATED):
            self.connection.outgoing = memoryview(message(LAST))
            if self.tell():
                select([self.connection.source], [], [], TALLY_SECONDS)
        return self.status

    def remove_values(self) -> None:
        """Remove the large values that the client has sent. The worker would take them for outputs."""
        for path in self.values:
            try:
                os.unlink(path)  # noqa: PTH108
            except OSError:  # The client has dropped it.
                continue

    def wait(self, seconds: float) -> bool:
        """Wait for an event, and handle those of the client. Returns whether the child has ended its batch."""
        connection = self.connection
        sources = [self.child.events, self.channel.fileno(), *([connection.source] if connection else [])]
        ready, _, _ = select(sources, [connection.sink] if connection and connection.outgoing else [], [], seconds)
        try:
            if self.channel.fileno() in ready:
                self.disconnect()
                self.connection = Connection(self.channel)
            elif connection and connection.source in ready:
                self.heard_at = time.monotonic()
                for kind, content in connection.receive():
                    connection.widen(is_wanted=kind == PIECE)
                    self.handle(kind, content)
        except ConnectionError:
            self.disconnect()
        return self.child.events in ready and BATCH_DONE in os.read(self.child.events, PIECE_BYTES >> 7)

    def disconnect(self) -> None:
        """Forget the connection."""
        if self.connection:
            self.connection.close()
        self.connection, self.sent, self.told, self.heard_at = None, None, b"", time.monotonic()

    def handle(self, kind: bytes, content: memoryview) -> None:
        """Handle a message of the client."""
        if kind == HELLO:
            self.sent, wants_output = _pickle.loads(content)
            self.echoed = self.echoed or ([0, 0] if wants_output else [])
        elif kind == PIECE:
            number, offset = NUMBERS.unpack_from(content)
            # A value that is sent again has the same bytes, and the child may have mapped them.
            self.values.add(path := f"{WORK}/{VALUE_FILE.format(number)}")
            file = os.open(path, os.O_WRONLY | os.O_CREAT, 0o600)
            os.lseek(file, offset, os.SEEK_SET)
            write_all(file, [content[NUMBERS.size :]])
            os.close(file)
        elif kind in (BATCH, CHUNK) and not self.is_ending:
            self.batch, self.allowed = NUMBERS.unpack_from(content)
            self.ended, self.is_busy, self.cancelled, self.cancel_at = 0, True, set(), NEVER
            self.call_at = self.batch_at = time.monotonic()
            self.take_back_at = self.call_at + BATCH_SECONDS if kind == BATCH else NEVER
            self.child.send(bytes(content[NUMBERS.size :]), self.allowed)
        elif kind == STOP:
            batch, positions = _pickle.loads(content)
            if batch == self.batch:
                self.allowed -= self.child.take_back()
                self.cancelled.update(positions)
                # A short call ends by itself, and the process stays warm.
                self.cancel_at = min(self.cancel_at, time.monotonic() + TICK_SECONDS)
        elif kind == FINISH:
            self.is_ending = self.is_dismissed = True

    def collect(self) -> None:
        """Count the new records, and write the new output to the task's streams."""
        if self.status == NO_ROOM:
            return
        ends, size = ends_of(self.streams), os.lseek(self.journal.file, 0, os.SEEK_END)
        chunk, begin, fitting = b"", self.whole, (0, 0)
        while self.whole + RECORD.size <= size:
            if self.whole + RECORD.size > begin + len(chunk):
                chunk, begin = os.pread(self.journal.file, min(size - self.whole, PIECE_BYTES), self.whole), self.whole
            kind, length, out, err = RECORD.unpack_from(chunk, self.whole - begin)
            if (end := self.whole + RECORD.size + length) > size:
                break
            if self.ended_in_all and end + out + err > self.output_limit:
                ends = (int(self.output_limit), 1)
                break
            self.whole = end
            if kind in ENDINGS:
                self.ended, self.ended_in_all, fitting = self.ended + 1, self.ended_in_all + 1, (out, err)
                self.call_at = time.monotonic()
            self.status = self.status if self.status > 1 else EXIT_STATUS.get(kind, self.status)
            self.is_ending |= kind in (KEPT, BROKEN, SPENT, DECLINED)
            self.is_spent |= kind in (SPENT, DECLINED)
            if kind == DECLINED:
                self.child.take_back()
                self.allowed = 0
        ends = max(ends[0], fitting[0]), max(ends[1], fitting[1])
        if self.ended_in_all and self.whole + sum(ends) > self.output_limit:
            # Above the limit, the earlier calls would lose their proof. This one runs again in a task of its own.
            ends, self.status = fitting, NO_ROOM
            self.stop(None, 0.0)
        for number, end in enumerate(ends):
            while (place := self.forwarded[number]) < end:
                piece = os.pread(self.streams[number], min(end - place, PIECE_BYTES), place)
                write_all(number + 1, [piece])
                # A call can cut the file short.
                self.forwarded[number] = place + len(piece) if piece else end

    def stop(self, verdict: bytes | None, grace: float) -> None:
        """End the child, which runs a call."""
        self.is_ending, self.verdict = True, verdict
        self.kill_at = min(self.kill_at, time.monotonic() + grace)
        self.allowed -= self.child.take_back()
        if grace:
            os.kill(self.child.process, _signal.SIGTERM)

    def check(self, now: float) -> None:
        """Act on the times that have passed."""
        if self.is_ending or not self.is_busy or now > self.take_back_at:
            self.allowed -= self.child.take_back()
        if self.is_busy:
            self.heard_at = now
            if self.verdict == DIED and self.ended < self.allowed:
                if self.ended in self.cancelled and now > self.cancel_at:
                    self.stop(STOPPED, self.grace)
                elif now > self.call_at + self.timeout:
                    self.stop(TIMED_OUT, self.grace)
        elif self.kill_at == NEVER:
            patience = DISCONNECTED_SECONDS if self.batch and not self.connection else ABANDONED_SECONDS
            if self.is_ending or now > self.heard_at + patience:
                self.is_ending, self.kill_at = True, now + LAST_SECONDS
                self.child.send(b"", 0)
        if now >= self.kill_at:
            os.kill(self.child.process, _signal.SIGKILL)

    def tell(self) -> bool:
        """Send news to the client, as far as the connection takes them. Returns whether it has all of them."""
        try:
            while self.connection and self.connection.send():
                if not (news := self.news()):
                    return True
                self.connection.outgoing, self.told_at = memoryview(news), time.monotonic()
        except ConnectionError:
            self.disconnect()
        return False

    def news(self) -> bytes:
        """The next messages. Output comes before the records of its calls, and those before the end of their batch."""
        if self.sent is None:
            return b""
        found = b""
        for number, place in enumerate(self.echoed):
            if piece := os.pread(self.streams[number], min(self.forwarded[number] - place, PIECE_BYTES), place):
                found += message((STDOUT, STDERR)[number], piece)
                self.echoed[number] += len(piece)
        if self.sent < self.whole:
            piece = os.pread(self.journal.file, min(self.whole - self.sent, PIECE_BYTES), self.sent)
            found, self.sent = found + message(RECORDS, piece), self.sent + len(piece)
        is_ready = self.sent == self.whole and not self.is_busy and not self.is_ending
        state = PROGRESS.pack(self.batch, self.allowed, is_ready, self.is_spent, self.batch_seconds)
        if state != self.told or time.monotonic() > self.told_at + HEARTBEAT_SECONDS:
            found, self.told = found + message(STATE, state), state
        return found
