"""Grey on the hosts of a lab: a server on the login host, workers that run as root, and mapped users."""

import json
import re
import subprocess

from hosts import FIRST_JOB, HERE, INSIDE, USERS, Hosts, Site, wait_until

SERVER = "login:7654"
DATA = f"{INSIDE}/hosts/login/grey"
OPERATOR = f"""#!/bin/sh
GREY_ADDR=https://{SERVER} GREY_CA={DATA}/ca.pem GREY_TOKEN=$(cat {DATA}/operator.token) exec grey "$@"
"""


def operator(hosts: Hosts, *words: str) -> str:
    return hosts.run("root", "operator", *words).strip()


def start(hosts: Hosts, site: Site) -> None:
    hosts.write("bin/operator", OPERATOR, 0o700)
    flags = ["--data-dir", DATA, "--name", "login", "--listen", "0.0.0.0:7654", "--advertise", SERVER]
    hosts.run("root", "grey", "cluster", "init", *flags)
    hosts.daemon("login", "grey", "server", *flags)
    # A worker offers no more than its machine has, so the machine must seem larger.
    library = hosts.directory / "cpus.so"
    subprocess.run(["cc", "-shared", "-fPIC", f"-DCPUS={site.cpus}", "-o", library, HERE / "cpus.c"], check=True)
    hosts.write("meminfo", "".join(f"{key}: {site.memory_mib * 1024} kB\n" for key in ["MemTotal", "MemAvailable"]))
    wait_until("the server answers", lambda: hosts.attempt("root", "operator", "tenant", "list").returncode == 0)
    operator(hosts, "tenant", "create", "setup")
    hosts.write("ids.toml", f"version = 1\n[[task]]\ncommand = ['true']\ncount = {FIRST_JOB - 1}\n")
    operator(hosts, "submit", "--tenant=setup", "ids.toml")
    operator(hosts, "job", "cancel", "j1")
    for node in site.nodes:
        start_worker(hosts, site, node)
    admit_users(hosts, site)
    wait_until(
        "all nodes are idle",
        lambda: hosts.attempt("ada", "sinfo", "-ho", "%t %D").stdout == f"idle {len(site.nodes)}\n",
    )
    set_partitions(hosts, site)


def start_worker(hosts: Hosts, site: Site, node: str) -> None:
    subprocess.run(hosts.command("root", node, "mount", "--bind", "meminfo", "/proc/meminfo"), check=True)
    token = operator(hosts, "cluster", "token", "-q", "--role", "worker")
    # A worker names its cgroup after this path, and all labs share the cgroups.
    data = f"{INSIDE}/hosts/{node}/grey-{hosts.directory.stat().st_ino}"
    words = ["env", f"LD_PRELOAD={INSIDE}/cpus.so", "TOKIO_WORKER_THREADS=2", f"GREY_JOIN_TOKEN={token}"]
    words += ["grey", "worker", "--data-dir", data, "--join", SERVER, "--device=auto"]
    words += [f"--device={kind}={count}" for kind, count in site.devices.items()]
    hosts.daemon(node, *words, *(f"--label={feature}=true" for feature in site.features_of(node)))


def set_partitions(hosts: Hosts, site: Site) -> None:
    for at, (name, partition) in enumerate(site.partitions.items()):
        flags = [f"--workers={','.join(partition['nodes'])}" if "nodes" in partition else "--all"]
        flags += [f"--max-timeout={partition['minutes']}m"] if "minutes" in partition else []
        # If Grey refuses the name, only the cases with that partition fail.
        hosts.attempt("root", "operator", "partition", "set", name, *flags, *([] if at else ["--default"]))


def admit_users(hosts: Hosts, site: Site) -> None:
    hosts.run("root", "grey", "slurm", "install", "/usr/local/bin")
    hosts.run("root", "grey", "context", "add", "lab", f"https://{SERVER}", f"--ca={DATA}/ca.pem", "--machine")
    operator(hosts, "tenant", "create", "lab")
    members = []
    for user, uid in USERS.items():
        token = json.loads(operator(hosts, "token", "create", user, "--role=submitter", "--tenant=lab", "--json"))
        members.append(f"--token={token['id']}")
        operator(hosts, "user", "map", user, members[-1], f"--uid={uid}")
        hosts.run(user, "sh", "-c", 'echo "$0" | grey context token', token["token"])
    for at, account in enumerate(site.accounts):
        tenant = account if re.fullmatch("[a-z]+", account) else f"project-{at}"
        operator(hosts, "tenant", "create", tenant)
        if tenant != account:
            # If Grey refuses the name, only the cases with that account fail.
            hosts.attempt("root", "operator", "tenant", "aliases", tenant, account)
        for member in members:
            operator(hosts, "tenant", "members", tenant, member)
