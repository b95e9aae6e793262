"""Runs calls one after the other, and writes their records."""

from __future__ import annotations

import _pickle
import os
from stat import S_ISDIR

from .carrying import entry_of, has_entry
from .cleaning import Cleaner, copy_up, offer_cache_directory
from .connection import scratch_directory
from .copies import MORE_COPIES, USUAL_COPIES
from .exceptions import explained, shown
from .exits import exit_of_child
from .formats import (
    BROKEN,
    DECLINED,
    EXCEPTION,
    FILES,
    FILES_IN_TASK,
    KEPT,
    KEPT_RESULT,
    OUTPUT_PARTS,
    OWN_FILES,
    RESULT,
    SPENT,
    TRACEBACK,
    VALUE,
    VALUE_FILE,
    WARNING,
)
from .items import clean_checks
from .journal import Journal, forward_logs, write_all
from .loading import WORK, SentFunction, initialize, load_arguments
from .results import stored_form
from .returning import Returning, names_beside
from .streams import flush
from .updates import Updates

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    from .cleaning import Traces
    from .formats import Packed, Part
    from .streams import Streams

# Loaded functions that a process keeps, with their caches.
MAX_FUNCTIONS = 64
MAX_NAMED_FILES = 10
SPENT_ADVICE = "write files that calls share in an `initializer`, and others in a tempfile.TemporaryDirectory()"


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
        # A task with a single call has none of these. The worker collects its files.
        self.cleaner: Cleaner | None = None
        self.updates: Updates
        self.returning: Returning
        self.beside: set[str] = set()
        self.warned: set[tuple[str, str]] = set()
        self.attempt = 1

    def run_batch(self, batch: bytes, may_start: Callable[[], bool]) -> None:
        """Run the calls of a batch, as long as they may start."""
        settings, dropped, changes, functions, calls, attempts = _pickle.loads(batch)
        self.drop_values(dropped)
        # The initializer counts as a part of the first call, so its crash or timeout ends that.
        has_ticket = not self.settings and may_start()
        if not (self.settings or self.begin(settings)):
            return
        # Threads of earlier calls may have written since.
        if self.cleaner and self.latest and not self.clean(self.cleaner, self.latest, OWN_FILES):
            return
        if changes and not self.follow(*changes):
            self.journal.note(DECLINED, None)
            return
        for position, (key, chunk, arguments) in enumerate(calls):
            if not ((has_ticket and position == 0) or may_start()):
                break
            if self.latest is None or self.latest is not self.functions.get(key):
                self.latest = self.change_function(key, functions[key])
            if attempts or self.attempt > 1:
                self.attempt = attempts.get(position, 1)
                os.environ["GREY_ATTEMPT"] = str(self.attempt)
            if not self.run(self.latest, chunk, arguments):
                break

    def follow(self, steps_back: int, changes: list[Part]) -> bool:
        """Change the files to those of the next calls. Returns False if the process must end instead."""
        if not self.cleaner or self.cleaner.reason or not self.updates.follow(steps_back, changes):
            return False
        if self.updates.has_replaced:
            self.unload_functions()
        return True

    def unload_functions(self) -> None:
        """Reset the variables and the caches of a script's functions, which may refer to files that are gone."""
        for function in self.functions.values():
            function.loaded = None

    def warn(self, function: SentFunction, subject: str, text: str) -> None:
        """Warn the client, once for each function and subject."""
        if (function.name, subject) not in self.warned:
            self.warned.add((function.name, subject))
            self.journal.note(WARNING, (function.name, subject, text))

    def clean(self, cleaner: Cleaner, function: SentFunction, in_task: bytes) -> bool:
        """Send the files that the latest call has left, and remove its traces. Returns False if the process must end.

        The files then stay for the worker, and the client gets the record `in_task`.
        """
        traces = cleaner.traces()
        if traces is None and not cleaner.reason:
            return True
        is_left = True
        if traces:
            kept = self.kept_of(traces, function)
            self.note_removed(traces, function)
            try:
                pieces = None if cleaner.reason else self.returning.carried(kept, traces.written)
            except OSError:  # The worker can say what is wrong with the file.
                pieces = None
            is_left = pieces is None and bool(kept)
            if pieces:
                self.journal.add(FILES, pieces)
            if pieces is not None:
                cleaner.restore(traces)
                self.unload_functions()
        if not (cleaner.reason or is_left):
            return True
        if is_left and self.returning.ends:
            self.journal.note(in_task, self.updates.count)
        self.note_end(cleaner, function)
        return False

    def kept_of(self, traces: Traces, function: SentFunction) -> dict[str, str]:
        """The names of the written files that the client wants. It hears of those that it loses."""
        kept, others = self.returning.select(traces.written)
        for path in [path for path in kept if not has_entry(traces.written[path])]:
            # Without a subject, each incomplete result gets its own warning.
            text = f"left {kept.pop(path)}, but a result cannot have a pipe or a socket"
            self.journal.note(WARNING, (function.name, None, text))
        # Libraries keep their caches under hidden names.
        visible = [name for name in others if not name.startswith(".")]
        unmatched = [name for name in visible if not os.path.isdir(f"{WORK}/{name}")]  # noqa: PTH112
        if unmatched and self.returning.ends:
            names = ", ".join(sorted(unmatched)[:MAX_NAMED_FILES])
            self.warn(function, "unmatched", f"wrote {names}, which `outputs` does not match, so it is not kept")
        return kept

    def note_removed(self, traces: Traces, function: SentFunction) -> None:
        """Tell the client of the files that the call has removed."""
        files = [path for path, was in traces.replaced.items() if not S_ISDIR(was.st_mode)]
        removed, _ = self.returning.select(path for path in files if path not in traces.written)
        if removed and self.settings["sends_removals"]:
            self.journal.add(FILES, [piece for name in removed.values() for piece in entry_of("", None, name)])
        elif removed:
            names = ", ".join(sorted(removed.values())[:MAX_NAMED_FILES])
            self.warn(function, "removed", f"removed {names} only on its worker; a result cannot remove your files")

    def note_end(self, cleaner: Cleaner, function: SentFunction) -> None:
        """Tell the client that no call can follow, and what further processes can do better."""
        retimed = sorted(cleaner.retimed_inputs() - set(self.settings["copied_up"]))
        needs_copies = cleaner.lacks_copy and not self.settings["copies_more"]
        if cleaner.reason and not (retimed or needs_copies):
            self.warn(function, "spent", f"{cleaner.reason}, so the next call needs a new process; {SPENT_ADVICE}")
        self.journal.note(SPENT, (retimed, needs_copies))
        cleaner.reason = cleaner.reason or "has left its files to the worker"

    def begin(self, settings: dict[str, Any]) -> bool:
        """Prepare the process for its first call. Returns False if the initializer has failed."""
        self.settings, scratch = settings, scratch_directory()
        if is_shared := bool(self.streams.files):
            offer_cache_directory()
            copy_up(settings["copied_up"])
            self.beside = names_beside()
            os.environ["GREY_ATTEMPT"] = "1"
        begun_ns = os.fstat(self.journal.file).st_ctime_ns
        if settings["log_levels"]:
            forward_logs(self.journal, settings["log_levels"])
        try:
            if settings["initializer"]:
                initialize(settings["initializer"])
        except BaseException as error:  # noqa: BLE001 - the caller gets all of them
            self.journal.note(BROKEN, self.report(explained(error)))
            return False
        if not is_shared:
            return True
        self.cleaner = cleaner = Cleaner(self.out, scratch, MORE_COPIES if settings["copies_more"] else USUAL_COPIES)
        self.updates = Updates(cleaner)
        self.returning = Returning(self.out, settings)
        clean_checks.append(cleaner.is_clean)
        if settings["initializer"] and not cleaner.reason:
            files = cleaner.baseline.recorded.items()
            cleaner.own_paths.update(path for path, one in files if one.st_ctime_ns >= begun_ns and one.st_size)
            cleaner.own_paths -= {path for path, one in files if S_ISDIR(one.st_mode)}
        return True

    def finish(self) -> None:
        """Tell the client if the process has files of its own, such as those of its initializer."""
        if not (cleaner := self.cleaner) or not self.returning.ends or self.updates.is_torn:
            return
        is_clean = bool(cleaner.reason) or cleaner.is_clean()
        paths = cleaner.own_paths if is_clean else cleaner.own_paths | cleaner.baseline.added | cleaner.baseline.changed
        if self.returning.select(paths)[0] or names_beside() - self.beside:
            self.journal.note(OWN_FILES, self.updates.count)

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
        is_clean = self.clean(self.cleaner, function, FILES_IN_TASK) if self.cleaner else True
        if text:
            self.journal.note(TRACEBACK, text)
        elif len(pieces) > 1 and sum(map(len, pieces)) > self.settings["max_result_bytes"]:
            write_all(os.open(f"{self.out}/{KEPT_RESULT}", os.O_WRONLY | os.O_CREAT, 0o600), pieces)
            self.journal.add(KEPT, [], ends)
            return False
        self.journal.add(EXCEPTION if text else VALUE, pieces, ends)
        return is_clean and OUTPUT_PARTS * (self.journal.size + ends[0] + ends[1]) < self.settings["output_limit"]
