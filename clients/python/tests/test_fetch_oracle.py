"""Compares `save_files` with `grey run --results`, on generated projects, tasks and edits.

GREY_ORACLE_CASES is the number of projects, and GREY_ORACLE_FIRST_SEED the seed of the first one, or `random`.
"""

from __future__ import annotations

import os
import random
import shlex
import shutil
import stat
import subprocess
import warnings
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from conftest import require, run
from fetch_cases import Run, Story
from git_trees import variables_of

import grey

CASES = int(os.environ.get("GREY_ORACLE_CASES", "200" if os.environ.get("GREY_TEST_THOROUGH") == "1" else "20"))
GIVEN_SEED = os.environ.get("GREY_ORACLE_FIRST_SEED", "0")
FIRST_SEED = random.getrandbits(48) if GIVEN_SEED == "random" else int(GIVEN_SEED)
CONFLICT_STATUS = 125
# The words by which both tell of an older file, and of an environment that stays.
WARNINGS = ("the results replace", "stay as they are")
# The clock of files lags, so a change counts as later than the submission only once that clock has passed this moment.
AWAIT_FILE_CLOCK = 'touch -d "@$(date +%s.%N)" {0}.now; until touch {0}.file; [ {0}.file -nt {0}.now ]; do :; done'


@pytest.fixture(scope="module", autouse=True)
def has_git() -> None:
    require("git", "the comparison of fetches")


def script_of(lines: list[str]) -> str:
    return "\n".join(["exec 2> /dev/null", *lines, "true"])


def edit(top: Path, lines: list[str]) -> None:
    subprocess.run(["sh", "-c", script_of(lines)], cwd=top, env=variables_of(top.parent), check=True)


def command_of(top: Path, step: Run) -> list[str]:
    """The task also stands in for its user, so that the edits come between the submission and the fetch."""
    wait = AWAIT_FILE_CLOCK.format(shlex.quote(str(top.parent)))
    # Only the command line creates the directories above the outputs.
    unmade = [f"rmdir {pattern.split('/')[0]}" for pattern in step.outputs if "/" in pattern]
    to_user = f"cd {shlex.quote(str(top))} || exit"
    return ["sh", "-c", script_of([wait, *unmade, *step.task, to_user, *step.meanwhile])]


def fetch_by_command_line(top: Path, step: Run) -> tuple[bool, str]:
    """Whether there was a conflict, and the messages."""
    # Patterns match in the working directory only if there is a project, which may be empty.
    flags = ["--project", step.project or "../empty", "--results", step.results, "--ignored", "leave"]
    # Without the times of its inputs, a task returns a symlink to a file as a copy, as the own task of a call does.
    flags += ["--reproducible"]
    flags += [f"--optional-out={pattern}" for pattern in step.outputs if step.outputs != ["**"]]
    flags += [f"--in={source}" for source in step.inputs]
    ran = run("run", *flags, "--", *command_of(top, step), cwd=top)
    has_conflict = "from-task" in ran.stderr
    is_incomplete = has_conflict or "yours stays, because" in ran.stderr or "left out: " in ran.stderr
    assert ran.returncode == (CONFLICT_STATUS if is_incomplete else 0), ran.stderr
    return has_conflict, ran.stderr


def fetch_by_python(client: grey.Client, top: Path, step: Run) -> tuple[bool, str]:
    """Whether there was a conflict, and the warnings."""
    inputs = [top / source for source in step.inputs]
    project = top / (step.project or "../empty")
    options = grey.Options(project=project, inputs=inputs, outputs=step.outputs, at_most_once=not step.is_shared)
    has_conflict = False
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        with grey.Executor(client, options=options) as executor:
            call = executor.submit(subprocess.check_call, command_of(top, step))
            call.result()
        try:
            call.save_files(top / step.results)
        except grey.ConflictError:
            has_conflict = True
    return has_conflict, "\n".join(str(one.message) for one in caught)


def content_of(path: Path) -> tuple[str, str | bytes | None]:
    mode = path.lstat().st_mode
    value = str(path.readlink()) if stat.S_ISLNK(mode) else path.read_bytes() if stat.S_ISREG(mode) else None
    return stat.filemode(mode), value


def outcome(base: Path, messages: str, *, has_conflict: bool) -> dict[str, object]:
    """All that the user can tell: each entry, also in `grey-kept` and beside the project, and the reports."""
    entries = {str(path.relative_to(base)): content_of(path) for path in base.rglob("*")}
    return {**entries, "conflict": has_conflict, **{words: words in messages for words in WARNINGS}}


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + CASES))
def test_calls_and_commands_leave_the_same_files_and_warnings(client, tmp_path, monkeypatch, seed):
    monkeypatch.setenv("GREY_IGNORED", "leave")
    print(f"GREY_ORACLE_FIRST_SEED={seed} GREY_ORACLE_CASES=1")
    story, ours, theirs = Story(seed), tmp_path / "python/top", tmp_path / "command/top"
    ours.mkdir(parents=True)
    # As declared work, neither gets the ignored files that it has fetched before.
    (tmp_path / "grey-project.toml").write_text("version = 2\nlike_shell = false\n")
    edit(ours, beginning := story.beginning())
    print(*beginning, sep="\n")
    subprocess.run(["cp", "-a", ours.parent, theirs.parent], check=True)
    for number in range(story.run_count):
        before = story.edits(0.2 if number else 0)
        for top in (ours, theirs):
            edit(top, before)
        step = story.run(ours, before)
        print(step := step.in_shared_process() if (seed + number) % 2 else step)
        directories = [path for path in theirs.rglob("*") if path.is_dir()]
        with ThreadPoolExecutor() as threads:
            command = threads.submit(fetch_by_command_line, theirs, step)
            has_conflict, messages = fetch_by_python(client, ours, step)
        found = outcome(ours.parent, messages, has_conflict=has_conflict)
        has_conflict, messages = command.result()
        has_removed = any(words in messages for words in ("/removed", "/outdated", "yours stays, because"))
        if has_removed or any(not path.exists() and (ours / path.relative_to(theirs)).is_dir() for path in directories):
            # A call removes nothing, so the projects differ from here on.
            break
        expected = outcome(theirs.parent, messages, has_conflict=has_conflict)
        names = sorted(name for name in found | expected if found.get(name) != expected.get(name))
        differences = [f"{name}: Python {found.get(name)}, command line {expected.get(name)}" for name in names]
        assert not differences, "\n".join([f"run {number + 1}", *differences, messages])
    shutil.rmtree(tmp_path)
