"""The machines of a lab: a login host and its nodes, with a shared home and 2 users.

All of them live in one PID namespace, so nothing outlives its first process. Their network has no route to this
machine, and their /etc is an overlay.
"""

import json
import os
import select
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
# The lab's directory, as its hosts see it.
INSIDE = "/run/lab"
USERS = {"ada": 2001, "bob": 2002}
# Ids from here on look like no other number, so a comparison can find them in names and in text.
FIRST_JOB = 7301
PATH = "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin"
# The login host also has the binary with which a cluster is set up.
CLIENT_PATH = f"{INSIDE}/client:{PATH}"

BOOT = r"""
set -e
mount -t tmpfs -o mode=755 none /run
mkdir /run/lab /run/etc /run/etc-work
mount --no-canonicalize --bind . /run/lab
while [ $# != 0 ]; do mount --bind -o ro "$1" "/run/lab/$2"; shift 2; done
cd /run/lab
mkdir -m 1777 probes
cp -a etc/. /run/etc
mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/etc-work none /etc
mount --bind home /home
[ ! -d /home/scratch ] || mount -t tmpfs -o size=1g none /home/scratch
ip link add switch type bridge
ip link set switch up
while read -r address name; do
  mkdir -pm 1777 "hosts/$name/tmp"
  cp -a bin "hosts/$name/bin"
  # A worker names its cgroup after the real path of its data, and all labs share the cgroups.
  mkdir -p "hosts/$name/lib/$(stat -c %i .)"
  ln -s "$(stat -c %i .)" "hosts/$name/lib/grey-lab"
  mkfifo "hosts/$name/ready"
  unshare --net --uts --ipc --mount sh -ec '
    exec 3>"hosts/$1/ready"
    hostname "$1"
    mount --bind "hosts/$1/tmp" /tmp
    mount --bind "hosts/$1/bin" /usr/local/bin
    mount --bind "hosts/$1/lib" /var/lib
    mount -t tmpfs none /dev/shm
    ip link add eth0 type veth peer name "port$$" netns 1
    ip address add "$0/24" dev eth0
    ip link set eth0 up
    ip link set lo up
    # A new sysfs lists the interfaces of this host, but lacks the cgroups.
    mkdir "hosts/$1/sys"
    mount -t sysfs none "hosts/$1/sys"
    mount --rbind /sys/fs/cgroup "hosts/$1/sys/fs/cgroup"
    mount --move "hosts/$1/sys" /sys
    echo >&3
    exec sleep infinity' "$address" "$name" &
  read -r _ <"hosts/$name/ready"
  ip link set "port$!" master switch up
  echo $! >"hosts/$name/pid"
done < <(grep '^10\.' /etc/hosts)
echo ready
wait
"""

KEYS = r"""
mkdir -p /run/sshd .ssh
ssh-keygen -qt ed25519 -N '' -f host_key
ssh-keygen -qt ed25519 -N '' -f .ssh/id_ed25519
cp .ssh/id_ed25519.pub .ssh/authorized_keys
echo "* $(cat host_key.pub)" >.ssh/known_hosts
# These algorithms are much faster than the default ones, and tests log in and copy a large binary many times.
printf 'BatchMode yes\nConnectTimeout 5\nCiphers aes128-gcm@openssh.com\nKexAlgorithms curve25519-sha256\n' >.ssh/config
for user; do cp -r .ssh "/home/$user"; chown -R "$user:" "/home/$user/.ssh"; done
"""


