"""Runs a case in a lab, and records everything that its user could see."""

import re
import stat
from dataclasses import dataclass, field
from pathlib import Path

from hosts import INSIDE, USERS, Hosts, wait_until

CASE_TIMEOUT_S = 240


@dataclass
class Observation:
    script: str
    output: str = ""
    errors: str = ""
    timed_out: bool = False
    # The fields of `scontrol show job`.
    jobs: list[dict[str, str]] = field(default_factory=list)
    # The variables of each run of `probe`.
    probes: list[dict[str, str]] = field(default_factory=list)
    # Contents, by path, mode and owner.
    files: dict[str, str] = field(default_factory=dict)


class Observer:
    """Runs one case after another, so that each finds an idle cluster."""

    def __init__(self, hosts: Hosts) -> None:
        self.hosts = hosts
        self.known_jobs: set[str] = set()
        self.probes = hosts.directory / "probes"

    def observe(self, case: Path) -> Observation:
        seen = Observation(case.read_text())
        self.hosts.write(f"cases/{case.name}", seen.script)
        header = re.search(r"^# Users: (.*)", seen.script, re.MULTILINE)
        users = header[1].split() if header else ["ada"]
        for user in users:
            script = f'mkdir -p "$0" && cd "$0" && exec timeout -k5 {CASE_TIMEOUT_S} bash "{INSIDE}/cases/$0.sh"'
            ran = self.hosts.attempt(user, "bash", "-c", script, case.stem)
            seen.output += f"{ran.stdout}status {ran.returncode}\n"
            seen.errors += ran.stderr
            seen.timed_out |= ran.returncode in (124, 137, -9)
            self._collect_jobs(user, seen)
        for file in self.probes.iterdir():
            pairs = (pair.partition("=") for pair in file.read_text().split("\0") if pair)
            seen.probes.append({name: value for name, _, value in pairs})
            file.unlink()
        home = self.hosts.directory / "home"
        for path in (path for user in USERS for path in (home / user / case.stem).rglob("*")):
            status = path.lstat()
            title = f"{path.relative_to(home)} {stat.filemode(status.st_mode)} {status.st_uid}:{status.st_gid}"
            seen.files[title] = path.read_text(errors="replace") if stat.S_ISREG(status.st_mode) else ""
        return seen

    def _collect_jobs(self, user: str, seen: Observation) -> None:
        def is_idle() -> bool:
            return not self.hosts.run(user, "squeue", "--me", "-h")

        try:
            wait_until("all jobs have finished", is_idle, 0 if seen.timed_out else CASE_TIMEOUT_S)
        except TimeoutError:
            seen.timed_out = True
            self.hosts.run(user, "scancel", "-u", user)
            wait_until("all jobs are cancelled", is_idle)
        for job in self.hosts.run(user, "squeue", "--me", "-hr", "-tall", "-o%i").split():
            if job not in self.known_jobs:
                self.known_jobs.add(job)
                seen.jobs.append(
                    dict(re.findall(r"(\S+?)=(\S*)", self.hosts.run(user, "scontrol", "show", "job", job)))
                )
