"""Calls of a project with packages of its own, and calls that start threads and processes."""

from __future__ import annotations

import subprocess
import sys
import zipfile

import pytest


@pytest.fixture
def run_program(client, tmp_path):
    """Runs the body of a program that has an `executor` and the package `own`, and returns its lines."""
    client.cluster()
    (tmp_path / "own").mkdir()
    for name, text in {"__init__.py": "def double(x): return 2 * x", "late.py": "VALUE = 1", "data.txt": ""}.items():
        (tmp_path / "own" / name).write_text(text)

    def run(body):
        head = "import grey, own, pathlib\nexecutor = grey.Executor(options=grey.Options(timeout=20))\n"
        (tmp_path / "program.py").write_text(head + body)
        arguments = [sys.executable, tmp_path / "program.py"]
        ran = subprocess.run(arguments, capture_output=True, text=True, timeout=50, check=False)
        assert ran.returncode == 0, ran.stderr
        return ran.stdout.splitlines()

    return run


def test_call_uses_multiprocessing_with_each_start_method(run_program):
    lines = run_program("""
def local(x): return x
def pooled(method, function):
    import multiprocessing
    with multiprocessing.get_context(method).Pool(1) as pool:
        return pool.map(function, [1, 2])
for method in ("fork", "spawn", "forkserver"):
    print(executor.submit(pooled, method, own.double).result())
print(executor.submit(pooled, "fork", local).exception())
""")
    assert lines[:3] == ["[2, 4]"] * 3
    assert lines[3].endswith("move it into a module")


def test_modules_from_a_zip_file_travel_and_function_needs_no_parentheses(run_program, tmp_path):
    with zipfile.ZipFile(tmp_path / "packed.zip", "w") as writer:
        writer.writestr("lib/alone.py", "def one(): return 1")
        writer.writestr("lib/packed/__init__.py", "")
        writer.writestr("lib/packed/first.py", "def two():\n    from .late import TWO\n    return TWO")
        writer.writestr("lib/packed/late.py", "import pkgutil\nTWO = int(pkgutil.get_data('packed', 'data.txt'))")
        writer.writestr("lib/packed/data.txt", "2")
    lines = run_program(f"""
import sys
sys.path.append("{tmp_path}/packed.zip/lib")
import alone, packed.first
@grey.function
def both(): return alone.one(), packed.first.two()
print(executor.submit(both).result())
""")
    assert lines == ["(1, 2)"]


def test_thread_of_a_call_does_not_delay_its_result(run_program):
    assert run_program("""
def leave():
    import concurrent.futures, threading, time
    own.pool = concurrent.futures.ProcessPoolExecutor(1)
    own.pool.submit(own.double, 1).result()
    threading.Thread(target=time.sleep, args=(100,)).start()
    return "left"
def leave_process():
    import multiprocessing, time
    multiprocessing.Process(target=time.sleep, args=(100,)).start()
    return "left"
print(executor.submit(leave).result(15), executor.submit(leave_process).result(15))
""") == ["left left"]


def test_call_that_changes_its_streams_or_forks_leaves_other_calls_alone(run_program):
    assert run_program("""
import io, os, sys
def one(number):
    if number == 1:
        sys.stdout.close()
    elif number < 5:
        sys.stdout = io.TextIOWrapper(sys.stdout.buffer, encoding="utf8")
        print(number)
    elif number == 5:
        child = os.fork()
        if not child:
            sys.exit(3)
        return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    else:
        print(number)
    return number
calls = executor.map_futures(one, range(8), chunksize=8)
print(*(call.result() for call in calls), *(call.logs().strip() for call in calls))
""") == ["0 1 2 3 4 3 6 7 0  2 3 4  6 7"]


def test_child_of_a_fork_runs_calls_and_leaves_those_of_its_parent(run_program):
    assert run_program("""
import os, sys, time
def late(path):
    while not os.path.exists(path):
        time.sleep(0.05)
    return "late"
mark = pathlib.Path(__file__).with_name("mark")
print(executor.submit(own.double, 1).result(), flush=True)
of_parent = executor.submit(late, mark)
while not of_parent.running():
    time.sleep(0.05)
if not (child := os.fork()):
    print(executor.submit(own.double, 2).result(timeout=20))
    sys.exit()
os.waitpid(child, 0)
mark.touch()
print(of_parent.result())
""") == ["2", "4", "late"]


def test_classes_with_slots_and_exceptions_with_constructors_come_back(run_program):
    assert run_program("""
import dataclasses
@dataclasses.dataclass(slots=True)
class Point:
    x: int
class Ratio(Exception):
    def __init__(self, a, b):
        super().__init__(f"{a}/{b}")
        self.a = a
def fail():
    raise Ratio(1, 2)
error = executor.submit(fail).exception()
print(executor.submit(lambda: Point(1)).result() == Point(1), isinstance(error, Ratio), error, error.a)
""") == ["True True 1/2 1"]


def test_call_sees_edits_of_modules_that_only_it_imports(run_program):
    assert run_program("""
def value(name):
    return __import__(f"own.{name}", fromlist=["VALUE"]).VALUE
print(executor.submit(value, "late").result())
for name in ("late", "new"):
    pathlib.Path(own.__file__).with_name(f"{name}.py").write_text("VALUE = 22")
    print(executor.submit(value, name).result())
""") == ["1", "22", "22"]


