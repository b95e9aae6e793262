"""The task of a function as the binary has prepared it, with the local files as they were at the submission."""

from __future__ import annotations

import math
import os
import sys
import threading
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from grey import sidecar
from grey.frames import read_path, warn
from grey.options import OUTPUT_LIMIT_BYTES
from grey.probes import directory_probe, present_directory
from grey.steps import run_step
from grey.worker.formats import LARGE_BYTES

from .mentions import Mentions
from .values import InFile, Value

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from grey.options import Options
    from grey.transport import Transport

    from .packed import Packed

VERSION = "{}.{}".format(*sys.version_info)
# A project that changes so often in a row has a file that the program itself writes.
MAX_CHANGES_IN_A_ROW = 100
# A call has no checkpoints, and its process would take a warning signal for its end.
NOT_FOR_CALLS = ("resume", "requeue", "warn_before_ms", "warn_signal")


class Step(NamedTuple):
    """A request for a snapshot, with the directory and the variables that belong to it."""

    request: dict[str, Any]
    directory: str | None
    variables: dict[str, str]

    def run(self, state: InFile, changes: InFile, on_warning: Callable[[str], None], **more: object) -> Any:
        """Read and send the files. `state` gets the snapshot, and `changes` its difference to an earlier one."""
        request = {**self.request, "snapshot": state.path, "changes": changes.path, **more}
        return run_step(request, directory=self.directory, variables=self.variables, on_warning=on_warning)


def given(layers: Sequence[Options], name: str) -> Any:
    """The value of an option in the last layer that has it."""
    return next((layer.given[name] for layer in reversed(layers) if name in layer.given), None)


def step_for(transport: Transport, layers: Sequence[Options], interpreter: str, mentioned: Sequence[str]) -> Step:
    """The step for options, each layer of which is on top of the one before."""
    variables, project = dict(os.environ), given(layers, "project")
    for name in ("keep_links", "rehash"):
        if (value := given(layers, name)) is not None:
            variables[f"GREY_{name.upper()}"] = str(int(value))
    if given(layers, "environment") == "local" or (interpreter != "own" and is_environment(sys.prefix)):
        variables["VIRTUAL_ENV"] = own_environment()
    keys = [layer.keys() for layer in layers]
    for one in keys if project is False else ():
        one.pop("project", None)
    request = {
        "call": "prepare",
        **transport.route,
        "options": keys,
        "has_defaults": project is not False,
        "mentioned": list(mentioned),
        "interpreter": interpreter,
        "python": VERSION,
        "refreshes": False,
    }
    return Step(request, str(Path(project).absolute()) if project else present_directory(), variables)


def is_environment(prefix: str) -> bool:
    """Whether a directory is a virtual environment, or one of conda."""
    return Path(prefix, "pyvenv.cfg").exists() or Path(prefix, "conda-meta").exists()


def own_environment() -> str:
    """An environment with the packages of this program. A plain installation of Python gets one that leads to it."""
    if is_environment(sys.prefix):
        return sys.prefix
    directory = Path(sidecar.current.new_path(""), "environment")
    if not directory.exists():
        import site  # noqa: PLC0415
        import venv  # noqa: PLC0415 - few programs need it

        venv.create(directory, system_site_packages=True, symlinks=True)
        others = [site.getusersitepackages(), *filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep))]
        for packages in directory.glob("lib/*/site-packages"):
            (packages / "others.pth").write_text("".join(f"{Path(path).absolute()}\n" for path in others))
    return str(directory)


def environment_of(transport: Transport, options: Options) -> dict[str, Any]:
    """Build the environment of options, and return the members of a task that name it."""
    step = step_for(transport, [options], "unused", ())
    answer = step.run(InFile(), InFile(), warn, has_defaults=False, refreshes=options.refresh_environment)
    return {name: value for name, value in answer["members"].items() if name in ("environment_layers", "architecture")}


class Setup:
    """All that the task of a call has beside its files. Calls with the same setup can share a process."""

    def __init__(self, layers: Sequence[Options], answer: dict[str, Any]) -> None:
        members = {name: value for name, value in answer["members"].items() if name not in NOT_FOR_CALLS}
        members.setdefault("output_limit_bytes", OUTPUT_LIMIT_BYTES)
        if not given(layers, "keep_on_cancel"):
            members.pop("keep_on_cancel", None)
        outputs, patterns = given(layers, "outputs"), members.pop("optional_outputs", None)
        self.members: dict[str, Any] = members
        self.outputs: list[str] | None = None if outputs is None else patterns if outputs else []
        """The patterns of the files that wait for `save_files`. None if all come back by themselves."""
        self.output_ends: list[list[Any]] = answer["output_ends"]
        self.hints: list[str] = answer["hints"]
        """The members that a cluster of an earlier release lacks, and that a task can do without."""
        self.project = read_path(answer["project"]) if answer["project"] else None
        self.is_isolated: bool = answer["is_isolated"]
        self.has_packages: bool = answer["has_packages"]
        """Whether the task has an environment with its own Python."""
        self.is_cached = members.get("cache", "off") != "off"
        self.retries: int = members.get("retries", {}).get("failure", 0)
        of_tasks = ("reproducible", "verify", "keep_on_cancel", "at_most_once")
        self.needs_own_task = self.is_cached or any(map(members.get, of_tasks))
        self.names_project = bool(given(layers, "project"))
        self.is_superseded = False


