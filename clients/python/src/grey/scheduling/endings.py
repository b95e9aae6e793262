"""Gives the calls of an ended task their results, an error, or another task."""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING

from grey.client import small_content
from grey.collector import without_collection
from grey.errors import CallError, GreyError
from grey.futures.results import Place, Stored
from grey.shipping import pickling
from grey.worker.formats import CANNOT_START, RESULT, TIMED_OUT

from .calls import Task, divide_output

if TYPE_CHECKING:
    from concurrent import futures

    from grey.types import EndedTask, FileStatus

    from .state import State
    from .submission import Submitter
    from .tasks import TaskBuilder

# A value of this size stays in the cluster until somebody reads it.
STORED_BYTES = 1 << 20
TAIL_BYTES = 2000
NO_PYTHON = frozenset({"command_not_found", "command_not_executable"})
# These tasks would fail again.
FINAL_OUTCOMES = NO_PYTHON | {"input_refused"}


class Endings:
    """Reads the ended tasks of one executor."""

    def __init__(self, state: State, builder: TaskBuilder, submitter: Submitter, transfers: futures.Executor) -> None:
        self._client = builder.client
        self._state = state
        self._builder = builder
        self._submitter = submitter
        self._transfers = transfers

    def ended(self, task: Task, entry: EndedTask) -> None:
        """Handle the end of a task. Another thread downloads a large result."""
        result = entry.get("result")
        file = next((file for file in result["files"] if file["path"] == RESULT), None) if result else None
        task.seconds = result["duration_us"] / 1e6 if result else 0.0
        if not result or file is None:
            self._ended_without_result(task, entry)
            return
        inline = (entry.get("content") or {}).get("files", {}).get(RESULT)
        if inline is not None:
            self._settle(task, entry["id"], file, small_content(inline), result["exit_code"])
        elif len(task.calls) == 1 and result["exit_code"] == 0 and file["size_bytes"] > STORED_BYTES:
            self._state.left(task)
            stored = Stored(lambda: self._submitter.patiently(lambda: self._client.output(entry["id"], RESULT)))
            task.calls[0].future.settle_stored(stored, Place.of_file(entry["id"], file, 0))
        else:
            self._transfers.submit(self._download, task, entry["id"], file, result["exit_code"])

    def _download(self, task: Task, identity: str, file: FileStatus, exit_code: int) -> None:
        try:
            content = self._submitter.patiently(lambda: self._client.output(identity, file["number"]))
            self._settle(task, identity, file, content, exit_code)
        except Exception as error:  # noqa: BLE001 - the callers get all of them
            self._state.fail([task], error)

    def _settle(self, task: Task, identity: str, file: FileStatus, content: bytes, exit_code: int) -> None:
        """Set the results of an ended task. Calls that it has not started are sent again."""
        outcomes, view = pickling.read_index(content), memoryview(content)
        rest = task.calls[len(outcomes) :]
        self._state.left(task, [outcome.seconds for outcome in outcomes], is_cut=bool(rest))
        if rest:
            divide_output(task.calls, outcomes)
        if rest and exit_code == TIMED_OUT:
            seconds = task.function.request["timeout_ms"] / 1000
            message = f"the call of `{task.function.name}` ran longer than its timeout of {seconds:g} s"
            rest.pop(0).future.end(error=CallError(message, identity, "timed_out", exit_code))
        elif rest and exit_code != 0 and not (exit_code == 1 and self._state.cancels_returned):
            # By itself, the call that ended the process gets the reason. A cap such as memory sets its own exit code.
            self._state.run_alone(rest.pop(0))
        self._state.give_back(task, rest)
        digest, size = file["digest"], file["size_bytes"]
        with without_collection():
            for position, (call, outcome) in enumerate(zip(task.calls, outcomes, strict=False)):
                call.future.settle(outcome, view, Place(identity, digest, size, position, outcome.size))

    def _ended_without_result(self, task: Task, entry: EndedTask) -> None:
        result = entry.get("result")
        outcome, exit_code = (result["outcome"], result["exit_code"]) if result else (None, None)
        self._state.left(task)
        if entry["state"] == "cancelled":
            for call in task.calls:
                call.future.cancel_here()
            return
        is_shared = len(task.calls) > 1 and not task.is_split
        if is_shared and outcome not in FINAL_OUTCOMES and exit_code != CANNOT_START:
            # One of the calls took too much memory, for example. In smaller and smaller tasks, only this one fails.
            middle = len(task.calls) // 2
            with self._state.changed:
                self._state.alone += [task.calls[:middle], task.calls[middle:]]
                self._state.changed.notify_all()
            return
        reason = entry.get("reason") or outcome or entry["state"]
        if f"no file matches the pattern `{RESULT}`" in reason:
            reason = "it exited during the call, for example by `os._exit(0)`"
        if outcome == "out_of_memory":
            reason = re.sub(r'`memory = ("[^"]*")` or `--memory [^`]*`', r"`grey.Options(memory=\1)`", reason)
        if outcome in NO_PYTHON and task.function.surroundings:
            reason += f"; {self._builder.advice(task.function.options, task.function.surroundings.python)}"
        if errors := self._last_errors(entry):
            reason += f"; stderr ends with:\n{errors}\n"
        for call in task.calls:
            message = f"the process of `{task.function.name}` ended without a result: {reason}"
            call.future.end(error=CallError(message, entry["id"], outcome, exit_code))

    def _last_errors(self, entry: EndedTask) -> str:
        """The end of a task's stderr."""
        content = small_content((entry.get("content") or {}).get("stderr") or "")
        size = result["stderr"]["size_bytes"] if (result := entry.get("result")) else 0
        if size and not content:
            with contextlib.suppress(GreyError):
                content = self._client.logs(entry["id"], "stderr", offset=max(0, size - TAIL_BYTES))
        return content[-TAIL_BYTES:].decode(errors="replace").rstrip()
