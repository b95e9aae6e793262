"""After random edits, a program has the same results with the cache and without, and no call runs without need.

`GREY_TEST_CASES` sets the number of cases, and `GREY_TEST_SEED` the first seed, which can be `random`.
"""

from __future__ import annotations

import json
import os
import random
import shutil
import subprocess
import sys
from collections import Counter
from concurrent import futures

import pytest

CASES = int(os.environ.get("GREY_TEST_CASES", "1"))
SEED = os.environ.get("GREY_TEST_SEED", "0")
FIRST_SEED = random.randrange(1 << 32) if SEED == "random" else int(SEED)
ROUNDS = 4

SCRIPT = """\
import json, os, sys
from pathlib import Path
import grey, helper
FACTOR = {factor}
def text_of(path):
    return Path(path).read_text() if os.path.exists(path) else None
def compute(words, nested):
    known = [word for word in sorted(words) if word in {{"a", "b", "c", "{constant}"}}]
    return known, sorted(map(sorted, nested["sets"])), helper.scaled(FACTOR)
def tree(top):
    return sorted((str(path), path.read_text()) for path in Path(top).rglob("*.txt"))
def late():
    import late_module
    return late_module.VALUE
def marked(function, *arguments):
    return function(*arguments), os.urandom(8).hex()
def submit(function, *arguments, **options):
    return grey.function(cache=sys.argv[1] == "cached", **options)(marked).submit(function, *arguments)
outside = sys.argv[2]
calls = dict(
    compute=submit(compute, set("abc012"), dict(sets={{frozenset("xyz"), frozenset("uv{argument}")}})),
    place=submit(lambda: __file__),
    project=submit(tree, ".", project="project"),
    data=submit(text_of, "data", inputs=["data"]),
    file=submit(text_of, outside + "/file"),
    link=submit(text_of, outside + "/link"),
    listing=submit(tree, outside + "/listing"),
    late=submit(late),
)
print(json.dumps({{name: call.result() for name, call in calls.items()}}))
"""
# The edits after which each call may run. All calls get the module.
INPUTS = {
    "compute": {"factor", "constant", "argument"},
    "place": {"move"},
    **{name: {name} for name in ("project", "data", "file", "link", "listing", "late")},
}
EDITS = sorted({"module", "touch", "neighbour"}.union(*INPUTS.values()))


class World:
    """A script with its files, and files outside of its directory."""

    def __init__(self, top, seed):
        self.random, self.seed = random.Random(seed), seed
        self.home, self.outside = top / "home", top / "outside"
        for directory in (self.home / "project/sub", self.outside / "listing/sub", self.outside / "modules"):
            directory.mkdir(parents=True)
        self.values, self.counts = {}, Counter()
        # Equal states mean equal inputs. Files outside also count by their times, so each edit is a new state.
        self.states = {}
        for name in EDITS:
            self.edit(name)

    def write(self, path, value):
        """Write a file in place or by a rename, and often with the time that it had."""
        target = self.random.choice([path, path.with_name("new")])
        target.write_text(str(value))
        if self.random.random() < 0.7:
            os.utime(target, (1e9, 1e9))
        target.replace(path)

    def write_or_remove(self, path, value):
        if path.exists() and self.random.random() < 0.3:
            path.unlink()
        else:
            self.write(path, value)

    def edit(self, name):
        # With few values, earlier states return.
        value = self.values[name] = self.random.choice([one for one in range(3) if one != self.values.get(name)])
        self.counts[name] += 1
        state, member = self.counts[name], self.random.choice(["a.txt", "b.txt", "sub/c.txt"])
        match name:
            case "factor" | "constant" | "argument":
                state = value
            case "module":
                source = f"def scaled(x): return x * {value}, str(x) in {{'0', '1', 'seed {self.seed}'}}\n"
                self.write_module(self.home / "helper.py", state := source)
            case "move":
                self.home = self.home.rename(self.home.with_name(state := f"home{value}"))
            case "project":
                self.write_or_remove((top := self.home / "project") / member, value)
                state = sorted((str(path.relative_to(top)), path.read_text()) for path in top.rglob("*.txt"))
            case "data":
                self.write(self.home / "data", state := value)
            case "file":
                self.write_or_remove(self.outside / "file", value)
            case "link":
                self.write(target := self.outside / self.random.choice("xy"), value)
                (self.outside / "link").unlink(missing_ok=True)
                (self.outside / "link").symlink_to(target.name)
            case "listing":
                self.write_or_remove(self.outside / "listing" / member, value)
            case "late":
                # A package hides the module of its name.
                shutil.rmtree(self.outside / "modules/late_module", ignore_errors=True)
                file = self.random.choice(["late_module.py", "late_module/__init__.py"])
                self.write_module(self.outside / "modules" / file, f"VALUE = {value}\n")
            case "touch":
                for path in (self.home / "data", *(self.home / "project").rglob("*")):
                    os.utime(path)
            case "neighbour":
                for directory in (self.home, self.outside, self.outside / "modules"):
                    self.write_or_remove(directory / f"unused{value}.py", value)
        self.states[name] = state

    def write_module(self, path, source):
        # Python itself takes the old bytecode of a file with the same size and time.
        shutil.rmtree(path.with_name("__pycache__"), ignore_errors=True)
        path.parent.mkdir(exist_ok=True)
        self.write(path, source)

    def results(self):
        """Those of the script with new comments, with the cache and without."""
        ends = ["\n"] * 5 + ["\n\n", "  # A note.\n", "\n# A line.\n"]
        lines = ["", *SCRIPT.format(**self.values).splitlines()]
        (self.home / "script.py").write_text("".join(line + self.random.choice(ends) for line in lines))
        with futures.ThreadPoolExecutor() as threads:
            return list(threads.map(self.run, ["cached", "plain"], self.random.sample(range(1000), 2)))

    def run(self, mode, hash_seed):
        search = os.pathsep.join(filter(None, [str(self.outside / "modules"), os.environ.get("PYTHONPATH")]))
        variables = os.environ | {"PYTHONPATH": search, "PYTHONHASHSEED": str(hash_seed), "PYTHONDONTWRITEBYTECODE": ""}
        command = [sys.executable, "script.py", mode, self.outside]
        ran = subprocess.run(command, cwd=self.home, env=variables, capture_output=True, text=True, check=False)
        assert ran.returncode == 0, ran.stderr
        assert "is not cached" not in ran.stderr
        return json.loads(ran.stdout)


# Each round starts two programs, and CI runs other suites beside this one.
@pytest.mark.timeout(240)
@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + CASES))
def test_cache_changes_no_result_and_runs_only_calls_with_new_inputs(client, tmp_path, seed):
    client.cluster()
    world, marks = World(tmp_path, seed), {}
    # Each case has every kind of edit.
    edits = EDITS + world.random.choices(EDITS, k=ROUNDS)
    world.random.shuffle(edits)
    rounds = [[], *(edits[number::ROUNDS] for number in range(ROUNDS))]
    for number, names in enumerate(rounds):
        for name in names:
            world.edit(name)
        cached, plain = world.results()
        for call, inputs in INPUTS.items():
            (value, mark), story = cached[call], f"`{call}` with GREY_TEST_SEED={seed}, after {rounds[1 : number + 1]}"
            assert value == plain[call][0], f"a wrong result of {story}"
            state = repr([world.states[name] for name in ("module", *sorted(inputs))])
            assert marks.setdefault((call, state), mark) == mark, f"a needless run of {story}"
