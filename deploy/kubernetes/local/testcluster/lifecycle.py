"""Starting, checking and removing a cluster, whichever backend runs its node."""

import json
import secrets
import shutil
from pathlib import Path
from typing import Protocol

from . import containment, kind, namespaces, outside
from .state import Cluster
from .system import HOME, Failure, require, wait_for


class Backend(Protocol):
    def install(self) -> Path:
        """Returns a directory with the clients in `bin`, and the workers' base image in `base.tar`."""

    def start(self, cluster: Cluster, memory: str) -> None:
        """Records the process `node`, and writes a `kubeconfig` that works in its network."""

    def load(self, cluster: Cluster, archive: Path) -> None:
        """Imports images."""

    def check(self, cluster: Cluster) -> str:
        """Fails, or says what it has checked."""

    def stop(self, cluster: Cluster) -> None:
        """Undoes `start`, however far that came."""


BACKENDS: dict[str, Backend] = {"namespaces": namespaces, "kind": kind}


def backend_of(cluster: Cluster) -> Backend:
    return BACKENDS[cluster.setting("backend")]


def up(cluster: Cluster, backend: str, memory: str) -> None:
    require("ip", "nsenter", "unshare")
    tools = BACKENDS[backend].install()
    cluster.directory.mkdir(parents=True, exist_ok=True)
    if cluster.marker.exists():
        raise Failure(f"{cluster.directory} already has a cluster: run `cluster down` first")
    if any(cluster.directory.iterdir()):
        raise Failure(f"{cluster.directory} has other files, which `down` would remove: name an empty directory")
    cluster.directory.chmod(0o700)
    with cluster.marker.open("x") as marker:
        json.dump({"backend": backend, "tools": str(tools), "name": f"test-cluster-{secrets.token_hex(4)}"}, marker)
    try:
        for name in ("config", "logs", "processes"):
            (cluster / name).mkdir()
        BACKENDS[backend].start(cluster, memory)
        outside.create(cluster)
        make_ready(cluster)
    except BaseException:
        down(cluster)
        raise


def make_ready(cluster: Cluster) -> None:
    cluster.kubectl("create", "--filename", HOME / "manifests/capacity.yaml")

    def await_state(subject: str, *condition: str) -> None:
        wait_for(subject, lambda: cluster.kubectl("wait", "--timeout=10s", *condition), cluster.ensure_alive)

    await_state("DNS", "--namespace=kube-system", "deployment/coredns", "--for=condition=Available")
    await_state("the default service account", "serviceaccount/default", "--for=create")
    node = cluster.kubectl("get", "nodes", "--output=name").strip()
    cluster.kubectl("label", node, "grey-edge=true")
    # The capacity rises with the next write of the status, for which the kubelet may take 5 minutes.
    touch = ("patch", node, "--subresource=status", "--patch={}", "--output=jsonpath={.status.allocatable.memory}")
    wait_for("the node's capacity", lambda: cluster.kubectl(*touch) == "1Ti", cluster.ensure_alive)


def check(cluster: Cluster) -> None:
    cluster.ensure_alive()
    containment.check_routes(cluster)
    print("The cluster runs, and has no route out.", backend_of(cluster).check(cluster))


def down(cluster: Cluster) -> None:
    if not cluster.marker.exists():
        return
    if (cluster / "processes").exists():
        backend_of(cluster).stop(cluster)
    for path in set(cluster.directory.iterdir()) - {cluster.marker}:
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
    cluster.marker.unlink()
    cluster.directory.rmdir()
