"""The environments that the cluster builds for the calls of an executor."""

from __future__ import annotations

import dataclasses
import math
import sys
import threading
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

from grey.builds import Build, arguments_of, build
from grey.errors import ConfigurationError
from grey.files.stamps import Stamp, stamp_of
from grey.shipping.blobs import UPLOAD_SECONDS

if TYPE_CHECKING:
    from grey.client import Client
    from grey.options import Options


@dataclasses.dataclass(eq=False)
class Environment:
    """The environment of some calls, and the state of the files from which it was built."""

    directory: Path
    arguments: list[str]
    built: Build
    built_at: float
    stamp: Stamp
    project: object


def stamp_of_source(built: Build) -> Stamp:
    """The present stamp of a lock file."""
    try:
        return stamp_of(Path(built.source).stat()) if built.source else ()
    except OSError:
        return ()


def check_version(built: Build) -> None:
    """Refuse an environment that cannot run the bytecode of this program."""
    own = "{}.{}".format(*sys.version_info)
    if built.python and not f"{built.python}.".startswith(f"{own}."):
        text = f"this program runs Python {own}, and the environment of {built.source} has Python {built.python}"
        advice = f"start the program with `uv run` or `pixi run`, or write {own} into `.python-version`"
        raise ConfigurationError(f"{text}; calls need the same minor version", advice)


class Environments:
    """Asks the command line again only after the lock file or the project has changed. Several threads may use it."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._lock = threading.Lock()
        self._latest: dict[object, Environment] = {}
        self._refreshed: set[object] = set()
        self._forgotten_at = -math.inf

    def take(self, options: Options, project: object) -> Environment:
        """The environment as it is now. `project` stands for the project's content, which may have compiled parts."""
        directory, arguments = Path.cwd(), arguments_of(options)
        key = directory, *arguments
        with self._lock:
            known, refresh = self._latest.get(key), options.refresh_environment and key not in self._refreshed
            if not known or refresh or (known.project, known.stamp) != (project, stamp_of_source(known.built)):
                built = self._build(directory, arguments, refresh=refresh)
                known = Environment(directory, arguments, built, time.monotonic(), stamp_of_source(built), project)
                self._latest[key] = known
                self._refreshed.update([key] if refresh else [])
            return known

    def members(self, one: Environment) -> dict[str, Any]:
        """The members of a task with this environment, which is built again if the cluster may have lost it."""
        if one.built_at <= max(self._forgotten_at, time.monotonic() - UPLOAD_SECONDS):
            if one not in list(self._latest.values()) or one.stamp != stamp_of_source(one.built):
                # A build would have the files of later calls. The cluster refuses the task if it lacks a layer.
                return one.built.members
            one.built, one.built_at = self._build(one.directory, one.arguments, refresh=False), time.monotonic()
        return one.built.members

    def forget(self) -> None:
        """Assume that the cluster has lost all environments."""
        self._forgotten_at = time.monotonic()

    def _build(self, directory: Path, arguments: list[str], *, refresh: bool) -> Build:
        cluster = dataclasses.replace(self._client.transport.cluster, tenant=self._client.tenant)
        built = build(cluster, arguments, refresh=refresh, directory=directory)
        check_version(built)
        return built
