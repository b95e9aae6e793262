#!/usr/bin/env python3
"""Runs suites/NAME.sh in a lab as Ada: `suite.py slurm|GREY RESULTS NAME [CHECKOUT]`.

The script's line `# Packages:` names what it needs from PyPI, which RESULTS keeps. It finds CHECKOUT, a directory with
a project's tests, at /run/lab/checkout. The lab has no route outside, so nothing can report to anybody.
"""

import hashlib
import re
import shutil
import subprocess
import sys
from pathlib import Path

import lab
from hosts import HERE, INSIDE, Site

SUITE_TIMEOUT_S = 1800


def installed(results: Path, packages: str) -> Path:
    directory = results / f"packages-{hashlib.sha256(packages.encode()).hexdigest()[:12]}"
    if not (directory / "complete").exists():
        # The system's Python, because other users may be unable to read the one that runs this script.
        subprocess.run(["/usr/bin/python3", "-m", "venv", "--without-pip", directory], check=True)
        pip = [sys.executable, "-m", "pip", f"--python={directory}", "install", "-q", "--disable-pip-version-check"]
        subprocess.run([*pip, *packages.split()], check=True)
        (directory / "complete").touch()
    return directory


def main() -> None:
    if len(sys.argv) not in (4, 5):
        sys.exit(__doc__)
    system, results, name, *checkout = sys.argv[1:]
    packages = re.findall(r"^# Packages: (.*)", (HERE / "suites" / f"{name}.sh").read_text(), re.MULTILINE)
    shared = {"python": installed(Path(results), " ".join(packages)), "suites": HERE / "suites"}
    shared.update(("checkout", Path(path)) for path in checkout)
    directory = Path(results, f"{name}.{Path(system).name}.lab")
    shutil.rmtree(directory, ignore_errors=True)
    with lab.running(directory, system, Site(), shared) as hosts:
        script = f"PATH={INSIDE}/python/bin:$PATH timeout -k5 {SUITE_TIMEOUT_S} bash -e {INSIDE}/suites/{name}.sh"
        ran = subprocess.run(hosts.command("ada", "login", "sh", "-c", script), stdin=subprocess.DEVNULL, check=False)
    sys.exit(ran.returncode)


if __name__ == "__main__":
    main()
