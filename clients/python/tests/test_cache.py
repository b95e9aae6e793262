"""Cached calls of separate programs hit whenever that is safe."""

from __future__ import annotations

import ast
import os
import subprocess
import sys
import textwrap
import uuid
import venv
import warnings
from pathlib import Path

import cloudpickle
import pytest

import grey
from grey.shipping.places import without_place

HEAD = "import grey, os\ncached = grey.function(cache=True)\ndef ran(): return os.urandom(8).hex()\n"


@pytest.fixture(autouse=True)
def cluster(client):
    client.cluster()


def output_of(script, source, python=sys.executable, **variables):
    script.parent.mkdir(exist_ok=True)
    script.write_text(HEAD + textwrap.dedent(source))
    ran = subprocess.run([python, script], env=os.environ | variables, capture_output=True, text=True, check=False)
    assert (ran.returncode, ran.stderr) == (0, ""), ran.stderr
    return ran.stdout


def commented(source):
    return source.replace("\n", "  # A comment.\n\n")


def test_call_hits_after_comments_a_move_and_with_sets_in_another_order(tmp_path):
    module = """
import dataclasses, enum
Color = enum.Enum("Color", "RED GREEN BLUE")
class Tags(set): pass
@dataclasses.dataclass(frozen=True)
class Point: names: frozenset
class Node:
    def __init__(self, name): self.name, self.near = name, set()
def has(word): return word in {"ab", "cd", "ef", "gh"}
"""
    source = """
import functools, typing, own
T = typing.TypeVar("T")
@functools.cache
def same(value: T) -> T: return value
WORDS = set("uvwxyz")
def load(words): WORDS.update(words)
@cached
def work(given, again, key, nodes, default=frozenset("klmn")):
    found = [word for word in "ab" if word in {"a", "c", "d", "e"}]
    is_whole = given[0] is again and all(one.near == nodes for one in nodes) and own.has(same("ab"))
    return ran(), is_whole, found, key(WORDS), given
nodes = {own.Node(name) for name in "abcd"}
for node in nodes: node.near.update(nodes)
nested = {frozenset("abc"), frozenset("de"), (1, frozenset("fg")), None, "h", 2.5}
given = [set("abcd"), {"k": nested}, set(own.Color), own.Tags("abcd"), {own.Point(frozenset(x + "yz")) for x in "abc"}]
with grey.Executor(initializer=load, initargs=[set("pqrs")]) as executor:
    mark, *found = executor.submit(work, given, given[0], lambda words: len(words), nodes).result()
assert found == [True, ["a"], 10, given] and type(found[3][3]) is own.Tags
print(mark)
"""
    marks = []
    for seed, text in enumerate([source, commented(source), source + "unused = 1", source.replace("klmn", "klmo")]):
        (directory := tmp_path / str(seed)).mkdir()
        (directory / "own.py").write_text(module)
        marks.append(output_of(directory / f"script{seed}.py", text, PYTHONHASHSEED=str(seed)))
    assert marks[0] == marks[1] == marks[2] != marks[3]


def test_call_that_asks_for_its_place_gets_the_present_one(tmp_path):
    source = """
import inspect, sys, own
functions = [
    lambda: __file__,
    lambda: globals()["__file__"],
    lambda: sys._getframe().f_lineno,
    lambda: own.caller(),
]
def text(): return inspect.getsource(text)
functions.append(text)
calls = [cached(one).submit() for one in functions]
assert [call.result() for call in calls] == [one() for one in functions]
"""
    for name, text in {"a": source, "b": commented(source)}.items():
        (tmp_path / name).mkdir()
        (tmp_path / name / "own.py").write_text("import inspect\ndef caller(): return inspect.stack()[1][1:3]\n")
        output_of(tmp_path / name / "script.py", text)


def test_tracebacks_and_warnings_name_the_present_file_and_line(tmp_path):
    source = """
import re, traceback, warnings, own
@cached
def fail(inner):
    for _ in range(2):
        values = [
            inner(number)
            for number in (1, 0)
        ]
@cached
def warn():
    warnings.warn("careful")
    return ran()
inner = lambda number: own.divide(number)
try: fail.function(inner)
except ZeroDivisionError: here = traceback.format_exc()
frames = re.compile(r'File ".*\\n.*').findall
call = fail.submit(inner)
assert frames(str(call.exception().__cause__)) == frames(here)[1:] == frames(call.logs("stderr")), call.logs("stderr")
print((call := warn.submit()).result())
line = [text.split()[:1] for text in open(__file__)].index(['warnings.warn("careful")']) + 1
assert f"{__file__}:{line}: UserWarning" in call.logs("stderr")
"""
    marks = set()
    for name, text in {"a": source, "b": commented(source)}.items():
        (tmp_path / name).mkdir()
        (tmp_path / name / "own.py").write_text("def divide(number):\n    return 1 / number\n")
        marks.add(output_of(tmp_path / name / "script.py", text))
    assert len(marks) == 1


