"""Options of calls, with sizes and times as people write them."""

from __future__ import annotations

import functools
import json
import math
import os
import re
from dataclasses import dataclass, field, fields
from datetime import timedelta
from decimal import Decimal
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, cast

from .errors import ConfigurationError
from .task_options import TASK_MEMBERS

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from os import PathLike

    from .types import MountRequest, TaskRequest

MAX_PRIORITY = 255
SIZES = {
    "B": 1,
    "kB": 10**3,
    "KB": 10**3,
    "MB": 10**6,
    "GB": 10**9,
    "TB": 10**12,
    "KiB": 2**10,
    "MiB": 2**20,
    "GiB": 2**30,
    "TiB": 2**40,
    "Ki": 2**10,
    "Mi": 2**20,
    "Gi": 2**30,
    "Ti": 2**40,
}
TIMES = {"ms": 1, "s": 1000, "m": 60_000, "min": 60_000, "h": 3_600_000, "d": 86_400_000}
# The cluster's default of 64 MiB is too small for results such as arrays.
OUTPUT_LIMIT = "4GiB"


@dataclass(frozen=True)
class Options:
    """Resources, limits and placement of a call. Sizes and times are written as in task files."""

    # A field sets the member of a task that has its name, or its name and a unit, such as `timeout_ms`. New fields come
    # last, because the order of the arguments is public.
    cpu: float | str | None = None
    """CPU cores, such as `2`, `0.5` or `"500m"`."""
    memory: int | str | None = None
    """The memory to reserve, such as `"2GiB"`. A plain number means bytes."""
    disk: int | str | None = None
    timeout: float | str | timedelta | None = None
    """How long the call may run, such as `"10m"`. A plain number means seconds."""
    output_limit: int | str = OUTPUT_LIMIT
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
    """The file of a container image with Python, whose programs the call sees instead of the worker's."""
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
    project: str | PathLike[str] | None = None
    """A directory to copy as the call's working directory, without the files that Git ignores."""
    inputs: Sequence[str | PathLike[str]] | Mapping[str, str | PathLike[str]] = ()
    """Files or directories in the call's working directory, such as `["model.onnx"]` or `{"in/a.csv": "a.csv"}`."""
    outputs: Sequence[str] = ()
    """Patterns of the files to keep, for `Future.save_files`."""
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
        """Refuse wrong values where they are written."""
        for what, example in {"trees": '{"/opt/set": "set.tar"}', "devices": '{"gpu": 1}'}.items():
            if not hasattr(getattr(self, what), "items"):
                raise ConfigurationError(f"`{what}` is {getattr(self, what)!r}; write a dictionary: {example}")
        _ = self.members
        for what, member in MEMBERS.items():
            if TASK_MEMBERS[member] is list and isinstance(value := getattr(self, what), str):
                raise ConfigurationError(f"`{what}` is the string `{value}`; write a list: [{value!r}]")
        counts = {name: getattr(self, name) for name in MEMBERS if name == "retries" or TASK_MEMBERS.get(name) is int}
        for what, count in {**counts, **{f"devices.{name}": count for name, count in self.devices.items()}}.items():
            if count is not None and (not isinstance(count, int) or isinstance(count, bool)):
                raise ConfigurationError(f"`{what}` is {count!r}; write a whole number")
        for member, number in {**self.members, **counts}.items():
            if isinstance(number, int) and number < 0:
                what = member.removesuffix("_ms").removesuffix("_bytes").split("_milli")[0]
                raise ConfigurationError(f"`{what}` is negative; write 0 or more")
        if (self.priority or 0) > MAX_PRIORITY:
            raise ConfigurationError(f"`priority` is {self.priority}; the limit is {MAX_PRIORITY}")
        self._check_environment()
        if self.cache not in CACHE_POLICIES:
            raise ConfigurationError(f'`cache` is {self.cache!r}; write True, False or "always"')
        flags = ("keep_links", "rehash", "keep_on_cancel", "reproducible", "refresh_environment", "api_access")
        for what in (*flags, "download_cache"):
            if (value := getattr(self, what)) not in (None, False, True):
                raise ConfigurationError(f"`{what}` is {value!r}; write True or False")
        for what in ("inputs", "outputs", "extras", "groups", "workers", "avoid_workers"):
            if isinstance(value := getattr(self, what), str) or hasattr(value, "__fspath__"):
                raise ConfigurationError(f"`{what}` is one name, `{value}`; write a list: [{str(value)!r}]")
            if hasattr(value, "__next__"):
                raise ConfigurationError(f"`{what}` can be read only once; write `list(...)` around it")
        if self.project is not None and not Path(self.project).is_dir():
            raise ConfigurationError(f"`project`: there is no directory {Path(self.project).absolute()}")
        if len(self.files) < len(self.inputs):
            raise ConfigurationError("2 of `inputs` have the same name", 'give each a path: {"a/x.csv": "a/x.csv"}')
        archives = [("image" if place == "/" else "trees", source) for place, source in self.archives().items()]
        for what, source in [*archives, *(("inputs", source) for source in self.files.values())]:
            if not source.exists():
                raise ConfigurationError(f"`{what}`: there is no file or directory {source.absolute()}")

    def _check_environment(self) -> None:
        if not isinstance(self.environment, (str, os.PathLike, type(None))) or (
            isinstance(self.environment_source, Path) and not self.environment_source.is_file()
        ):
            advice = 'write "local", "auto", or the path of a lock file'
            raise ConfigurationError(f"`environment` is `{self.environment}`, which is not a file; {advice}")
        if self.environment == "local" and self.image:
            raise ConfigurationError("`environment` and `image` both bring a Python", "leave one out")
        for what in ("extras", "groups", "refresh_environment"):
            if getattr(self, what) and not self.builds_environment:
                raise ConfigurationError(f"`{what}` needs an environment from a lock file", 'add environment="auto"')

    @functools.cached_property
    def environment_source(self) -> str | Path | None:
        """`"auto"`, `"local"`, or the absolute path of the file from which the environment is built."""
        if self.environment is None or self.environment == "none":
            return None
        return str(self.environment) if self.environment in ("auto", "local") else Path(self.environment).absolute()

    @functools.cached_property
    def builds_environment(self) -> bool:
        """Whether the cluster builds the environment of a call."""
        return self.environment_source not in (None, "local")

    @functools.cached_property
    def members(self) -> dict[str, Any]:
        """The members of a task."""
        return dict(self.request())

    @functools.cached_property
    def key(self) -> str:
        """Equal for equal options."""
        environment = [self.environment_source, list(self.extras), list(self.groups), self.refresh_environment]
        uploaded = [environment, self.archives(), self.files, self.project, list(self.outputs)]
        return json.dumps([self.members, *uploaded, self.keep_links, self.rehash], default=str)

    @functools.cached_property
    def files(self) -> dict[str, Path]:
        """The inputs, by their places in the working directory."""
        if hasattr(self.inputs, "items"):
            return {place: Path(source).absolute() for place, source in self.inputs.items()}
        return {Path(os.path.abspath(one)).name: Path(one).absolute() for one in self.inputs}  # noqa: PTH100

    @functools.cached_property
    def has_files(self) -> bool:
        """Whether a call gets local files, or keeps some."""
        return bool(self.project or self.files or self.outputs or self.image or self.trees)

    @property
    def needs_own_task(self) -> bool:
        """Whether a call needs what the cluster does only for a whole task."""
        return bool(self.retries or self.outputs or self.cache or self.reproducible)

    @property
    def caches_if_safe(self) -> bool:
        """Whether a call uses the cache only while Grey knows all that its result depends on."""
        return self.cache in (True, "strict")

    def archives(self) -> dict[str, Path]:
        """The archives to upload, by the paths at which the call sees them."""
        image = {"/": Path(self.image)} if self.image else {}
        return image | {place: Path(source) for place, source in self.trees.items()}

    @property
    def is_isolated(self) -> bool:
        """Whether the call sees only a part of the worker's files, as tasks at the level `full` do."""
        is_asked = self.sandbox == "full" or self.network in ("none", "internet")
        return is_asked or bool(self.mounts or self.image or self.trees)

    def request(self) -> TaskRequest:
        """The members of a task."""
        task: dict[str, Any] = {}
        for name, member in MEMBERS.items():
            value, kind = getattr(self, name), TASK_MEMBERS[member]
            if kind in (list, dict):
                if value:
                    task[member] = SHORT_FORMS.get(name, kind)(value)
            # An option with a default, such as `output_limit`, cannot be unset.
            elif value is not None or getattr(Options, name) is not None:
                unit = member.removeprefix(name)
                task[member] = UNITS[unit](name, value) if unit else value
        if self.cache:
            task["cache"] = CACHE_POLICIES.get(self.cache)
        if task.get("timeout_ms", 1) < 1:
            raise ConfigurationError(f"`timeout` is {self.timeout!r}; write at least 1 ms, or leave it out")
        if given := {name: value for name, value in self._constraints().items() if value}:
            task["constraints"] = given
        return cast("TaskRequest", task)

    def _constraints(self) -> dict[str, Any]:
        if hasattr(self.any_labels, "__next__") or not all(hasattr(labels, "items") for labels in self.any_labels):
            raise ConfigurationError('`any_labels` needs a list of dictionaries: [{"zone": "a"}, {"zone": "b"}]')
        return {
            "labels": dict(self.labels),
            "sandbox": self.sandbox,
            "tier": self.tier,
            "partition": self.partition,
            "workers": list(self.workers),
            "avoid_workers": list(self.avoid_workers),
            "any_labels": [dict(labels) for labels in self.any_labels],
            "whole_worker": self.whole_worker,
        }


