"""Makes the requests of tasks, and uploads their content."""

from __future__ import annotations

import base64
import json
import logging
import os
import pickle
import sys
import threading
import time
import weakref
from collections import ChainMap
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from grey.shipping.bundle import HOMES, LAUNCHER, PROJECT_PATH, STARTUP, Bundle, BundleFile, digest_of, installation
from grey.shipping.snapshots import VERSION
from grey.shipping.values import InCluster, Reference, Value
from grey.worker.formats import BATCH_FILE, BATCH_VARIABLE, PROTOCOL, RESULT, SERVE, SINGLE, VALUE_FILE
from grey.worker.search_path import SEARCH_VARIABLE

from .calls import Call, Function, batch_of, shortened

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from grey.client import Client
    from grey.shipping.snapshots import Setup, Snapshot
    from grey.types import TaskRequest

# An isolated task sees these directories of its worker.
SYSTEM_DIRECTORIES = ("/usr/", "/bin/")
# A cluster keeps an upload that no task uses for a day.
UPLOAD_SECONDS = 12 * 3600.0
# A call up to this size travels in the submission, a larger one as a blob.
INLINE_BYTES = 4096
MAX_JOB_TASKS = 1000
# The cluster accepts 6 MiB.
MAX_JOB_BYTES = 5 << 20
# The most that a task has besides its own variables: its call in Base64, and the inputs.
TASK_BYTES = 2 * INLINE_BYTES
# Larger uploads are worth the question whether the cluster has the content already.
QUESTION_BYTES = 256 << 10
# A larger result stays in the cluster. A process must end for that, and a task with a single call ends anyway.
MAX_RESULT_BYTES = 256 << 20
MAX_SINGLE_RESULT_BYTES = 1 << 20
# A process takes calls for this time, and its task has that much more time than a call.
MAX_AGE_SECONDS = 600.0
SPARE_TIMEOUT_MS = 2 * round(1000 * MAX_AGE_SECONDS)
MAX_TIMEOUT_MS = 30 * 86_400_000
# Where the limit of a partition leaves no spare time, a process takes calls for this part of the limit.
AGE_PART = 0.02


def lifetime(timeout_ms: int, limit_ms: int | None) -> tuple[int, float]:
    """The timeout of a process whose calls have this one, and the seconds for which it takes calls."""
    if limit_ms is None:
        return min(timeout_ms + SPARE_TIMEOUT_MS, MAX_TIMEOUT_MS), MAX_AGE_SECONDS
    # The cluster refuses a call that is too long by itself.
    spare_ms = max(0, min(SPARE_TIMEOUT_MS, limit_ms - timeout_ms))
    return timeout_ms + spare_ms, min(MAX_AGE_SECONDS, max(1, spare_ms / 2000, AGE_PART * limit_ms / 1000))


