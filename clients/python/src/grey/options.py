"""Options of calls. The binary reads their values, as it reads those of a task file."""

from __future__ import annotations

import functools
import json
import os
from dataclasses import dataclass, field, fields
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, cast

from . import sidecar
from .caller import IS_IN_CALL
from .errors import ConfigurationError

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from os import PathLike

    from .types import MountRequest

# The cluster's default of 64 MiB is too small for results such as arrays.
OUTPUT_LIMIT_BYTES = 4 << 30
# The unit of a plain number. A task file demands one.
UNITS = dict.fromkeys(("memory", "disk", "output_limit", "gpu_memory"), "B")
UNITS |= dict.fromkeys(("timeout", "stop_grace", "disconnect"), "s")
# A task file has these in its table `constraints`.
CONSTRAINTS = ("labels", "sandbox", "tier", "partition", "workers", "avoid_workers", "any_labels", "whole_worker")
# These are flags of a command, and no keys of a task.
FLAGS = ("keep_links", "rehash", "refresh_environment")


class NotesGiven:
    """Notes which options are given, because those override others even if they have their default value."""

    def __new__(cls, *values: object, **named: object) -> Any:
        options = super().__new__(cls)
        known = fields(cast("Any", cls))
        given = {*(one.name for one in known[: len(values)]), *named}
        # `dataclasses.replace` passes all of them.
        if len(named) == len(known):
            given -= {one.name for one in known if named[one.name] is one.default}
        vars(options)["_given"] = given
        return options


