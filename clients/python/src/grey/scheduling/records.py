"""Reads the records of a task, and explains a task that has ended without them."""

from __future__ import annotations

import base64
import contextlib
import logging
import pickle
import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

from grey.errors import CallError, GreyError
from grey.futures.hints import with_places
from grey.futures.results import Outcome, Output, Place, Stored
from grey.notes import is_incomplete
from grey.shipping.places import LINE, Source, located
from grey.shipping.values import InCluster, InFile, Reference, Value
from grey.worker.formats import (
    BROKEN,
    CANNOT_START,
    ENDINGS,
    FILES,
    FILES_IN_TASK,
    KEPT_RESULT,
    LARGE_BYTES,
    LOG,
    OWN_FILES,
    RECORD,
    RESULT,
    SPENT,
    TRACEBACK,
    WARNING,
)

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from grey.client import Client
    from grey.types import EndedTask

    from .calls import Call, Function
    from .state import State
    from .submission import Submitter
    from .tasks import TaskBuilder

LOGGER = logging.getLogger("grey")

TAIL_BYTES = 2000
NO_PYTHON = frozenset({"command_not_found", "command_not_executable"})


def loaded(body: bytes | Value) -> Any:
    """The plain data in a record."""
    return pickle.loads(body if isinstance(body, bytes) else b"".join(body.pieces()))


class RecordReader:
    """Takes the bytes of a result file in pieces of any size. Large bodies go to files."""

    def __init__(self, state: State, sources: Mapping[str, Source] | None = None) -> None:
        self._sources = sources
        self._state = state
        self.offset = 0
        """The bytes so far."""
        self._rest = b""
        # The head and the file of a large record, and the bytes that it still lacks.
        self._large: tuple[tuple[bytes, int, int], InFile] | None = None
        self._missing = 0
        self._traceback = ""
        self.retimed: list[str] = []
        """Inputs whose new time has ended the process, and which may have no other change."""
        self.needs_copies = False
        """Whether the process has ended because it had no copy of a file."""
        self.carried: list[bytes | Value] = []
        """The lists of files that belong to the next call that ends."""
        self.has_files_in_task = False
        self.own_files_after: int | None = None
        """If the process has files of its own, the number of changes that it has applied."""

    def feed(self, piece: bytes) -> Iterator[tuple[bytes, bytes | Value, str, int, int]]:
        """For each call that ends in a piece: the kind and body of its record, its traceback, and its streams' ends."""
        for kind, body, out, err in self._records(piece):
            if kind in ENDINGS:
                traceback, self._traceback = self._traceback, ""
                yield kind, body, traceback, out, err
            elif kind == FILES:
                self.carried.append(body)
            else:
                self._note(kind, loaded(body))

    def _records(self, piece: bytes) -> Iterator[tuple[bytes, bytes | Value, int, int]]:
        self.offset += len(piece)
        content, place = self._rest + piece, 0
        while True:
            if self._large:
                (kind, out, err), file = self._large
                with Path(file.path).open("ab") as writer:
                    written = writer.write(memoryview(content)[place : place + self._missing])
                place, self._missing = place + written, self._missing - written
                if self._missing:
                    break
                self._large = None
                yield kind, file, out, err
            if (begin := place + RECORD.size) > len(content):
                break
            kind, size, out, err = RECORD.unpack_from(content, place)
            if size >= LARGE_BYTES:
                self._large, self._missing, place = ((kind, out, err), InFile(size)), size, begin
            elif begin + size <= len(content):
                place = begin + size
                yield kind, content[begin:place], out, err
            else:
                break
        self._rest = content[place:]

    def _note(self, kind: bytes, data: Any) -> None:
        if kind == TRACEBACK:
            self._traceback = located(data, self._sources)
        elif kind == LOG:
            logger = logging.getLogger(data["name"])
            if logger.isEnabledFor(data["levelno"]):
                logger.handle(logging.makeLogRecord(data))
        elif kind == WARNING and (data[1] is None or self._state.is_first_warning(data[1], data[0])):
            LOGGER.warning("`%s` %s", data[0], data[2])
        elif kind == SPENT:
            self.retimed, self.needs_copies = data
        elif kind == FILES_IN_TASK:
            self.has_files_in_task = True
        elif kind == OWN_FILES:
            self.own_files_after = data
        elif kind == BROKEN:
            self._state.broken = with_places(data, self._sources)
            self._state.fail_all(self._state.broken_error())


def settle(call: Call, body: bytes | Value, traceback: str, output: Output, place: Place) -> None:
    """Give a call its value or its exception."""
    if traceback or isinstance(body, bytes):
        call.future.settle(Outcome(output, traceback), body, place)
    else:
        call.future.settle_stored(Stored(body, output), place)


