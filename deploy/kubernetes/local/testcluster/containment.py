"""Checks that a cluster leaves the machine alone. They read the kernel's tables, and send no packet."""

import contextlib
import json
import re
import stat
from pathlib import Path

from .state import Cluster
from .system import Failure, call

# The kernel changes these by itself, or they come and go with the interfaces of other programs.
VOLATILE = re.compile(
    r"/(ns_last_pid|perf_event_max_sample_rate|tainted|stat_refresh|tcp_fastopen_key)$|/(conf|neigh)/(?!all/|default/)"
)


def settings(cluster: Cluster) -> dict[str, str]:
    mounts = Path("/proc/self/mountinfo").read_text().splitlines()
    found = {
        "the firewall": call("nft", "--stateless", "list", "ruleset"),
        "the routes": call("ip", "-4", "route"),
        "the mounts": "\n".join(line for line in mounts if f"{cluster.directory}/" in line),
    }
    for file in [*Path("/proc/sys").rglob("*"), *Path("/sys/module/nf_conntrack/parameters").glob("*")]:
        # Some can only be written.
        with contextlib.suppress(OSError):
            if file.stat().st_mode & stat.S_IWUSR and not VOLATILE.search(str(file)):
                found[str(file)] = file.read_text(errors="replace").strip()
    return found


def remember_settings(cluster: Cluster) -> None:
    (cluster / "machine.json").write_text(json.dumps(settings(cluster)))


def compare_settings(cluster: Cluster) -> None:
    before, now = json.loads((cluster / "machine.json").read_text()), settings(cluster)
    if changes := [f"{key}: {old!r} became {now.get(key)!r}" for key, old in before.items() if now.get(key) != old]:
        raise Failure("\n  ".join(["settings of the machine have changed since `cluster up`:", *changes]))


def check_routes(cluster: Cluster) -> None:
    for network in ("node", "proxy", "outside"):
        for family in ("-4", "-6"):
            for route in json.loads(call(*cluster.enter(network), "ip", "-json", family, "route")):
                # The proxy's gateway is the node.
                if route["dst"] == "default" or ("gateway" in route and network != "proxy"):
                    raise Failure(f"the network `{network}` has a route out: {route['dst']} on {route.get('dev')}")
