"""The node's cgroups (version 1). They lie below the caller's, and contain every daemon and pod."""

import contextlib
import os
import signal
from collections.abc import Sequence
from pathlib import Path

from .system import call, wait_for

ROOT = Path("/sys/fs/cgroup")
# With the weight of a single process, a build beside the cluster starves it until leases expire.
CPU_SHARES = 8 * 1024


def memberships() -> list[tuple[Path, str, str]]:
    """The mount point, the controllers and this process's cgroup of each hierarchy."""
    rows = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return [(ROOT / (names.removeprefix("name=") or "unified"), names, path) for _, names, path in rows]


def plan(name: str) -> list[Path]:
    return [mount / path.lstrip("/") / name for mount, _, path in memberships() if mount.exists()]


def create(groups: Sequence[Path], memory: str) -> None:
    for group in groups:
        group.mkdir()
        values = {"memory.limit_in_bytes": memory, "cpu.shares": str(CPU_SHARES)}
        # A new cpuset is empty, and takes no process.
        for name in ("cpuset.cpus", "cpuset.mems", *values):
            if (group / name).exists():
                (group / name).write_text(values.get(name) or (group.parent / name).read_text())


def mount_own() -> None:
    """Replaces /sys in a cgroup namespace, so that the node takes its cgroups for the roots."""
    hierarchies = [(mount, names) for mount, names, _ in memberships() if mount.exists()]
    call("mount", "--types=sysfs", "sysfs", "/sys")
    call("mount", "--types=tmpfs", "--options=mode=755", "cgroups", ROOT)
    for mount, names in hierarchies:
        mount.mkdir()
        options = f"none,{names}" if names.startswith("name=") else names
        call("mount", *(["--types=cgroup", f"--options={options}"] if names else ["--types=cgroup2"]), "cgroup", mount)
        for alias in names.split(",") if "," in names else []:
            (ROOT / alias).symlink_to(mount.name)


def remove(groups: Sequence[Path]) -> None:
    def attempt() -> bool:
        tree = [Path(path) for group in groups for path, _, _ in os.walk(group, topdown=False)]
        for group in tree:
            for pid in map(int, (group / "cgroup.procs").read_text().split()):
                with contextlib.suppress(ProcessLookupError):
                    # 0 stands for a process of another PID namespace.
                    if pid:
                        os.kill(pid, signal.SIGKILL)
            # A frozen process does not die.
            if (group / "freezer.state").exists():
                (group / "freezer.state").write_text("THAWED")
        for group in tree:
            group.rmdir()
        return True

    wait_for("the node's processes to exit", attempt)