def size_bytes(what: str, value: float | str) -> int:
    """Read a size."""
    if isinstance(value, str):
        return scaled(what, value, SIZES, '"512MiB" or "2GiB"')
    return int(value)


def time_ms(what: str, value: float | str | timedelta) -> int:
    """Read a time. A number counts seconds."""
    if isinstance(value, timedelta):
        return round(1000 * value.total_seconds())
    if not isinstance(value, str):
        if not math.isfinite(value):
            raise ConfigurationError(f'`{what}` is {value}; write a time such as "7d"')
        return round(1000 * value)
    parts = re.findall(r"[0-9.]+\s*[a-z]+\s*", value)
    if not parts or "".join(parts) != value.lstrip():
        parts = [value]
    return sum(scaled(what, part, TIMES, '"30s" or "1h30m"') for part in parts)


def millicores(value: float | str) -> int:
    """Read an amount of CPU: cores, or thousandths such as `500m`."""
    if isinstance(value, str) and (found := re.fullmatch(r"([0-9]+)(?:\.0+)?\s*m", value.strip())):
        return int(found[1])
    try:
        return int(1000 * Decimal(str(value)))
    except (ArithmeticError, ValueError):
        raise ConfigurationError(f'`cpu` is `{value}`; write cores such as 2 or 0.5, or thousandths: "500m"') from None