@dataclass
class TaskBuilder:
    """Makes the requests of tasks for one executor. Several threads may use it."""

    client: Client
    python: str | None
    """The interpreter on the workers, if the caller has named it."""
    bundle: Bundle
    _uploaded: dict[str, float] = field(default_factory=dict)
    _values: weakref.WeakKeyDictionary[Value, Reference] = field(default_factory=weakref.WeakKeyDictionary)
    _lock: threading.RLock = field(default_factory=threading.RLock)
    _forgotten_at: float = 0.0
    has_hints: bool = True
    """Whether the cluster knows the members that `Setup.hints` names."""

    @property
    def is_here(self) -> bool:
        """Whether the cluster is on this machine."""
        return not self.client.address.startswith("https:")

    @property
    def interpreter(self) -> str:
        """Which Python runs calls that have no environment, in the words of the binary."""
        if self.python:
            return "named"
        return "own" if self.is_here else "of_workers"

    def forget_uploads(self) -> None:
        """Prepare a further attempt after the cluster has forgotten content, for example because it is a new one."""
        with self._lock:
            self._uploaded.clear()
            self._values.clear()
            self._forgotten_at = time.monotonic()

    def python_of(self, setup: Setup) -> str:
        """The interpreter of a task: that of its environment, this one if the task sees it, or one of this version."""
        if self.python:
            return self.python
        if setup.has_packages:
            return "python"
        is_visible = not setup.is_isolated or sys.executable.startswith(SYSTEM_DIRECTORIES)
        return sys.executable if self.is_here and is_visible and "image" not in setup.members else f"python{VERSION}"

    def advice(self, setup: Setup) -> str:
        """How to give a Python to calls that did not find theirs."""
        python = self.python_of(setup)
        if setup.has_packages:
            remedy = "leave out `python`" if self.python else "add Python to it"
            return f"the environment has no `{python}`; {remedy}"
        if "image" in setup.members:
            return f"`Executor(python=...)` names the Python of the image, which is now `{python}`"
        advice = f"`Executor(python=...)` names the workers' Python, which is now `{python}`"
        if setup.is_isolated:
            advice += "; at the level `full`, calls see only system directories of the worker, such as /usr"
        return advice + ', and `Options(environment="local")` brings yours'

    def _upload(self, content: bytes, digest: str) -> Reference:
        with self._lock:
            if time.monotonic() - self._uploaded.get(digest, -UPLOAD_SECONDS - 1) > UPLOAD_SECONDS:
                if len(content) < QUESTION_BYTES or self.client.missing_blobs([digest]):
                    self.client.upload(content)
                self._uploaded[digest] = time.monotonic()
        return Reference(digest, len(content))

    def _store(self, value: Value) -> Reference:
        """Upload a value once. The cluster computes its digest."""
        with self._lock:
            known = self._values.get(value)
            if known and time.monotonic() - self._uploaded.get(known.digest, 0) < UPLOAD_SECONDS:
                return known
            if isinstance(value, InCluster):
                # Only files that a result has shown can be inputs.
                self.client.result(value.task)
                known = cast("Reference", value.stored)
            else:
                with value.open() as file:
                    known = Reference(**self.client.upload(file))
            self._values[value], self._uploaded[known.digest] = known, time.monotonic()
            return known

    def settings(self, function: Function, number_of: Callable[[Value], int], *, is_single: bool) -> dict[str, Any]:
        """What a runner needs before its first call."""
        setup = function.setup
        return {
            "initializer": function.initializer and function.initializer.sent(number_of),
            # They would make equal calls differ for the cache, and their records put times into the result.
            "log_levels": {} if setup.is_cached or setup.members.get("reproducible") else log_levels(),
            "output_ends": [] if setup.outputs == [] else setup.output_ends,
            "sends_removals": setup.outputs is None,
            "max_result_bytes": MAX_SINGLE_RESULT_BYTES if is_single else MAX_RESULT_BYTES,
            "output_limit": setup.members["output_limit_bytes"],
        }

    def _members(self, snapshot: Snapshot) -> dict[str, Any]:
        """The members that the binary has prepared, after it has sent what the cluster may have lost."""
        with self._lock:
            if snapshot.sent_at < max(self._forgotten_at, time.monotonic() - UPLOAD_SECONDS):
                snapshot.send_again()
        setup = snapshot.setup
        members = setup.members | snapshot.files
        for name in () if self.has_hints else setup.hints:
            members.pop(name, None)
        if setup.outputs in (None, ["**"]):
            return members | {"optional_outputs": ["**"]}
        return members | {"outputs": [f"{RESULT}*"], "optional_outputs": setup.outputs}

    def _request(
        self, function: Function, files: list[BundleFile], arguments: Iterable[object], inputs: list[dict[str, Any]]
    ) -> dict[str, Any]:
        setup = function.setup
        request = self._members(function.snapshot)
        own = [entry(file.path, self._upload(file.content, file.digest)) for file in files]
        request["name"] = shortened(function.name)
        request["command"] = [self.python_of(setup), from_start(setup, LAUNCHER), *map(str, arguments)]
        variables = {PROJECT_PATH: path} if (path := project_path(setup)) else {}
        # The worker notices if a cached call looks for a file that it lacks. Other calls without files get an
        # explanation from the path in the archive.
        is_at_home = setup.is_cached or request.get("inputs") or request.get("directories")
        if is_at_home and (homes := self.bundle.homes(function.snapshot.directory)):
            variables[HOMES] = homes
        request["inputs"] = [*request.get("inputs", ()), *own, *inputs]
        if self.python_of(setup) == sys.executable and not setup.is_isolated and "PYTHONPATH" in os.environ:
            # It is a part of this interpreter's packages, so even declared work has it.
            variables["PYTHONPATH"] = os.environ["PYTHONPATH"]
        request["env"] = variables | request.get("env", {})
        return request

    def process(
        self, function: Function, files: list[BundleFile], values: Iterable[Value], timeout_ms: int
    ) -> TaskRequest:
        """The task of a process that starts with these values, and whose calls have this timeout."""
        members = function.setup.members
        limits = timeout_ms / 1000, members.get("stop_grace_ms", 0) / 1000, members["output_limit_bytes"]
        inputs = [entry(VALUE_FILE.format(value.number), self._store(value)) for value in values]
        request = self._request(function, files, [SERVE, function.name, *limits], inputs)
        # A further attempt would have none of the calls.
        request["retries"] = {"failure": 0, "infrastructure": 0}
        request["channel"] = True
        return cast("TaskRequest", request)

    def single_calls(self, calls: Sequence[Call]) -> list[TaskRequest]:
        """A task for each of these calls, which have the same options and files."""
        if not calls[0].function.setup.is_cached:
            files = self.bundle.files()
            return [self._single_call(call, files) for call in calls]
        self.bundle.refresh()
        return [self._cached_call(call) for call in calls]

    def _single_call(self, call: Call, files: list[BundleFile]) -> TaskRequest:
        # Equal calls of other programs get equal numbers, so that the cache finds them.
        numbers: dict[Value, int] = {}

        def number_of(value: Value) -> int:
            return numbers.setdefault(value, len(numbers))

        function = call.function
        settings = self.settings(function, number_of, is_single=True)
        functions, [(key, _, arguments)] = batch_of([call], number_of)
        batch = pickle.dumps((settings, [], None, {0: functions[key]}, [(0, 0, arguments)], {}), PROTOCOL)
        inputs = [entry(VALUE_FILE.format(number), self._store(value)) for value, number in numbers.items()]
        if len(batch) > INLINE_BYTES:
            inputs.append(entry(BATCH_FILE, self._upload(batch, digest_of(batch))))
        request = self._request(function, files, [SINGLE, function.name], inputs)
        if len(batch) <= INLINE_BYTES:
            request["env"][BATCH_VARIABLE] = base64.b64encode(batch).decode()
        if call.failures:
            request["retries"] = request["retries"] | {"failure": function.setup.retries - call.failures}
        return cast("TaskRequest", request)

    def _cached_call(self, call: Call) -> TaskRequest:
        is_movable = all(one.sources is not None for one in call.pickles)
        files, modules = self.bundle.stable_files(is_movable=is_movable)
        call.sources = ChainMap(*(one.sources or {} for one in call.pickles), modules)
        request = self._single_call(call, files)
        setup = call.function.setup
        # Another interpreter can be a script or an image that sets the variable itself.
        if self.python_of(setup) == sys.executable and not setup.is_isolated:
            if "PYTHONPATH" in request["env"]:
                request["env"][SEARCH_VARIABLE] = request["env"]["PYTHONPATH"]
            request["env"]["PYTHONPATH"] = from_start(setup, STARTUP)
        return request