def test_missing_data_file_of_the_project_is_explained(run_program):
    lines = run_program("""
import importlib.resources
print(executor.submit(lambda: pathlib.Path(own.__file__).with_name("data.txt").read_text()).exception())
print(executor.submit(lambda: importlib.resources.files(own).joinpath("data.txt").read_text()).exception())
""")
    assert [line.partition(". ")[0] for line in lines] == [
        "the worker has only the Python files of your project, and not `own/data.txt`"
    ] * 2


def test_module_finds_the_files_beside_it_or_its_cached_call_fails(run_program, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    subprocess.run(["git", "init", "--quiet"], check=True)
    reader = "import pathlib\nfile = pathlib.Path(__file__).with_name('rate')\n"
    reader += "def rate(): return file.read_text() if file.exists() else 'default'"
    for directory, module in ((".", "flat.py"), ("own", "late.py")):
        (tmp_path / directory / module).write_text(reader)
        (tmp_path / directory / "rate").write_text(directory)
    lines = run_program("""
import flat, own.late
def rates(): return flat.rate() + own.late.rate()
inputs = {"rate": "rate", "own/rate": "own/rate"}
for options in (dict(inputs=inputs, cache=True), dict(project=".", cache=True), dict(inputs=inputs, project=False)):
    print(grey.Executor(options=grey.Options(**options)).submit(rates).result())
print(grey.Executor(options=grey.Options(cache=True)).submit(rates).exception())
""")
    assert lines[:3] == [".own"] * 3
    assert "which your project has" in "\n".join(lines[3:])


def test_call_removes_a_file_that_only_calls_have_written(run_program, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    subprocess.run(["git", "init", "--quiet"], check=True)
    (tmp_path / "mine").write_text("x")
    assert run_program("""
import os
def append(name):
    with open(name, "a") as file:
        file.write("x")
for name in ("log", "mine"):
    for function in (append, append, os.remove):
        executor.submit(function, name).result()
    print(os.path.exists(name))
""") == ["False", "True"]


def test_each_call_gets_its_own_copy_of_a_function_with_state(run_program):
    assert run_program("""
import functools, random
class Model:
    weight = 0
    def fit(self, step):
        self.weight += step
        return self.weight
def draw(generator, _):
    return generator.random()
def counter():
    seen = []
    return lambda one: seen.append(one) or len(seen)
for function in (Model().fit, functools.partial(draw, random.Random(42)), counter(), [1].append):
    singly = [executor.submit(function, 1).result() for _ in range(12)]
    print(len({*singly, *executor.map(function, [1] * 200)}))
print(*executor.map(Model().fit, [1] * 4, chunksize=2))
""") == ["1", "1", "1", "1", "1 2 1 2"]


def test_function_sees_names_that_are_defined_after_its_first_call(run_program):
    assert run_program("""
def scaled(x):
    return round(x * SCALE)
print(type(executor.submit(scaled, 1).exception()).__name__)
SCALE = 2.7
print(executor.submit(scaled, 1).result())
round = int
print(executor.submit(scaled, 1).result())
""") == ["NameError", "3", "2"]


def test_cancelled_asynchronous_stream_does_not_block_the_exit(run_program):
    assert run_program("""
import asyncio, grey
async def main():
    async with grey.AsyncClient() as client:
        async def watch():
            async for _ in client.events():
                pass
        try:
            await asyncio.wait_for(watch(), 0.5)
        except asyncio.TimeoutError:
            print("cancelled")
asyncio.run(main())
""") == ["cancelled"]


def test_function_sees_changes_after_its_first_call(run_program):
    assert run_program("""
import types, xml
rates = {"rate": 1}
lookup = rates.get
settings = types.ModuleType("settings")
settings.rate = 1
def by_method(): return lookup("rate")
def by_module(): return settings.rate
def by_attribute(): return getattr(by_attribute, "rate", 1)
def by_default(rate=1): return rate
def by_keyword(*, rate=1): return rate
def by_helper(): return by_default()
def by_submodule(): return xml.dom.Node.ATTRIBUTE_NODE
functions = by_method, by_module, by_attribute, by_default, by_keyword, by_helper
print(*(executor.submit(one).result() for one in functions * 2))
rates["rate"] = settings.rate = by_attribute.rate = by_keyword.__kwdefaults__["rate"] = 2
by_default.__defaults__ = (2,)
print(*(executor.submit(one).result() for one in functions))
print(type(executor.submit(by_submodule).exception()).__name__)
import xml.dom
print(executor.submit(by_submodule).result())
""") == [" ".join("1" * 12), " ".join("2" * 6), "AttributeError", "2"]


def test_package_travels_with_the_lock_file_of_an_editor(run_program, tmp_path):
    (tmp_path / "own/.#late.py").symlink_to("user@host.1234")
    (tmp_path / "own/moved.py").symlink_to("nowhere.py")
    assert run_program("print(executor.submit(own.double, 1).result())") == ["2"]


def test_changed_constant_of_a_module_gets_one_warning_and_its_own_state_gets_none(run_program, tmp_path):
    (tmp_path / "sim.py").write_text("""
T: float = -1.0
STEPS = SAME = 1
TWICE = 1
TWICE += 1
cache = None
def run():
    global cache
    cache = STEPS = 5
    return T
""")
    lines = run_program("""
import logging, sys, sim
logging.basicConfig(stream=sys.stdout, format="%(message)s")
sim.run()
sim.STEPS, sim.SAME = 2, 1
for sim.T in (-1.0, 2.0, 3.0):
    print(executor.submit(sim.run).result())
""")
    shown = [line.partition(",")[0] for line in lines if " waits: " not in line]
    assert shown == ["your program has changed `sim.STEPS`", "-1.0", "your program has changed `sim.T`", "-1.0", "-1.0"]