@dataclass(frozen=True)
class Options(NotesGiven):
    """Resources, limits and placement of a call. Sizes and times are written as in task files."""

    # A field sets the key of a task file that has its name. New fields come last, because their order is public.
    cpu: float | str | None = None
    """CPU cores, such as `2`, `0.5` or `"500m"`."""
    memory: int | str | None = None
    """The memory to reserve, such as `"2GiB"`. A plain number means bytes."""
    disk: int | str | None = None
    timeout: float | str | timedelta | None = None
    """How long the call may run, such as `"10m"`. A plain number means seconds."""
    output_limit: int | str = "4GiB"
    """The size limit for the call's logs, output files and return value together."""
    retries: int = 0
    """How often to retry a call that raises an exception, or whose process is killed."""
    priority: int | None = None
    devices: Mapping[str, int] = field(default_factory=dict)
    """Devices for exclusive use, such as `{"gpu": 1}`."""
    labels: Mapping[str, str] = field(default_factory=dict)
    """Labels that the worker must have."""
    sandbox: str | None = None
    tier: str | None = None
    env: Mapping[str, str | float] = field(default_factory=dict)
    secrets: Sequence[str] = ()
    """Names of secrets that the call gets as environment variables."""
    secret_files: Sequence[str] = ()
    """Names of secrets that the call gets as files in the directory `GREY_SECRETS`."""
    network: str | None = None
    """`"none"`, `"internet"` or `"host"`."""
    mounts: Sequence[str | MountRequest] = ()
    """Directories of the worker, such as `"data"` or `{"name": "data", "path": "/mnt/set", "writable": True}`."""
    image: str | PathLike[str] | None = None
    """The name or the file of a container image with Python, whose programs the call sees instead of the worker's."""
    trees: Mapping[str, str | PathLike[str]] = field(default_factory=dict)
    """Archives or directories that the call sees, such as `{"/opt/set": "set.tar"}`."""
    environment: str | PathLike[str] | None = None
    """`"auto"` or the path of a lock file lets the cluster build the packages and their Python.

    `"local"` sends the packages that this program can import, and its Python if necessary.
    """
    processes: int | None = None
    """How many processes and threads the call may have at once."""
    open_files: int | None = None
    stop_grace: float | str | timedelta | None = None
    """The time between `SIGTERM` and `SIGKILL` when the call is stopped."""
    disconnect: float | str | timedelta | None = None
    """How long the call keeps running after its worker has lost contact with the cluster."""
    project: str | PathLike[str] | Literal[False] | None = None
    """The directory that the call gets instead of the project of `grey run`. With False, it gets no project."""
    inputs: Sequence[str | PathLike[str]] | Mapping[str, str | PathLike[str]] = ()
    """Files or directories in the call's working directory, such as `["model.onnx"]` or `{"in/a.csv": "a.csv"}`.

    `"data:NAME"` and `"data:NAME@3"` name a data set.
    """
    outputs: Sequence[str] = ()
    """Patterns of the files to keep for `Future.save_files`; none with `[]`. By default, all come back at once."""
    cache: bool | Literal["always", "strict"] = False
    """Whether to reuse the result of an identical earlier call instead of running it again.

    `"always"` reuses it even if the files that the call read have changed. `"strict"` means `True`.
    """
    gpu: float | str | None = None
    """The number of GPUs, such as `2`, or a fraction of one, such as `0.25`."""
    gpu_model: str | None = None
    """Words that the name of each GPU must contain, such as `"a100"`."""
    gpu_memory: int | str | None = None
    """The minimum memory of each GPU."""
    preemptible: bool | None = None
    """With False, no other task preempts the call. The tenant needs a guarantee or an allowance for that."""
    preempt: bool | None = None
    """With True, the call may preempt tasks of its own tenant that have a lower priority."""
    secret_env: Mapping[str, str] = field(default_factory=dict, repr=False)
    """Variables that are stored encrypted, only until the job of the call finishes."""
    keep_links: bool | None = None
    """Whether a symlink to a directory elsewhere stays a symlink. The default is `GREY_KEEP_LINKS`."""
    rehash: bool | None = None
    """Whether each submission reads all files, also unchanged ones. The default is `GREY_REHASH`."""
    enter: bool | None = None
    """With False, nobody can enter the task of the call by `grey task exec` or `grey task port`."""
    reproducible: bool | None = None
    """True declares that every run returns and prints the same bytes, so the cluster may rerun it as a spot check."""
    api_access: bool | None = None
    """With True, a `Client()` inside of the call can list, submit and cancel jobs of its tenant."""
    keep_on_cancel: bool | None = None
    """With True, `save_files` of a cancelled call gets the `outputs` that it has written by then."""
    extras: Sequence[str] = ()
    """The optional dependencies to install in the environment, or `["*"]` for all."""
    groups: Sequence[str] = ()
    """The dependency groups to install in the environment. For pixi, the name of its environment."""
    refresh_environment: bool = False
    """Whether each executor resolves unpinned requirements again, once."""
    architecture: str | None = None
    """The CPU that the worker must have: `"x86_64"` or `"aarch64"`."""
    partition: str | None = None
    """The partition of the worker."""
    workers: Sequence[str] = ()
    """The names of the only workers that may run the call."""
    avoid_workers: Sequence[str] = ()
    """The names of workers that must not run the call."""
    any_labels: Sequence[Mapping[str, str]] = ()
    """Sets of labels, of which the worker must have at least 1, such as `[{"zone": "a"}, {"zone": "b"}]`."""
    whole_worker: bool | None = None
    """With True, the call runs only on a worker whose CPU it reserves in full."""
    download_cache: bool | None = None
    """With True, each worker keeps `~/.cache` for your next calls. A call with `cache` gets an empty one."""
    at_most_once: bool | None = None
    """With True, the call fails instead of starting again if its worker is lost."""

    def __post_init__(self) -> None:
        """Refuse wrong values where they are written. A call that imports their module has no use for them."""
        if IS_IN_CALL:
            return
        for name in ("inputs", "outputs", "secrets", "secret_files", "mounts", "extras", "groups", *CONSTRAINTS[4:7]):
            if isinstance(value := getattr(self, name), (str, os.PathLike)):
                raise ConfigurationError(f"`{name}` is one name, `{value}`; write a list: [{str(value)!r}]")
            if hasattr(value, "__next__"):
                raise ConfigurationError(f"`{name}` can be read only once; write `list(...)` around it")
        if hasattr(self.any_labels, "items"):
            raise ConfigurationError(f"`any_labels` is one set of labels; write a list: [{self.any_labels!r}]")
        for name in FLAGS:
            if getattr(self, name) not in (None, False, True):
                raise ConfigurationError(f"`{name}` is {getattr(self, name)!r}; write True or False")
        if self.environment == "local" and (self.extras or self.groups):
            name = "extras" if self.extras else "groups"
            raise ConfigurationError(f"`{name}` needs an environment from a lock file", 'write environment="auto"')
        if len(self.files) < len(self.inputs):
            raise ConfigurationError("2 of `inputs` have the same name", 'give each a path: {"a/x.csv": "a/x.csv"}')
        if self.project and not Path(self.project).is_dir():
            raise ConfigurationError(f"`project`: there is no directory {Path(self.project).absolute()}")
        if keys := self.keys():
            sidecar.ask({"call": "options", "keys": keys})

    @functools.cached_property
    def given(self) -> dict[str, Any]:
        """The options that the program has set."""
        values = {name: getattr(self, name) for name in sorted(vars(self)["_given"])}
        values = {name: value for name, value in values.items() if value is not None}
        return {name: value for name, value in values.items() if value or not isinstance(value, (tuple, dict))}

    @functools.cached_property
    def key(self) -> str:
        """Equal for equal options."""
        return json.dumps([self.given, self.files, self._environment], default=repr)

    @functools.cached_property
    def files(self) -> dict[str, str]:
        """The inputs, by their places in the working directory. Wildcards, URLs and data sets are their own places."""
        if hasattr(self.inputs, "items"):
            return {os.fspath(place): located("inputs", source) for place, source in self.inputs.items()}
        sources = [located("inputs", source) for source in self.inputs]
        # The name of `..` is that of its directory.
        return {Path(os.path.normpath(one)).name if is_local(one) else one: one for one in sources}

    @functools.cached_property
    def _environment(self) -> str | None:
        if self.environment is None or self.environment in ("auto", "local", "none"):
            return self.environment and str(self.environment)
        if not isinstance(self.environment, (str, os.PathLike)) or not Path(self.environment).is_file():
            advice = 'write "local", "auto", or the path of a lock file'
            raise ConfigurationError(f"`environment` is `{self.environment}`, which is not a file; {advice}")
        return str(Path(self.environment).absolute())

    def keys(self) -> dict[str, Any]:
        """The given options as the keys of a task file, for a step that starts in the project."""
        keys: dict[str, Any] = {}
        for name, value in self.given.items():
            if name not in (*FLAGS, "inputs", "project", "image", "trees", "environment"):
                table = keys.setdefault("constraints", {}) if name in CONSTRAINTS else keys
                table["optional_outputs" if name == "outputs" else name] = written(value, UNITS.get(name, ""))
        if self.files:
            keys["inputs"] = [
                {"path": source, "to": place} if is_local(source) or place != source else source
                for place, source in self.files.items()
            ]
        if self.project:
            keys["project"] = "."
        if self.image:
            keys["image"] = located("image", self.image)
        if self.trees:
            if not hasattr(self.trees, "items"):
                raise ConfigurationError(f'`trees` is {self.trees!r}; write a dictionary: {{"/opt/set": "set.tar"}}')
            keys["trees"] = {place: located("trees", source) for place, source in self.trees.items()}
        if hasattr(self.env, "items") and self.env:
            keys["env"] = {name: str(value) for name, value in self.env.items()}
        if self._environment:
            keys["environment"] = self._environment
        return keys