@dataclass(eq=False)
class Snapshot:
    """The files of some calls. It stays the same object for as long as their content does."""

    setup: Setup
    files: dict[str, Any]
    """The members of a task that name them."""
    state: InFile
    step: Step
    changes: bytes | Value = b""
    """Its difference to the snapshot whose `following` it is."""
    following: Snapshot | None = None
    sent_at: float = field(default_factory=time.monotonic)

    @property
    def directory(self) -> str:
        """The directory to which the files of its calls come back."""
        return self.setup.project or self.step.directory or "."

    def send_again(self) -> None:
        """Upload what the cluster has lost, as far as the local files still have it."""
        self.step.run(InFile(), InFile(), lambda _: None)
        self.sent_at = time.monotonic()


class Series:
    """The snapshots for one set of options. Several threads may use it."""

    def __init__(self, transport: Transport, layers: Sequence[Options], interpreter: str) -> None:
        self._transport, self._layers, self._interpreter = transport, layers, interpreter
        self._lock = threading.RLock()
        self._latest: Snapshot | None = None
        self._mentions = Mentions()
        self._warned: set[str] = set()
        self._changes_in_a_row = 0
        self._rehashes = False
        # The version that each data set without a number has stood for in the latest snapshot.
        self._latest_data: dict[str, int] = {}
        self._is_reproducible = bool(given(layers, "reproducible"))
        # The state of the program, and of the sidecar's events, in which the latest snapshot is known to hold.
        self._probe_directory = directory_probe()
        self._directory: object = None
        self._variables: object = None
        self._generation: object = None
        self._holds_until = 0.0
        self.is_cached = bool(given(layers, "cache"))
        self.names_files = bool(given(layers, "inputs") or given(layers, "project"))
        self.used_until = 0.0
        """The end of the latest use, which is infinite during one."""
        self.seconds = 0.0
        """The time that the latest snapshot has taken."""

    def take(self, key: bytes = b"", packed: Packed | None = None) -> Snapshot:
        """The snapshot for a call of a function that is submitted now. This is cheap if nothing has changed."""
        with self._lock:
            self.used_until = math.inf
            try:
                # The mapping behind `os.environ` is much quicker to compare.
                variables, directory = getattr(os.environ, "_data", os.environ), self._probe_directory()
                if variables != self._variables or directory != self._directory:
                    self._variables, self._directory, self._mentions = None, directory, self._mentions.renewed()
                if self._mentions.add(key, packed, is_declared=self.is_cached or self._is_reproducible):
                    self._variables = None
                if (
                    self._latest
                    and self._variables is not None
                    and self._holds(self._latest)
                    and self._has_latest_data()
                ):
                    self._changes_in_a_row = 0
                    return self._latest
                self._variables, known = None, dict(variables)
                self._latest, self._variables = self._prepare(self._latest), known
                return self._latest
            finally:
                self.used_until = time.monotonic()

    def _holds(self, snapshot: Snapshot) -> bool:
        running = sidecar.current.sidecar
        if running and time.monotonic() < self._holds_until and running.is_quiet_since(self._generation):
            return True
        self._holds_until = 0.0
        try:
            holds, seconds, self._generation = sidecar.current.running().check(snapshot.state.path)
        except sidecar.SidecarLostError:
            return False
        if holds and not self._rehashes:
            self._holds_until = time.monotonic() + seconds
        return holds and not self._rehashes

    def _has_latest_data(self) -> bool:
        query = {"tenant": self._transport.route["tenant"]}
        return all(
            self._transport.json("GET", f"/v1/data/{name}", query=query)["version"] == version
            for name, version in self._latest_data.items()
        )

    def _prepare(self, earlier: Snapshot | None) -> Snapshot:
        begun, state, changes = time.monotonic(), InFile(), InFile()
        self._holds_until = 0.0
        step = step_for(self._transport, self._layers, self._interpreter, sorted(self._mentions.names))
        refreshes = earlier is None and bool(given(self._layers, "refresh_environment"))
        try:
            answer = step.run(state, changes, self._warn, earlier=earlier and earlier.state.path, refreshes=refreshes)
        except BaseException:
            # A refusal of this function's variables must not reach other functions.
            self._mentions = Mentions()
            raise
        self.seconds, self._rehashes, size = time.monotonic() - begun, answer["rehashes"], answer["changes_bytes"]
        self._latest_data = answer["latest_data"]
        if earlier is None or size is None:
            snapshot = Snapshot(Setup(self._layers, answer), answer["files"], state, step)
            self.is_cached = snapshot.setup.is_cached
            if earlier:
                earlier.setup.is_superseded = True
            return snapshot
        if not size and (earlier.files, earlier.step.directory) == (answer["files"], step.directory):
            earlier.state, earlier.step, earlier.sent_at = state, step, time.monotonic()
            return earlier
        self._changes_in_a_row += 1
        if self._changes_in_a_row == MAX_CHANGES_IN_A_ROW and earlier.setup.project:
            advice = "if a log is the cause, name it in .greyignore; `map` reads the project only once for a list"
            self._warn(f"the project has changed before each of {MAX_CHANGES_IN_A_ROW} submissions; {advice}")
        changes.size = size
        content = changes if size >= LARGE_BYTES else b"".join(changes.pieces())
        earlier.following = Snapshot(earlier.setup, answer["files"], state, step, content)
        return earlier.following

    def _warn(self, text: str) -> None:
        if text not in self._warned:
            warn(text)
            self._warned.add(text)
