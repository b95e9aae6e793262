"""Finds the `grey` binary, and starts it as the client of this program."""

from __future__ import annotations

import os
import shutil
import subprocess
import sysconfig
from pathlib import Path
from typing import Any

from .errors import ConfigurationError

# The binary refuses any other than its own. `grey-sidecar` has the other end.
PROTOCOL = "1"
REINSTALL = "install the package again, with the binary of the same version; GREY_BIN names another one"


def find_binary() -> Path:
    """The binary that GREY_BIN names, or else the one of the package's wheel, or else the one in PATH."""
    if named := os.environ.get("GREY_BIN"):
        return Path(named).absolute()
    # `pip install --target` puts it beside the package.
    directories = [Path(__file__).parents[1] / "bin", sysconfig.get_path("scripts")]
    directories += [sysconfig.get_path("scripts", sysconfig.get_preferred_scheme("user")), *os.get_exec_path()]
    if found := shutil.which("grey", path=os.pathsep.join(map(str, directories))):
        return Path(found).absolute()
    raise ConfigurationError("the package needs the `grey` binary, and cannot find it", REINSTALL)


def start(*arguments: str, **options: Any) -> subprocess.Popen[bytes]:
    """Start `grey @client`. In a session of its own, it leaves Ctrl-C to the program."""
    command = [str(find_binary()), "@client", PROTOCOL, *arguments]
    try:
        return subprocess.Popen(  # noqa: S603 - the command is ours
            command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, start_new_session=True, **options
        )
    except OSError as error:
        raise ConfigurationError(f"cannot run {command[0]}: {error}", REINSTALL) from error


def misfit(process: subprocess.Popen[bytes]) -> ConfigurationError:
    """The error for a process that has ended without a word."""
    binary, status = find_binary(), process.wait()
    if status < 0:
        return ConfigurationError(f"{binary} was killed by signal {-status}")
    ran = subprocess.run([binary, "--version"], capture_output=True, text=True, check=False)  # noqa: S603
    version = ran.stdout.strip() or f"a program that exits with {status}"
    return ConfigurationError(f"{binary} is {version}, which does not fit this package", REINSTALL)
