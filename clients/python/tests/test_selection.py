"""The rules for the entries of a directory, where they go beyond Git. `test_git_oracle.py` has the others."""

from __future__ import annotations

import os
import struct
import warnings
from pathlib import Path

import pytest
from local_files import REPOSITORY, write

import grey


@pytest.fixture(autouse=True)
def no_own_rules(monkeypatch):
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    monkeypatch.setenv("GIT_CONFIG_NOSYSTEM", "1")
    # A local cluster would get ignored files, too.
    monkeypatch.setenv("GREY_IGNORED", "leave")


def entries():
    """Each path of a call with the target of a symlink, or else with whether it is a file."""
    found = {}
    for top, directories, files in os.walk("."):
        for path in (Path(top, name) for name in directories + files):
            if path.parts[0] != ".grey":
                found[str(path)] = os.readlink(path) if path.is_symlink() else path.is_file()  # noqa: PTH115
    return found


def walked(client, **options):
    """The entries that a call gets, and the warnings."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        with grey.Executor(client, options=grey.Options(**options)) as executor:
            found = executor.submit(entries).result(60)
    return found, "\n".join(str(one.message) for one in caught)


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
def test_pattern_means_what_the_manual_of_git_says(client, tmp_path, rules, sent, left_out):
    write(tmp_path, {".gitignore": rules, sent: "", left_out: ""})
    assert {sent, left_out} & set(walked(client, project=tmp_path)[0]) == {sent}


@pytest.mark.parametrize("ignored", ["*.csv", "data/", "data/*", "/data/**"])
@pytest.mark.parametrize("asked", ["!data/", "!data/t.csv"])
def test_greyignore_wins_over_each_rule_of_git(client, tmp_path, ignored, asked):
    write(tmp_path, {".gitignore": ignored, ".greyignore": asked, "data/t.csv": ""})
    assert "data/t.csv" in walked(client, project=tmp_path)[0]


def test_ignore_file_of_powershell_counts(client, tmp_path):
    write(tmp_path, {"secret": ""})
    (tmp_path / ".gitignore").write_text("secret\r\n", encoding="utf-16")
    assert set(walked(client, project=tmp_path)[0]) == {".gitignore"}


def test_directory_that_a_tool_has_hidden_from_git_is_not_sent_empty(client, tmp_path):
    write(tmp_path, {f"{name}/.gitignore": "*" for name in [".venv", "grey-kept", "logs"]} | {".venv/pyvenv.cfg": ""})
    assert set(walked(client, project=tmp_path)[0]) == {"logs"}


def test_project_that_its_repository_ignores_has_its_files_or_names_the_rule(client, tmp_path):
    write(tmp_path, {**REPOSITORY, ".gitignore": "own/", "own/a": ""})
    found, said = walked(client, project=tmp_path / "own")
    assert found == {"a": True}
    assert f"because of `own/` in {tmp_path}/.gitignore:1; you named it" in said
    write(tmp_path, {".gitignore": "*"})
    found, said = walked(client, project=tmp_path / "own")
    assert not found
    assert f"no file of . is sent, because of `*` in {tmp_path}/.gitignore:1" in said


def test_symlinks_bring_their_targets_or_are_named(client, tmp_path):
    top = tmp_path / "top"
    write(tmp_path, {"store/d": "", "top/.gitignore": "hidden\nskipped/", "top/hidden": "", "top/sub/a": ""})
    targets = {"data": "../store", "file": "../store/d", "inner": "sub/a", "sub/up": str(top), "around": ".."}
    targets |= {"gone": "/no/such/path", "null": os.devnull, "blind": "hidden", "skipped": "../store"}
    for name, target in targets.items():
        (top / name).symlink_to(target)
    found, said = walked(client, project=top)
    same = {name: targets[name] for name in ("inner", "gone", "null", "blind")}
    same |= {".gitignore": True, "file": True, "sub": False, "sub/a": True, "sub/up": "../."}
    assert found == same | {"data": False, "data/d": True}
    for part in ("around cannot be sent", "copy of 1 file", "cannot be found here", "`hidden`"):
        assert part in said
    found, said = walked(client, project=top, keep_links=True)
    assert found == same | {name: targets[name] for name in ("data", "around", "skipped")}
    assert "data stays a symlink to ../store" in said
    assert walked(client, inputs=[top])[0]["top/inner"] is True


def test_symlink_that_cannot_be_sent_is_refused_without_a_decision(client, tmp_path, monkeypatch):
    monkeypatch.delenv("GREY_IGNORED")
    (tmp_path / "around").symlink_to("..")
    with pytest.raises(grey.ConfigurationError, match=r"the symlink around cannot be sent.*\.greyignore"):
        walked(client, project=tmp_path)


def test_local_cluster_gets_ignored_files_unless_greyignore_names_them(client, tmp_path, monkeypatch):
    monkeypatch.delenv("GREY_IGNORED")
    write(tmp_path, {".gitignore": "*.csv", ".greyignore": "b.csv", "a.csv": "1", "b.csv": "2"})
    assert {"a.csv", "b.csv"} & set(walked(client, project=tmp_path)[0]) == {"a.csv"}


def test_deep_directory_does_not_exceed_the_recursion_limit(client, tmp_path):
    deepest = tmp_path
    for _ in range(600):
        (deepest := deepest / "d").mkdir()
    assert len(walked(client, project=tmp_path)[0]) == 600


def test_damaged_index_is_refused_by_name(client, tmp_path):
    write(tmp_path, REPOSITORY)
    (tmp_path / ".git/index").write_bytes(b"DIRC" + struct.pack(">II", 2, 1))
    with pytest.raises(grey.ConfigurationError, match=r"\.git/index is damaged"):
        walked(client, project=tmp_path)
