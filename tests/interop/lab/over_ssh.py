#!/usr/bin/env python3
"""Tries `grey cluster up` with Debian's sshd on the hosts of a lab: `over_ssh.py GREY DIRECTORY SCENARIO`."""

import json
import platform
import re
import shutil
import subprocess
import sys
from pathlib import Path

import grey_cluster
from hosts import HERE, Hosts, Site, wait_until

# Runs until the file `finish` exists, and counts its starts.
LONG_TASK = "cd /home/shared; echo run >>runs; until [ -e finish ]; do sleep 0.2; done"
# Needs a private file and a key, leaves copies of both in temporary directories, and then waits for some seconds.
STUDY = """
import csv, json, os, sys, time
rows = list(csv.DictReader(open("patients.csv")))
for path in ["/tmp/copy", "/dev/shm/copy"]:
    open(path, "w").write(json.dumps([rows, os.environ["KEY"]]))
json.dump(rows, open("report.json", "w"))
print("written")
time.sleep(sum(map(int, sys.argv[1:])))
"""


class Person:
    def __init__(self, hosts: Hosts, name: str) -> None:
        self.hosts = hosts
        self.name = name

    def says(self, script: str, *parts: str, status: int = 0, host: str = "login") -> str:
        """Runs a script, whose streams must have all parts. Returns its standard output."""
        ran = self.hosts.attempt(self.name, "bash", "-ec", script, host=host)
        said = ran.stdout + ran.stderr
        assert ran.returncode == status and all(part in said for part in parts), (script, ran.returncode, said)
        return ran.stdout

    def changes(self, arguments: str = "", *parts: str, status: int = 0) -> dict[str, str]:
        nodes = json.loads(self.says(f"grey cluster up --json {arguments}", *parts, status=status))["nodes"]
        return {node["name"]: node["change"] for node in nodes if node["change"] != "unchanged"}

    def awaits(self, script: str) -> None:
        wait_until(script, lambda: self.hosts.attempt(self.name, "bash", "-ec", script).returncode == 0)

    def nodes(self) -> list[str]:
        return sorted(node["name"] for node in json.loads(self.says("grey node list --json")))


def life(user: Person, node_user: str) -> None:
    """From the first command to the last."""
    assert len(user.changes("--servers 3 n1 n2 n3", "will not survive a reboot")) == 6
    if user.name != "root":
        assert user.changes("--root-workers n3", "need root", status=1) == {}
    assert user.changes("n4") == {"n4": "started"}
    assert user.says("ps -o user= -p $(pgrep -d, -f 'grey (server|worker) --config')").split() == [node_user] * 7
    key = user.says("cat ~/.config/grey/clusters/cluster/root.key").strip()
    found = Person(user.hosts, "root").says(f"grep -rlsI {key} hosts home .config || true")
    assert found.endswith(".config/grey/clusters/cluster/root.key\n") and found.count("\n") == 1, found

    blocks = re.findall(r"```sh\n(.*?)```", (grey_cluster.MANUAL / "start/tutorial.md").read_text(), re.DOTALL)
    tutorial = "".join(block for block in blocks if "GREY_DATA" not in block)
    user.says(f"mkdir tutorial; cd tutorial\n{tutorial}", "The study is verified", "The study is contradicted")

    user.says(f"grey run --detach sh -c '{LONG_TASK}'")
    user.awaits("test -e /home/shared/runs")
    user.says("cp $(command -v grey) newer; echo >>newer")
    assert list(user.changes("--binary newer").values()) == ["restarted"] * 7
    user.says("grey cluster down", "still have 1 task", status=1)
    user.says("touch /home/shared/finish; grey job wait; test $(wc -l </home/shared/runs) = 1")

    user.says("grey cluster down n4; grey cluster down; ! pgrep -f 'grey (server|worker) --config'")
    assert len(user.changes("--binary newer")) == 6
    user.says("grey job list", "errors")
    assert user.changes("--binary newer n4") == {"n4": "started"}
    user.says("grey cluster down --delete-data; ! pgrep -f 'grey (server|worker) --config'")
    left = Person(user.hosts, "root").says("find . -name node.key -o -name root.key").split()
    assert len(left) == 1 and "/.config/grey/removed-clusters/cluster-" in left[0], left
    assert user.says("cat ~/.config/grey/removed-clusters/*/root.key").strip() == key


