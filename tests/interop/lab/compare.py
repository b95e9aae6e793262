#!/usr/bin/env python3
"""Runs the same cases on Debian's Slurm and on Grey: `compare.py GREY RESULTS CASE_OR_DIRECTORY...`.

A case is a Bash script, which runs on the login host in an empty directory. A line `# Users: bob ada` runs it once for
each of them, and a `site.json` beside it replaces the default site. Output, exit statuses, jobs, files, and the runs of
`probe` are compared. RESULTS gets the differences, and keeps Slurm's side of each case until the case changes.
"""

import difflib
import json
import re
import shutil
import subprocess
import sys
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from itertools import groupby
from pathlib import Path

import lab
import normalize
from hosts import HERE, Site
from observe import Observation, Observer

INSTALLING = threading.Lock()
LABS_AT_ONCE = 4
MIN_SAME_PERCENT = 95
# Differences that sbatch announces. Like refusals, they count against MIN_SAME_PERCENT.
ANNOUNCEMENT = re.compile(r"sbatch: note: .*(tasks evenly|Grey creates|--workdir|shard).*")


def load(results: Path, side: str, case: Path) -> Observation | None:
    file = results / f"{case.stem}.{side}.json"
    seen = Observation(**json.loads(file.read_text())) if file.exists() else None
    return seen if seen and seen.script == case.read_text() else None


def site_of(case: Path) -> Site:
    file = case.with_name("site.json")
    return Site(**json.loads(file.read_text())) if file.exists() else Site()


def mpich() -> Path:
    """MPICH 5 from conda-forge. Debian's 4.0 often hangs in MPI_Finalize over TCP, also under Slurm."""
    with INSTALLING:
        program = subprocess.check_output([HERE.parents[2] / ".ci/conda", "mpich", "5.0", "mpicc"], text=True)
    return Path(program.splitlines()[-1]).parents[1]


def record(system: str, results: Path, cases: list[Path]) -> None:
    side = "slurm" if system == "slurm" else "grey"
    cases = [case for case in cases if side == "grey" or not load(results, side, case)]
    if not cases:
        return
    site = site_of(cases[0])
    directory = results / f"{cases[0].stem}.{side}.lab"
    shutil.rmtree(directory, ignore_errors=True)
    shared = {"mpich": mpich()} if any("build-sum" in case.read_text() for case in cases) else {}
    with lab.running(directory, system, site, shared) as hosts:
        observer = Observer(hosts)
        for case in cases:
            (results / f"{case.stem}.{side}.json").write_text(json.dumps(asdict(observer.observe(case)), indent=1))
    shutil.rmtree(directory)


def refusal(seen: Observation) -> str | None:
    """The error of a case in which nothing succeeded, if it names an option of the script."""
    if any(job["JobState"] != "FAILED" for job in seen.jobs) or (not seen.jobs and seen.output.endswith("status 0\n")):
        return None
    errors = re.findall(
        r"^(?:sbatch|srun|salloc): error: .*", "\n".join([seen.errors, *seen.files.values()]), re.MULTILINE
    )
    options = re.findall(r"--[a-z][\w-]+", seen.script)
    return next((error for error in errors if any(option in error for option in options)), None)


def judge(results: Path, case: Path) -> str:
    slurm, grey = load(results, "slurm", case), load(results, "grey", case)
    assert slurm and grey, f"{case} has changed during the run"
    expected, actual = (normalize.lines(seen, site_of(case).gpus) for seen in (slurm, grey))
    difference = list(difflib.unified_diff(expected, actual, "slurm", "grey", n=0, lineterm=""))
    (results / f"{case.stem}.diff").write_text("\n".join(difference))
    # Equal failures on both sides would prove nothing, so a case can demand lines of its output.
    demanded = re.findall(r"^# Prints: (.*)", grey.script, re.MULTILINE)
    faults = [f"Grey did not print: {line}" for line in demanded if line not in grey.output.splitlines()]
    faults += ["the case timed out"] * (slurm.timed_out or grey.timed_out)
    if not faults and not difference:
        verdict, details = "same" if slurm.jobs else "refused by both", []
    elif not faults and (error := refusal(grey)):
        verdict, details = "refused by name" if slurm.jobs else "refused by both", [error, *difference[3:5]]
    elif not faults and (note := ANNOUNCEMENT.search(grey.errors)):
        verdict, details = "differs with a note", [note[0], *difference[:10]]
    else:
        verdict, details = "differs", [*faults, *difference[:60], *grey.errors.splitlines()[:20]]
    print(f"{case.stem}: {verdict}", *details, sep="\n    ")
    return verdict


def main() -> None:
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    grey, results, *places = (Path(word).resolve() for word in sys.argv[1:])
    cases = sorted(case for place in places for case in (place.rglob("*.sh") if place.is_dir() else [place]))
    if not cases or len({case.stem for case in cases}) < len(cases):
        sys.exit("there must be cases, and their names must differ")
    results.mkdir(parents=True, exist_ok=True)
    sites = [list(group) for _, group in groupby(cases, lambda case: case.parent)]
    with ThreadPoolExecutor(LABS_AT_ONCE) as pool:
        for run in [pool.submit(record, system, results, site) for site in sites for system in ("slurm", str(grey))]:
            run.result()
    verdicts = Counter(judge(results, case) for case in cases)
    print(f"{len(cases)} cases:", ", ".join(f"{count} {verdict}" for verdict, count in verdicts.most_common()))
    accepted = len(cases) - verdicts["refused by both"]
    sys.exit(not accepted or verdicts["differs"] > 0 or 100 * verdicts["same"] < MIN_SAME_PERCENT * accepted)


if __name__ == "__main__":
    main()
