"""Holds a process ready, and runs the calls that it receives one by one."""

from __future__ import annotations

import _pickle
import _signal  # type: ignore[import-not-found]
import io
import os
import sys
import time

from .call import run
from .formats import CRASHED, LENGTH_BYTES, PROTOCOL, TERMINATED, Calls
from .journal import HEAD_BYTES, INDEX, PARTIAL, finish_partial
from .loading import SentFunction
from .streams import Streams, copy, flush, output_file

# `SERVE` locks this file, which has `IN_CALL` while a call runs.
LOCK = "calls.lock"
IN_CALL = b"1"
HOLD_SECONDS = 30.0


def hold(out: str) -> int:
    """Wait for the end of the program that runs the calls, and save their results. Returns the exit status."""
    import fcntl  # noqa: PLC0415

    deadline = time.monotonic() + HOLD_SECONDS
    while not os.access(LOCK, os.F_OK):
        if time.monotonic() > deadline:
            return 1
        time.sleep(0.01)
    _signal.signal(_signal.SIGTERM, lambda *_: sys.exit(TERMINATED))
    try:
        with open(LOCK, "rb") as lock:  # noqa: PTH123
            fcntl.flock(lock, fcntl.LOCK_SH)
            has_crashed = lock.read() == IN_CALL
        # The handler must not interrupt the block below.
        _signal.signal(_signal.SIGTERM, _signal.SIG_IGN)
    finally:
        _signal.signal(_signal.SIGTERM, _signal.SIG_IGN)
        for descriptor in (1, 2):
            copy(os.open(output_file(descriptor), os.O_RDONLY), descriptor)
    has_only_values = finish_partial(out)
    return CRASHED if has_crashed else int(not has_only_values)


def serve(out: str) -> None:
    """Run the calls that standard input has, until its end."""
    import fcntl  # noqa: PLC0415

    # It has its name when it is locked.
    lock = os.open(f"{LOCK}.new", os.O_RDWR | os.O_CREAT, 0o600)
    fcntl.flock(lock, fcntl.LOCK_EX)
    # A child that outlasts a crash would keep the lock, and the task with it. Its own children must close nothing.
    inherited = [lock]
    os.register_at_fork(after_in_child=lambda: os.close(inherited.pop()) if inherited else None)
    source, sink = os.fdopen(os.dup(0), "rb"), os.fdopen(os.dup(1), "wb")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    streams = Streams(2)
    os.rename(f"{LOCK}.new", LOCK)  # noqa: PTH104
    functions: dict[str, SentFunction] = {}
    place, latest = 0, ""
    with open(out + PARTIAL, "wb") as partial, open(out + INDEX, "wb") as index:  # noqa: PTH123
        index.write(bytes(HEAD_BYTES))
        sink.write(bytes(LENGTH_BYTES))
        sink.flush()
        while head := source.read(LENGTH_BYTES):
            request = _pickle.loads(source.read(int.from_bytes(head, "little")))
            name, digest, content, arguments, limit_bytes = request
            started = time.monotonic()
            os.pwrite(lock, IN_CALL, 0)
            if digest not in functions:
                functions[digest] = SentFunction(content)
            if digest != latest:
                functions[digest].resume()
                latest = digest
            result = io.BytesIO()
            length, text = run(functions[digest](), arguments, Calls(name, [], None, []), result, 0)
            value = result.getvalue()
            seconds = time.monotonic() - started
            parts = streams.parts()
            outcome = _pickle.dumps((not text, place, length, seconds, text, parts), PROTOCOL)
            place += length
            # The index is part of the result at the end. Above the limit, the earlier calls would lose their proof.
            if place + sum(streams.written) + 2 * (index.tell() + len(outcome)) > limit_bytes:
                for (_, _, stream), (begin, _) in zip(streams.files, parts, strict=True):
                    os.ftruncate(stream, begin)
                os._exit(CRASHED)
            # The task's result has them, too.
            for file, written in ((partial, value), (index, outcome)):
                file.write(written)
                file.flush()
            os.pwrite(lock, b"0", 0)
            sink.write(len(outcome).to_bytes(LENGTH_BYTES, "little") + outcome + value)
            sink.flush()
    flush()