def as_root(hosts: Hosts) -> None:
    life(Person(hosts, "root"), "grey")


def as_user(hosts: Hosts) -> None:
    life(Person(hosts, "ada"), "ada")


def manual(heading: str) -> str:
    """The first block of commands below a heading of the page on backups."""
    section = (grey_cluster.MANUAL / "operate/backups.md").read_text().split(f"\n## {heading}\n")[1]
    return section.split("```bash\n")[1].split("```")[0]


def has_its_work(user: Person, nodes: list[str]) -> None:
    """The restored cluster has these nodes, and the token, the log and the secret of its tenant."""
    assert user.nodes() == nodes
    user.says("export GREY_TOKEN=$(cat token); grey task logs t1 | tail -1 | grep -x 50000")
    for worker in (node for node in nodes if not node.endswith("-server")):
        user.says(f"GREY_TOKEN=$(cat token) grey run --workers {worker} --secret KEY sh -c 'test $KEY = hush'")


def disasters(user: Person, top: str) -> None:
    """The only server loses its log and its disk, and then its host dies. `top` has the directories of the hosts."""
    root = Person(user.hosts, "root")
    user.changes("n1 n2")
    user.says("grey tenant create lab; grey token create bob --role submitter --tenant lab >token")
    user.says("printf hush | grey secret set -t lab KEY; GREY_TOKEN=$(cat token) grey run seq 50000 >/dev/null")
    user.says("grey cluster snapshot monday.snapshot")
    user.says("grey cluster up --restore monday.snapshot n2", "still runs", status=1)

    def advice(*parts: str) -> None:
        said = user.says("grey cluster up 2>&1", "--restore BACKUP HOST", *parts, status=1)
        assert "--delete-data" not in said, said

    root.says(f"kill -9 $(cat {top}/n1/server.pid); rm {top}/n1/server/log.redb", host="n1")
    advice("log.redb is missing")
    root.says(f"kill -9 $(cat {top}/n1/worker.pid); rm -r {top}/n1", host="n1")
    advice("n1 has no data in")
    user.says("head -c 2000 monday.snapshot >cut; grey cluster up --restore cut n1", "cut short", status=1)
    user.says(manual("Restore").replace("gpu2", "n1"))
    has_its_work(user, ["n1", "n1-server", "n2"])
    assert root.says(f"cd {top}/n1; find . -name operator.token -o -name root.key -o -name received", host="n1") == ""

    # The next backup is automatic and incremental, and one of its files is damaged.
    user.says("mkdir -m 777 /home/shared/backups; grey run seq 60000 >/dev/null")
    user.says("""printf '[backup]\nto = "/home/shared/backups"\nincremental = true' >backups.toml""")
    user.changes("--config backups.toml")
    user.awaits("ls /home/shared/backups/*.snapshot")
    user.says("echo >>$(ls /home/shared/backups/*-files/*/$(seq 60000 | sha256sum | cut -c-64))")
    user.says("cp -r /home/shared/backups copy")
    root.says("ip link set eth0 down", host="n1")
    user.changes("--restore copy/*.snapshot n3", "n1 no longer belongs", "1 file(s) in the backup are damaged")
    has_its_work(user, ["n2", "n3", "n3-server"])

    # The old host comes back, with a server that still runs.
    root.says("ip link set eth0 up", host="n1")
    user.changes("n1", "n1: the data of its earlier server is now in")
    root.says(f"! pgrep -f '[n]1/server.toml'; test -e {top}/n1/server.removed-*/log.redb", host="n1")
    assert user.nodes() == ["n1", "n2", "n3", "n3-server"]

    # A removed cluster comes back with the keys that were moved aside, from a backup on the host.
    user.says("grey cluster down --delete-data; cp -r .config/grey/removed-clusters/* safe")
    user.says("grey cluster up --restore monday.snapshot n2", "--root-key", status=2)
    root.says(f"cp ~{user.name}/monday.snapshot /tmp; chown {user.name} /tmp/monday.snapshot", host="n2")
    user.changes("--restore /tmp/monday.snapshot --root-key safe/root.key --servers 3 n2 n3 n4")
    has_its_work(user, ["n2", "n2-server", "n3", "n3-server", "n4", "n4-server"])

    # A server that the cluster has removed joins anew.
    user.says("grey node remove n3-server")
    user.awaits("! pgrep -f '[n]3/server.toml'")
    assert user.changes() == {"n3-server": "started"}

    # 3 servers that were stopped with their data go back to the backup.
    user.says("grey tenant create later; grey cluster down")
    user.changes("--restore monday.snapshot n4")
    assert "later" not in user.says("grey tenant list")
    has_its_work(user, ["n2", "n2-server", "n3", "n3-server", "n4", "n4-server"])

    # A root key alone founds no empty cluster under its old identity.
    user.says("grey cluster down --delete-data; mkdir .config/grey/clusters/cluster")
    user.says("cp safe/root.key .config/grey/clusters/cluster; grey cluster up n1", "--restore", status=1)
    advice()


