"""The backend that runs the node in Linux namespaces. It needs neither a registry nor a container engine."""

import json
import os
import platform
import sys
import tempfile
from pathlib import Path

from . import cgroups, containment, daemons, images, node, policies, tools
from .state import Cluster
from .system import HOME, Failure, call, publish, require, wait_for

CONDA = (
    f"kubernetes-server={tools.KUBERNETES}",
    f"kubernetes-node={tools.KUBERNETES}",
    "coredns=1.8.4",
    "etcd=3.4.16",
    "runc=1.4.1",
)
# Debian's mirrors keep only the latest revision of a version.
DEBIAN = ("containerd=1.6.20*", "containernetworking-plugins=1.1.1*", "catatonit=0.1.7*")
BASE = (
    *("base-files", "base-passwd", "bash", "coreutils", "dash", "diffutils", "findutils", "grep", "gzip"),
    *("hostname", "libc-bin", "mawk", "mount", "perl-base", "sed", "tar", "usr-is-merged", "util-linux"),
)


def install() -> Path:
    advice = "use TEST_CLUSTER_BACKEND=kind, which needs Docker"
    if not (cgroups.ROOT / "memory/memory.limit_in_bytes").exists():
        raise Failure(f"the backend `namespaces` needs cgroups v1, which this machine does not have: {advice}")
    if platform.freedesktop_os_release().get("VERSION_CODENAME") != "bookworm":
        raise Failure(f"the backend `namespaces` needs the packages of Debian 12: {advice}")

    def fill(directory: Path) -> None:
        tools.from_debian(directory / "debian", DEBIAN)
        tools.debian_base(directory / "base.tar", BASE)
        tools.from_conda(directory, CONDA)

    return tools.provide([*CONDA, *DEBIAN, *BASE], fill)


def groups(cluster: Cluster) -> list[Path]:
    file = cluster / "cgroups"
    return [Path(line) for line in file.read_text().splitlines()] if file.exists() else []


def start(cluster: Cluster, memory: str) -> None:
    require("nft", "openssl")
    for path in (cluster.directory, cluster.tools, HOME, Path(sys.executable)):
        if any(path.is_relative_to(hidden) for hidden in node.PRIVATE_DIRECTORIES):
            raise Failure(f"the node cannot see {path}: move it out of {', '.join(node.PRIVATE_DIRECTORIES)}")
    containment.remember_settings(cluster)
    # The list comes first, so that `down` finds everything whenever this process is killed.
    publish(cluster / "cgroups", "\n".join(map(str, cgroups.plan(cluster.setting("name")))))
    cgroups.create(groups(cluster), memory)
    cluster.launch("node", *cluster.own_command("_unshare"))
    # It keeps the way back to the machine's network, for a `check` inside `run`.
    cluster.attach("machine", "sleep", "infinity")
    wait_for("the node's daemons", (cluster / "started").exists, cluster.ensure_alive)
    pause = {"/pause": cluster.tools / "debian/usr/bin/catatonit"}
    system = [
        images.Image([daemons.PAUSE_IMAGE], pause, {"Entrypoint": ["/pause", "-P"], "User": "65535:65535"}),
        images.Image(["test-cluster/coredns:local"], {"/coredns": cluster.tools / "conda/bin/coredns"}),
    ]
    with tempfile.TemporaryDirectory(dir=cluster.directory) as scratch:
        load(cluster, images.write_archive(Path(scratch), cluster.tools / "base.tar", system))
    cluster.kubectl("create", "--filename", HOME / "manifests/system.yaml")


def unshare(cluster: Cluster) -> None:
    """Joins the cgroups first, because a cgroup namespace has its root where its creator is."""
    for group in groups(cluster):
        (group / "cgroup.procs").write_text(str(os.getpid()))
    kinds = ["--cgroup", "--ipc", "--mount", "--net", "--pid", "--uts"]
    os.execvp("unshare", ["unshare", *kinds, "--mount-proc", "--kill-child", *cluster.own_command("_node")])


def load(cluster: Cluster, archive: Path) -> None:
    ctr = ("nsenter", f"--target={cluster.pid('node')}", "--mount", "--pid", cluster.tools / "debian/usr/bin/ctr")
    call(*ctr, "--namespace=k8s.io", "images", "import", archive)


def check(cluster: Cluster) -> str:
    call(*cluster.enter("machine"), *cluster.own_command("_settings"))
    refusals: list[str] = []

    def current() -> bool:
        collections = [json.loads(cluster.kubectl("get", "--raw", path))["items"] for path in policies.COLLECTIONS]
        script, refusals[:] = policies.translate(*collections)
        return script == (cluster / "policies.nft").read_text()

    wait_for(f"the rules of the policies (see {cluster / 'logs/policies.log'})", current, cluster.ensure_alive)
    call(*cluster.enter(), "nft", f"list table {policies.TABLE}")
    if refusals:
        raise Failure("\n".join(refusals))
    return "The machine's settings are unchanged, and all network policies are in force."


def stop(cluster: Cluster) -> None:
    cgroups.remove(groups(cluster))
