#!/usr/bin/env python3
"""A researcher uses a university's Slurm from a laptop that reaches only the SSH port of a jump host.

login_node.py GREY DIRECTORY [STEP...]    runs these steps after the setup, or all of them
login_node.py GREY DIRECTORY site         leaves the site running; `lab.py DIRECTORY bob@laptop COMMAND...` uses it

Bob's laptop logs in as Ada. The login name leads to `login`, until a step points it to `login2`.
"""

import hashlib
import json
import re
import shutil
import subprocess
import sys
import time
import zipfile
from pathlib import Path

import grey_cluster
import real_slurm
from hosts import HERE, INSIDE, KEYS, USERS, Hosts, Site, wait_until
from over_ssh import Person

SITE = Site(
    cpus=2,
    memory_mib=8192,
    gpus=2,
    partitions={"cpu": {"nodes": ["n1", "n2"]}, "gpu": {"nodes": ["n3", "n4"], "minutes": 60}},
    nodes_without_gpus=["n1", "n2"],
    further_hosts=["login2", "gate", "laptop"],
    has_scratch=True,
    old_hosts=["login", "n3", "n4"],
)
NAME = "login.example.edu"
UP = f"grey cluster up {NAME} --slurm --account lab --dir /home/scratch"
DATA = "/home/scratch/grey-cluster/login"
# Only the login nodes have this address.
INDEX = "http://10.88.0.1:8000/simple"
SSH_CONFIG = f"BatchMode yes\nUser ada\nHost {NAME}\n  ProxyJump 10.99.0.1\n"
# Takes the laptop off the site's network, and gives it a wire to the jump host, which routes nothing.
WIRE = """
ip link set eth0 down
ip link add wire type veth peer name wire netns $(cat hosts/gate/pid)
ip address add 10.99.0.2/24 dev wire
ip link set wire up
"""
TRAIN = """
import os, answer
open("model.txt", "w").write(f"{answer.VALUE} {os.environ['CUDA_VISIBLE_DEVICES']} {os.uname().nodename}")
"""
# Counts to its first argument, with a checkpoint each second.
COUNT = (
    'cd "$GREY_STATE"; n=$(cat last 2>/dev/null || echo 0); '
    "while [ $n -lt $0 ]; do sleep 1; n=$((n + 1)); echo $n >new; mv new $n.done; done; echo counted $n"
)


class University:
    def __init__(self, hosts: Hosts) -> None:
        self.hosts = hosts
        self.root = Person(hosts, "root")
        self.ada = Person(hosts, "ada")

    def laptop(self, script: str, *parts: str, status: int = 0) -> str:
        return Person(self.hosts, "bob").says(script, *parts, status=status, host="laptop").strip()

    def awaits(self, script: str) -> None:
        wait_until(script, lambda: self.hosts.attempt("bob", "bash", "-ec", script, host="laptop").returncode == 0)

    def logins(self) -> int:
        logs = [self.hosts.directory / f"{host}.log" for host in ["login", "login2"]]
        return sum(log.read_text().count("Accepted publickey") for log in logs)

    def jobs(self, columns: str = "%i", states: str = "all") -> list[str]:
        return self.ada.says(f"squeue -h --me -t {states} -S i -o '{columns}'").splitlines()

    def awaits_no_job(self) -> None:
        wait_until("Slurm has no job", lambda: not self.jobs(states="PENDING,RUNNING,COMPLETING"))

    def lead_name_to(self, host: str) -> None:
        self.root.says(f"sed -e 's/ {NAME}//' -e 's/ {host}$/& {NAME}/' /etc/hosts >next; cat next >/etc/hosts")

    def kill_server(self, host: str) -> None:
        self.ada.says(f"kill -9 $(cat {DATA}/server.pid)", host=host)

    def close_tunnel(self) -> None:
        self.root.says("pkill -9 -u bob -x ssh")

    def start_gated(self, name: str) -> str:
        """Starts a task that counts its runs, and waits for the file NAME.go."""
        script = f"cd /home/shared; echo run >>{name}.runs; until [ -e {name}.go ]; do sleep 0.2; done; seq 90000"
        task = self.laptop(f"grey run --detach sh -c '{script}'")
        self.awaits(f"test -e /home/shared/{name}.runs")
        return task

    def has_result(self, name: str, task: str, runs: int) -> None:
        self.laptop(f"touch /home/shared/{name}.go; grey task wait {task}; grey logs {task} | cmp - <(seq 90000)")
        assert self.laptop(f"wc -l </home/shared/{name}.runs") == str(runs)


