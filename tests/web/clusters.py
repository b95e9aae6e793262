"""Clusters of real processes for the tests of the web page."""

import atexit
import json
import os
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

GREY = os.environ["GREY_BIN"]

LOGINS = """
[oidc.campus]
issuer = "{issuer}"
client_id = "grey"
web_url = "{web_url}"

[[oidc.campus.rule]]
claims = {{ groups = "astronomers" }}
role = "submitter"
tenant = "astro"
"""


@dataclass
class Cluster:
    """A cluster, as the command line reaches it."""

    folder: Path
    variables: dict[str, str] = field(default_factory=dict)

    def environment(self, **more: str) -> dict[str, str]:
        """Variables of a command, without those of the caller's clusters."""
        kept = {k: v for k, v in os.environ.items() if not k.startswith("GREY_")}
        home = {"XDG_CONFIG_HOME": str(self.folder / "config")}
        # Tests must pass without root or user namespaces.
        trust = {"GREY_TRUSTED_SUBMITTERS": "1"}
        return {**kept, **home, **trust, **self.variables, **more}

    def grey(self, *arguments: str, stdin: str = "", **more: str) -> str:
        """Run a command of `grey`, and return its standard output."""
        done = subprocess.run(
            [GREY, *arguments],
            input=stdin,
            env=self.environment(**more),
            # Within a checkout, `grey run` would send the whole of it.
            cwd=self.folder,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert done.returncode == 0, (arguments, done.stderr)
        return done.stdout

    def document(self, *arguments: str, **more: str) -> Any:
        """Run a command of `grey`, and return its result."""
        return json.loads(self.grey(*arguments, "--json", **more))

    def submit(self, job: dict[str, Any], **more: str) -> str:
        """Submit a task file, and return the job."""
        path = self.folder / "job.json"
        path.write_text(json.dumps({"version": 1, **job}))
        job_id = self.document("submit", str(path), **more)["job"]
        assert isinstance(job_id, str)
        return job_id

    def start(self, *arguments: str, **more: str) -> dict[str, str]:
        """Start a command with `grey run`, and return the ids of its job and its task."""
        created = self.grey("run", "--detach", "--json", *arguments, **more)
        return dict(json.loads(created))

    def finish(self, job: str) -> None:
        """Wait until a job has finished, with any result."""
        until(lambda: self.document("job", "status", job)["ended"])

    def link(self, *arguments: str, **more: str) -> str:
        """Return the link that `grey ui` prints."""
        link = self.document("ui", "--no-browser", *arguments, **more)["link"]
        assert isinstance(link, str)
        return link


@contextmanager
def local(folder: Path, **settings: str) -> Iterator[Cluster]:
    """Run a local cluster, which the first command starts in the background."""
    variables = {"GREY_DATA": str(folder / "data"), "GREY_QUEUE_UNPLACEABLE": "1"}
    cluster = Cluster(folder, variables | settings)
    try:
        cluster.grey("run", "--quiet", "--", "true")
        yield cluster
    finally:
        cluster.grey("down")


def reserved_port(host: str = "127.0.0.1") -> int:
    """A port for a node. Its socket stays open and never listens, so the system gives the port to nobody else."""
    holder = socket.socket()
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind((host, 0))
    atexit.register(holder.close)
    return int(holder.getsockname()[1])


@contextmanager
def founded(folder: Path, issuer: str) -> Iterator[Cluster]:
    """Run a server and a worker as processes of their own. People log in at `issuer`."""
    cluster = Cluster(folder)
    server, worker = str(folder / "s1"), str(folder / "w1")
    place = f"127.0.0.1:{reserved_port()}"
    at = ["--data-dir", server, "--name", "s1", "--listen", place]
    cluster.grey("cluster", "init", *at, "--advertise", place)
    cluster.variables = {
        "GREY_ADDR": f"https://{place}",
        "GREY_CA": f"{server}/ca.pem",
        "GREY_TOKEN": Path(server, "operator.token").read_text().strip(),
    }
    config = folder / "grey.toml"
    config.write_text(LOGINS.format(issuer=issuer, web_url=f"https://{place}"))
    processes: list[subprocess.Popen[bytes]] = []

    def start(*arguments: str) -> None:
        with (folder / f"{arguments[0]}.log").open("wb") as log:
            processes.append(
                subprocess.Popen(
                    [GREY, *arguments],
                    env=Cluster(folder).environment(),
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                )
            )

    try:
        start("server", *at, "--advertise", place, "--config", str(config))
        until(lambda: cluster.document("cluster", "status")["leader"])
        token = folder / "worker.token"
        token.write_text(cluster.grey("cluster", "token", "--role", "worker"))
        join = ["--join", place, "--join-token-file", str(token)]
        start("worker", "--data-dir", worker, "--name", "w1", *join)
        until(lambda: cluster.document("cluster", "status")["workers"])
        yield cluster
    finally:
        for process in reversed(processes):
            process.terminate()
        for process in processes:
            process.wait(30)


def until(is_so: Any, seconds: float = 60) -> None:
    """Wait until a condition holds."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            if is_so():
                return
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        assert time.monotonic() < deadline, "it took too long"
        time.sleep(0.1)
