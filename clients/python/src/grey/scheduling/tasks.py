"""Makes tasks of calls, and uploads their content."""

from __future__ import annotations

import base64
import json
import os
import sys
import time
import warnings
from collections import Counter
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, cast

from grey.client import Client, digest_of
from grey.errors import RefusedError
from grey.shipping import environment
from grey.shipping.archives import Archives
from grey.shipping.bundle import LAUNCHER, PACKAGES, Bundle
from grey.worker.formats import CALLS, FUNCTION, INLINE, RESULT, TIMEOUT, Calls

from .calls import Surroundings, Task
from .dependencies import earlier_results, file_reader

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from grey.options import Options
    from grey.types import TaskRequest

# The default interpreter of workers on other machines.
VERSION = "python{}.{}".format(*sys.version_info)
# Content up to this size travels in the submission, longer content as a blob.
INLINE_BYTES = 2048
MAX_JOB_TASKS = 1000
# The cluster accepts 6 MiB.
MAX_JOB_BYTES = 5 << 20
# The most that a task has besides its own variables: both parts inline in Base64, and the inputs.
TASK_BYTES = 3 * INLINE_BYTES
MAX_DIGESTS = 1000
# Larger uploads are worth the question whether the cluster has the content already.
QUESTION_BYTES = 1 << 20
# A blob is uploaded again after this time. The cluster keeps it for at least a day.
UPLOAD_SECONDS = 12 * 3600
# A task whose calls take so many times longer than intended gives the others back.
BUDGET = 5


@dataclass
class TaskBuilder:
    """Makes the requests of tasks for one executor."""

    client: Client
    python: str | None
    """The interpreter on the workers, if the caller has named it."""
    bundle: Bundle
    _uploaded: dict[str, float] = field(default_factory=dict)
    _archives: Archives = field(init=False)
    _environment: Surroundings | None = None

    def __post_init__(self) -> None:
        """Prepare the uploads."""
        self._archives = Archives(self.client)

    @property
    def is_here(self) -> bool:
        """Whether the cluster is on this machine."""
        return not self.client.address.startswith("https:")

    def forget_uploads(self, tasks: Iterable[Task]) -> None:
        """Prepare a further attempt after the cluster has forgotten content, for example because it is a new one."""
        self._uploaded.clear()
        self._archives.forget()
        self._environment = None
        for task in tasks:
            task.function.surroundings = None
            places = (dependency.place for dependency in task.dependencies)
            for earlier in {place.task for place in places if place and place.content is None}:
                # Only files that a result has shown can be inputs.
                self.client.result(earlier)

    def surroundings(self, options: Options) -> Surroundings:
        """Upload the archives of a function."""
        members: dict[str, Any] = {}
        trees = []
        for path, source in options.archives().items():
            reference = self._archives.upload_path(source)._asdict()
            if path == "/":
                members["image"] = reference
            else:
                trees.append({"path": path, **reference})
        python, variables = self._default_python(options), dict[str, str]()
        if options.environment and (own := self._local_environment()):
            python, variables = own.python, own.variables
            trees += own.members["trees"]
        elif self.is_here and not options.is_isolated and "PYTHONPATH" in os.environ:
            # Packages that this process finds there are on the same machine.
            variables = {"PYTHONPATH": os.environ["PYTHONPATH"]}
        return Surroundings(python, members | ({"trees": trees} if trees else {}), variables, self.bundle.partial)

    def advice(self, options: Options, python: str) -> str:
        """How to give a Python to calls that did not find `python`."""
        if options.image:
            return f"`Executor(python=...)` names the Python of the image, which is now `{python}`"
        advice = f"`Executor(python=...)` names the workers' Python, which is now `{python}`"
        if options.is_isolated or (self.python and options.environment):
            advice += "; at the level `full`, calls see only system directories of the worker, such as /usr"
        if not options.environment:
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

    def _local_environment(self) -> Surroundings | None:
        """Upload the packages of this program, and its Python if tasks do not see it.

        Returns None if no worker can show them.
        """
        if not self._is_current(self._environment) and self._has_isolation():
            packages = self._archives.upload(environment.packages(), "the search path of Python")
            trees = [{"path": environment.PACKAGES, **packages._asdict()}]
            python = self.python or VERSION
            if own := None if self.python else environment.interpreter():
                python = own.program
                trees.append({"path": own.prefix, **self._archives.upload(own.files, own.prefix)._asdict()})
            variables = {PACKAGES: environment.PACKAGES}
            self._environment = Surroundings(python, {"trees": trees}, variables, self.bundle.partial)
        return self._environment

    def _is_current(self, surroundings: Surroundings | None) -> bool:
        partial = self.bundle.partial
        return surroundings is not None and (surroundings.partial is partial or surroundings.partial == partial)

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

    def requests(self, tasks: Sequence[Task]) -> tuple[list[TaskRequest], dict[str, bytes]]:
        """The requests of tasks, and the content that may have to be uploaded first, by its digest."""
        files = self.bundle.files()
        blobs = {file.digest: file.content for file in files}
        uses = Counter(task.function.digest for task in tasks)
        requests, read = [], file_reader(self.client)
        for task in tasks:
            earlier = earlier_results(task.dependencies, read)
            function, calls = task.function, packed(task, earlier.places)
            if function.surroundings is None or not self._is_current(function.surroundings):
                function.surroundings = self.surroundings(function.options)
            python, members, variables, _ = function.surroundings
            variables = variables | function.request.get("env", {})
            inputs = [entry(file.path, file.digest, len(file.content)) for file in files]
            for path, content, may_be_inline in (
                (FUNCTION, function.content, uses[function.digest] == 1),
                (CALLS, calls, True),
            ):
                if may_be_inline and len(content) <= INLINE_BYTES:
                    variables[INLINE[path]] = base64.b64encode(content).decode()
                    continue
                digest = function.digest if path == FUNCTION else digest_of(content)
                blobs[digest] = content
                inputs.append(entry(path, digest, len(content)))
            for number, place in enumerate(earlier.files):
                inputs.append(entry(f"result-{number}", place.digest, place.size_bytes))
            own = {
                "command": [python, LAUNCHER, function.name],
                "env": variables,
                "inputs": inputs,
                "outputs": [RESULT],
            }
            if timeout := function.request.get("timeout_ms"):
                own["timeout_ms"] = timeout_of(task, timeout)
                if len(task.calls) > 1:
                    variables[TIMEOUT] = str(timeout / 1000)
            requests.append(cast("TaskRequest", {**function.request, **members, **own}))
        now = time.monotonic()
        known = {digest for digest, uploaded in self._uploaded.items() if now - uploaded < UPLOAD_SECONDS}
        return requests, {digest: content for digest, content in blobs.items() if digest not in known}

    def missing(self, blobs: dict[str, bytes]) -> Iterable[str]:
        """The digests of the content to upload."""
        if sum(map(len, blobs.values())) > QUESTION_BYTES and len(blobs) <= MAX_DIGESTS:
            return self.client.missing_blobs(blobs)
        return blobs

    def uploaded(self, digests: Iterable[str]) -> None:
        """Remember content that the cluster has."""
        self._uploaded |= dict.fromkeys(digests, time.monotonic())


