"""A local cluster for the tests, with its own data directory."""

from __future__ import annotations

import atexit
import contextlib
import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

import grey
from grey import sidecar
from grey.binary import find_binary

VARIABLES = ("GREY_ADDR", "GREY_TOKEN", "GREY_CA", "GREY_CONTEXT", "GREY_DATA", "GREY_TENANT", "GREY_TASK_CONTEXT")
SWITCHES = ("GREY_KEEP_LINKS", "GREY_REHASH")


@pytest.fixture(scope="session", autouse=True)
def home(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The directory of the tests' cluster and contexts, which no variable of the caller changes."""
    directory = tmp_path_factory.mktemp("home")
    os.environ["GREY_MACHINE_CONTEXT"] = ""
    for variable in (*VARIABLES, *SWITCHES):
        os.environ.pop(variable, None)
    # The calls of a local cluster have the home of their program.
    os.environ["HOME"] = str(directory)
    os.environ["XDG_DATA_HOME"] = str(directory / "data")
    os.environ["XDG_CONFIG_HOME"] = str(directory / "config")
    os.environ["XDG_CACHE_HOME"] = str(directory / "cache")
    # Options in the parameters of tests have started it with the caller's directories.
    sidecar.current.end()
    sidecar.current.sidecar = sidecar.current.directory = None
    # Some tests keep calls waiting by a label that the worker lacks.
    os.environ["GREY_QUEUE_UNPLACEABLE"] = "1"
    # Tests share files with their tasks, and must pass without root or user namespaces.
    os.environ["GREY_TRUSTED_SUBMITTERS"] = "1"
    # A call gets the project around the current directory, and its files come back there.
    os.chdir(tmp_path_factory.mktemp("current"))
    yield directory
    run("down")


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty project, which is the current directory."""
    (directory := tmp_path / "project").mkdir()
    (directory / "grey-project.toml").write_text('version = 2\n[defaults]\nproject = "."\n')
    monkeypatch.chdir(directory)
    return directory


def run(*arguments: str, **options: object) -> subprocess.CompletedProcess[str]:
    """Run the command line."""
    command = [str(find_binary()), *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False, **options)


def run_like_a_call(*arguments: str, ignored: str = "leave", **options: object) -> subprocess.CompletedProcess[str]:
    """Run a task as declared work, because a call of Python does not stand in for a shell either."""
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "grey-project.toml").write_text("version = 2\nlike_shell = false\n")
        return run("run", "--ignored", ignored, *arguments, cwd=directory, **options)


def require(capability: str, subject: str) -> None:
    """Skip a test on a machine that lacks something. In CI, that fails unless `.ci/excused` names it."""
    script = Path(__file__).parents[3] / ".ci/require"
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    status = subprocess.run([script, capability, subject], env=os.environ | {"PATH": path}, check=False).returncode
    assert status in (0, 77)
    if status:
        pytest.skip(f"this machine lacks {capability}")


def reserved_port() -> int:
    """A port for a node. Its socket stays open and never listens, so the system gives the port to nobody else."""
    holder = socket.socket()
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    atexit.register(holder.close)
    return int(holder.getsockname()[1])


@contextlib.contextmanager
def founded(directory: Path) -> Iterator[dict[str, str]]:
    """A cluster of a server and a worker. Yields the variables of its operator."""
    address = f"127.0.0.1:{reserved_port()}"
    server = ["--data-dir", str(directory / "server"), "--name", "server", "--listen", address, "--advertise", address]
    assert (created := run("cluster", "init", *server)).returncode == 0, created.stderr
    token = (directory / "server/operator.token").read_text().strip()
    variables = os.environ | {"GREY_ADDR": f"https://{address}", "GREY_CA": f"{directory}/server/ca.pem"}
    variables["GREY_TOKEN"] = token
    nodes = [subprocess.Popen([find_binary(), "server", *server])]
    try:
        while (joining := run("cluster", "token", "--role", "worker", env=variables)).returncode:
            assert nodes[0].poll() is None
        (directory / "token").write_text(joining.stdout)
        worker = ["--data-dir", directory / "worker", "--join", address, "--join-token-file", directory / "token"]
        nodes.append(subprocess.Popen([find_binary(), "worker", *worker]))
        assert run("run", "--", "true", env=variables).returncode == 0
        yield variables
    finally:
        for node in reversed(nodes):
            node.terminate()
            node.wait()


@pytest.fixture(scope="session")
def client() -> Iterator[grey.Client]:
    with grey.Client() as client:
        yield client


@pytest.fixture(scope="session")
def executor(client: grey.Client) -> Iterator[grey.Executor]:
    with grey.Executor(client) as executor:
        yield executor