def restore_as_root(hosts: Hosts) -> None:
    disasters(Person(hosts, "root"), "/var/lib/grey-cluster")


def restore_as_user(hosts: Hosts) -> None:
    disasters(Person(hosts, "ada"), "/home/ada/.local/state/grey-cluster")


def strangers(user: Person, top: str) -> None:
    """Ann and Cyd of one tenant, and Eve of another, share a cluster with the default settings."""
    user.changes("n1 n2")
    user.says("grey tenant create lab; grey tenant create firm")
    user.hosts.write("home/shared/study.py", STUDY)
    for name, tenant in [("ann", "lab"), ("cyd", "lab"), ("eve", "firm")]:
        user.says(f"grey token create {name} --role submitter --tenant {tenant} >{name}.token; mkdir {name}")
        user.says(f"cd {name}; git init -q; cp /home/shared/study.py .; echo .env >.gitignore; grey init")
        user.says(f"cd {name}; printf 'name,age\\nPRIVATE-{name},40\\n' >patients.csv; echo KEY=KEY-{name} >.env")

    def of(name: str, script: str, *parts: str, status: int = 0) -> str:
        return user.says(f"export GREY_TOKEN=$(cat {name}.token); cd {name}; {script}", *parts, status=status).strip()

    def runs_studies() -> None:
        for name in ["ann", "cyd", "eve"]:
            of(name, "rm -f report.json; grey run --env-file .env python3 study.py; cat report.json", f"PRIVATE-{name}")

    runs_studies()
    task = of("ann", "grey run --detach --workers n1 --env-file .env python3 study.py 600")
    user.awaits(f"grey task logs {task} | grep written")

    # Each task searches all that it can read for files and keys. The operator's shows that the search works.
    places = f"{top} /home /root /tmp /var/tmp /dev/shm /proc/[0-9]*/environ"
    search = (
        f"grep -rlsE 'PRIVAT[E]-ann|KE[Y]-ann|PRIVAT[E] KEY' {places}; find {places} -name '*.key' 2>/dev/null; true"
    )
    user.hosts.write("home/shared/search", search)
    command = 'grey run --no-defaults --workers n1 sh -c "$(cat /home/shared/search)"'
    user.says(command, "/attempts/", "authority.key")
    for name in ["cyd", "eve"]:
        found = of(name, command)
        assert found == "", (name, found)
        of(name, f"grey run --no-defaults --workers n1 touch {top}/n1/planted", status=1)

    for change in [f"task exec {task} -- printenv KEY", f"cancel {task}", f"task timeout {task} 1s"]:
        of("cyd", f"grey {change}", "[forbidden]", status=3)
        of("eve", f"! grey {change}", "[not_found]")
    assert of("eve", "grey job list -o name | wc -l") == "3"
    assert of("ann", f"grey task exec {task} -- printenv KEY") == "KEY-ann"
    of("ann", f"grey cancel {task}")

    user.says("grey cluster snapshot monday.snapshot")
    loss = f"kill -9 $(cat {top}/n1/server.pid) $(cat {top}/n1/worker.pid); rm -r {top}/n1"
    Person(user.hosts, "root").says(loss, host="n1")
    user.says(manual("Restore").replace("gpu2", "n1"))
    of("ann", f"grey task logs {task}", "written")
    runs_studies()
    assert "authority.key" not in of("eve", command)