def serve_a_package(hosts: Hosts) -> None:
    wheel = hosts.directory / "simple/answer/answer-1.0-py3-none-any.whl"
    wheel.parent.mkdir(parents=True)
    with zipfile.ZipFile(wheel, "w") as archive:
        archive.writestr("answer.py", "VALUE = 42\n")
        archive.writestr("answer-1.0.dist-info/METADATA", "Metadata-Version: 2.1\nName: answer\nVersion: 1.0\n")
        archive.writestr("answer-1.0.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        archive.writestr("answer-1.0.dist-info/RECORD", "")
    link = f"{wheel.name}#sha256={hashlib.sha256(wheel.read_bytes()).hexdigest()}"
    hosts.write("simple/answer/index.html", f'<a href="{link}">{wheel.name}</a>')
    uv = subprocess.check_output([HERE.parents[2] / ".ci/conda", "uv", "0.12", "uv"], text=True).split()[-1]
    target = ["--target", str(hosts.directory / "packages")]
    subprocess.run(
        [uv, "pip", "install", "--quiet", "--python", "/usr/bin/python3", *target, "cloudpickle"], check=True
    )
    for host in ["login", "login2"]:
        shutil.copy(uv, hosts.directory / f"hosts/{host}/bin")
        hosts.run("root", "ip", "address", "add", "10.88.0.1/32", "dev", "lo", host=host)
        hosts.daemon(host, "python3", "-m", "http.server", "--bind", "10.88.0.1", "--directory", INSIDE, "8000")
    hosts.write("home/bob/.bash_profile", f"export UV_DEFAULT_INDEX={INDEX}")


def build_site(hosts: Hosts, binary: Path, *, outlives_caller: bool) -> University:
    shared = {"client/grey": binary, "python": HERE.parents[2] / "clients/python/src"}
    hosts.boot(SITE, shared, outlives_caller=outlives_caller)
    site = University(hosts)
    site.root.says("mkdir -m 777 /home/shared")
    for host in ["login", "login2", *SITE.nodes]:
        site.root.says("mkdir -pm 1777 /tmp/var; mount --bind /tmp/var /var/tmp", host=host)
    real_slurm.start(hosts, SITE)
    hosts.run("root", "sh", "-ec", KEYS, "-", *USERS)
    # Only the laptop has the key, so no login node can log in to another.
    site.root.says("rm /home/ada/.ssh/id_ed25519")
    hosts.write("home/bob/.ssh/config", SSH_CONFIG)
    hosts.write("sshd_config", f"HostKey {INSIDE}/host_key\nStrictModes no\nUsePAM no\nPidFile none\n")
    for host in ["login", "login2", "gate"]:
        hosts.daemon(host, "/usr/sbin/sshd", "-D", "-e", "-f", f"{INSIDE}/sshd_config")
    site.root.says(WIRE, host="laptop")
    site.root.says("ip address add 10.99.0.1/24 dev wire; ip link set wire up", host="gate")
    site.lead_name_to("login")
    serve_a_package(hosts)
    site.awaits(f"ssh {NAME} true")
    return site


def setup(site: University) -> None:
    site.laptop(f"{UP} --partition nowhere", "its partitions are cpu, gpu", status=1)
    site.laptop(f"{UP} --partition gpu --time 2h", "allows jobs of at most 1 h", status=1)
    site.laptop(f"{UP} --sbatch=--constraint=none", "Slurm refuses a job", "Invalid feature", status=1)
    assert site.jobs() == []
    site.awaits("! pgrep -u bob -x ssh")
    before = site.logins()
    site.laptop(f"{UP} --work-dir /nowhere", "has not run in an allocation", "mktemp", status=1)
    up = json.loads(site.laptop("grey cluster up --json --work-dir '' --idle 10s", "built on the login node"))
    pools = [(pool["name"], pool["size"]["devices"], pool["time_ms"] // 60_000) for pool in up["pools"]]
    assert pools == [("cpu", {}, 1440), ("gpu", {"gpu": 2}, 60)], pools
    site.laptop("grey run true; grey job list; grey cluster up", "unchanged")
    assert site.logins() == before + 1
    assert set(site.jobs("%a")) == {"lab"}
    # The idle allocation does not stand in for a new one.
    site.laptop("grey run true; grey cluster up --work-dir /nowhere", "mktemp", status=1)
    site.laptop("grey cluster up --work-dir ''")

    port = site.ada.says(f"cut -d: -f2 {DATA}/slurm/address").strip()
    site.laptop(f"! (echo >/dev/tcp/10.77.0.10/{port}); ! (echo >/dev/tcp/10.99.0.1/{port})")
    stranger = "setpriv --reuid=nobody --regid=nogroup --clear-groups"
    site.root.says(f"! {stranger} ls {DATA}; {stranger} curl -sk https://login:{port}/v1/jobs", "unauthorized")
    assert "grey-join" not in site.root.says("ps -eo args; scontrol show job")


def tutorial(site: University) -> None:
    blocks = re.findall(r"```sh\n(.*?)```", (grey_cluster.MANUAL / "start/tutorial.md").read_text(), re.DOTALL)
    script = "".join(block for block in blocks if "GREY_DATA" not in block)
    site.laptop(f"mkdir tutorial; cd tutorial\n{script}", "The study is verified", "The study is contradicted")


def project(site: University) -> None:
    site.laptop("mkdir project; cd project; git init -q; echo answer==1.0 >requirements.txt")
    site.hosts.write("home/bob/project/train.py", TRAIN)
    site.awaits_no_job()
    before = len(site.jobs())
    run = "cd project; rm -f model.txt; grey run --cache --gpu 1 python train.py; cat model.txt"
    assert re.fullmatch("42 0 n[34]", site.laptop(run, "building the environment"))
    # The build had no allocation, and the task has 1 GPU with its share of the memory.
    assert site.jobs("%P %C %m %b")[before:] == ["gpu 1 4G gres:gpu:a100:1"], site.jobs("%P %C %m %b")
    site.laptop("grey run --partition grey-builds true", "only builds environments", status=125)
    site.laptop("grey run --detach --gpu 3 true", "no pool fits it", "`gpu` has 2 CPUs", status=125)
    site.laptop("grey run --gpu 1 --timeout 2h true", "no pool fits it", status=125)

    site.awaits_no_job()
    assert "building" not in site.laptop(f"({run}) 2>&1", "cache hit")
    assert len(site.jobs()) == before + 1

    # The guide's way to data, and the other interfaces.
    site.ada.says("mkdir data; echo rows >data/a")
    site.laptop("grey run cat /home/ada/data/a", "rows")
    call = "import grey; print(grey.Executor().submit(pow, 2, 5).result())"
    variables = f"GREY_BIN=$(command -v grey) PYTHONPATH={INSIDE}/python:{INSIDE}/packages"
    site.laptop(f"mkdir calls; cd calls; {variables} python3 -B -c '{call}'", "32")
    site.laptop('curl -skL "$(grey ui --no-browser | grep -o "http[^#]*")"', "<title>")


def allocated_cpu_seconds(site: University, first: int) -> float:
    total = 0
    for job in site.jobs("%C %M")[first:]:
        cpus, minutes, seconds = map(int, re.split("[ :]", job))
        total += cpus * (60 * minutes + seconds)
    return total


def sweep(site: University) -> None:
    site.awaits_no_job()
    first, begun = len(site.jobs()), time.monotonic()
    command = "sh -c 'sleep 0.1; echo {}'"
    printed = site.laptop(f"seq 200 | grey map --cpu 1 -- {command}")
    with_grey = time.monotonic() - begun
    assert printed.split() == [str(number) for number in range(1, 201)]
    tasks = json.loads(site.laptop("grey job result --json"))
    busy = sum(task["result"]["duration_us"] for task in tasks) / 1e6
    site.awaits_no_job()
    share = busy / allocated_cpu_seconds(site, first)
    begun = time.monotonic()
    array = "sbatch --array=1-200 -o 'out.%a' --wrap 'sleep 0.1; echo $SLURM_ARRAY_TASK_ID'"
    site.ada.says(f"mkdir array; cd array; {array}")
    site.awaits_no_job()
    with_slurm = time.monotonic() - begun
    assert site.ada.says("cat array/out.* | sort -n").split() == printed.split()
    print(f"sweep: {with_grey:.1f} s, array: {with_slurm:.1f} s, ratio {with_grey / with_slurm:.2f}")
    print(f"sweep: tasks ran in {share:.0%} of the allocated CPU time, which includes 10 s of idling", flush=True)


def waiting(site: University) -> None:
    site.awaits_no_job()
    blocker = site.ada.says("sbatch --parsable -p gpu -N2 --exclusive -t 30 -o /dev/null --wrap 'sleep 600'").strip()
    task = site.laptop("grey run --detach --gpu 1 true")
    site.awaits(
        f"grey task status {task} | grep -E 'job [0-9]+ is PENDING .Resources., and is expected to start at 20'"
    )
    site.laptop(f"grey cancel {task}")
    wait_until("the pending allocation is cancelled", lambda: not site.jobs(states="PENDING"), 40)
    site.ada.says(f"scancel {blocker}")

    # The first worker shows that the pool cannot isolate a task, so no further one starts for it.
    site.awaits_no_job()
    site.laptop("grey run --gpu 1 true; grey run --gpu 1 --sandbox limits true", "could not run it", status=125)


def gangs(site: University) -> None:
    site.awaits_no_job()
    site.laptop("grey run --gang 3 --gpu 2 true", "no pool fits it", "at most 2 node(s)", status=125)
    first = len(site.jobs())
    blocker = site.ada.says("sbatch --parsable -p gpu -w n4 --gres gpu:2 -o /dev/null --wrap 'sleep 600'").strip()
    script = "cd /home/shared; hostname >>gang.runs; until [ -e gang.go ]; do sleep 0.2; done"
    site.laptop(f"grey run --detach --gang 2 --gpu 2 sh -c '{script}'")
    # The gang takes no node until it can have both.
    wait_until("its job waits", lambda: site.jobs("%D", "PENDING") == ["2"])
    assert site.jobs(states="RUNNING") == [blocker]
    site.ada.says(f"scancel {blocker}")
    site.awaits("test $(wc -l </home/shared/gang.runs) = 2")
    site.ada.says("scancel --me")
    site.awaits("test $(wc -l </home/shared/gang.runs) = 4")
    assert site.laptop("touch /home/shared/gang.go; grey -q job wait >&2; sort /home/shared/gang.runs").split() == [
        "n3",
        "n3",
        "n4",
        "n4",
    ]
    site.awaits_no_job()
    assert site.jobs("%D")[first:] == ["1", "2", "2"], site.jobs("%D")


def cancelled(site: University) -> None:
    """A program that traps the signal, and exits with 0 at once, has not finished either."""
    names = ["plain", "trapping"]
    plain = site.start_gated("plain")
    script = "cd /home/shared; trap 'exit 0' TERM; echo run >>trapping.runs; "
    script += "until [ -e trapping.go ]; do sleep 0.2 & wait; done; seq 90000"
    trapping = site.laptop(f'grey run --detach sh -c "{script}"')
    for runs in [1, 2, 3]:
        for name in names:
            site.awaits(f"test $(wc -l </home/shared/{name}.runs) = {runs}")
        if runs < 3:
            site.ada.says("scancel --me")
    site.has_result("plain", plain, 3)
    site.has_result("trapping", trapping, 3)


def killed(site: University) -> None:
    task = site.start_gated("killed")
    before = site.logins()
    site.kill_server("login")
    time.sleep(15)
    site.laptop("grey job list", "started the server on login again")
    assert site.logins() == before
    site.close_tunnel()
    site.laptop(f"grey task status {task}", "logging in", "running")
    assert site.logins() == before + 1

    # A command that waits outlasts both.
    site.laptop(
        "(grey run sh -c 'echo a; until [ -e /home/shared/b ]; do sleep 0.2; done; echo b'; echo $?) &>followed &"
    )
    site.awaits("grep -x a followed")
    site.close_tunnel()
    site.kill_server("login")
    site.laptop("touch /home/shared/b")
    site.awaits("tail -1 followed | grep -x 0")
    assert site.laptop("grep -x '[ab]' followed") == "a\nb"
    site.has_result("killed", task, 1)


def moved(site: University) -> None:
    task = site.start_gated("moved")
    site.lead_name_to("login2")
    site.close_tunnel()
    # The server runs on, and the tunnel reaches it from the other login node.
    assert "started" not in site.laptop("grey job list 2>&1")
    site.kill_server("login")
    site.laptop("grey job list", "the server ran on the login node login", "started the server on login2")
    site.awaits(f"grey task exec {task} -- true")

    # A host that does not answer may still run the server.
    site.lead_name_to("login")
    site.root.says("ip link set eth0 down", host="login2")
    site.close_tunnel()
    site.laptop("grey cluster up", "does not confirm", "--declare-off login2", status=1)
    assert json.loads(site.ada.says(f"cat {DATA}/slurm/host.json"))["host"] == "login2"
    site.kill_server("login2")
    site.laptop("grey cluster up --declare-off login2")
    site.root.says("ip link set eth0 up", host="login2")
    site.has_result("moved", task, 1)


def full_disk(site: University) -> None:
    task = site.start_gated("full")
    site.root.says("cat /dev/zero >/home/scratch/filler || true")
    site.laptop("touch /home/shared/full.go; sleep 15")
    site.awaits(f"grey task status {task} | grep 'disk is nearly full'")
    site.root.says("rm /home/scratch/filler")
    site.has_result("full", task, 1)
    site.laptop("grey run true")


def long_tasks(site: University) -> None:
    site.awaits_no_job()
    site.laptop("grey cluster up --time 2m")
    site.awaits_no_job()
    first = len(site.jobs())
    site.laptop("grey run --gpu 1 sleep 600 &>endless &")
    task = site.laptop(f"grey run --detach --resume sh -c '{COUNT}' 190")
    site.laptop(f"grey task wait {task}; grey logs {task}", "counted 190")
    assert json.loads(site.laptop(f"grey task status {task} --json"))["attempt"] >= 4
    site.laptop("cat endless", "whole allocation without a checkpoint", "`--resume`")
    site.awaits_no_job()
    assert site.jobs("%P")[first:].count("gpu") == 1
    share = (190 + 60) / allocated_cpu_seconds(site, first)
    print(f"long tasks: they ran in {share:.0%} of the allocated CPU time", flush=True)


def idle(site: University) -> None:
    site.awaits_no_job()
    site.awaits("test $(grey node list -o name | wc -l) = 1")
    time.sleep(40)
    calls = "sdiag | awk '/REQUEST_JOB_USER_INFO/ { print $4 }'"
    # The clock of a process also counts its threads that have exited. Linux derives its id from that of the process.
    seconds = f'python3 -c "import time; print(time.clock_gettime(~$(cat {DATA}/server.pid) << 3 | 2))"'
    before = float(site.ada.says(seconds))
    calls_before = site.root.says(calls)
    time.sleep(120)
    used = float(site.ada.says(seconds)) - before
    assert site.root.says(calls) == calls_before
    print(f"idle: {used / 120 * 86_400:.0f} s of CPU time a day", flush=True)
    site.laptop("grey run true")


def purged(site: University) -> None:
    task = site.laptop("grey run --detach seq 50000")
    site.laptop(f"grey task wait {task}; grey cluster snapshot monday.snapshot")
    site.awaits_no_job()
    site.kill_server("login")
    site.ada.says("rm -r /home/scratch/grey-cluster")
    site.laptop("! grey job list", "no longer has the cluster's directory", "--restore")
    site.laptop("grey cluster down; grey cluster up", "--restore", status=1)
    site.laptop(f"grey cluster up --restore monday.snapshot {NAME} --partition cpu")
    site.laptop(f"grey logs {task} | cmp - <(seq 50000); grey run true")
    assert site.laptop("grey partition list -o name").split() == ["any", "cpu", "grey-builds"]
    site.laptop("grey cluster up --partition ''")


def down(site: University) -> None:
    site.laptop("grey run true")
    pending = site.laptop("grey run --detach --gpu 1 --cpu 2 sleep 600")
    site.laptop(f"grey cancel {pending}")
    site.awaits("grey cluster down")
    assert site.jobs(states="PENDING,RUNNING,COMPLETING") == []
    wait_until("no process is left", lambda: not site.root.says("pgrep -a -u ada,bob || true"), 15)
    site.laptop("grey cluster up; grey job list; grey run true; grey cluster down --delete-data")
    for host in ["login", *SITE.nodes]:
        assert site.root.says("ls /home/scratch; ls -d /var/tmp/grey.* 2>/dev/null || true", host=host) == ""


STEPS = [tutorial, project, sweep, waiting, gangs, cancelled, killed, moved, full_disk, long_tasks, idle, purged, down]


def main() -> None:
    binary, directory, *names = sys.argv[1:]
    shutil.rmtree(directory, ignore_errors=True)
    hosts = Hosts(Path(directory))
    if names == ["site"]:
        build_site(hosts, Path(binary), outlives_caller=True)
        return
    try:
        site = build_site(hosts, Path(binary), outlives_caller=False)
        for step in [setup, *(step for step in STEPS if not names or step.__name__ in names)]:
            print(f"== {step.__name__}", flush=True)
            step(site)
    finally:
        hosts.halt()
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
