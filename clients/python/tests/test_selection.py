"""The rules for the entries of a directory, where they go beyond Git. `test_git_oracle.py` has the others."""

from __future__ import annotations

import contextlib
import os
import struct

import pytest
from local_files import REPOSITORY, write

import grey
from grey.files.evidence import Evidence
from grey.inputs import git_index
from grey.inputs.walk import Walk
from grey.inputs.wildcards import glob_of


@pytest.fixture(autouse=True)
def no_own_rules(monkeypatch):
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    monkeypatch.setenv("GIT_CONFIG_NOSYSTEM", "1")


def walked(top, *, is_project=True, keeps_links=False):
    """Each path with the target of a symlink, or else with whether it is a file, and the remarks."""
    walk = Walk(Evidence(), os.fsencode(top), is_project=is_project, keeps_links=keeps_links)
    found = {one.path.decode(): one.target.decode() if one.target else bool(one.status) for one in walk.entries}
    return found, "\n".join(walk.remarks)


def index_of(*paths):
    entries = (struct.pack(">24xI34xB", 0o100644, 0 if path == paths[0] else 1) + path + b"\0" for path in paths)
    return b"DIRC" + struct.pack(">II", 4, len(paths)) + b"".join(entries) + bytes(20)


@pytest.mark.parametrize(
    ("rules", "sent", "left_out"),
    [
        ("*.py{}", "a.py", "a.py{}"),
        ("*.{csv,json}", "b.csv", "b.{csv,json}"),
        ("*\n!*/\n!*.py", "lib/a.py", "lib/a.txt"),
        ("run[[:digit:]]", "runx", "run1"),
        ("!\nb", "a", "b"),
        ("a**/b", "a/x/b", "ax/b"),
    ],
)
def test_pattern_means_what_the_manual_of_git_says(tmp_path, rules, sent, left_out):
    write(tmp_path, {".gitignore": rules, sent: "", left_out: ""})
    assert {sent, left_out} & set(walked(tmp_path)[0]) == {sent}


def test_pattern_with_many_stars_does_not_try_every_split():
    assert not glob_of(b"**/*a*a*a*a*a/" * 40 + b"b*").matches(b"aaaaaaaaaaaaaaaaaaaa/" * 150)
    assert not glob_of(b"*a" * 120 + b"*b*").matches(b"a" * 255)


@pytest.mark.parametrize("ignored", ["*.csv", "data/", "data/*", "/data/**"])
@pytest.mark.parametrize("asked", ["!data/", "!data/t.csv"])
def test_greyignore_wins_over_each_rule_of_git(tmp_path, ignored, asked):
    write(tmp_path, {".gitignore": ignored, ".greyignore": asked, "data/t.csv": ""})
    assert "data/t.csv" in walked(tmp_path)[0]


def test_ignore_file_of_powershell_counts(tmp_path):
    write(tmp_path, {"secret": ""})
    (tmp_path / ".gitignore").write_text("secret\r\n", encoding="utf-16")
    assert set(walked(tmp_path)[0]) == {".gitignore"}


def test_directory_that_a_tool_has_hidden_from_git_is_not_sent_empty(tmp_path):
    write(tmp_path, {f"{name}/.gitignore": "*" for name in [".venv", "grey-kept", "logs"]} | {".venv/pyvenv.cfg": ""})
    assert set(walked(tmp_path)[0]) == {"logs"}


def test_project_that_its_repository_ignores_has_its_files_or_names_the_rule(tmp_path):
    write(tmp_path, {**REPOSITORY, ".gitignore": "own/", "own/a": ""})
    assert walked(tmp_path / "own") == ({"a": True}, "")
    write(tmp_path, {".gitignore": "*"})
    found, said = walked(tmp_path / "own")
    assert not found
    assert f"no file of {tmp_path}/own is sent, because of `*` in {tmp_path}/.gitignore:1" in said


def test_symlinks_bring_their_targets_or_are_named(tmp_path):
    top = tmp_path / "top"
    write(tmp_path, {"store/d": "", "top/.gitignore": "hidden\nskipped/", "top/hidden": "", "top/sub/a": ""})
    targets = {"data": "../store", "file": "../store/d", "inner": "sub/a", "sub/up": str(top), "around": ".."}
    targets |= {"gone": "/no/such/path", "null": os.devnull, "blind": "hidden", "skipped": "../store"}
    for name, target in targets.items():
        (top / name).symlink_to(target)
    found, said = walked(top)
    same = {name: targets[name] for name in ("inner", "gone", "null", "blind")}
    same |= {".gitignore": True, "file": True, "sub": False, "sub/a": True, "sub/up": "../."}
    assert found == same | {"data": False, "data/d": True}
    for part in ("around is left out", "copy of 1 file", "cannot be found here", "left out: `skipped/`", "`hidden`"):
        assert part in said
    found, said = walked(top, keeps_links=True)
    assert found == same | {name: targets[name] for name in ("data", "around", "skipped")}
    assert "data stays a symlink to ../store" in said
    assert walked(top, is_project=False)[0]["inner"] is True


def test_deep_directory_does_not_exceed_the_recursion_limit(tmp_path):
    deepest = tmp_path
    for _ in range(600):
        (deepest := deepest / "d").mkdir()
    assert len(walked(tmp_path)[0]) == 600


def test_damaged_index_is_refused_by_name(tmp_path):
    content = index_of(b"a/b", b"c")
    assert git_index.parse(content, 20)[0] == [(b"a/b", 0o100000), (b"a/c", 0o100000)]
    write(tmp_path, REPOSITORY)
    for place in range(len(content)):
        (tmp_path / ".git/index").write_bytes(content[:place])
        with pytest.raises(grey.ConfigurationError, match=r"\.git/index is damaged"):
            walked(tmp_path)
        (tmp_path / ".git/index").write_bytes(content[:place] + bytes([content[place] ^ 0xFF]) + content[place + 1 :])
        with contextlib.suppress(grey.ConfigurationError):
            assert walked(tmp_path) == ({}, "")
