"""The files, messages and exit statuses that a program and its tasks agree on."""

from __future__ import annotations

from _struct import Struct

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, TypeAlias

    # Bytes, or the number of a large value, which is a file of the task.
    Part: TypeAlias = bytes | int
    # The number of pickled objects, the parts of their stream, their out-of-band buffers, and what their references
    # stand for: other packed objects, or the part with a result.
    Packed: TypeAlias = tuple[int, list[Part], list[Part], list["Packed | Part"]]
    # The bytes of a task's stdout and stderr so far.
    Ends: TypeAlias = tuple[int, int]

# The directory of a task with its launcher, its modules and its large values.
DIRECTORY = ".grey"
VALUE_FILE = DIRECTORY + "/value-{}"
# The batch of a task that has a single call: a file, or a variable if it is small.
BATCH_FILE = f"{DIRECTORY}/batch"
BATCH_VARIABLE = "CALLS_BATCH"
# The output files: the records of all calls, and a result that stays in the cluster.
RESULT = "calls.result"
KEPT_RESULT = f"{RESULT}.large"
# The files in `TMPDIR` with the output of a process's calls.
STREAM_FILE = "calls.{}"
# Flags of Linux that `os` lacks if Python was built for an old C library, as conda-forge's 3.12.3 was. The second one
# goes together with `O_DIRECTORY`.
O_PATH, O_TMPFILE = 0o10000000, 0o20000000

# Arguments of the launcher. `SERVE` is a task that takes calls.
SERVE = "--serve"
SINGLE = "--call"

PROTOCOL = 5
# Values of these types need no `cloudpickle`.
PLAIN = frozenset((int, float, str, bytes, bool, type(None)))
# Content of this size travels by itself, and arrays in it are mapped.
LARGE_BYTES = 256 << 10
PIECE_BYTES = 1 << 19
# A pipe holds a byte for each call of a batch.
MAX_BATCH_CALLS = 4096
# A process takes no further call once it has used this part of its output limit.
OUTPUT_PARTS = 4

# The head of a record: its kind, the length of its body, and the ends of the task's streams.
RECORD = Struct("<cQQQ")
# Each call ends with one of these records. The process ends after the last 4.
VALUE, EXCEPTION, KEPT, DIED, TIMED_OUT, STOPPED = b"v", b"x", b"k", b"d", b"t", b"s"
ENDINGS = frozenset((VALUE, EXCEPTION, KEPT, DIED, TIMED_OUT, STOPPED))
# The traceback of the next exception, a record of `logging`, a warning about files, and a failed initializer.
TRACEBACK, LOG, WARNING, BROKEN = b"T", b"L", b"W", b"B"
# A list with files of the next call that ends. The other 2 say that the result of the task has files: of that call,
# which then is the last one, or of the process itself. They have the number of batches whose changes it has applied.
FILES, FILES_IN_TASK, OWN_FILES = b"F", b"I", b"O"
# No further call can run in this process. It has the inputs that further processes should open for writing before
# their first call, and whether they should copy more files.
SPENT = b"S"
# The process cannot get the files of its batch, and has started none of the calls.
DECLINED = b"D"

# The head of a message: its kind and the length of its content.
MESSAGE = Struct("<cI")
# To a process: the bytes of its records that the client has, a piece of a large value, a batch, one that stays whole
# however long it takes, calls to stop, and the end.
HELLO, PIECE, BATCH, CHUNK, STOP, FINISH = b"h", b"p", b"b", b"c", b"s", b"f"
# From a process: bytes of its records, output, the state of its latest batch, and that it ends without being asked.
RECORDS, STDOUT, STDERR, STATE, LAST = b"r", b"1", b"2", b"n", b"l"
# A piece begins with the number of its value and its offset, and a batch with its number and that of its calls.
NUMBERS = Struct("<QQ")
# The number of the batch, how many of its calls may start, whether the process waits for the next batch, whether it
# is spent, and the seconds that the batch has taken there.
PROGRESS = Struct("<QQ??d")

# Tasks have neither the address nor a token of the cluster.
NO_NESTED_CALLS = "calls cannot submit calls"
# The exit status if the worker has another version of Python. All calls would fail.
CANNOT_START = 78


class Reduced:
    """Is pickled as something else."""

    def __init__(self, reduced: tuple[Any, ...]) -> None:
        self.reduced = reduced

    def __reduce__(self) -> tuple[Any, ...]:
        return self.reduced


class Pieces(list["Any"]):
    """A file for a pickler that keeps what it gets without a copy."""

    write = list.append


def message(kind: bytes, content: bytes = b"") -> bytes:
    """A message with its head."""
    return MESSAGE.pack(kind, len(content)) + content
