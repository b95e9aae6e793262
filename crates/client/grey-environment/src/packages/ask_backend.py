"""Asks the build backend of the current directory for its own requirements, or for the package's metadata."""

import email
import functools
import importlib
import os
import sys
import tempfile
import zipfile
from pathlib import Path
from typing import Any

# Other fields change with the README, which must not rebuild the packages.
FIELDS = ("Name", "Version", "Requires-Python", "Provides-Extra", "Requires-Dist")


def metadata_of(backend: Any) -> bytes:
    directory = tempfile.mkdtemp()
    if hasattr(backend, "prepare_metadata_for_build_wheel"):
        return Path(directory, backend.prepare_metadata_for_build_wheel(directory), "METADATA").read_bytes()
    with zipfile.ZipFile(Path(directory, backend.build_wheel(directory))) as wheel:
        return wheel.read(min((name for name in wheel.namelist() if name.endswith(".dist-info/METADATA")), key=len))


def main(question: str, answer: str, backend_name: str, *backend_path: str) -> None:
    sys.path[:0] = map(os.path.abspath, backend_path)
    os.environ["PATH"] = os.path.dirname(sys.executable) + os.pathsep + os.environ["PATH"]
    module, _, attributes = backend_name.partition(":")
    backend = functools.reduce(getattr, filter(None, attributes.split(".")), importlib.import_module(module))
    if question == "requirements":
        lines: list[str] = getattr(backend, "get_requires_for_build_wheel", list)()
    else:
        message = email.message_from_string(metadata_of(backend).decode())
        lines = ["Metadata-Version: 2.1"]
        lines += [f"{field}: {value}" for field in FIELDS for value in message.get_all(field, [])]
    Path(answer).write_text("".join(" ".join(line.split()) + "\n" for line in lines), encoding="utf-8")


main(*sys.argv[1:])