def strangers_as_root(hosts: Hosts) -> None:
    strangers(Person(hosts, "root"), "/var/lib/grey-cluster")


def strangers_as_user(hosts: Hosts) -> None:
    strangers(Person(hosts, "ada"), "/home/ada/.local/state/grey-cluster")


def troubles(hosts: Hosts) -> None:
    root = Person(hosts, "root")
    root.says("grey cluster up -- '-oProxyCommand=touch x' 'n1;id'", "is not a host", status=2)
    root.says("grey cluster up nowhere n1", "nowhere was to be a server", status=1)
    # Ctrl-C reaches the command and its ssh at once.
    for seconds in [0.5, 1.5, 2.5, 3.5, 4.5]:
        root.says(f"timeout --signal=INT {seconds} grey cluster up n1 n2 || true")
    root.changes("n1 n2")
    assert root.nodes() == ["n1", "n1-server", "n2"]

    root.says("printf '#!/bin/sh\\n/bin/uname $1 | sed s/%s/riscv64/' $(uname -m) >hosts/n3/bin/uname")
    root.says("chmod +x hosts/n3/bin/uname; mount -t tmpfs -o size=1m none /usr/local/bin", host="n4")
    expected = ["n3: it needs a binary for Linux on riscv64", "No space left", "10.77.0.99", "same machine as n2"]
    assert root.changes("n3 n4 10.77.0.99 10.77.0.12", *expected, status=1) == {}
    root.says("rm hosts/n3/bin/uname; test -z $(ls /usr/local/bin); umount /usr/local/bin", host="n4")
    root.says("mount -t tmpfs -o size=4k none /var/lib", host="n4")
    assert root.changes("n3 n4", "n4: ", "No space left", status=1) == {"n3": "started"}
    root.says("umount /var/lib", host="n4")

    # A host has lost its disk, and a key of another has changed.
    root.says("kill -9 $(cat /var/lib/grey-cluster/n2/worker.pid); rm -r /var/lib/grey-cluster/n2", host="n2")
    root.says("cp .ssh/known_hosts known; sed -i 's/^[^ ]*/n1,n2,n4/' .ssh/known_hosts")
    assert root.changes("", "Host key verification failed", status=1) == {"n2": "started", "n4": "started"}
    root.says("cp known .ssh/known_hosts")

    root.says("echo 'worker.cpus = \"many\"' >wrong.toml; echo 'this is no program' >text")
    root.says("grey cluster up --binary text", "not a program for Linux", status=2)
    root.says("head -c 100000 $(command -v grey) >cut; grey cluster up --binary cut", "does not work there", status=1)
    assert root.changes("--config wrong.toml n2", "cpus", status=1) == {}
    root.says("echo 'server.spare = 7' >wrong.toml; echo >empty.toml")
    assert "no server" not in root.says("grey cluster up --config wrong.toml n1 2>&1", "spare", status=1)
    root.says("grey cluster up --config empty.toml n1 n2; grey run true; grey doctor")


