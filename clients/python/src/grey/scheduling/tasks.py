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
import warnings
import weakref
from collections import ChainMap
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal, cast

from grey.client import Client, digest_of
from grey.errors import RefusedError
from grey.files.switches import REHASH, switch
from grey.shipping import environment
from grey.shipping.archives import read_archive
from grey.shipping.blobs import UPLOAD_SECONDS, Reference, Uploads
from grey.shipping.bundle import LAUNCHER, PACKAGES, PROJECT, STARTUP, Bundle
from grey.shipping.layers import read_layers
from grey.shipping.reading import Reading
from grey.shipping.values import InCluster, Value
from grey.worker.formats import BATCH_FILE, BATCH_VARIABLE, PROTOCOL, RESULT, SERVE, SINGLE, VALUE_FILE
from grey.worker.search_path import SEARCH_VARIABLE

from .calls import Call, Function, Surroundings, Workplace, batch_of, shortened
from .environments import Environments

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence
    from pathlib import Path

    from grey.files.stamps import Stamp
    from grey.inputs.snapshots import Snapshot
    from grey.options import Options
    from grey.types import TaskRequest

# The default interpreter of workers on other machines.
VERSION = "python{}.{}".format(*sys.version_info)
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
    uploads: Uploads = field(init=False)
    environments: Environments = field(init=False)
    _environment: Surroundings | None = None
    _editable: dict[Path, Stamp] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Prepare the uploads."""
        self.uploads = Uploads(self.client)
        self.environments = Environments(self.client)

    @property
    def is_here(self) -> bool:
        """Whether the cluster is on this machine."""
        return not self.client.address.startswith("https:")

    def forget_uploads(self) -> None:
        """Prepare a further attempt after the cluster has forgotten content, for example because it is a new one."""
        with self._lock:
            self._uploaded.clear()
            self._values.clear()
            self.uploads.forget()
            self.environments.forget()
            self._environment = None

    def surroundings(self, options: Options, files: Snapshot | None = None) -> Surroundings:
        """Upload the files of a function, as far as the cluster lacks them."""
        members: dict[str, Any] = {"optional_outputs": list(options.outputs)} if options.outputs else {}
        if files:
            self.uploads.ensure(files.parts)
            members |= files.members
            if files.leads_outside and options.caches_if_safe:
                members["cache"] = "off"
        with self._lock:
            return self._surroundings(options, members)

    def _surroundings(self, options: Options, members: dict[str, Any]) -> Surroundings:
        trees = list(members.get("trees", ()))
        python, variables = self._default_python(options), dict[str, str]()
        if options.builds_environment:
            python = self.python or "python"
        elif options.environment == "local" and (own := self._local_environment(options)):
            python, variables, members = own.python, own.variables, members | own.members
            trees += own.members.get("trees", ())
        elif self.is_here and not options.is_isolated and "PYTHONPATH" in os.environ:
            # Packages that this process finds there are on the same machine.
            variables = {"PYTHONPATH": os.environ["PYTHONPATH"]}
        variables = variables | ({PROJECT: "1"} if options.project else {})
        return Surroundings(python, members | ({"trees": trees} if trees else {}), variables, self.bundle.partial)

    def advice(self, options: Options, python: str) -> str:
        """How to give a Python to calls that did not find `python`."""
        if options.builds_environment:
            return f"the environment has no `{python}`; " + (
                "leave out `python`" if self.python else "add Python to it"
            )
        if options.image:
            return f"`Executor(python=...)` names the Python of the image, which is now `{python}`"
        advice = f"`Executor(python=...)` names the workers' Python, which is now `{python}`"
        if options.is_isolated or (self.python and options.environment_source):
            advice += "; at the level `full`, calls see only system directories of the worker, such as /usr"
        if not options.environment_source:
            return advice + ', and `Options(environment="local")` brings yours'
        if self.python:
            return advice + "; leave out `python` to bring yours"
        if python == VERSION and self._environment:
            return advice + f"; yours is not sent, because {sys.base_prefix} is in a system directory, such as /tmp"
        return advice

    def _default_python(self, options: Options) -> str:
        """The workers' interpreter: this one if the task sees it, else one of the same version."""
        is_visible = not options.is_isolated or sys.executable.split("/")[1] in environment.VISIBLE
        is_same = self.is_here and not options.image and is_visible
        return self.python or (sys.executable if is_same else VERSION)

    def _local_environment(self, options: Options) -> Surroundings | None:
        """Upload the packages of this program, and its Python if tasks do not see it.

        Returns None if no worker can show them.
        """
        if options.project and environment.stamps_of_editable(self._editable) != self._editable:
            # Calls import an editable package from the environment, which must not be older than their project.
            self._environment = None
        if self._is_current(self._environment) or not (form := self._form_of_environment()):
            return self._environment
        reading = Reading(rehashes=switch(options.rehash, REHASH))
        python, own = self.python or VERSION, None if self.python else environment.interpreter()
        files = environment.packages()
        self._editable = environment.stamps_of_editable(files.values())
        if form == "layers":
            members, variables = read_layers(reading, files, own), {}
            python = own.program.rpartition("/")[2] if own else python
        else:
            packages = read_archive(reading, files, "the search path of Python")
            trees = [{"path": environment.PACKAGES, **packages._asdict()}]
            if own:
                python = own.program
                trees.append({"path": own.prefix, **read_archive(reading, own.files, own.prefix)._asdict()})
            members, variables = {"trees": trees}, {PACKAGES: environment.PACKAGES}
        self.uploads.ensure(reading.parts)
        self._environment = Surroundings(python, members, variables, self.bundle.partial)
        return self._environment

    def _is_current(self, surroundings: Surroundings | None) -> bool:
        partial = self.bundle.partial
        return surroundings is not None and (surroundings.partial is partial or surroundings.partial == partial)

    def _form_of_environment(self) -> Literal["trees", "layers"] | None:
        """How the workers can get this program's packages. Trees keep the paths of this machine, and need `full`."""
        try:
            capacity = self.client.get_capacity(tenant=self.client.tenant)
            levels = {workers.get("sandbox") for workers in capacity["workers"]}
        except RefusedError:
            levels = {None}
        if None in levels:
            # Servers that do not state the level know no layers either.
            return "trees" if self._has_isolation() else None
        if not levels or "full" in levels:
            return "trees"
        if capacity["fixed"]:
            # The calls of a local cluster use the packages where they are.
            return None
        # Workers state their architecture once they and the cluster take layers.
        if any(workers.get("architecture") for workers in capacity["workers"]):
            return "layers"
        return "trees" if self._has_isolation() else None

    def _has_isolation(self) -> bool:
        """Whether a worker can show archives to tasks."""
        try:
            # A refused request would leave a record in the audit log.
            if self.client.get_identity().get("tenant"):
                return True
            workers = self.client.cluster()["workers"]
        except RefusedError:  # The token may not see them.
            return True
        is_possible = not workers or any(worker["sandbox"] == "full" for worker in workers)
        if not is_possible and not self.is_here:
            text = "no worker has the isolation level `full`, so calls use the workers' packages instead of yours"
            warnings.warn(text, stacklevel=2)
        return is_possible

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
        options = function.options
        return {
            "initializer": function.initializer and function.initializer.sent(number_of),
            # They would make equal calls differ for the cache, and their records put times into the result.
            "log_levels": {} if options.cache or options.reproducible else log_levels(),
            "keeps_files": bool(options.outputs),
            "max_result_bytes": MAX_SINGLE_RESULT_BYTES if is_single else MAX_RESULT_BYTES,
            "output_limit": options.members["output_limit_bytes"],
        }

    def _request(
        self, function: Function, place: Workplace, arguments: Iterable[object], inputs: list[dict[str, Any]]
    ) -> dict[str, Any]:
        options, (python, members, variables, _) = function.options, place.surroundings
        if function.environment:
            members = members | self.environments.members(function.environment)
        own = [entry(file.path, self._upload(file.content, file.digest)) for file in place.files]
        return (
            options.members
            | members
            | {
                "name": shortened(function.name),
                "command": [python, LAUNCHER, *map(str, arguments)],
                "env": variables | options.members.get("env", {}),
                "inputs": [*members.get("inputs", ()), *own, *inputs],
                "outputs": [f"{RESULT}*"],
            }
        )

    def workplace(self, function: Function) -> Workplace:
        """The files of a function's calls, with the present modules."""
        files = self.bundle.files()
        return Workplace(files, self.surroundings(function.options, function.files))

    def process(self, function: Function, place: Workplace, values: Iterable[Value], timeout_ms: int) -> TaskRequest:
        """The task of a process that starts with these values, and whose calls have this timeout."""
        members = function.options.members
        limits = timeout_ms / 1000, members.get("stop_grace_ms", 0) / 1000, members["output_limit_bytes"]
        inputs = [entry(VALUE_FILE.format(value.number), self._store(value)) for value in values]
        request = self._request(function, place, [SERVE, function.name, *limits], inputs)
        # A further attempt would have none of the calls.
        request["retries"] = {"failure": 0, "infrastructure": 0}
        request["channel"] = True
        return cast("TaskRequest", request)

    def single_calls(self, calls: Sequence[Call]) -> list[TaskRequest]:
        """A task for each of these calls, which have the same options and files."""
        function = calls[0].function
        if function.options.cache:
            # The files depend on the call.
            self.bundle.refresh()
            place = Workplace([], self.surroundings(function.options, function.files))
        else:
            place = self.workplace(function)
        return [self._single_call(call, place) for call in calls]

    def _single_call(self, call: Call, place: Workplace) -> TaskRequest:
        # Equal calls of other programs get equal numbers, so that the cache finds them.
        numbers: dict[Value, int] = {}

        def number_of(value: Value) -> int:
            return numbers.setdefault(value, len(numbers))

        function = call.function
        settings = self.settings(function, number_of, is_single=True)
        functions, [(key, _, arguments)] = batch_of([call], number_of)
        batch = pickle.dumps((settings, [], {0: functions[key]}, [(0, 0, arguments)]), PROTOCOL)
        inputs = [entry(VALUE_FILE.format(number), self._store(value)) for value, number in numbers.items()]
        if len(batch) > INLINE_BYTES:
            inputs.append(entry(BATCH_FILE, self._upload(batch, digest_of(batch))))
        options = function.options
        if options.cache:
            is_movable = all(one.sources is not None for one in call.pickles)
            files, modules = self.bundle.stable_files(is_movable=is_movable)
            place = place._replace(files=files)
            call.sources = ChainMap(*(one.sources or {} for one in call.pickles), modules)
        request = self._request(function, place, [SINGLE, function.name], inputs)
        # Another interpreter can be a script or an image that sets the variable itself.
        if (
            options.cache
            and place.surroundings.python == sys.executable
            and not (options.is_isolated or options.environment_source)
        ):
            if "PYTHONPATH" in request["env"]:
                request["env"][SEARCH_VARIABLE] = request["env"]["PYTHONPATH"]
            request["env"]["PYTHONPATH"] = STARTUP
        if len(batch) <= INLINE_BYTES:
            request["env"][BATCH_VARIABLE] = base64.b64encode(batch).decode()
        return cast("TaskRequest", request)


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


def job_size(request: dict[str, Any]) -> int:
    """How many tasks with these options fit into a job."""
    own = len(json.dumps(request))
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
