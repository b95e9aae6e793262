"""The examples of `docs/guides/python.md`, as one program."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

from conftest import run

ROOT = Path(__file__).parents[3]
PAGE = ROOT / "docs/guides/python.md"


def test_examples_print_what_their_comments_say(tmp_path):
    examples = re.findall(r"```python\n(.*?)```", PAGE.read_text(encoding="utf-8"), re.DOTALL)
    assert len(examples) >= 7
    program = tmp_path / "examples.py"
    program.write_text("\n".join(examples))
    expected = [comment for example in examples for comment in re.findall(r"print\(.*\)\s{2,}# (.*)", example)]
    ran = subprocess.run([sys.executable, program], capture_output=True, text=True, timeout=120, check=False)
    assert ran.returncode == 0, ran.stderr
    assert ran.stdout.splitlines() == expected


def test_package_has_the_version_of_the_binary():
    version = re.search(r'^version = "(.*)"', (ROOT / "clients/python/pyproject.toml").read_text(), re.MULTILINE)
    assert run("--version").stdout.split() == ["grey", version[1]]