@pytest.mark.parametrize("way", ["PYTHONPATH", ".pth"])
def test_late_import_counts_and_the_rest_of_its_directory_does_not(tmp_path, way):
    (own := tmp_path / "src").mkdir()
    venv.create(tmp_path / "venv", symlinks=True)
    [packages] = tmp_path.glob("venv/lib/*/site-packages")
    paths = [Path(module.__file__).parents[1] for module in (grey, cloudpickle)] + [own] * (way == ".pth")
    (packages / "own.pth").write_text("".join(f"{path}\n" for path in paths))
    source = """
        @cached
        def late():
            import mine
            return mine.K, os.environ.get("PYTHONPATH"), ran()
        print(late.submit().result())
    """
    search = str(own) if way == "PYTHONPATH" else ""

    def after(name, text):
        (own / name).parent.mkdir(exist_ok=True)
        (own / name).write_text(text)
        return ast.literal_eval(output_of(own / "script.py", source, tmp_path / "venv/bin/python", PYTHONPATH=search))

    first = after("mine.py", "K = 1")
    assert first[:2] == (1, search)
    assert after("notes.txt", "") == first
    assert after("mine.py", "K = 22")[0] == 22
    assert after("mine/__init__.py", "K = 333")[0] == 333


def test_cached_call_has_the_search_path_and_the_customization_of_any_other(client, tmp_path):
    def look():
        path = [entry.replace(str(Path.cwd()), ".") for entry in sys.path]
        return path, os.environ["PYTHONPATH"], sys.modules["sitecustomize"].MARK, {"CALLS_PYTHONPATH"} & {*os.environ}

    (tmp_path / "sitecustomize.py").write_text("MARK = 1")
    given = {"env": {"PYTHONPATH": f"{tmp_path}:src::{tmp_path}/"}, "retries": 1}
    with grey.Executor(client) as executor:
        plain, cached = (executor.submit(grey.function(cache=cache, **given)(look)) for cache in (False, True))
    assert plain.result() == cached.result()


def test_call_that_is_not_cached_says_why_once(client, tmp_path, caplog):
    with grey.Executor(client, options=grey.Options(cache=True)) as executor:
        for _ in range(2):
            executor.submit(Path.write_text, tmp_path / "left", "text").result(60)
            (tmp_path / "left").unlink()
    [said] = [text for text in caplog.messages if "is not cached" in text]
    assert "write_text" in said
    assert "left" in said


def test_strict_cache_takes_a_watched_result(client):
    with grey.Executor(client, options=grey.Options(cache="strict")) as executor:
        assert executor.submit(uuid.uuid4).result(60) == executor.submit(uuid.uuid4).result(60)


def test_class_that_no_other_program_has_gets_one_warning(client, caplog):
    class Settings:
        pass

    with grey.Executor(client, options=grey.Options(cache=True)) as executor:
        assert list(executor.map(bool, [Settings(), Settings()])) == [True, True]
    assert caplog.text.count("Settings`, so the next run misses the cache") == 1


def test_result_with_a_line_that_its_code_lacks_gets_a_warning(client, caplog):
    def place():
        with warnings.catch_warnings(record=True) as caught:
            warnings.warn("here", stacklevel=1)
        return f"{caught[0].filename}:{caught[0].lineno}"

    with grey.Executor(client, options=grey.Options(cache=True)) as executor:
        executor.submit(place).result(60)
    assert "instead of your file" in caplog.text


def test_lines_of_long_code_map_back():
    code = compile("for x in y:\n" + "\n    with x: f(x)\n" * 300, "long.py", "exec")
    bare, source = without_place(code, "function 0")

    def lines_of(one):
        return [line for begin, end, line in one.co_lines() for _ in range(begin, end)]

    assert [line and source.lines[line - 1] for line in lines_of(bare)] == lines_of(code)