def thousandths(what: str, value: float | str) -> int:
    """Read a number that may have a fraction."""
    try:
        whole, rest = divmod(1000 * Decimal(str(value)), 1)
        amount = int(whole)
    except (ArithmeticError, ValueError):
        raise ConfigurationError(f"`{what}` is `{value}`; write a number such as 2 or 0.25") from None
    if rest and not amount:
        raise ConfigurationError(f"`{what}` is `{value}`, which would mean none; write a number such as 2 or 0.25")
    return amount


def scaled(what: str, text: str, units: Mapping[str, int], examples: str) -> int:
    """Read a number with a unit."""
    found = re.fullmatch(r"([0-9]+(?:\.[0-9]+)?)\s*([A-Za-z]+)", text.strip())
    if not found or found[2] not in units:
        raise ConfigurationError(f"`{what}` is `{text}`; write a number and a unit, such as {examples}")
    return int(Decimal(found[1]) * units[found[2]])


# The readers of members by the unit that ends their name.
UNITS: dict[str, Callable[[str, Any], int]] = {
    "_bytes": size_bytes,
    "_ms": time_ms,
    "_millicores": lambda _, value: millicores(value),
    "_milli": thousandths,
}
# Options that are written in a shorter form than their member.
SHORT_FORMS: dict[str, Callable[[Any], object]] = {
    "env": lambda env: {name: str(value) for name, value in env.items()},
    "mounts": lambda mounts: [{"name": one} if isinstance(one, str) else one for one in mounts],
    "retries": lambda retries: {"failure": retries},
}
CACHE_POLICIES = {False: "off", True: "on", "always": "always", "strict": "on"}
# `TaskBuilder` sets their members, which also name uploaded content and the files of the executor.
UPLOADED = ("image", "trees", "inputs", "outputs", "project")
# The member of each option that has one of its own.
MEMBERS = {
    option.name: option.name + unit
    for option in fields(Options)
    for unit in ("", *UNITS)
    if option.name + unit in TASK_MEMBERS and option.name not in (*UPLOADED, "cache")
}


def whole_number(name: str, value: Any) -> int:
    """The value of an argument that counts something. NumPy's integers are no `int`."""
    if not hasattr(value, "__index__"):
        raise TypeError(f"`{name}` is {value!r}; write a whole number")
    return int(value)
