"""Brings back the files of calls that name no outputs. A future ends only once they are in place."""

from __future__ import annotations

import itertools
import threading
import time
from typing import TYPE_CHECKING, NamedTuple

from grey.errors import ConflictError
from grey.frames import error_of, warn_in_background, written_path
from grey.futures.saving import conflicts_in, save

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from grey.futures.saving import Left
    from grey.shipping.snapshots import Series

    from .calls import Call, Origin

# Each arrival makes the next submission read the project again. So files wait for a pause between submissions, but at
# most for so long, or for so many times as long as that reading takes.
PAUSE_SECONDS = 0.002
MAX_WAIT_SECONDS = 0.1
MAX_WAIT_READINGS = 10
MAX_CALLS = 2000
MAX_NAMED = 5
# The kind of the notice that several calls have written identical files.
REPEATED_FILES = "DoubtfulJob"


class Arrival(NamedTuple):
    """Files that wait to be saved."""

    left: Left
    series: Series
    call: Call | None = None
    """The call that waits for them. It fails if they cannot be saved."""
    end: Callable[[], None] | None = None
    """Ends that call otherwise."""


class Returns:
    """The files of one executor. A thread saves them while there are any."""

    def __init__(self, executor: Origin) -> None:
        self._executor = executor
        self._changed = threading.Condition()
        self._waiting: list[Arrival] = []
        self._landing: list[Arrival] = []
        self._is_busy = False
        self._conflicts: dict[Path, Path] = {}
        self._messages: list[str] = []
        self._contested: dict[Path, Path] = {}
        self._error: Exception | None = None
        self._warned: set[str] = set()

    def add(self, arrival: Arrival) -> None:
        """Save files soon, after those that have arrived before."""
        with self._changed:
            self._waiting.append(arrival)
            if not self._is_busy:
                self._is_busy = True
                threading.Thread(target=self._run, name="grey-returns", daemon=True).start()

    def futures(self) -> set[object]:
        """The futures of the calls that have ended, and only wait for their files."""
        with self._changed:
            return {arrival.call.future for arrival in (*self._waiting, *self._landing) if arrival.call}

    def join(self) -> None:
        """Wait until all files are saved."""
        with self._changed:
            self._changed.wait_for(lambda: not self._is_busy)

    def take_error(self) -> Exception | None:
        """The error that no call has got, once."""
        with self._changed:
            error = self._error or self._conflict(self._messages, self._conflicts, self._contested)
            self._error = None
            self._messages, self._conflicts, self._contested = [], {}, {}
        return error

    def _run(self) -> None:
        self._executor.callbacks.defer_on_this_thread()
        while arrivals := self._next():
            for _, equal in itertools.groupby(arrivals, key=lambda arrival: arrival.left.snapshot):
                self._land(list(equal))

    def _next(self) -> list[Arrival]:
        for series in [arrival.series for arrival in self._waiting[:1]]:
            deadline = time.monotonic() + max(MAX_WAIT_SECONDS, MAX_WAIT_READINGS * series.seconds)
            while time.monotonic() < min(deadline, series.used_until + PAUSE_SECONDS):
                time.sleep(PAUSE_SECONDS)
        with self._changed:
            self._landing = self._waiting[:MAX_CALLS]
            del self._waiting[:MAX_CALLS]
            if not self._landing:
                self._is_busy = False
                self._changed.notify_all()
            return self._landing

    def _land(self, arrivals: Sequence[Arrival]) -> None:
        try:
            errors = self._save(arrivals)
        except Exception as error:  # noqa: BLE001 - the callers get all of them, also warnings that they made errors
            errors = dict.fromkeys(range(len(arrivals)), error)
        for position, arrival in enumerate(arrivals):
            if position not in errors:
                if arrival.end:
                    arrival.end()
            elif arrival.call:
                arrival.call.future.end(error=errors[position])
            else:
                self._error = self._error or errors[position]

    def _save(self, arrivals: Sequence[Arrival]) -> dict[int, Exception]:
        """Returns the errors of single calls, by their positions."""
        calls = [arrival.left for arrival in arrivals]
        directory = calls[0].snapshot.directory
        series = f"{self._executor.labels['executor']} {directory!a}"
        transport = self._executor.client.transport
        response = save(transport, calls, directory=written_path(directory), start="", series=series)
        answer = response.answer
        messages = [str(error_of(answer["conflict"]))] if answer["conflict"] else []
        conflicts = conflicts_in(answer["conflicts"])
        contested = conflicts_in(answer["contested"])
        is_new = bool((conflicts.keys() | contested.keys()) - self._conflicts.keys() - self._contested.keys())
        with self._changed:
            self._messages += messages
            self._conflicts |= conflicts
            self._contested |= contested
        # Without a `with` block, the program may never shut its executor down.
        if is_new and not self._executor.is_in_block:
            warn_in_background(str(self._conflict(messages, conflicts, contested)))
        for notice in response.notices:
            # The initializer writes the same files in each process.
            is_expected = notice["kind"] == REPEATED_FILES and not all(arrival.call for arrival in arrivals)
            if not is_expected and notice["kind"] not in self._warned:
                self._warned.add(notice["kind"])
                warn_in_background(notice["text"])
        return {int(position): error_of(failure) for position, failure in answer["failures"].items()}

    @staticmethod
    def _conflict(
        messages: Sequence[str], conflicts: dict[Path, Path], contested: dict[Path, Path]
    ) -> ConflictError | None:
        parts = list(messages[:MAX_NAMED])
        if contested:
            names = ", ".join(map(str, itertools.islice(contested, MAX_NAMED)))
            more = f" and {len(contested) - MAX_NAMED} more" if len(contested) > MAX_NAMED else ""
            parts.append(
                f"several calls wrote different versions of {names}{more}; the first one is in place, and all are kept"
                f" beside {next(iter(contested.values()))}; give the files of each call their own names, or keep none"
                " with grey.Options(outputs=[])"
            )
        return ConflictError("\n".join(parts), conflicts | contested) if parts else None
