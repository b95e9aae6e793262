"""Finds the `grey` binary, and starts the local cluster with it."""

from __future__ import annotations

import os
import shutil
import subprocess
import sysconfig
from pathlib import Path

from .errors import ConfigurationError, GreyError

# The command line itself waits up to 60 s for the cluster.
START_TIMEOUT = 90.0


def find_binary() -> Path:
    """The binary of the platform wheel; else the one on PATH, or beside Python; `GREY_BIN` overrides both."""
    if named := os.environ.get("GREY_BIN"):
        return Path(named)
    schemes = [None, f"{os.name}_user"]
    for scheme in schemes:
        directory = sysconfig.get_path("scripts", scheme) if scheme else sysconfig.get_path("scripts")
        binary = Path(directory, "grey")
        if binary.is_file():
            return binary
    if found := shutil.which("grey"):
        return Path(found)
    raise ConfigurationError(
        "this package is only a client: set GREY_ADDR and GREY_TOKEN for a cluster, or get the binary for a local one "
        "by installing it again with GREY_BINARY=build"
    ) from None


def start(directory: Path) -> None:
    """Start the local cluster of a data directory. If it runs already, nothing happens."""
    binary = find_binary()
    command = [str(binary), "--data-dir", str(directory), "--json", "cluster", "status"]
    try:
        # With its own process group, a Ctrl-C at this terminal does not interrupt the start.
        ran = subprocess.run(  # noqa: S603 - the command is ours
            command, capture_output=True, text=True, timeout=START_TIMEOUT, check=False, start_new_session=True
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise GreyError(f"the local cluster cannot start: {error}") from error
    if ran.returncode != 0:
        raise GreyError(f"the local cluster cannot start: {ran.stderr.strip()}")


def objection_to_backup(backup: Path) -> str | None:
    """The reason why a backup is not known to be complete."""
    try:
        command = [str(find_binary()), "cluster", "snapshot", "--check", "--", str(backup)]
        ran = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603 - the command is ours
    except (ConfigurationError, OSError):
        return "only the `grey` binary can check it; install that, or give each backup a new name"
    return None if ran.returncode == 0 else ran.stderr.strip() or "its check has failed"