@dataclass
class Site:
    """The operator's choices, which are the same for Slurm and Grey."""

    nodes: list[str] = field(default_factory=lambda: ["n1", "n2", "n3", "n4"])
    cpus: int = 8
    memory_mib: int = 32768
    # For jobs that name no memory. With 0, Slurm gives them all of it.
    default_memory_mib: int = 256
    gpus: int = 4
    gpu_type: str = "a100"
    # The first one is the default. A partition may have `nodes` and `minutes`.
    partitions: dict[str, dict[str, Any]] = field(
        default_factory=lambda: {
            "batch": {},
            "short": {"nodes": ["n1", "n2", "n3"], "minutes": 30},
            "long": {"nodes": ["n3", "n4"], "minutes": 2880},
        }
    )
    features: dict[str, list[str]] = field(default_factory=lambda: {"intel": ["n1", "n2"], "amd": ["n3"]})
    accounts: list[str] = field(default_factory=lambda: ["Proj_A.1", "physics"])
    # Other generic resources of each node.
    devices: dict[str, int] = field(default_factory=dict)
    # Only Slurm has them.
    reservations: list[str] = field(default_factory=list)
    nodes_without_gpus: list[str] = field(default_factory=list)
    # Hosts that are neither the login host nor nodes.
    further_hosts: list[str] = field(default_factory=list)
    # Whether all hosts share the small file system /home/scratch.
    has_scratch: bool = False
    # Hosts whose daemons and their children meet the system calls of RHEL 8, without user namespaces.
    old_hosts: list[str] = field(default_factory=list)

    def features_of(self, node: str) -> list[str]:
        return [name for name, nodes in self.features.items() if node in nodes]


def seen_by(pid: int, path: str) -> str:
    """The way to an absolute path in the mount namespace of another process."""
    return f"/proc/{pid}/root{path}"


def wait_until(subject: str, is_true: Callable[[], object], seconds: float = 180) -> None:
    deadline = time.monotonic() + seconds
    while not is_true():
        if time.monotonic() > deadline:
            raise TimeoutError(f"not true after {seconds} s: {subject}")
        time.sleep(0.3)


