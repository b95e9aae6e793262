"""The files, arguments and exit statuses that a program and its tasks agree on."""

from __future__ import annotations

import _pickle

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from typing import Any, TypeAlias

    Part: TypeAlias = tuple[int, int | None]
    # The parts of a task's stdout and stderr that a call wrote.
    Output: TypeAlias = tuple[Part, Part]

FUNCTION = "function.pickle"
CALLS = "calls.pickle"
RESULT = "calls.result"
# Arguments of the launcher that return the results so far. The first one also keeps the task from starting further
# calls, if the present one is slow. The next argument is the time that the first call may take for its imports.
SPLIT = "--split"
PEEK = "--peek"
# Arguments of the launcher that hold a process ready: `HOLD` is the task, which ends when the program `SERVE` inside of
# it ends. This one runs the calls that it receives.
HOLD = "--hold"
SERVE = "--serve"
# The exit status if the task will start further calls.
CONTINUES = 3
# Calls begin with it if small results of earlier calls come before their arguments. Pickles begin with another byte.
WITH_RESULTS = b"r"
# Values of these types need no `cloudpickle`.
PLAIN = frozenset((int, float, str, bytes, bool, type(None)))
# Variables with the content of small files.
INLINE = {FUNCTION: "CALLS_FUNCTION", CALLS: "CALLS_ARGUMENTS"}
# The length of the index at the end of a result file, in bytes.
LENGTH_BYTES = 8
PROTOCOL = 5
# Tasks have neither the address nor a token of the cluster.
NO_NESTED_CALLS = "calls cannot submit calls"
# The exit status if the worker has another version of Python. All calls would fail.
CANNOT_START = 78
# The exit status if a call has ended the process. It is the first one without a result.
CRASHED = 70
# The variable with the timeout of each call of a shared task, in seconds, and the exit status if one has exceeded it.
TIMEOUT = "CALLS_TIMEOUT"
TIMED_OUT = 124
# The exit status after SIGTERM.
TERMINATED = 143


class Calls:
    """The head of a file with calls. The pickled arguments of each call follow it."""

    __slots__ = ("budget", "name", "places", "sizes")

    def __init__(
        self, name: str, sizes: list[int], budget: float | None, places: list[bytes | tuple[int, int]]
    ) -> None:
        """`budget`: no call starts later than this after the end of the first one, in seconds.

        `places` has each result of an earlier call: pickled, or as the number of its file and its position there. The
        files are the task's inputs `result-0` and so on.
        """
        self.name = name
        self.sizes = sizes
        self.budget = budget
        self.places = places

    def dump(self) -> bytes:
        """The pickled head."""
        return _pickle.dumps((self.name, self.sizes, self.budget, self.places), PROTOCOL)


class Outcome:
    """The result of one call in a result file."""

    __slots__ = ("begin", "is_value", "output", "seconds", "size", "traceback")

    def __init__(  # noqa: PLR0917 - an index has their values in this order
        self,
        is_value: bool,  # noqa: FBT001
        begin: int,
        size: int,
        seconds: float,
        traceback: str,
        output: Output,
    ) -> None:
        """`size` is the length of the pickled value or exception; 0 when an exception cannot be pickled."""
        self.is_value = is_value
        self.begin = begin
        self.size = size
        self.seconds = seconds
        self.traceback = traceback
        self.output = output


def index_of(outcomes: Sequence[tuple[Any, ...]]) -> bytes:
    """The end of a result file."""
    content = _pickle.dumps(outcomes, PROTOCOL)
    return content + len(content).to_bytes(LENGTH_BYTES, "little")


class Reduced:
    """Is pickled as something else."""

    def __init__(self, reduced: tuple[Any, ...]) -> None:
        self.reduced = reduced

    def __reduce__(self) -> tuple[Any, ...]:
        return self.reduced
