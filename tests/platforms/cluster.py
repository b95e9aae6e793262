"""A server and a worker on the loopback interface, and a user whose `grey` may be a program of another system."""

import contextlib
import os
import re
import shlex
import socket
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
START_TIMEOUT_S = 120
COMMAND_TIMEOUT_S = 900


class User:
    """Types commands into a shell, in a directory that is also the home."""

    def __init__(self, home: Path) -> None:
        self.home = home
        (home / "bin").mkdir(parents=True)
        self.variables = {"HOME": str(home), "PATH": f"{home}/bin:/usr/bin:/bin", "LANG": "C.UTF-8"}

    def install(self, name: str, command: Sequence[object]) -> None:
        program = self.home / "bin" / name
        program.write_text(f'#!/bin/sh\nexec {shlex.join(map(str, command))} "$@"\n')
        program.chmod(0o755)

    def says(self, script: str, *expected: str, status: int = 0) -> str:
        """Returns both streams of a script, which must have the expected texts."""
        ran = subprocess.run(
            ["sh", "-ec", script],
            cwd=self.home,
            env=self.variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=COMMAND_TIMEOUT_S,
            check=False,
        )
        text = ran.stdout.decode(errors="replace").replace("\r\n", "\n")
        assert ran.returncode == status, f"{script[-500:]}\nexited with {ran.returncode}:\n{text}"
        for part in expected:
            assert part in text, f"{script[-500:]}\ndid not print {part!r}:\n{text}"
        return text

    def connect(self, address: str, server: Path) -> None:
        self.says(f"cp {server}/ca.pem {server}/operator.token .")
        self.says(f"grey context add lab https://{address} --ca ca.pem --token-file operator.token --use")

    def awaits(self, script: str) -> None:
        deadline = time.monotonic() + START_TIMEOUT_S
        while "ready" not in self.says(f"if ({script}) >/dev/null 2>&1; then echo ready; fi"):
            assert time.monotonic() < deadline, f"`{script}` never succeeded"
            time.sleep(0.5)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


@contextlib.contextmanager
def cluster(operator: User, server: Sequence[object], worker: Sequence[object]) -> Iterator[tuple[str, Path]]:
    """Yields the address of the server, and its directory."""
    address = f"127.0.0.1:{free_port()}"
    directory = operator.home / "server"
    node = ["--data-dir", directory, "--name", "server", "--listen", address, "--advertise", address]
    with contextlib.ExitStack() as running:

        def start(name: str, *command: object) -> None:
            log = running.enter_context((operator.home / f"{name}.log").open("wb"))
            process = subprocess.Popen(list(map(str, command)), stdout=log, stderr=log, env=operator.variables)
            running.callback(process.wait)
            running.callback(process.terminate)

        operator.says(shlex.join(map(str, [*server, "cluster", "init", *node])))
        start("server", *server, "server", *node)
        operator.awaits(f"test -e {directory}/operator.token")
        operator.variables |= {
            "GREY_ADDR": f"https://{address}",
            "GREY_CA": str(directory / "ca.pem"),
            "GREY_TOKEN": (directory / "operator.token").read_text().strip(),
        }
        operator.awaits("grey cluster token --role worker > worker.token")
        joining = ["--join", address, "--join-token-file", operator.home / "worker.token"]
        start("worker", *worker, "worker", "--data-dir", operator.home / "worker", "--name", "worker", *joining)
        operator.awaits("grey run true")
        yield address, directory


def blocks(page: str, kind: str) -> list[str]:
    return re.findall(rf"^```{kind}\n(.*?)^```", (ROOT / "docs" / page).read_text(), re.DOTALL | re.MULTILINE)


def tutorial(user: User) -> None:
    """Types the tutorial, but for the line that chooses a local cluster."""
    script = "".join(block for block in blocks("start/tutorial.md", "sh") if "GREY_DATA" not in block)
    expected = ["3 of 4 task(s) were cache hits", "tue 25%", "The study is verified", "The study is contradicted"]
    user.says(f"mkdir tutorial; cd tutorial\n{script}", *expected)


def native(path: str) -> list[object]:
    return [os.path.realpath(path)]
