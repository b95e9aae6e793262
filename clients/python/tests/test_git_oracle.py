"""Compares the files that the binary sends for commands and calls with Git's own answer, on generated trees.

GREY_ORACLE_CASES is the number of trees, and GREY_ORACLE_FIRST_SEED the seed of the first one, or `random`.
"""

from __future__ import annotations

import json
import os
import random
import shutil
import warnings
from pathlib import Path
from unittest import mock

import pytest
from conftest import require, run_like_a_call
from git_answer import ancestors, grey_verdicts, project_of, shown_by_git, top_of
from git_trees import Tree, is_directory, paths_below, write

import grey

CASES = int(os.environ.get("GREY_ORACLE_CASES", "60"))
CASES_PER_TEST = 20
GIVEN_SEED = os.environ.get("GREY_ORACLE_FIRST_SEED", "0")
FIRST_SEED = random.getrandbits(48) if GIVEN_SEED == "random" else int(GIVEN_SEED)


@pytest.fixture(scope="module", autouse=True)
def has_git():
    require("git", "the comparison of projects with Git")


class Case:
    """A tree with files `.greyignore`, and the directory in it that is the project."""

    def __init__(self, base, seed):
        self.tree = tree = Tree(base, seed)
        self.keeps_links = tree.chance(0.3, "keep links")
        self.variables = tree.variables | {"GREY_KEEP_LINKS": str(int(self.keeps_links))}
        # Without a symlink to a directory, the command line sends a small input as a list of files.
        os.symlink(b".", tree.top + b"/here")
        shown = shown_by_git(tree.top, self.variables, base)
        # Grey looks for no rules deep in an ignored directory, and passes over those that ignore the whole project.
        places = sorted({above for path in shown if not self._is_directory(path) for above in ancestors(path)})
        if tree.chance(0.5, ".greyignore"):
            for place in [b"."] + [place for place in places if tree.chance(0.15)]:
                write(b"%b/%b/.greyignore" % (tree.top, place), tree.rules(tree.top + b"/" + place, negated=0.5))
        self.project = tree.top
        # In a directory whose name has another case in the index, Git lists no tracked file.
        if places and "renamed case" not in tree.features and tree.chance(0.25, "subdirectory"):
            chosen = tree.top + b"/" + tree.random.choice(places)
            top = top_of(chosen, self.variables) or chosen
            # Other rules may apply from there, as in an inner repository, and ignore the places after all.
            inner = {chosen + b"/" + path for path in shown_by_git(chosen, self.variables, base)}
            below = {path for place in places if (path := tree.top + b"/" + place).startswith(chosen + b"/")}
            is_shown = inner and below <= inner
            if is_shown and not grey_verdicts(top, self.variables, base).get(chosen[len(top) + 1 :]):
                self.project = chosen

    def _is_directory(self, path):
        return is_directory(self.tree.top + b"/" + path)

    def without_followed_links(self, paths):
        """Git knows nothing of symlinks that bring a directory."""
        inside = self.project + b"/"
        links = {
            path
            for path in paths_below(self.project)
            if os.path.isdir(inside + path) and not (os.path.realpath(inside + path) + b"/").startswith(inside)
        }
        kept = {path for path in paths if not links & {path, *ancestors(path)}}
        # An ignored directory arrives only with something in it.
        return paths if self.keeps_links else kept - {above for link in links for above in ancestors(link)}

    def shown(self):
        """The paths of the project by Git's answer."""
        return project_of(self.project, self.variables, self.tree.base)


def listed_by_command_line(project, variables, option="--project"):
    """The rows of a dry run, by their paths."""
    # An input directory is sent whole.
    ignored = "send" if option == "--in" else "leave"
    ran = run_like_a_call(option, project, "--dry-run", "-o", "jsonl", "--", "true", ignored=ignored, env=variables)
    assert ran.returncode == 0, ran.stderr
    rows = [row for row in map(json.loads, ran.stdout.split("\n")[:-1]) if "left_out" not in row]
    # A listing replaces the only byte of the generated names that is no UTF-8.
    return {row["path"].encode().replace("\ufffd".encode(), b"\xff"): row for row in rows}


