"""Writes the generated files of the Python and Go clients, from the description of the HTTP API of a `grey` binary.

GREY_BIN names the binary, by default target/debug/grey. The Python files need `ruff`, which `.ci/python` installs.
"""

from __future__ import annotations

import argparse
import http.client
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import async_client
import go_types
import operations
import python_types
import task_options

if TYPE_CHECKING:
    from collections.abc import Callable

CLIENTS = Path(__file__).resolve().parents[1]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", CLIENTS.parent / "target"))
TIMEOUT_SECONDS = 60
# In this order, because `aio.py` follows from `operations.py`.
FILES: dict[str, Callable[[dict[str, Any]], str]] = {
    "python/src/grey/types.py": python_types.module,
    "python/src/grey/task_options.py": lambda _: task_options.module(),
    "python/src/grey/operations.py": operations.module,
    "python/src/grey/aio.py": lambda _: async_client.module(),
    "go/types_request.go": go_types.requests,
    "go/types_status.go": go_types.statuses,
}


def description() -> dict[str, Any]:
    """The OpenAPI description, from a cluster that exists for this request."""
    binary = Path(os.environ.get("GREY_BIN", TARGET / "debug/grey"))
    if not binary.is_file():
        sys.exit(f"{binary} is missing: build it with cargo, or name another one by GREY_BIN")
    environment = {name: value for name, value in os.environ.items() if not name.startswith("GREY_")}
    with tempfile.TemporaryDirectory() as directory:
        command = [str(binary), "--data-dir", directory, "dev", "--listen", "127.0.0.1:0", "-o", "jsonl"]
        log = Path(directory, "stderr")
        with (
            log.open("wb") as errors,
            subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors, env=environment) as node,  # noqa: S603
        ):
            try:
                if not (line := node.stdout and node.stdout.readline()):
                    sys.exit(f"{binary} did not start a cluster:\n{log.read_text(errors='replace')}")
                ready = json.loads(line)
                connection = http.client.HTTPConnection(urlsplit(ready["address"]).netloc, timeout=TIMEOUT_SECONDS)
                connection.request("GET", "/openapi.json", headers={"Authorization": f"Bearer {ready['token']}"})
                document: dict[str, Any] = json.load(connection.getresponse())
                connection.close()
                return document
            finally:
                node.terminate()


def formatted(path: Path, text: str) -> str:
    """The text of a Python file as the linter wants it."""
    places = [Path(sys.executable).parent, TARGET / "tools/python/bin", *os.get_exec_path()]
    ruff = shutil.which("ruff", path=os.pathsep.join(map(str, places)))
    if not ruff:
        sys.exit("`ruff` is missing: run .ci/python once, or install it with pip")
    for step in (["format"], ["check", "--fix-only"], ["format"]):
        command = [ruff, *step, "--quiet", "--stdin-filename", str(path), "-"]
        text = subprocess.check_output(command, input=text, encoding="utf-8")  # noqa: S603
    return text


def main() -> None:
    """Write the files that have changed, or name them."""
    parser = argparse.ArgumentParser(prog="clients/generate", description=__doc__)
    parser.add_argument("client", nargs="?", choices=["python", "go"], help="only the files of this client")
    parser.add_argument("--check", action="store_true", help="write nothing, and fail if a file would change")
    arguments = parser.parse_args()
    document, stale = description(), []
    for name, generate in FILES.items():
        if arguments.client not in (None, name.partition("/")[0]):
            continue
        path, text = CLIENTS / name, generate(document)
        if path.suffix == ".py":
            text = formatted(path, text)
        if not path.exists() or path.read_text(encoding="utf-8") != text:
            stale.append(f"clients/{name}")
            if not arguments.check:
                path.write_text(text, encoding="utf-8")
    if stale and arguments.check:
        sys.exit(f"{', '.join(stale)}: out of date; run `python3 clients/generate`")


if __name__ == "__main__":
    main()
