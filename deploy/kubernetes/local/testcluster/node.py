"""The first process of the node's namespaces. When it exits, the kernel kills all others and drops the mounts."""

import os
import socket
import subprocess
from pathlib import Path

from . import cgroups, daemons
from .api import Api
from .state import NODE_ADDRESS, SERVICE_RANGE, Cluster
from .system import Failure, call, wait_for

PRIVATE_DIRECTORIES = ("/run", "/var/lib", "/var/log")
# The kubelet either sets these or refuses to start. It gets files that have the values, and the kernel keeps its own.
KUBELET_SYSCTLS = {
    "kernel/keys/root_maxbytes": 25_000_000,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
}


def cover(path: str, text: str) -> None:
    substitute = Path("/run") / path.replace("/", "_")
    substitute.write_text(f"{text}\n")
    call("mount", "--bind", substitute, path)


def prepare_mounts(cluster: Cluster) -> None:
    call("mount", "--no-mtab", "--types=tmpfs", "--options=mode=755", "run", "/run")
    cgroups.mount_own()
    (cluster / "data").mkdir()
    call("mount", "--bind", cluster / "data", "/var/lib")
    call("mount", "--bind", cluster / "logs", "/var/log")
    cover("/etc/hosts", "127.0.0.1 localhost node")
    # Only the sysctls of the network are the node's own.
    for group in Path("/proc/sys").iterdir():
        if group.name != "net":
            call("mount", "--bind", "--read-only", group, group)
    for name, value in KUBELET_SYSCTLS.items():
        cover(f"/proc/sys/{name}", str(value))
    # The kubelet needs this. `unshare` has already cut the propagation to the machine.
    call("mount", "--make-rshared", "/")


def prepare_network() -> None:
    socket.sethostname("node")
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    steps = [
        "link set lo up",
        # A bridge without ports leads nowhere, and more kernels have it than `dummy`.
        "link add node0 up type bridge",
        f"address add {NODE_ADDRESS}/32 dev node0",
        # A local program needs a route before kube-proxy's rules see its packets.
        f"route add {SERVICE_RANGE} dev node0",
    ]
    call("ip", "-batch", "-", stdin="\n".join(steps))


def supervise(cluster: Cluster) -> None:
    """Exits when a daemon does: no test may pass on a node that has, for example, stopped enforcing policies."""
    if os.getpid() != 1:
        raise Failure("only `cluster up` can start the node")
    os.umask(0o022)
    prepare_mounts(cluster)
    prepare_network()
    daemons.configure(cluster)
    env = {"PATH": f"{cluster.tools}/conda/bin:{cluster.tools}/debian/usr/bin:{os.environ['PATH']}"}
    running: dict[str, subprocess.Popen[bytes]] = {}

    def start(commands: dict[str, list[str]]) -> None:
        for name, command in commands.items():
            with (cluster / f"logs/{name}.log").open("w") as log:
                running[name] = subprocess.Popen(command, stdout=log, stderr=log, env=env, cwd=cluster.directory)

    def ensure_running() -> None:
        for name, process in running.items():
            if process.poll() is not None:
                raise Failure(cluster.last_words(name))

    start(daemons.SERVERS)
    api = Api(cluster)
    wait_for("the API server", lambda: api.send("GET", "/api/v1/namespaces/default/services")["items"], ensure_running)
    wait_for("containerd", Path("/run/containerd/containerd.sock").exists, ensure_running)
    start(daemons.clients(cluster))
    (cluster / "started").touch()
    while True:
        # This also reaps the orphans of containerd.
        os.wait()
        ensure_running()