def assert_rows_describe(top, rows):
    """Each row has the kind and the size of its local path, and a symlink leads to the same place."""
    for path, row in rows.items():
        local = top + b"/" + path
        if row["kind"] == "file":
            assert (os.path.isfile(local), os.path.getsize(local)) == (True, row["size_bytes"]), row
        elif row["kind"] == "directory":
            assert os.path.isdir(local), row
        else:
            assert (row["kind"], os.path.islink(local)) == ("symlink", True), row
            target = row["target"].encode().replace("\ufffd".encode(), b"\xff")
            reached = os.path.realpath(os.path.join(os.path.dirname(local), target))
            assert target == os.readlink(local) or reached == os.path.realpath(local), row


def without_secrets(top, expected, found):
    """A file that may hold secrets can stay back, by its user's decision."""
    return expected - {
        path for path in expected - found if os.path.basename(path) == b".env" and os.path.isfile(top + b"/" + path)
    }


def assert_is_project(case, found):
    expected = without_secrets(case.project, case.shown(), found)
    assert case.without_followed_links(found) == case.without_followed_links(expected)


def compare(case):
    rows = listed_by_command_line(case.project, case.variables)
    assert_is_project(case, set(rows))
    assert_rows_describe(case.project, rows)
    if case.tree.chance(0.15):
        top = case.tree.top
        rows = listed_by_command_line(top, case.variables, "--in")
        assert_rows_describe(case.tree.base, rows)
        # No rule of Git counts for an input.
        expected = {b"top/" + path for path in paths_below(top) if not os.path.islink(top + b"/" + path)}
        assert without_secrets(case.tree.base, expected, set(rows)) <= set(rows)


@pytest.mark.parametrize("first", range(FIRST_SEED, FIRST_SEED + CASES, CASES_PER_TEST))
def test_command_line_sends_the_files_that_git_shows(tmp_path, first):
    for seed in range(first, min(first + CASES_PER_TEST, FIRST_SEED + CASES)):
        print(f"GREY_ORACLE_FIRST_SEED={seed} GREY_ORACLE_CASES=1")
        base = os.fsencode(tmp_path.resolve() / str(seed))
        compare(Case(base, seed))
        shutil.rmtree(base)


def test_tasks_of_commands_and_calls_get_one_digest_and_see_those_files(client, tmp_path):
    def seen():
        return {os.fsencode(Path(top, name)) for top, folders, files in os.walk(".") for name in folders + files}

    def directories(task):
        inputs = client.get_task_provenance(task)["inputs"]
        return {one["path"]: one["digest"] for one in inputs if one["kind"] == "directory"}

    client.cluster()
    # As for the command, so that the ignored directories are missing instead of empty.
    (tmp_path / "grey-project.toml").write_text("version = 2\nlike_shell = false\n")
    for seed in range(FIRST_SEED, FIRST_SEED + 3 + CASES // 100):
        print(f"GREY_ORACLE_FIRST_SEED={seed}")
        case = Case(os.fsencode(tmp_path.resolve() / str(seed)), seed)
        project, top = os.fsdecode(case.project), os.fsdecode(case.tree.top)
        find = ["find", ".", "-mindepth", "1", "-path", "./top", "-prune", "-o", "-printf", "%P\\0"]
        ran = run_like_a_call("--project", project, "--in", top, "--", *find, env=case.variables, errors="replace")
        assert ran.returncode == 0, ran.stderr
        task = next(client.jobs())["first_task"]
        expected = set(client.logs(task).split(b"\0")[:-1])
        assert_is_project(case, expected)
        with (
            mock.patch.dict(os.environ, case.variables | {"GREY_IGNORED": "leave"}, clear=True),
            warnings.catch_warnings(),
            grey.Executor(client, options=grey.Options(project=project, inputs=[top], at_most_once=True)) as executor,
        ):
            warnings.simplefilter("ignore")
            call = executor.submit(seen)
        assert {path for path in call.result() if path.split(b"/")[0] not in (b"top", b".grey")} == expected
        assert set(directories(task)) == {"", "top"}
        assert directories(call.task) == directories(task)
