"""Grey on the hosts of a lab, set up by the commands of docs/operate/lab.md."""

import json
import re
import subprocess

from hosts import FIRST_JOB, HERE, INSIDE, USERS, Hosts, Site, wait_until

MANUAL = HERE.parents[2] / "docs"

# Gives a host a /dev of its own, with further device nodes.
OWN_DEVICES = """
mkdir /tmp/dev; mount -t tmpfs -o mode=755 none /tmp/dev; cd /dev
cp -a null zero full random urandom tty ptmx fd stdin stdout stderr /tmp/dev
for below in pts shm; do mkdir /tmp/dev/$below; mount --bind $below /tmp/dev/$below; done
mount --move /tmp/dev /dev; rmdir /tmp/dev
for node; do mknod -m 666 $node c 1 5; done
"""


def grey(hosts: Hosts, *words: str) -> str:
    return hosts.run("root", "grey", *words).strip()


def recipe(heading: str) -> str:
    """The first block of commands below a heading."""
    section = (MANUAL / "operate/lab.md").read_text().split(f"\n## {heading}\n")[1]
    return section.split("```bash\n")[1].split("```")[0]


def equip(hosts: Hosts, site: Site) -> None:
    """Lets the nodes seem to have the CPUs, the memory and the GPUs of the site."""
    library = hosts.directory / "cpus.so"
    subprocess.run(["cc", "-shared", "-fPIC", f"-DCPUS={site.cpus}", "-o", library, HERE / "cpus.c"], check=True)
    hosts.write("meminfo", "".join(f"{key}: {site.memory_mib * 1024} kB\n" for key in ["MemTotal", "MemAvailable"]))
    for node in site.nodes:
        hosts.run("root", "mount", "--bind", "meminfo", "/proc/meminfo", host=node)
    nodes = [f"/dev/nvidia{number}" for number in range(site.gpus)]
    devices = [{"name": path[11:], "containerEdits": {"deviceNodes": [{"path": path}]}} for path in nodes]
    hosts.write("cdi.json", json.dumps({"kind": "nvidia.com/gpu", "devices": devices}))
    hosts.run(
        "root", "sh", "-ec", f"mkdir -p /etc/cdi; cp cdi.json /etc/cdi; echo {INSIDE}/cpus.so >/etc/ld.so.preload"
    )
    for host in ["login", *site.nodes]:
        hosts.run("root", "sh", "-ec", OWN_DEVICES, "-", *nodes, host=host)


def start(hosts: Hosts, site: Site) -> None:
    equip(hosts, site)
    hosts.start_sshd(site)
    hosts.run("root", "bash", "-ec", recipe("Start the cluster").replace("n1 n2 n3 n4", " ".join(site.nodes)))
    grey(hosts, "tenant", "create", "setup")
    hosts.write("ids.toml", f"version = 1\n[[task]]\ncommand = ['true']\ncount = {FIRST_JOB - 1}\ngpu = 99\n")
    grey(hosts, "submit", "--tenant=setup", "ids.toml")
    grey(hosts, "job", "cancel", "j1")
    hosts.run("root", "bash", "-ec", recipe("Set the rules") + recipe("Add people"))
    describe_nodes(hosts, site)
    create_accounts(hosts, site)
    wait_until(
        "all nodes are idle",
        lambda: hosts.attempt("ada", "sinfo", "-ho", "%t %D").stdout == f"idle {len(site.nodes)}\n",
    )
    set_partitions(hosts, site)


def describe_nodes(hosts: Hosts, site: Site) -> None:
    for node in (node for node in site.nodes if site.devices or site.features_of(node)):
        keys = [f'labels."{feature}" = "true"' for feature in site.features_of(node)]
        keys += [f'devices."{kind}" = {count}' for kind, count in site.devices.items()]
        hosts.write("node.toml", "\n".join(["[worker]", *keys]))
        grey(hosts, "cluster", "up", "--config", "node.toml", node)


def set_partitions(hosts: Hosts, site: Site) -> None:
    for at, (name, partition) in enumerate(site.partitions.items()):
        flags = [f"--workers={','.join(partition['nodes'])}" if "nodes" in partition else "--all"]
        flags += [f"--max-timeout={partition['minutes']}m"] if "minutes" in partition else []
        # If Grey refuses the name, only the cases with that partition fail.
        hosts.attempt("root", "grey", "partition", "set", name, *flags, *([] if at else ["--default"]))


def create_accounts(hosts: Hosts, site: Site) -> None:
    tokens = [json.loads(line) for line in grey(hosts, "token", "list", "-o", "jsonl").splitlines()]
    for at, account in enumerate(site.accounts):
        tenant = account if re.fullmatch("[a-z]+", account) else f"project-{at}"
        grey(hosts, "tenant", "create", tenant)
        if tenant != account:
            # If Grey refuses the name, only the cases with that account fail.
            hosts.attempt("root", "grey", "tenant", "aliases", tenant, account)
        for token in (token for token in tokens if token["name"] in USERS):
            grey(hosts, "tenant", "members", tenant, f"--token={token['id']}")