def recovered(hosts: Hosts) -> None:
    """After a recovery on one server, the former ones must not start on their old data."""
    root = Person(hosts, "root")
    root.says("groupadd render")
    root.changes("--servers 3 n1 n2 n3")
    worker = "/proc/$(cat /var/lib/grey-cluster/n1/worker.pid)/status"
    root.says(f"grep ^Groups {worker} | grep -w $(getent group render | cut -d: -f3)", host="n1")
    for host in ["n1", "n2", "n3"]:
        root.says(f"cd /var/lib/grey-cluster/{host}; kill -9 $(cat server.pid) $(cat worker.pid)", host=host)
    data = "/var/lib/grey-cluster/n3/server"
    root.says(
        f"setpriv --reuid=grey --regid=grey --init-groups /usr/local/bin/grey cluster recover --yes --data-dir {data}",
        host="n3",
    )
    log = "/var/lib/grey-cluster/n1/server.log"
    before = root.says(f"cat {log}", host="n1")
    root.changes()
    assert root.nodes() == ["n1", "n1-server", "n2", "n2-server", "n3", "n3-server"]
    # Each start keeps one earlier log.
    assert root.says(f"cat {log}.1", host="n1") == before
    root.says("grey run true")


def old_keys(hosts: Hosts) -> None:
    ada = Person(hosts, "ada")

    def set_date(days: int) -> None:
        hosts.write("clock.new", f"+{days}d\n")
        (hosts.directory / "clock.new").rename(hosts.directory / "clock")

    set_date(0)
    library = f"/usr/lib/{platform.machine()}-linux-gnu/faketime/libfaketimeMT.so.1"
    clock = f"export LD_PRELOAD={library} FAKETIME_TIMESTAMP_FILE=/run/lab/clock FAKETIME_DONT_FAKE_MONOTONIC=1"
    for file in [".bashrc", ".bash_profile"]:
        hosts.write(f"home/ada/{file}", f"{clock} FAKETIME_CACHE_DURATION=1 NO_FAKE_STAT=1; echo Welcome >&2\n")
    ada.changes("n1 n2")
    ada.says("pkill -u ada -f 'grey (server|worker) --config'; until ! pgrep -f 'grey (server|worker) --c'; do :; done")
    set_date(400)
    assert len(ada.changes("", "renewed your operator's token", "renewed the cluster's issuing key")) == 3
    ada.says("grey run true")
    # The jump outdates the server's certificate, which it renews within a minute. A copy of the context waits for
    # that, because it has no root key and so tries no renewal.
    ada.says("cp -r .config copy; rm -r copy/grey/clusters")
    set_date(450)
    ada.awaits("XDG_CONFIG_HOME=$PWD/copy grey node list")
    ada.says("grey run true", "renewed the cluster's issuing key")


