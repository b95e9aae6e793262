"""Adds the binary `grey` to the wheel if the variable GREY_BINARY names it, or is `build`."""

from __future__ import annotations

import json
import os
import platform
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class GreyBinaryHook(BuildHookInterface):  # type: ignore[type-arg]
    """A build hook of hatchling."""

    PLUGIN_NAME = "custom"

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Make a platform wheel, whose scripts include the binary."""
        named = os.environ.get("GREY_BINARY")
        if not named or version == "editable":
            return
        repository = Path(self.root).parent.parent
        # pip builds in the package's directory, and the shell's variable still has the one of the user.
        places = [Path(os.environ.get("PWD", repository), named), repository / named]
        binary = built(repository) if named == "build" else next(filter(Path.is_file, places), places[0])
        if not binary.is_file():
            raise FileNotFoundError(f"GREY_BINARY names {binary}, which is no file")
        build_data["pure_python"] = False
        build_data["tag"] = f"py3-none-{platform_tag(binary)}"
        build_data["shared_scripts"] = {str(binary): "grey"}


def built(repository: Path) -> Path:
    """Build the binary from the repository's source."""
    cargo = shutil.which("cargo")
    if not cargo or not (repository / "Cargo.toml").is_file():
        lacking = "a clone or a git URL of Grey" if cargo else "Rust's `cargo`, which https://rustup.rs installs"
        raise FileNotFoundError(f"GREY_BINARY=build needs {lacking}")
    command = [cargo, "build", "--release", "--locked", "--package", "grey", "--message-format=json-render-diagnostics"]
    ran = subprocess.run(command, cwd=repository, stdout=subprocess.PIPE, check=True)  # noqa: S603
    return Path(next(filter(None, (json.loads(line).get("executable") for line in reversed(ran.stdout.splitlines())))))


def platform_tag(binary: Path) -> str:
    """The oldest system on which the binary runs, by the versions of glibc that it names (PEP 600)."""
    versions = re.findall(rb"\0GLIBC_2\.([0-9]+)(?=\0)", binary.read_bytes())
    minor = max(map(int, versions), default=17)
    return f"manylinux_2_{minor}_{platform.machine()}"