def is_local(source: str) -> bool:
    """Whether a result of `located` is a file or a directory of this machine."""
    return not source.startswith("data:") and os.path.exists(source)  # noqa: PTH110


def located(option: str, source: str | PathLike[str]) -> str:
    """The absolute path of a file. A string can also be a URL, a data set, an image, or have wildcards."""
    if option == "inputs" and isinstance(source, str) and source.startswith("data:"):
        return source
    if Path(source).exists():
        return str(Path(source).absolute())
    if isinstance(source, str) and (option == "image" or any(part in source for part in ("://", *"*?[{"))):
        return source
    raise ConfigurationError(f"`{option}`: there is no file or directory {Path(source).absolute()}")


def written(value: Any, unit: str = "") -> Any:
    """A value as JSON, which the binary checks."""
    if isinstance(value, timedelta):
        value = value.total_seconds()
    if isinstance(value, (str, bool)):
        return value
    if hasattr(value, "items"):
        return {str(name): written(one) for name, one in value.items()}
    if hasattr(value, "__float__"):
        if hasattr(value, "__index__") or not unit:
            return f"{value}{unit}"
        return f"{float(value):.0f}B" if unit == "B" else f"{float(value):.3f}s"
    return [written(one) for one in value] if hasattr(value, "__iter__") else str(value)


def whole_number(name: str, value: Any) -> int:
    """The value of an argument that counts something. NumPy's integers are no `int`."""
    if not hasattr(value, "__index__"):
        raise TypeError(f"`{name}` is {value!r}; write a whole number")
    return int(value)
