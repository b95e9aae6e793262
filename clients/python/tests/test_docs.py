"""The examples of each Python guide, as one program."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import founded, run

ROOT = Path(__file__).parents[3]
IS_THOROUGH = os.environ.get("GREY_TEST_THOROUGH") == "1"
# Most of the bytes and files of the tests' environment.
LARGE_PACKAGES = ("dask", "pandas", "scipy", "sklearn")


def run_examples(page, directory, prelude="", variables=None, without=()):
    examples = re.findall(r"```python\n(.*?)```", (ROOT / "docs/guides" / page).read_text(encoding="utf-8"), re.DOTALL)
    assert len(examples) >= 5
    examples = [example for example in examples if not any(package in example for package in without)]
    (directory / "examples.py").write_text("\n".join([prelude, *examples]))
    expected = [comment for example in examples for comment in re.findall(r"print\(.*\)\s{2,}# (.*)", example)]
    command = [sys.executable, "examples.py"]
    ran = subprocess.run(command, cwd=directory, env=variables, capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stderr
    assert ran.stdout.splitlines() == expected


@pytest.mark.timeout(180)
@pytest.mark.parametrize("page", ["python.md", "python-work.md"])
def test_examples_print_what_their_comments_say(tmp_path, page):
    run_examples(page, tmp_path)


@pytest.mark.timeout(600)
def test_examples_of_real_work_run_isolated_on_a_founded_cluster(tmp_path):
    if "sandbox   full" not in run("doctor").stdout:
        pytest.skip("this machine has no isolation level `full`")
    # The guide tells users of a remote cluster to add this option.
    prelude = (
        "import grey; start = grey.Options.__init__\n"
        "grey.Options.__init__ = lambda self, **given: start(self, environment='local', **given)"
    )
    without = () if IS_THOROUGH else LARGE_PACKAGES
    prelude += (
        "\nfrom grey.shipping import environment; is_sent = environment.is_installed_file\n"
        f"environment.is_installed_file = lambda path: is_sent(path) and not path.startswith({without})"
    )
    with founded(tmp_path / "cluster") as variables:
        assert run("cluster", "isolation", "full", env=variables).returncode == 0
        run_examples("python-work.md", tmp_path, prelude, variables, without)


def test_package_has_the_version_of_the_binary():
    version = re.search(r'^version = "(.*)"', (ROOT / "clients/python/pyproject.toml").read_text(), re.MULTILINE)
    assert run("--version").stdout.split() == ["grey", version[1]]