def entry(path: str, digest: str, size_bytes: int) -> dict[str, Any]:
    """An input file of a task."""
    return {"path": path, "digest": digest, "size_bytes": size_bytes}


def job_size(request: dict[str, Any]) -> int:
    """How many tasks with these options fit into a job."""
    own = len(json.dumps(request))
    return max(1, min(MAX_JOB_TASKS, MAX_JOB_BYTES // (TASK_BYTES + own)))


def budget_of(task: Task) -> float | None:
    """The time after which a task starts no further call, in seconds."""
    packing = task.function.packing
    return BUDGET * packing.target if packing.fixed is None else None


def timeout_of(task: Task, timeout_ms: int) -> int:
    """The timeout of a task, so that none of its calls ends before its own."""
    count, budget = len(task.calls), budget_of(task)
    if count == 1 or budget is None:
        return count * timeout_ms
    return 2 * timeout_ms + round(1000 * budget)


def packed(task: Task, places: list[bytes | tuple[int, int]]) -> bytes:
    """The file with the calls of a task."""
    sizes = [len(call.arguments) for call in task.calls]
    head = Calls(task.function.name, sizes, budget_of(task), places)
    return b"".join([head.dump(), *(call.arguments for call in task.calls)])


def ranges(numbers: Sequence[int]) -> list[str]:
    """Sorted numbers of tasks as `t7` and `t9..t12`."""
    found: list[list[int]] = []
    for number in numbers:
        if found and found[-1][1] == number - 1:
            found[-1][1] = number
        else:
            found.append([number, number])
    return [f"t{first}" if first == last else f"t{first}..t{last}" for first, last in found]
