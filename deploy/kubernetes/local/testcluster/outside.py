"""A client's view from outside Kubernetes: a network that reaches only a TCP proxy, which reaches only Services."""

import json
import os
from collections.abc import Sequence

from .state import SERVICE_RANGE, Cluster
from .system import Failure, call, require, wait_for

PROXY = "192.0.2.1"
CLIENT = "192.0.2.2"
GATEWAY = "192.0.2.254"


def new_network(cluster: Cluster, name: str) -> None:
    cluster.attach(name, "unshare", "--net", "sleep", "infinity")
    # Until `unshare` has done its work, the process is still in the machine's network.
    link, own = f"/proc/{cluster.pid(name)}/ns/net", os.readlink("/proc/self/ns/net")
    wait_for(f"the network `{name}`", lambda: os.readlink(link) != own, cluster.ensure_alive)
    call(*cluster.enter(name), "ip", "link", "set", "lo", "up")
    # A new network inherits this setting from the machine.
    call(*cluster.enter(name), "tee", "/proc/sys/net/ipv4/ip_forward", stdin="0")


def create(cluster: Cluster) -> None:
    def ip(network: str, *steps: str) -> None:
        call(*cluster.enter(network), "ip", "-batch", "-", stdin="\n".join(steps))

    new_network(cluster, "proxy")
    new_network(cluster, "outside")
    for name, address in (("node", GATEWAY), ("outside", CLIENT)):
        ip("proxy", f"link add to-{name} type veth peer name to-proxy netns {cluster.pid(name)}")
        ip("proxy", f"address add {PROXY} peer {address} dev to-{name}", f"link set to-{name} up")
        ip(name, f"address add {address} peer {PROXY} dev to-proxy", "link set to-proxy up")
    ip("proxy", f"route add {SERVICE_RANGE} via {GATEWAY}")
    (cluster / "config/hosts").write_text("127.0.0.1 localhost\n")


def expose(cluster: Cluster, target: str, listen_port: int | None, names: Sequence[str]) -> str:
    """HAProxy connects to the cluster IP, and kube-proxy chooses a ready endpoint for each connection."""
    require("haproxy", "ss")
    namespace, service, port = target.replace(":", "/").split("/")
    spec = json.loads(cluster.kubectl("get", "service", service, "--namespace", namespace, "--output=json"))["spec"]
    if spec.get("clusterIP", "None") == "None":
        raise Failure(f"{namespace}/{service} has no cluster IP, which a load balancer needs: name a Service with one")
    ports = [str(entry["port"]) for entry in spec["ports"] if entry["protocol"] == "TCP"]
    if port not in ports:
        raise Failure(f"{namespace}/{service} has no TCP port {port}; it has: {', '.join(ports)}")
    address, process = f"{PROXY}:{listen_port or port}", f"haproxy-{listen_port or port}"
    lines = [
        "global",
        "  maxconn 400",
        "  nbthread 1",
        "listen service",
        f"  bind {address}",
        "  mode tcp",
        "  log stderr format raw daemon",
        "  option tcplog",
        "  timeout connect 5s",
        "  timeout client 10m",
        "  timeout server 10m",
        f"  server {namespace}.{service} {spec['clusterIP']}:{port}",
    ]
    file, config = cluster / f"config/{process}.cfg", "\n".join([*lines, ""])
    if not (cluster / f"processes/{process}").exists():
        file.write_text(config)
        cluster.attach(process, *cluster.enter("proxy"), "haproxy", "-db", "-f", file)
    elif file.read_text() != config:
        raise Failure(f"{address} already leads to another Service: choose a different --port")
    listeners = (*cluster.enter("proxy"), "ss", "--no-header", "--listening", "--tcp", "src", address)
    wait_for("HAProxy", lambda: call(*listeners), cluster.ensure_alive)
    with (cluster / "config/hosts").open("a") as hosts:
        hosts.writelines(f"{PROXY} {name}\n" for name in names)
    return address


def prefix(cluster: Cluster) -> list[str]:
    script = 'mount --no-mtab --bind "$0" /etc/hosts && exec "$@"'
    return [*cluster.enter("outside"), "unshare", "--mount", "sh", "-c", script, str(cluster / "config/hosts")]