def lab(hosts: Hosts) -> None:
    """A lab that follows the manual treats its people as Slurm does."""
    root, ada, bob = (Person(hosts, name) for name in ["root", "ada", "bob"])
    ada.says(grey_cluster.recipe("Try it") + "cat slurm-*.out", "ada\n", " R ")

    # Jobs outlive the server, and one with --no-requeue never runs twice.
    job = ada.says(f"sbatch --parsable --no-requeue -w n1 --gres=gpu:2 --wrap '{LONG_TASK}'").strip()
    ada.awaits(f"test -e /home/shared/runs; squeue -h -j {job} -t R | grep .")
    root.says("kill -9 $(cat /var/lib/grey-lab/login/server.pid); sleep 15")
    assert root.changes() == {"login-server": "started"}

    # Colleagues see the outline of a job, and can neither change nor read it.
    assert bob.says("squeue -h -o '%i %u %T %b %N %j'") == f"{job} ada RUNNING gres:gpu:2 n1 (hidden)\n"
    bob.says("sinfo -h -n n1 -O GresUsed:40; scontrol show node n1", "gpu:nvidia_a100:2", "AllocTRES=cpu=1,")
    bob.says("scancel -u ada", "Access/permission denied", status=1)
    bob.says(f"grey task timeout t{job} 1s || grey task logs t{job} || sbatch --nice=-100 --wrap true", status=1)
    shared = ada.says("sbatch --parsable -A physics --wrap 'sleep 600'").strip()
    ada.awaits(f"squeue -h -j {shared} -t R | grep .")
    bob.says(f"scancel {shared}", "Access/permission denied", status=1)
    bob.says(f"grey task timeout t{shared} 1s", "belongs to ada", status=3)
    ada.says(f"sleep 1; scancel {shared}")
    ada.awaits(f"sacct -nPX -j {shared} -o State,ElapsedRaw,NodeList | grep -x 'CANCELLED by 2001|[1-9][0-9]*|n.'")
    ada.says(f"grey task status t{shared}", "cancelled by ada, after ")

    # A job sees only its own GPUs and cores, also in Apptainer.
    root.says("mkdir -p home/shared/box/{usr,tmp,dev,proc,sys,etc}; cp -P /bin /lib /lib64 home/shared/box")
    look = "ls /dev | grep nvidia; echo $CUDA_VISIBLE_DEVICES $(nproc) $OMP_NUM_THREADS"
    apptainer = subprocess.check_output([HERE.parents[2] / ".ci/conda", "apptainer", "1.4", "apptainer"], text=True)
    inside = f"{apptainer.split()[-1]} -q exec --no-mount bind-paths -B /usr /home/shared/box sh -c '{look}'"
    for command in [f"bash -c '{look}'", inside]:
        assert bob.says(f"srun -w n1 -c1 --gres=gpu:1 {command}") == "nvidia2\n0 1 1\n"
    bob.says("srun python3 -c 'import pty; pty.openpty()'")
    bob.says("srun --mem=100M python3 -c 'bytearray(600 << 20)' || sacct -n -o State%20 | grep OUT_OF_MEMORY")
    root.says("rm /usr/local/bin/srun", host="n2")
    bob.says("printf '#!/bin/bash -l\\nsrun hostname' | sbatch --wait -w n2 -o log; grep -x n2 log")

    root.says("pkill -9 --ns $(cat hosts/n1/pid) --nslist net -f grey")
    root.awaits("grey node declare-off n1")
    ada.awaits(f"sacct -nPX -j {job} -o State | grep -x NODE_FAIL")
    ada.says("test $(wc -l </home/shared/runs) = 1")

    # Bob does not wait for all of Ada's jobs.
    turn = "sbatch -w n2 -c8 -o /dev/null --wrap 'echo $USER >>/home/shared/turns; sleep 1'"
    ada.says("touch /home/shared/turns; chmod 666 /home/shared/turns; " + f"{turn}\n" * 15)
    bob.says(f"{turn} --wait")
    assert bob.says("cat /home/shared/turns").split().index("bob") < 10


def main() -> None:
    binary, directory, name = sys.argv[1:]
    scenarios = [as_root, as_user, restore_as_root, restore_as_user, troubles, recovered, old_keys, lab]
    scenarios += [strangers_as_root, strangers_as_user]
    scenario = {one.__name__: one for one in scenarios}[name]
    shutil.rmtree(directory, ignore_errors=True)
    hosts = Hosts(Path(directory))
    hosts.boot(Site(), {"client/grey": Path(binary)}, outlives_caller=False)
    try:
        hosts.run("root", "mkdir", "-m", "777", "/home/shared")
        if scenario is lab:
            grey_cluster.start(hosts, Site())
        else:
            hosts.start_sshd(Site())
        scenario(hosts)
    finally:
        hosts.halt()
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
