#!/usr/bin/env python3
"""A new user's day, from a few hosts to a study that a stranger verifies: `day.py GREY DIRECTORY`.

The project in `digits` trains scikit-learn on its own data set. Each result is compared with that of a plain run.
"""

import csv
import hashlib
import shutil
import subprocess
import sys
from pathlib import Path

from hosts import HERE, INSIDE, Hosts, Site
from over_ssh import Person

SUBMIT = "grey submit job.toml --wait --results ../results"
VERIFY = "grey verify --strict --root root.json study.bundle --task-file clone/job.toml --results results --commit v1"


def serve_packages(hosts: Hosts) -> None:
    """The hosts have no route to PyPI, so the login host serves its wheels."""
    index = hosts.directory / "simple"
    download = ["download", "--quiet", "--only-binary=:all:", "--python-version=3.11", f"--dest={index}"]
    subprocess.run([sys.executable, "-m", "pip", *download, "scikit-learn"], check=True)
    for wheel in index.glob("*.whl"):
        link = f"../{wheel.name}#sha256={hashlib.sha256(wheel.read_bytes()).hexdigest()}"
        name = wheel.name.split("-")[0].replace("_", "-")
        hosts.write(f"simple/{name}/index.html", f'<a href="{link}">{wheel.name}</a>')
    hosts.daemon("login", "python3", "-m", "http.server", "--directory", INSIDE, "8000")
    uv = subprocess.check_output([HERE.parents[2] / ".ci/conda", "uv", "0.12", "uv"], text=True).split()[-1]
    for programs in hosts.directory.glob("hosts/*/bin"):
        shutil.copy(uv, programs)
    hosts.write("home/ada/.bash_profile", "export UV_DEFAULT_INDEX=http://login:8000/simple; cd digits 2>/dev/null")
    Person(hosts, "ada").awaits("echo >/dev/tcp/login/8000")


def run_project(ada: Person) -> None:
    ada.says(f"cp -r {INSIDE}/digits .; cd digits; uv sync")
    ada.says("mkdir data; cp .venv/lib/*/site-packages/sklearn/datasets/data/digits.csv.gz data")
    ada.says("git init -q; git config user.name Ada; git config user.email ada@example.com")
    ada.says("printf 'data/\\n*.npz\\nscore.txt\\n' >.gitignore; grey init; git add .; git commit -qm 1")
    ada.says("cp -r . ../plain; cd ../plain; uv run sh -ec 'python split.py; python train.py 0.1; python score.py'")
    ada.says("grey run python split.py", "not sent: data/", status=1)
    ada.says("printf '!/data/\\n!/split.npz\\n' >>.greyignore; grey run python split.py")
    ada.says("grey run python train.py 0.1; cmp model.npz ../plain/model.npz; rm model.npz")


def interrupt_and_resume(ada: Person) -> None:
    ada.says("grey run --detach --name long --resume python train.py 0.1 /home/shared/gate")
    ada.awaits("grey logs long 2>&1 | grep halfway")
    task = ada.says("grey task list --job long -o name").strip()
    ada.says(f"grey task requeue {task}; grey job wait long; grey logs long", "from epoch 5")
    ada.says("grey job result long --results ../long; cmp $(find ../long -name model.npz) ../plain/model.npz")


def sweep(ada: Person) -> None:
    table = ada.says("grey submit sweep.toml --wait >&2; grey job result sweep --csv")
    scores = {row["alpha"]: row["stdout"] for row in csv.DictReader(table.splitlines())}
    plain = "cp -r . ../other; cd ../other; uv run python train.py {}; rm -r ../other"
    assert scores == {alpha: ada.says(plain.format(alpha)).strip() for alpha in ["0.001", "0.1", "10"]}, table


def build_pipeline(ada: Person) -> None:
    ada.says(f"git add .; git commit -qm 2; {SUBMIT}; cmp ../results/score/score.txt ../plain/score.txt")
    ada.says(f"echo Digits >README.md; {SUBMIT}", "3 of 3 task(s) were cache hits")
    ada.says(f"echo '# The share of right guesses.' >>score.py; {SUBMIT}", "2 of 3 task(s) were cache hits")


def replace_server(ada: Person) -> None:
    """The first host burns down, and a new one takes its place."""
    root = Person(ada.hosts, "root")
    root.says("ip link set eth0 down; pkill -9 --ns $(cat hosts/n1/pid) --nslist net -u ada", host="n1")
    ada.says("grey cluster down n1", "it has left the cluster, but its files stay", status=1)
    ada.says("grey cluster up --servers 3 n4")
    assert ada.nodes() == ["n2", "n2-server", "n3", "n3-server", "n4", "n4-server"]
    ada.awaits("grey cluster status | grep 'complete on 3 of 3 servers'")


def publish_and_verify(ada: Person, bob: Person) -> None:
    ada.says(f"git add .; git commit -qm 3; git tag v1; rm -r ../results; {SUBMIT}", "3 of 3 task(s) were cache hits")
    ada.says("mkdir ../paper; git bundle create ../paper/git --all; cp -r ../results data ../paper")
    ada.says("cd ../paper; grey job proof study --bundle study.bundle --commands; grey cluster root >root.json")
    ada.says("chmod -R a+rX ../paper; grey cluster down --delete-data")
    bob.says("cp -r ../ada/paper/* .; git clone -q ./git clone; mv data clone")
    bob.says(VERIFY, "holds    packages", "The study is verified, with files that its commit lacks.")
    bob.says(f"echo 0.999 >results/score/score.txt; {VERIFY}", "is contradicted", status=1)


def main() -> None:
    binary, directory = sys.argv[1:]
    shutil.rmtree(directory, ignore_errors=True)
    hosts = Hosts(Path(directory))
    hosts.boot(Site(), {"client/grey": Path(binary), "digits": HERE / "digits"}, outlives_caller=False)
    try:
        hosts.run("root", "mkdir", "-m", "777", "/home/shared")
        hosts.start_sshd(Site())
        serve_packages(hosts)
        ada = Person(hosts, "ada")
        ada.says("grey cluster up --servers 3 n1 n2 n3")
        for step in [run_project, interrupt_and_resume, sweep, build_pipeline, replace_server]:
            step(ada)
        publish_and_verify(ada, Person(hosts, "bob"))
    finally:
        hosts.halt()
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
