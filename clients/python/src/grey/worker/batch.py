"""Runs the calls that came with the task."""

from __future__ import annotations

import _pickle
import _signal  # type: ignore[import-not-found]
import io
import os
import sys
import time
from binascii import a2b_base64

from .call import run
from .formats import CONTINUES, CRASHED, FUNCTION, INLINE, PROTOCOL, RESULT, TERMINATED, TIMED_OUT, TIMEOUT, index_of
from .journal import HEAD_BYTES, INDEX, PARTIAL, TIME_BYTES, Journal, finish_partial, read_so_far
from .loading import SentFunction, load_function
from .streams import flush

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import IO, Any

    from .formats import Calls
    from .streams import Streams

# A call that runs longer counts as slow.
SLOW_SECONDS = 0.3
# The index has the time at which its latest call began, except for calls that began so soon after another one.
NOTE_SECONDS = 0.05
# The response to `SPLIT` has no more results than this, in bytes.
MAX_SPLIT_BYTES = 16 << 20


def opened(name: str) -> IO[bytes]:
    """A part of the task: an input file, or a variable."""
    inline = os.environ.pop(INLINE[name], None)
    return open(name, "rb") if inline is None else io.BytesIO(a2b_base64(inline))  # noqa: PTH123


def run_all(head: Calls, calls: IO[bytes], out: str, streams: Streams) -> int:
    """Run the calls, and write their results. Returns the exit status: 1 if one of them raised an exception."""
    is_shared = len(head.sizes) > 1
    with opened(FUNCTION) as file:
        # The calls of a chunk share their function, as with `ProcessPoolExecutor`.
        has_one = not is_shared or head.budget is None
        function = SentFunction(b"" if has_one else file.read())
        function.shared = load_function(file) if has_one else None
    outcomes: list[tuple[Any, ...]] = []
    place, deadline = 0, None
    with open(out + PARTIAL, "wb") as result:  # noqa: PTH123
        journals = (Journal(out + PARTIAL), Journal(out + INDEX, HEAD_BYTES)) if is_shared else None
        noted = 0.0
        for size in head.sizes:
            started = time.monotonic()
            if deadline and started > deadline:
                break
            if journals and started - noted > NOTE_SECONDS:
                journals[1].note_time()
                noted = started
            value = io.BytesIO()
            length, text = run(function(), calls.read(size), head, value if journals else result, 0)
            parts = streams.parts()
            ended = time.monotonic()
            outcomes.append((not text, place, length, ended - started, text, parts))
            place += length
            if journals:
                values, index = journals
                values.add(value.getvalue())
                index.add(_pickle.dumps(outcomes[-1], PROTOCOL))
                # In this order: after a request to stop, the caller knows which call can be running.
                if index.memory[TIME_BYTES]:
                    break
            if deadline is None and head.budget is not None:
                deadline = ended + head.budget
        flush()
        result.truncate(place)
        result.seek(place)
        result.write(index_of(outcomes))
    # A process that ends early leaves no result.
    os.replace(out + PARTIAL, out + RESULT)  # noqa: PTH105
    return 0 if all(outcome[0] for outcome in outcomes) else 1


def wait_for(process: int, out: str, streams: Streams) -> int:
    """Wait for the process with the calls. If one of them ends it or exceeds its timeout, save the earlier results."""
    failure, timeout = CRASHED, float(os.environ.get(TIMEOUT, "0"))

    def enforce_timeout(*_: object) -> None:
        nonlocal failure
        with open(out + INDEX, "rb") as index:  # noqa: PTH123
            begun = int.from_bytes(index.read(TIME_BYTES), "little") / 1000
        if (left := begun + NOTE_SECONDS + timeout - time.monotonic() if begun else timeout) > 0:
            _signal.setitimer(_signal.ITIMER_REAL, left)
        elif failure != TERMINATED:
            failure = TIMED_OUT
            os.kill(process, _signal.SIGKILL)

    def stop(*_: object) -> None:
        nonlocal failure
        failure = TERMINATED
        _signal.signal(_signal.SIGTERM, _signal.SIG_IGN)
        # A call that ignores the signal outlasts the stop grace, and SIGKILL ends this process, too.
        streams.forward()

    _signal.signal(_signal.SIGTERM, stop)
    # The timer is in this process, because calls can use that of their own.
    os.close(os.open(out + INDEX, os.O_CREAT, 0o600))
    _signal.signal(_signal.SIGALRM, enforce_timeout)
    _signal.setitimer(_signal.ITIMER_REAL, timeout)
    _, status = os.waitpid(process, 0)
    _signal.signal(_signal.SIGALRM, _signal.SIG_IGN)
    _signal.signal(_signal.SIGTERM, _signal.SIG_IGN)
    streams.close()
    if os.access(out + RESULT, os.F_OK):
        return min(status, 1)
    # A result would blame the running call for the stop.
    if failure != TERMINATED:
        finish_partial(out)
    return failure


def results_so_far(out: str, import_seconds: float, *, may_stop: bool) -> int:
    """Write the results so far. Returns the exit status."""
    is_importing = import_seconds > SLOW_SECONDS and not read_so_far(out)[0]
    with open(out + INDEX, "r+b", buffering=0) as index:  # noqa: PTH123
        latest = int.from_bytes(index.read(TIME_BYTES), "little") / 1000
        limit = import_seconds if is_importing else SLOW_SECONDS
        # Before the first call, the head has no time.
        is_stopped = may_stop and latest > 0 and time.monotonic() - latest > limit
        if is_stopped:
            index.write(b"\1")
    outcomes, size = read_so_far(out)
    content = b""
    # Larger results stay in the task until its end.
    if 0 < size <= MAX_SPLIT_BYTES:
        with open(out + PARTIAL, "rb") as partial:  # noqa: PTH123
            content = partial.read(size)
    sys.stdout.buffer.write(content + index_of(outcomes))
    return 0 if is_stopped else CONTINUES