class Hosts:
    def __init__(self, directory: Path) -> None:
        self.directory = directory.resolve()

    def write(self, name: str, text: str, mode: int = 0o644) -> None:
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(mode)

    def boot(self, site: Site, shared: dict[str, Path], *, outlives_caller: bool) -> None:
        """`shared` has files and directories of this machine, by their read-only places in the lab's directory."""
        os.umask(0o022)
        self.directory.mkdir(parents=True)
        self.write("site.json", json.dumps(asdict(site)))
        shutil.copytree(HERE / "bin", self.directory / "bin")
        self._write_etc(site)
        words = ["unshare", "--kill-child", "--pid", "--mount-proc", "--net", "bash", "-c", BOOT, "boot"]
        for place, source in shared.items():
            if source.is_dir():
                (self.directory / place).mkdir()
            else:
                self.write(place, "")
            words += [str(source.resolve()), place]
        with (self.directory / "boot.log").open("w") as log:
            parent = subprocess.Popen(
                words if outlives_caller else ["setpriv", "--pdeathsig=KILL", *words],
                cwd=self.directory,
                env={"PATH": PATH},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=log,
                start_new_session=True,
            )
        if not parent.stdout or not parent.stdout.readline():
            raise RuntimeError((self.directory / "boot.log").read_text())
        self.write("pid", subprocess.check_output(["pgrep", "-P", str(parent.pid)], text=True))

    def _write_etc(self, site: Site) -> None:
        passwd = f"root:x:0:0::{INSIDE}:/bin/bash\nnobody:x:65534:65534::/nonexistent:/bin/false\n"
        passwd += "sshd:x:100:65534::/run/sshd:/bin/false\n"
        group = "root:x:0:\ntty:x:5:\nnogroup:x:65534:\nlab:x:3000:ada,bob\noptics:x:3001:ada\n"
        for name, uid in USERS.items():
            passwd += f"{name}:x:{uid}:{uid}::/home/{name}:/bin/bash\n"
            group += f"{name}:x:{uid}:\n"
            (self.directory / "home" / name).mkdir(parents=True)
            os.chown(self.directory / "home" / name, uid, uid)
        self.write("etc/passwd", passwd)
        self.write("etc/group", group)
        self.write("etc/shadow", "".join(f"{name}:*:19000::::::\n" for name in ["root", *USERS]), 0o600)
        if site.has_scratch:
            (self.directory / "home/scratch").mkdir()
        names = ["login", *site.nodes, *site.further_hosts]
        addresses = "".join(f"10.77.0.{10 + at} {name}\n" for at, name in enumerate(names))
        self.write("etc/hosts", f"127.0.0.1 localhost\n{addresses}")
        self.write("etc/nsswitch.conf", "passwd: files\ngroup: files\nshadow: files\nhosts: files\n")
        self.write("etc/gshadow", "", 0o600)
        self.write("etc/environment", "")
        # The hosts share a kernel, so UCX would try shared memory between them.
        self.write(
            "etc/profile",
            f"export PATH={PATH} UCX_TLS=tcp,self\n"
            f"command -v grey >/dev/null || [ ! -e {INSIDE}/client ] || PATH={CLIENT_PATH}\n"
            'module() { export LOADEDMODULES="${LOADEDMODULES:-}:${2:-}"; }\n'
            '[ -z "${BASH:-}" ] || export -f module\n',
        )

    def _first_process(self) -> int:
        pid = int((self.directory / "pid").read_text())
        if not self.directory.samefile(seen_by(pid, INSIDE)):
            raise FileNotFoundError(f"the lab in {self.directory} is down")
        return pid

    def command(self, user: str, host: str, *words: str) -> list[str]:
        """A command line that runs `words` on a host. A user has the variables and the directory of a new login."""
        holder = (self.directory / "hosts" / host / "pid").read_text().strip()
        spaces = seen_by(self._first_process(), f"/proc/{holder}/ns")
        line = [
            "nsenter",
            f"--mount={spaces}/mnt",
            *(f"--{kind}={spaces}/{kind}" for kind in ["pid", "net", "uts", "ipc"]),
        ]
        home = INSIDE if user == "root" else f"/home/{user}"
        line += ["/usr/bin/env", "-i", "-C", home, f"PATH={CLIENT_PATH}", f"HOME={home}", "LANG=C.UTF-8"]
        if user != "root":
            line += [f"USER={user}", f"LOGNAME={user}", "SHELL=/bin/bash", "TERM=xterm"]
            line += ["setpriv", f"--reuid={user}", f"--regid={user}", "--init-groups", "bash", "-lc", 'exec "$@"', "-"]
        return [*line, *words]

    def attempt(self, user: str, *words: str, host: str = "login") -> subprocess.CompletedProcess[str]:
        line = self.command(user, host, *words)
        return subprocess.run(
            line, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", check=False
        )

    def run(self, user: str, *words: str, host: str = "login") -> str:
        ran = self.attempt(user, *words, host=host)
        if ran.returncode != 0:
            raise RuntimeError(f"{' '.join(words)} exited with {ran.returncode}: {ran.stdout}{ran.stderr}")
        return ran.stdout

    def daemon(self, host: str, *words: str) -> None:
        if host in json.loads((self.directory / "site.json").read_text())["old_hosts"]:
            words = ("python3", "-c", (HERE / "old_kernel.py").read_text(), "rhel8,no-userns", *words)
        with (self.directory / f"{host}.log").open("a") as log:
            line = self.command(
                "root", host, "setsid", "--fork", "sh", "-c", 'echo $$ >>daemons; exec "$@"', "-", *words
            )
            subprocess.run(line, stdin=subprocess.DEVNULL, stdout=log, stderr=log, check=True)

    def start_sshd(self, site: Site) -> None:
        """Lets everybody log in to all hosts, with a key and with the usual check of the host's."""
        self.run("root", "sh", "-ec", KEYS, "-", *USERS)
        settings = [f"HostKey {INSIDE}/host_key", "StrictModes no", "UsePAM no", "PidFile none", "LogLevel ERROR"]
        self.write("sshd_config", "\n".join(settings))
        for host in ["login", *site.nodes]:
            self.daemon(host, "/usr/sbin/sshd", "-D", "-e", "-f", f"{INSIDE}/sshd_config")
        for host in ["login", *site.nodes]:
            wait_until("sshd answers", lambda host=host: self.attempt("root", "ssh", host, "true").returncode == 0)

    def halt(self) -> None:
        try:
            first = os.pidfd_open(self._first_process())
        except FileNotFoundError:
            return
        # Workers remove their cgroups at SIGTERM. These ids are those of the lab's PID namespace.
        processes = "$(pgrep -f '[g]rey worker --config') $(tac daemons)"
        stop = f"for pid in {processes}; do kill $pid; tail -f -s 0.1 --pid=$pid /dev/null; done"
        self.attempt("root", "timeout", "15", "sh", "-c", stop)
        signal.pidfd_send_signal(first, signal.SIGKILL)
        select.select([first], [], [], 60)
        os.close(first)
