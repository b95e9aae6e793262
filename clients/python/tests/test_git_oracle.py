"""Compares the files that the command line and Python send with Git's own answer, on generated trees.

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
from grey.files.evidence import Evidence
from grey.inputs.walk import Walk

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
        """Git knows nothing of symlinks that bring a directory. For those, the clients only have to agree."""
        inside = self.project + b"/"
        links = {
            path
            for path in paths_below(self.project)
            if os.path.isdir(inside + path) and not (os.path.realpath(inside + path) + b"/").startswith(inside)
        }
        kept = {path for path in paths if not links & {path, *ancestors(path)}}
        # An ignored directory arrives only with something in it.
        return paths if self.keeps_links else kept - {above for link in links for above in ancestors(link)}


def text(path):
    return None if path is None else path.decode(errors="replace")


def walked_by_python(project, variables, *, is_project=True):
    keeps_links = variables.get("GREY_KEEP_LINKS") == "1"
    with mock.patch.dict(os.environ, variables, clear=True):
        return Walk(Evidence(), project, is_project=is_project, keeps_links=keeps_links).entries


def rows_of(entries):
    """The entries as the command line lists them."""
    return {
        (
            text(path),
            "file" if status else "symlink" if target else "directory",
            status and status.st_size,
            text(target),
        )
        for _, path, status, target in entries
    }


def listed_by_command_line(project, variables, option="--project"):
    # An input directory is sent whole.
    ignored = "send" if option == "--in" else "leave"
    ran = run_like_a_call(option, project, "--dry-run", "-o", "jsonl", "--", "true", ignored=ignored, env=variables)
    assert ran.returncode == 0, ran.stderr
    rows = [row for row in map(json.loads, ran.stdout.split("\n")[:-1]) if "left_out" not in row]
    return {(row["path"], row["kind"], row.get("size_bytes"), row.get("target")) for row in rows}


def assert_same_but_for_secrets(listed, rows):
    """Only the command line keeps back a file that may hold secrets, by its user's decision."""
    assert listed == {row for row in rows if row in listed or (Path(row[0]).name, row[1]) != (".env", "file")}


def compare(case):
    entries = walked_by_python(case.project, case.variables)
    expected = project_of(case.project, case.variables, case.tree.base)
    assert case.without_followed_links({one.path for one in entries}) == case.without_followed_links(expected)
    assert_same_but_for_secrets(listed_by_command_line(case.project, case.variables), rows_of(entries))
    if case.tree.chance(0.15):
        rows = rows_of(walked_by_python(case.tree.top, case.variables, is_project=False))
        listed = listed_by_command_line(case.tree.top, case.variables, "--in")
        listed -= {("top", "directory", None, None)}
        assert_same_but_for_secrets(listed, {(f"top/{path}", *rest) for path, *rest in rows})


@pytest.mark.parametrize("first", range(FIRST_SEED, FIRST_SEED + CASES, CASES_PER_TEST))
def test_both_clients_send_the_files_that_git_shows(tmp_path, first):
    for seed in range(first, min(first + CASES_PER_TEST, FIRST_SEED + CASES)):
        print(f"GREY_ORACLE_FIRST_SEED={seed} GREY_ORACLE_CASES=1")
        base = os.fsencode(tmp_path.resolve() / str(seed))
        compare(Case(base, seed))
        shutil.rmtree(base)


def test_tasks_of_both_clients_get_one_digest_and_see_those_files(client, tmp_path):
    def seen():
        return {os.fsencode(Path(top, name)) for top, folders, files in os.walk(".") for name in folders + files}

    def directories(task):
        inputs = client.get_task_provenance(task)["inputs"]
        return {one["path"]: one["digest"] for one in inputs if one["kind"] == "directory"}

    client.cluster()
    for seed in range(FIRST_SEED, FIRST_SEED + 3 + CASES // 100):
        print(f"GREY_ORACLE_FIRST_SEED={seed}")
        case = Case(os.fsencode(tmp_path.resolve() / str(seed)), seed)
        project, top = os.fsdecode(case.project), os.fsdecode(case.tree.top)
        expected = {one.path for one in walked_by_python(case.project, case.variables)}
        find = ["find", ".", "-mindepth", "1", "-path", "./top", "-prune", "-o", "-printf", "%P\\0"]
        ran = run_like_a_call("--project", project, "--in", top, "--", *find, env=case.variables, errors="replace")
        assert ran.returncode == 0, ran.stderr
        task = next(client.jobs())["first_task"]
        assert set(client.logs(task).split(b"\0")[:-1]) == expected
        with (
            mock.patch.dict(os.environ, case.variables, clear=True),
            warnings.catch_warnings(),
            grey.Executor(client, options=grey.Options(project=project, inputs=[top], retries=1)) as executor,
        ):
            warnings.simplefilter("ignore")
            call = executor.submit(seen)
        assert {path for path in call.result() if path.split(b"/")[0] not in (b"top", b".grey")} == expected
        assert set(directories(task)) == {"", "top"}
        assert directories(call.task) == directories(task)
