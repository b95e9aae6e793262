"""The examples of the Python guide, as one program."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import venv
from importlib.util import find_spec
from pathlib import Path

import pytest
from conftest import founded, run

import grey
from grey.binary import find_binary

ROOT = Path(__file__).parents[3]
IS_THOROUGH = os.environ.get("GREY_TEST_THOROUGH") == "1"
# Most of the bytes and files of the tests' environment.
LARGE_PACKAGES = ("dask", "sklearn")


def run_examples(directory, python=sys.executable, variables=None, without=()):
    examples = re.findall(r"```python\n(.*?)```", (ROOT / "docs/guides/python.md").read_text("utf-8"), re.DOTALL)
    assert len(examples) >= 10
    examples = [example for example in examples if not any(package in example for package in without)]
    (directory / "examples.py").write_text("\n".join(examples))
    expected = [comment for example in examples for comment in re.findall(r"print\(.*\)\s{2,}# (.*)", example)]
    command = [python, "examples.py"]
    ran = subprocess.run(command, cwd=directory, env=variables, capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stderr
    assert ran.stdout.splitlines() == expected


def work_tree(directory):
    subprocess.run(["git", "init", "--quiet", directory], check=True)
    return directory


def python_with_only_numpy(directory):
    venv.create(directory, symlinks=True)
    packages = next(directory.glob("lib/*/site-packages"))
    for name in ("numpy", "cloudpickle"):
        for source in Path(find_spec(name).origin).parents[1].glob(f"{name}*"):
            shutil.copytree(source, packages / source.name, ignore=shutil.ignore_patterns("tests"))
    shutil.copytree(Path(grey.__file__).parent, packages / "grey")
    (directory / "bin/grey").symlink_to(find_binary())
    return directory / "bin/python"


@pytest.mark.timeout(180)
def test_examples_print_what_their_comments_say(tmp_path):
    run_examples(work_tree(tmp_path / "project"))


@pytest.mark.timeout(600)
def test_examples_run_isolated_on_a_founded_cluster(tmp_path):
    if "sandbox   full" not in run("doctor").stdout:
        pytest.skip("this machine has no isolation level `full`")
    project = work_tree(tmp_path / "project")
    # The guide tells users without a lock file to set this option. As a default, it reaches every example.
    (project / "grey-project.local.toml").write_text('[defaults]\nenvironment = "local"\n')
    python = sys.executable if IS_THOROUGH else python_with_only_numpy(tmp_path / "environment")
    with founded(tmp_path / "cluster") as operator:
        assert run("cluster", "isolation", "full", env=operator).returncode == 0
        variables = {name: value for name, value in operator.items() if IS_THOROUGH or name != "PYTHONPATH"}
        run_examples(project, python, variables, () if IS_THOROUGH else LARGE_PACKAGES)


def test_package_has_the_version_of_the_binary():
    version = re.search(r'^version = "(.*)"', (ROOT / "clients/python/pyproject.toml").read_text(), re.MULTILINE)
    assert run("--version").stdout.split() == ["grey", version[1]]