class EndedTaskReader:
    """Reads the result of a task that has ended."""

    def __init__(self, builder: TaskBuilder, submitter: Submitter, entry: EndedTask) -> None:
        self._client: Client = builder.client
        self._builder = builder
        self._submitter = submitter
        self._entry = entry
        result = entry.get("result")
        self.task = entry["id"]
        self.is_cancelled = entry["state"] == "cancelled"
        self.outcome: str | None = result["outcome"] if result else None
        self.exit_code: int | None = result["exit_code"] if result else None
        self._files = {file["path"]: file for file in result["files"]} if result else {}
        self._message = result.get("message", "") if result else ""
        self._is_incomplete = is_incomplete(result) if result else False
        # Such a result has no list of its files.
        self._is_directory = bool(result and result.get("directory"))

    @property
    def cannot_start(self) -> bool:
        """Whether each further task of this kind would fail, too."""
        return self.outcome in NO_PYTHON or self.outcome == "input_refused" or self.exit_code == CANNOT_START

    @property
    def is_small(self) -> bool:
        """Whether `records` needs no download."""
        if self._is_directory:
            return False
        return RESULT not in self._files or RESULT in (self._entry.get("content") or {}).get("files", {})

    @property
    def has_files(self) -> bool:
        """Whether it has kept more than the results of calls."""
        return self._is_directory or bool(self._files.keys() - {RESULT, KEPT_RESULT})

    def records(self, offset: int = 0) -> Iterator[bytes]:
        """The result file from an offset on."""
        if RESULT in self._files and self._files[RESULT]["size_bytes"] <= offset:
            return
        if RESULT in self._files and self.is_small:
            yield base64.b64decode((self._entry.get("content") or {})["files"][RESULT])[offset:]
            return
        for piece in value.pieces() if (value := self._value(RESULT)) else ():
            yield piece[offset:]
            offset = max(0, offset - len(piece))

    def kept(self) -> Value | None:
        """The result that stays in the cluster."""
        return self._value(KEPT_RESULT)

    def _value(self, name: str) -> Value | None:
        if not self._is_directory:
            return self._in_cluster(name) if name in self._files else None
        file = InFile()
        request = {"call": "download", "task": self.task, "attempt": None, "file": name, "path": file.path}
        if self._submitter.patiently(lambda: self._client.transport.call(request)).answer["is_executable"] is None:
            return None
        file.size = Path(file.path).stat().st_size
        return file

    def _in_cluster(self, name: str) -> InCluster:
        task, file, client, submitter = self.task, self._files[name], self._client, self._submitter
        stored = Reference(file["digest"], file["size_bytes"])
        return InCluster(
            task, stored, lambda path: submitter.patiently(lambda: client.save_output(task, file["number"], path))
        )

    def warn_of_files(self, state: State, function: Function) -> None:
        """Pass on the worker's message about the files: always if the result may be incomplete, else once."""
        # Files that come back by themselves bring their warnings along.
        if not function.setup.outputs:
            return
        if self._is_incomplete or (self._message and state.is_first_warning("outputs", function.name)):
            LOGGER.warning("`%s`, task %s: %s", function.name, self.task, self._message.replace("`--out` or ", ""))

    def warn_of_cache(self, state: State, function: Function, body: bytes | Value) -> None:
        """Say once for each function that the cache has not kept its result, or that it names another file."""
        if not (result := self._entry.get("result")):
            return
        notes = {}
        if reason := result.get("not_cached"):
            notes["not cached"] = f"is not cached: {reason}"
        if isinstance(body, bytes) and (found := re.search(LINE.encode(), body)):
            place = found[1].decode(errors="replace")
            notes["place"] = f"names `{place}` instead of your file; add `import inspect` to the function to avoid that"
        for subject, text in notes.items():
            if state.is_first_warning(subject, function.name):
                LOGGER.warning("`%s`, task %s: the result %s", function.name, self.task, text)

    def error_of_files(self, function: Function) -> CallError | None:
        """The error of a call that has returned, if it has missed a local file or could not keep its own."""
        if self.outcome == "input_refused":
            return CallError(f"`{function.name}` has not got a file: {self._message}", self.task, self.outcome)
        if function.setup.outputs == [] or self.outcome not in ("output_limit", "output_refused"):
            return None
        text = f"`{function.name}` has returned, but its files are incomplete: {self._message}"
        return CallError(text, self.task, self.outcome, self.exit_code)

    def error(self, function: Function, sources: Mapping[str, Source] | None = None) -> CallError:
        """The error of a call that has no record."""
        reason = self._entry.get("reason") or self.outcome or self._entry["state"]
        if (self.outcome, self.exit_code) == ("exited", 0):
            reason = exit_reason(0)
        if self.outcome == "out_of_memory":
            reason = re.sub(r'`memory = ("[^"]*")` or `--memory [^`]*`', r"`grey.Options(memory=\1)`", reason)
        if self.outcome in NO_PYTHON:
            reason += f"; {self._builder.advice(function.setup)}"
        text = located(without_result(function, reason, self._last_errors()), sources)
        return CallError(text, self.task, self.outcome, self.exit_code)

    def _last_errors(self) -> bytes:
        """The end of the task's stderr."""
        content = base64.b64decode((self._entry.get("content") or {}).get("stderr") or "")
        size = result["stderr"]["size_bytes"] if (result := self._entry.get("result")) else 0
        if size and not content:
            with contextlib.suppress(GreyError):
                content = self._client.logs(self.task, "stderr", offset=max(0, size - TAIL_BYTES))
        return content[-TAIL_BYTES:]


def exit_reason(code: int) -> str:
    """The end of a process in words. A negative code is a signal."""
    if code < 0:
        return f"it was killed by signal {-code}"
    return f"it exited during the call, for example by `os._exit({code})`"


def without_result(function: Function, reason: str, errors: bytes) -> str:
    """The message for a call whose process has ended."""
    tail = errors.decode(errors="replace").rstrip()
    tail = f"; stderr ends with:\n{tail}\n" if tail else ""
    return f"the process of `{function.name}` ended without a result: {reason}{tail}"
