"""Runs calls one after the other, and writes their records."""

from __future__ import annotations

import _pickle
import os

from .cleaning import Cleaner, copy_up, offer_cache_directory
from .connection import scratch_directory
from .exceptions import explained, shown
from .exits import exit_of_child
from .formats import (
    BROKEN,
    EXCEPTION,
    KEPT,
    KEPT_RESULT,
    OUTPUT_PARTS,
    RESULT,
    SPENT,
    TRACEBACK,
    VALUE,
    VALUE_FILE,
    WRITTEN,
)
from .items import clean_checks
from .journal import Journal, forward_logs, write_all
from .loading import WORK, SentFunction, initialize, load_arguments
from .results import stored_form
from .streams import flush

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    from .formats import Packed
    from .streams import Streams

# Loaded functions that a process keeps, with their caches.
MAX_FUNCTIONS = 64
MAX_NAMED_FILES = 10
# New files that deserve no warning. Libraries keep their caches under hidden names.
UNNAMED = (".", "__pycache__", RESULT)


def awaited(value: Any) -> Any:
    """The result of an `async def` function, or of any other."""
    if type(value).__name__ != "coroutine":
        return value
    import asyncio  # noqa: PLC0415

    return asyncio.run(value)


class Runner:
    """The state that the calls of one process share."""

    def __init__(self, out: str, streams: Streams) -> None:
        self.out = out
        self.streams = streams
        self.journal = Journal(f"{out}/{RESULT}")
        self.process = os.getpid()
        self.functions: dict[object, SentFunction] = {}
        self.latest: SentFunction | None = None
        self.settings: dict[str, Any] = {}
        self.has_failed = False
        # A task with a single call has no cleaner, and lists its files instead.
        self.cleaner: Cleaner | None = None
        self.files: set[str] = set()
        self.writers: set[str] = set()

    def listed_files(self) -> set[str]:
        """The names in the directories that calls write to."""
        try:
            names = (*os.listdir(WORK), *os.listdir(self.out))  # noqa: PTH208
        except OSError:
            return set()
        return {name for name in names if not name.startswith(UNNAMED)}

    def run_batch(self, batch: bytes, may_start: Callable[[], bool]) -> None:
        """Run the calls of a batch, as long as they may start."""
        settings, dropped, functions, calls = _pickle.loads(batch)
        self.drop_values(dropped)
        # Threads of earlier calls may have written since.
        if not self.clean():
            return
        for key, chunk, arguments in calls:
            if not may_start() or not (self.settings or self.begin(settings)):
                break
            if self.latest is None or self.latest is not self.functions.get(key):
                self.latest = self.change_function(key, functions[key])
            may_go_on = self.run(self.latest, chunk, arguments)
            if not (self.clean() and may_go_on):
                break
        if not self.cleaner and not self.settings.get("keeps_files"):
            self.note_written(self.listed_files() - self.files)

    def note_written(self, names: set[str]) -> None:
        """Tell the client once that a function writes files that nobody gets."""
        if names and self.latest and self.latest.name not in self.writers:
            self.writers.add(self.latest.name)
            self.journal.note(WRITTEN, (self.latest.name, sorted(names)[:MAX_NAMED_FILES]))

    def clean(self) -> bool:
        """Remove the traces of the latest call among the files. Returns False if the process must end instead."""
        if not (self.cleaner and self.latest):
            return True
        if added := self.cleaner.restore():
            places = (path.rpartition("/") for path in added)
            roots = WORK, self.cleaner.out
            self.note_written({name for root, _, name in places if root in roots and not name.startswith(UNNAMED)})
            # The variables and the caches of a script's functions may refer to the files.
            for function in self.functions.values():
                function.loaded = None
        if self.cleaner.reason:
            retimed = sorted(self.cleaner.retimed_inputs() - set(self.settings["copied_up"]))
            self.journal.note(SPENT, (self.latest.name, self.cleaner.reason, retimed))
        return not self.cleaner.reason

    def begin(self, settings: dict[str, Any]) -> bool:
        """Prepare the process for its first call. Returns False if the initializer has failed."""
        self.settings, scratch = settings, scratch_directory()
        if is_shared := bool(self.streams.files):
            offer_cache_directory()
            copy_up(settings["copied_up"])
        if settings["log_levels"]:
            forward_logs(self.journal, settings["log_levels"])
        try:
            if settings["initializer"]:
                initialize(settings["initializer"])
        except BaseException as error:  # noqa: BLE001 - the caller gets all of them
            self.journal.note(BROKEN, self.report(explained(error)))
            return False
        if is_shared:
            self.cleaner = Cleaner(self.out, scratch)
            clean_checks.append(self.cleaner.is_clean)
        else:
            self.files = self.listed_files()
        return True

    def drop_values(self, numbers: list[int]) -> None:
        """Remove large values that the client no longer has."""
        for number in numbers:
            try:
                os.unlink(f"{WORK}/{VALUE_FILE.format(number)}")  # noqa: PTH108
            except OSError:
                continue
        if dropped := set(numbers):
            self.functions = {key: one for key, one in self.functions.items() if dropped.isdisjoint(one.values)}

    def change_function(self, key: object, sent: tuple[str, Packed, list[int]]) -> SentFunction:
        """The function of the next call, which is another one than before."""
        if self.latest:
            self.latest.leave()
        function = self.functions.pop(key) if key in self.functions else SentFunction(*sent)
        self.functions[key] = function
        if len(self.functions) > MAX_FUNCTIONS:
            del self.functions[next(iter(self.functions))]
        return function

    def report(self, error: BaseException) -> str:
        """Write a traceback to stderr, for those who do not have the future, and return it."""
        self.has_failed, text = True, shown(error)
        flush()
        try:  # noqa: SIM105 - the import of `contextlib` takes longer
            write_all(2, [text.encode(errors="backslashreplace")])
        except OSError:  # The call has closed it.
            pass
        return text

    def outcome(self, function: SentFunction, chunk: int, packed: bytes | Packed) -> tuple[list[Any], str]:
        """Run a call. Returns the pieces of its value or exception, and the traceback if it failed."""
        value: Any
        is_value = True
        try:
            call = function.for_chunk(chunk)
            arguments, keywords = load_arguments(packed)
            if self.cleaner:
                self.cleaner.begin_call()
            value = awaited(call(*arguments, **keywords))
        except BaseException as error:  # noqa: BLE001 - the caller gets all of them
            value, is_value = explained(error), False
        if os.getpid() != self.process:
            exit_of_child(value, "" if is_value else shown(value))
        text = "" if is_value else self.report(value)
        try:
            return stored_form(value), text
        except BaseException as error:  # noqa: BLE001 - objects raise anything when they are pickled
            if text:
                return [b""], text
            kind = type(value).__qualname__
            refused = TypeError(f"the result of `{function.name}`, a `{kind}`, cannot be pickled: {error}")
            raised = refused if isinstance(error, Exception) else error
            return stored_form(raised), self.report(raised)

    def run(self, function: SentFunction, chunk: int, arguments: bytes | Packed) -> bool:
        """Run a call and write its records. Returns whether a further call may follow."""
        pieces, text = self.outcome(function, chunk, arguments)
        ends = self.streams.ends()
        if text:
            self.journal.note(TRACEBACK, text)
        elif len(pieces) > 1 and sum(map(len, pieces)) > self.settings["max_result_bytes"]:
            write_all(os.open(f"{self.out}/{KEPT_RESULT}", os.O_WRONLY | os.O_CREAT, 0o600), pieces)
            self.journal.add(KEPT, [], ends)
            return False
        self.journal.add(EXCEPTION if text else VALUE, pieces, ends)
        return bool(OUTPUT_PARTS * (self.journal.size + ends[0] + ends[1]) < self.settings["output_limit"])
