"""The directory of one cluster, and the processes that it records."""

import json
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .system import HOME, Argument, Failure, call, publish, wait_for

Object = dict[str, Any]

API_URL = "https://127.0.0.1:6443"
NODE_ADDRESS = "10.243.0.1"
POD_RANGE = "10.244.0.0/16"
SERVICE_RANGE = "10.96.0.0/16"


def identity(pid: int) -> str | None:
    """Names a live process in a way that no later process with its id matches."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return None
    boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    return None if fields[0] == "Z" else f"{pid} {fields[19]} {boot}"


@dataclass(frozen=True)
class Cluster:
    directory: Path

    def __truediv__(self, name: str) -> Path:
        return self.directory / name

    @property
    def marker(self) -> Path:
        """The first file of `up` and the last of `down`, which removes no directory without it."""
        return self / "test-cluster.json"

    def setting(self, key: str) -> str:
        if not self.marker.exists():
            raise Failure(f"{self.directory} has no cluster: run `cluster up`, or set TEST_CLUSTER_DIR")
        return str(json.loads(self.marker.read_text())[key])

    @property
    def tools(self) -> Path:
        return Path(self.setting("tools"))

    def own_command(self, verb: str) -> list[str]:
        return [sys.executable, str(HOME / "cluster"), "--dir", str(self.directory), verb]

    def record(self, name: str, pid: int) -> None:
        publish(self / f"processes/{name}", identity(pid) or str(pid))

    def pid(self, name: str) -> int:
        file = self / f"processes/{name}"
        if not file.exists():
            raise Failure(f"no cluster is up in {self.directory}: run `cluster up`, or set TEST_CLUSTER_DIR")
        recorded = file.read_text()
        pid = int(recorded.split()[0])
        if identity(pid) != recorded:
            raise Failure(f"{self.last_words(name)}\nRun `cluster down` and `cluster up`.")
        return pid

    def last_words(self, name: str) -> str:
        log = self / f"logs/{name}.log"
        lines = log.read_text(errors="replace").splitlines()[-12:] if log.exists() else []
        # The name comes last, because the node's log quotes this text and is cut in turn.
        return "\n".join([*(f"  {line}" for line in lines), f"the process `{name}` has exited"]).lstrip()

    def ensure_alive(self) -> None:
        # The others exit with the node, and only its log says why.
        self.pid("node")
        for file in (self / "processes").glob("[!.]*"):
            self.pid(file.name)

    def enter(self, name: str = "node") -> list[str]:
        """The prefix that runs a command in the network of a recorded process."""
        return ["nsenter", f"--net=/proc/{self.pid(name)}/ns/net"]

    def launch(self, name: str, *command: Argument) -> None:
        """Starts a program that forks into a PID namespace, and records its child."""
        with (self / f"logs/{name}.log").open("w") as log:
            parent = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd="/", start_new_session=True
            )

        def running() -> None:
            if parent.poll() is not None:
                raise Failure(self.last_words(name))

        children = Path(f"/proc/{parent.pid}/task/{parent.pid}/children")
        self.record(name, int(wait_for(f"the start of `{name}`", children.read_text, running)))

    def attach(self, name: str, *command: Argument) -> None:
        """Starts a program of the machine in the node's PID namespace, so that it cannot outlive the node."""
        self.launch(name, "nsenter", f"--pid=/proc/{self.pid('node')}/ns/pid", *command)

    def kubectl(self, *arguments: Argument, stdin: str = "") -> str:
        files = (f"--kubeconfig={self / 'kubeconfig'}", f"--cache-dir={self / 'cache'}")
        return call(*self.enter(), self.tools / "bin/kubectl", *files, *arguments, stdin=stdin)