def from_start(setup: Setup, path: str) -> str:
    """The path of an input, as seen from the directory in which its task starts."""
    return "../" * len(Path(setup.members.get("workdir", "")).parts) + path


def project_path(setup: Setup) -> str:
    """The directories of the project from which this program imports, for `PROJECT_PATH`."""
    if setup.project is None:
        return ""
    found = []
    installed = installation()
    for entry in sys.path:
        directory = Path(str(entry)).resolve()
        if directory.is_relative_to(setup.project) and not f"{directory}{os.sep}".startswith(installed):
            found.append(directory.relative_to(setup.project).as_posix())
    return ":".join(dict.fromkeys([*found, "."] if setup.names_project else found))


def entry(path: str, content: Reference) -> dict[str, Any]:
    """An input file of a task."""
    return {"path": path, **content._asdict()}


def log_levels() -> dict[str, int]:
    """The levels of this program's loggers, if it has a handler for their records."""
    named = {
        name: one for name, one in logging.root.manager.loggerDict.copy().items() if isinstance(one, logging.Logger)
    }
    loggers = {"": logging.root} | named
    handlers = (handler for logger in loggers.values() for handler in logger.handlers)
    if all(isinstance(handler, logging.NullHandler) for handler in handlers):
        return {}
    return {name: logger.level for name, logger in loggers.items() if logger.level or not name}


def job_size(snapshot: Snapshot) -> int:
    """How many tasks with these options and files fit into a job."""
    own = len(json.dumps([snapshot.setup.members, snapshot.files]))
    return max(1, min(MAX_JOB_TASKS, MAX_JOB_BYTES // (TASK_BYTES + own)))


def ranges(numbers: Sequence[int]) -> list[str]:
    """Sorted numbers of tasks as `t7` and `t9..t12`."""
    found: list[list[int]] = []
    for number in numbers:
        if found and found[-1][1] == number - 1:
            found[-1][1] = number
        else:
            found.append([number, number])
    return [f"t{first}" if first == last else f"t{first}..t{last}" for first, last in found]
