"""The programs that clusters share. Each set of versions has a directory, which never changes once it is complete."""

import fcntl
import hashlib
import os
import shutil
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from .system import Failure, call, require

KUBERNETES = "1.34.3"
CLIENTS = (f"kubernetes-client={KUBERNETES}", "kustomize=5.8.1")


def provide(pins: Sequence[str], fill: Callable[[Path], None]) -> Path:
    cache = Path(os.environ.get("TEST_CLUSTER_TOOLS") or Path.home() / ".cache/grey-test-cluster").resolve()
    directory = cache / hashlib.sha256(" ".join([*CLIENTS, *pins]).encode()).hexdigest()[:12]
    cache.mkdir(parents=True, exist_ok=True)
    with directory.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (directory / "complete").exists():
            print(f"Installing the cluster's programs in {directory}", file=sys.stderr)
            shutil.rmtree(directory, ignore_errors=True)
            (directory / "bin").mkdir(parents=True)
            fill(directory)
            (directory / "complete").touch()
    return directory


def from_conda(directory: Path, packages: Sequence[str]) -> None:
    """Installs the packages and the clients. Only the clients appear in `bin`, which `cluster run` puts on PATH."""
    installer = shutil.which("micromamba") or shutil.which("conda")
    if not installer:
        raise Failure("the cluster's programs come from conda-forge: install micromamba or conda")
    options = ("--quiet", "--yes", "--override-channels", "--channel=conda-forge")
    call(installer, "create", *options, "--prefix", directory / "conda", *CLIENTS, *packages)
    for client in ("kubectl", "kustomize"):
        (directory / "bin" / client).symlink_to(f"../conda/bin/{client}")


def from_debian(root: Path, packages: Sequence[str]) -> None:
    """Unpacks packages without running their scripts, which would start services."""
    require("apt-get", "dpkg-deb")
    root.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=root.parent) as downloads:
        call("apt-get", "download", *packages, cwd=Path(downloads))
        for package in Path(downloads).iterdir():
            call("dpkg-deb", "--extract", package, root)


def debian_base(archive: Path, packages: Sequence[str]) -> None:
    """Makes a substitute for Debian's slim image, which only a registry has."""
    empty_system = ("-o", "Dir::State::status=/dev/null", "-o", "Dir::Cache::pkgcache=")
    plan = call("apt-get", "install", "--simulate", "--no-install-recommends", *empty_system, *packages)
    root = archive.with_suffix("")
    from_debian(root, [line.split()[1] for line in plan.splitlines() if line.startswith("Inst ")])
    # The rest is the work of the packages' scripts.
    for name in ("bin", "sbin", "lib", "lib64"):
        if (root / name).exists():
            call("cp", "--archive", "--link", "--force", root / name, root / "usr")
            shutil.rmtree(root / name)
            (root / name).symlink_to(f"usr/{name}")
    for template in ("base-passwd/passwd.master", "base-passwd/group.master", "libc-bin/nsswitch.conf"):
        shutil.copy(root / "usr/share" / template, root / "etc" / Path(template).name.removesuffix(".master"))
    (root / "usr/bin/awk").symlink_to("mawk")
    unused = [f"--exclude=./usr/share/{name}" for name in ("doc", "info", "locale", "man")]
    call("tar", "--create", "--file", archive, *unused, ".", cwd=root)
    shutil.rmtree(root)
