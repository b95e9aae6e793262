"""Generates the history of a project: edits of its user, and runs that fetch results into it.

All changes are lines of shell, so that a failed case can be repeated by hand. They are drawn without regard to the
files, and a line that does not fit them fails or changes nothing.
"""

from __future__ import annotations

import random
from pathlib import Path
from typing import NamedTuple

# The few texts let different versions of a file be equal by chance.
TEXTS = "123"
# Only the command line carries the privacy of a file to its task and back, so no mode is private.
MODES = ["640", "644", "654", "664", "750", "744", "755"]
MARKS = ["pyvenv.cfg", "conda-meta", "CACHEDIR.TAG"]
# The command line leaves a directory of results out of the project. A call learns of it later, so a rule ignores it.
RESULTS = "out"
# The paths that change for a name. They are few, so that the user and several tasks meet at the same one.
SHAPES = [["{}"], ["{}/x"], ["{}", "{}/x"], ["{}", RESULTS + "/{}"], ["{}", "{}", "{}/x", "{}/x/y", "{}/.git"]]
RULE_FILES = [None] * 4 + [".gitignore"] * 3 + [".git/info/exclude"] * 2 + [".greyignore"]


class Run(NamedTuple):
    """A task with its options. All paths are relative to the project."""

    before: list[str]
    """The edits before the submission."""
    task: list[str]
    meanwhile: list[str]
    """The edits between the submission and the fetch."""
    project: str | None
    results: str
    outputs: list[str]
    inputs: list[str]
    is_shared: bool = False
    """Whether the call shares a process, which sends its files, instead of leaving them in a task of its own."""

    def in_shared_process(self) -> Run:
        """The same run, with files that the result of a task has just as a process sends them.

        A process keeps each symlink and empty directory, and a task only if its result is stored as a directory.
        """
        if self.outputs == ["**"]:
            lines = ["ln -sfn . here"]
        else:
            lines = ["find . -type l -delete", f"find n* {RESULTS} -type d -empty -exec touch {{}}/filled ';'"]
        return self._replace(task=[*self.task, *lines], is_shared=True)


def is_input(path: Path) -> bool:
    """Whether a path may be an input.

    `--in` refuses a directory with a pipe, and does not always note as sent a symlink or a directory that has one.
    """
    if path.is_dir():
        return not any(one.is_fifo() or one.is_symlink() for one in path.rglob("*"))
    return path.is_file() and not path.is_symlink()


class Story:
    """The changes of a directory `top`, whose symlinks may lead to `../far`. Inputs also come from `../other`.

    A fetch reports a kind of event once. So some stories have few names, which tests the reports, and others have many,
    which tests more paths with one task.
    """

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)
        self._names = [f"n{number}" for number in range(self._random.choice([1, 3, 30, 30, 30]))]
        self._shapes = {name: self._random.choice(SHAPES) for name in self._names}
        self.run_count = self._random.randint(2, 4)

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def beginning(self) -> list[str]:
        """The lines that create the project in an empty directory."""
        lines = ["mkdir -p ../far/directory ../other ../empty", "echo 1 | tee source ../far/file > ../far/directory/x"]
        lines += ["git init -q --template=", "mkdir .git/info", f"echo /{RESULTS} > .gitignore"]
        for name in self._names:
            lines += self._changes(name, self._random.choice([0, 1, 1, 2]), is_local=True)
            other = f"../other/{name}"
            lines.append(self._random.choice([f"echo 1 > {other}", f"mkdir {other}; echo 1 > {other}/x"]))
            if rules := self._random.choice(RULE_FILES):
                lines.append(f"echo /{name}{self._random.choice(['', '', '', '/', '/x'])} >> {rules}")
        tracked = [f"{name}{self._random.choice(['', '/x'])}" for name in self._names if self._chance(0.15)]
        return lines + [f"git add -f {path}" for path in tracked]

    def edits(self, probability: float) -> list[str]:
        """The changes that the user makes."""
        chosen = [name for name in self._names if self._chance(probability)]
        return [line for name in chosen for line in self._changes(name, 1, is_local=True)]

    def run(self, top: Path, before: list[str]) -> Run:
        """The next run, after these edits. Only its inputs depend on the files, because they have to exist."""
        # One symlink to a directory makes the whole result an archive, and a list has rules of its own.
        is_listed = self._chance(0.6)
        counts = {name: self._random.choice([0, 1, 1, 1, 2]) for name in self._names}
        task = [line for name, count in counts.items() for line in self._changes(name, count, is_local=False)]
        task += ["mkdir .git; echo 1 > .git/HEAD"] * self._chance(0.05)
        task.append("find . -type l ! -xtype f -delete" if is_listed else "ln -sfn . here")
        # A directory that is removed and created again is a change only if it happens to get another inode.
        task.append(f"find n* {RESULTS} -type d -empty -prune -exec mkdir {{}}/new{self._random.getrandbits(32)} ';'")
        project, results = self._random.choice(
            [(".", ".")] * 10 + [(".", RESULTS)] * 3 + [(".", ".."), (None, "."), (None, RESULTS), ("../other", ".")]
        )
        outputs = self._random.choice([["**"]] * 3 + [["n*", f"{RESULTS}/**", "here"]])
        inputs = self._inputs(top) if self._chance(0.4) else {}
        return Run(before, task, self.edits(self._random.choice([0, 0.3, 0.5])), project, results, outputs, inputs)

    def _inputs(self, top: Path) -> list[str]:
        chosen = [name for name in self._names if self._chance(0.5)]
        return [name if self._chance(0.6) and is_input(top / name) else f"../other/{name}" for name in chosen]

    def _changes(self, name: str, count: int, *, is_local: bool) -> list[str]:
        paths = [shape.format(name) for shape in self._shapes[name]]
        return [self._change(self._random.choice(paths), is_local=is_local) for _ in range(count)]

    def _change(self, path: str, *, is_local: bool) -> str:
        choice, up = self._random.choice, "../" * path.count("/")
        text, parent = choice(TEXTS), path.rpartition("/")[0]
        # Whatever is in the way of a directory is removed first.
        reach = f"[ -d {parent} ] || rm -f {parent}; mkdir -p {parent}; " if parent else ""
        clear = f"{reach}rm -rf {path}"
        targets = [f"{up}source"] * 2 + [up + choice(self._names), "missing"]
        targets += [f"{up}../far/file", f"{up}../far/directory"] * is_local
        # A write to a pipe would never return.
        unless_pipe = f"{reach}[ -p {path} ] ||"
        weights = {
            f"{clear}; echo {text} > {path}": 6,
            f"{clear}; echo {text} > {path}; chmod {choice(MODES)} {path}": 3,
            f"{unless_pipe} echo {text} > {path}": 3,
            f"{unless_pipe} echo {text} >> {path}": 4,
            f"touch -c {path}": 2,
            f"[ -f {path} ] && chmod {choice(MODES)} {path}": 2,
            f"rm -rf {path}": 1,
            f"{clear}; mkdir {path}": 2,
            f"{clear}; mkdir {path}; echo {text} > {path}/{choice(MARKS)}": 3,
            f"{clear}; ln -s {choice(targets)} {path}": 5,
            f"{clear}; mkfifo {path}": 0.3,
        }
        return self._random.choices(list(weights), list(weights.values()))[0]
