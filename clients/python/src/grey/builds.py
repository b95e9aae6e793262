"""Builds environments with `grey environment build`, so that the rules for lock files exist only once."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from collections import deque
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from .errors import ConfigurationError, GreyError
from .local import find_binary

if TYPE_CHECKING:
    from collections.abc import Sequence

    from .cluster import Cluster
    from .options import Options

SELECTING_VARIABLES = ("GREY_ADDR", "GREY_TOKEN", "GREY_CA", "GREY_CONTEXT", "GREY_DATA", "GREY_TENANT")
# The options that decide which workers the environment has to suit. Each has a flag of its name.
PLACEMENT = ("architecture", "gpu", "gpu_model", "image", "network", "partition", "sandbox", "tier")
ERROR_LINES = 40


class Build(NamedTuple):
    """An environment in the cluster."""

    members: dict[str, Any]
    """The members of a task that name it."""
    python: str | None
    source: str | None


def arguments_of(options: Options) -> list[str]:
    """The arguments of the command for the environment of these options."""
    flags = [(name.replace("_", "-"), value) for name in PLACEMENT if (value := getattr(options, name))]
    flags += [("constraint", f"{key}={value}") for key, value in options.labels.items()]
    flags += [("any-labels", ",".join(f"{key}={value}" for key, value in one.items())) for one in options.any_labels]
    flags += [("workers", name) for name in options.workers]
    flags += [("avoid-workers", name) for name in options.avoid_workers]
    flags += [*(("extra", name) for name in options.extras), *(("group", name) for name in options.groups)]
    flags += [("project", options.project)] if options.project else []
    return [str(options.environment_source), *(f"--{name}={value}" for name, value in flags)]


def variables_of(cluster: Cluster, scratch: Path) -> dict[str, str]:
    """The variables with which the command line selects this cluster. Other users could read a token in a flag."""
    own = {"GREY_TENANT": cluster.tenant, "GREY_TOKEN": cluster.token}
    if cluster.directory:
        own["GREY_DATA"] = str(cluster.directory)
    else:
        own["GREY_ADDR"] = ",".join(map(str, cluster.addresses))
    if cluster.ca:
        (scratch / "ca.pem").write_text(cluster.ca, encoding="utf-8")
        own["GREY_CA"] = str(scratch / "ca.pem")
    others = {name: value for name, value in os.environ.items() if name not in SELECTING_VARIABLES}
    return others | {name: value for name, value in own.items() if value}


def readable(line: str) -> str:
    """A line of the command's stderr as text. Its own error is JSON."""
    try:
        error = json.loads(line)["error"]
        return f"{GreyError(error['message'], error.get('hint'))}\n"
    except (ValueError, LookupError, TypeError):
        return line


def build(cluster: Cluster, arguments: Sequence[str], *, refresh: bool, directory: Path | None = None) -> Build:
    """Build an environment, unless the cluster has it. Its progress goes to `sys.stderr`, which a notebook shows."""
    try:
        binary = find_binary().absolute()
    except ConfigurationError:
        text = "building an environment needs the `grey` command, and this package is only a client"
        raise ConfigurationError(text, "put `grey` into PATH, or set GREY_BIN to its path") from None
    command = [str(binary), "--json", "environment", "build", "--no-defaults", *arguments]
    command += ["--refresh-environment"] if refresh else []
    errors: deque[str] = deque(maxlen=ERROR_LINES)
    with tempfile.TemporaryDirectory() as scratch, tempfile.TemporaryFile() as output:
        try:
            process = subprocess.Popen(  # noqa: S603 - the command is ours
                command,
                cwd=directory,
                env=variables_of(cluster, Path(scratch)),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.PIPE,
                errors="replace",
            )
        except OSError as error:
            raise ConfigurationError(f"cannot run {binary} to build the environment: {error}") from error
        with process:
            try:
                for line in process.stderr or ():
                    errors.append(readable(line))
                    sys.stderr.write(errors[-1])
            except BaseException:
                process.terminate()
                raise
        if process.returncode:
            raise GreyError(f"cannot build the environment `{arguments[0]}`:\n{''.join(errors).rstrip()}")
        output.seek(0)
        answer = json.load(output)
    members = {name: answer[name] for name in ("environment_layers", "architecture") if answer.get(name)}
    return Build(members, answer.get("python"), answer.get("source"))
