"""Programs give the same results with `ProcessPoolExecutor` and with Grey."""

from __future__ import annotations

import itertools
import os
import subprocess
import sys
import textwrap

import pytest

import grey

POOLS = ("from concurrent.futures import ProcessPoolExecutor as Pool", "from grey import Executor as Pool")


def agreed(tmp_path, definitions, main):
    """The output of a script, which must be the same with either pool."""
    outputs = []
    for pool in POOLS:
        body = textwrap.indent(textwrap.dedent(main), "    ")
        (tmp_path / "own.py").write_text(f"{pool}\n{textwrap.dedent(definitions)}\nif __name__ == '__main__':{body}")
        ran = subprocess.run([sys.executable, "own.py"], cwd=tmp_path, capture_output=True, text=True, check=False)
        assert ran.returncode == 0, ran.stderr
        outputs.append(ran.stdout)
    assert outputs[0] == outputs[1]
    return outputs[0].splitlines()


def agreed_on_files(tmp_path, definitions, main, files):
    """The output and the files of a script in a Git work tree, which must be the same with either pool."""
    found = []
    for number, pool in enumerate(POOLS):
        top = tmp_path / str(number)
        body = textwrap.indent(textwrap.dedent(main), "    ")
        source = f"{pool}\nimport os\nfrom pathlib import Path\n{textwrap.dedent(definitions)}"
        for name, text in (files | {"code/own.py": f"{source}\nif __name__ == '__main__':{body}"}).items():
            (top / name).parent.mkdir(parents=True, exist_ok=True)
            (top / name).write_text(text)
        subprocess.run(["git", "init", "--quiet", top], check=True)
        command = [sys.executable, "-B", "-W", "error", "own.py"]
        variables = os.environ | {"OWN_SETTING": "from the shell"}
        ran = subprocess.run(command, cwd=top / "code", env=variables, capture_output=True, text=True, check=False)
        assert (ran.returncode, ran.stderr) == (0, "")
        paths = [path for path in top.rglob("*") if ".git" not in path.parts and path.name != "own.py"]
        states = {str(path.relative_to(top)): state_of(path) for path in paths}
        found.append((ran.stdout, states))
    assert found[0] == found[1]
    return found[0][0].splitlines()


def state_of(path):
    if path.is_symlink():
        return path.readlink()
    return path.is_dir() or (path.read_bytes(), os.access(path, os.X_OK))


def test_calls_read_the_project_and_their_files_are_there_when_they_return(tmp_path):
    definitions = """
        def convert(name):
            Path("../results/empty").mkdir(parents=True, exist_ok=True)
            Path("../results", name).write_text(Path("../data", name).read_text().upper())
            return name
        def total(): return sorted(path.read_text() for path in Path("../results").glob("*.txt"))
        def build():
            Path("run.sh").write_text("true"); os.chmod("run.sh", 0o755); os.symlink("run.sh", "link")
            Path("large").write_bytes(bytes(3 << 20)); Path(os.fsdecode(b"odd \\xff")).touch()
        def note(text):
            with open("../data/a.txt", "a") as file:
                file.write(text)
    """
    main = """
        with Pool(max_workers=2) as pool:
            for name in pool.map(convert, ["a.txt", "b.txt"]):
                print(Path("../results", name).read_text())
            print(pool.submit(total).result())
            pool.submit(build).result()
            print(pool.submit(os.path.getsize, "large").result())
            for text in "xy":
                pool.submit(note, text).result()
            os.unlink("../results/b.txt")
            print(pool.submit(convert, "a.txt").result(), pool.submit(os.path.exists, "../results/b.txt").result())
    """
    output = agreed_on_files(tmp_path, definitions, main, {"data/a.txt": "one", "data/b.txt": "two"})
    assert output == ["ONE", "TWO", "['ONE', 'TWO']", "3145728", "a.txt False"]


def test_calls_get_the_variables_of_the_shell_and_of_the_program(tmp_path):
    main = """
        os.environ["LATER"] = "from the program"
        with Pool(max_workers=1) as pool:
            print(list(pool.map(os.getenv, ["OWN_SETTING", "LATER", "NEVER_SET"])))
    """
    assert agreed_on_files(tmp_path, "", main, {}) == ["['from the shell', 'from the program', None]"]


def test_modules_find_their_data_and_calls_import_others_from_the_project(tmp_path):
    files = {
        "code/tables.py": "from pathlib import Path\ndef read(): return (Path(__file__).parent / 'table').read_text()",
        "code/table": "rows",
        "code/late.py": "NAME = 'late'",
    }
    main = """
        with Pool(max_workers=1) as pool:
            print(pool.submit(tables.read).result(), pool.submit(name).result())
    """
    definitions = "import tables\ndef name(): return __import__('late').NAME"
    assert agreed_on_files(tmp_path, definitions, main, files) == ["rows late"]


def test_files_of_the_initializer_and_of_calls_that_fail_or_keep_them_open_stay(tmp_path):
    definitions = """
        def prepare(): Path("prepared").write_text("ready")
        def fail():
            Path("partial").write_text("half")
            raise ValueError
        def keep_open():
            os.kept = open("open.log", "w", buffering=1)
            os.kept.write("line\\n")
    """
    main = """
        with Pool(max_workers=1, initializer=prepare) as pool:
            print(type(pool.submit(fail).exception()).__name__, Path("partial").read_text())
        with Pool(max_workers=1) as pool:
            __import__("logging").disable()
            pool.submit(keep_open).result()
            print(Path("open.log").read_text(), end="")
    """
    assert agreed_on_files(tmp_path, definitions, main, {}) == ["ValueError half", "line"]


def test_work_of_the_initializer_on_a_class_lasts(tmp_path):
    definitions = """
        class Base:
            table = {}
        class Model(Base):
            weights = None
            stale = 1
            @classmethod
            def load(cls, weights):
                cls.weights, cls.table["a"] = weights, 1
                del cls.stale
            def state(self):
                return self.weights, self.table, hasattr(self, "stale")
        def load(weights): Model.load(weights)
        def of_class(): return Model().state()
        def of_argument(model): return model.state()
        def create(): return Model()
    """
    main = """
        for initializer in (load, Model.load):
            with Pool(max_workers=1, initializer=initializer, initargs=[9]) as pool:
                for call in [(of_class,), (of_argument, Model()), (Model().state,), (of_class,)]:
                    print(pool.submit(*call).result())
                assert pool.submit(create).result().state() == (None, {}, True)
    """
    assert agreed(tmp_path, definitions, main) == ["(9, {'a': 1}, False)"] * 8


def test_result_of_an_earlier_call_leaves_the_class_as_the_initializer_has(client):
    class Model:
        weights = None

    def load():
        Model.weights = 9

    with grey.Executor(client) as plain:
        model = plain.submit(Model)
        with grey.Executor(client, initializer=load) as executor:
            assert executor.submit(lambda one: one.weights, model).result(60) == 9


def test_annotations_may_name_what_only_type_checkers_import(tmp_path):
    # Python evaluates them on demand from 3.14 on.
    table = "Table" if sys.version_info >= (3, 14) else '"Table"'
    definitions = f"""
        import dataclasses, typing
        if typing.TYPE_CHECKING:
            from tables import Table
        @dataclasses.dataclass
        class Job:
            table: {table}
            def size(self, other: {table} = ()) -> int: return len(self.table)
        def count(job: Job, depth: int, *, unused: {table} = None) -> {table}:
            return count(job, depth - 1) if depth else Job([job.size()])
    """
    main = """
        with Pool(max_workers=1) as pool:
            print(pool.submit(count, Job("abc"), 2).result())
    """
    assert agreed(tmp_path, definitions, main) == ["Job(table=[3])"]


@pytest.mark.parametrize("chunksize", [1, 3])
def test_map_with_a_buffer_reads_only_so_far_ahead(executor, chunksize):
    numbers = itertools.count()
    results = executor.map(pow, numbers, itertools.repeat(2), buffersize=2, chunksize=chunksize)
    assert list(itertools.islice(results, 7)) == [number**2 for number in range(7)]
    results.close()
    assert 7 < next(numbers) <= 7 + 3 * chunksize
    assert list(executor.map(abs, range(-7, 0), buffersize=1, chunksize=chunksize)) == list(range(7, 0, -1))


def test_map_refuses_a_wrong_buffer(executor):
    for error, given in [
        (ValueError, {}),
        (TypeError, {"buffersize": 1.5}),
        (ValueError, {"buffersize": 1, "progress": True}),
    ]:
        with pytest.raises(error, match="buffersize"):
            executor.map(abs, [1], **{"buffersize": 0} | given)


def test_work_of_the_initializer_lasts_however_it_reaches_an_object(tmp_path):
    definitions = """
        import multiprocessing, sys
        multiprocessing.set_start_method("fork")
        class Model:
            v = 0
            def load(self): self.v = 1
            def get(self): return self.v
        model, D, X = Model(), {}, 0
        registry = {"model": model}
        def pair():
            v = 0
            def write():
                nonlocal v
                v = 1
            return write, lambda: v
        write, read = pair()
        def fill(d=D): d["a"] = 1
        def by_name(): model.load()
        def by_registry(): registry["model"].load()
        def by_module(): sys.modules["__main__"].X = 1
        def of_model(): return model.v
        def of_registry(): return registry["model"].v
        def of_global(): return len(D)
        def of_default(d=D): return len(d)
        def of_closure(): return read()
        def of_module(): return X
        def apply(function): return function()
    """
    main = """
        for initializer, initargs, function in [
            (model.load, (), of_model), (by_name, (), of_registry), (by_registry, (), of_model),
            (fill, (D,), of_global), (fill, (), of_default), (write, (), of_closure), (by_module, (), of_module),
        ]:
            with Pool(max_workers=1, initializer=initializer, initargs=initargs) as pool:
                calls = [(function,), (function,), (apply, function), (model.get,), (len, D)]
                print(*(pool.submit(*call).result() for call in calls))
    """
    assert agreed(tmp_path, definitions, main) == ["1 1 1 0 0"] * 7


READING = """
R, SET, TABLE = 3, 3, {"rate": 3}
class Settings: rate = 3
def helper(): return R
def init():
    global SET
    SET = 3
    print(helper(), Settings.rate, TABLE)
def get(): return R, helper(), SET
def of_class(): return Settings.rate
def of_table(): return TABLE["rate"]
"""


@pytest.mark.filterwarnings("error")
def test_initializer_that_only_reads_a_constant_does_not_freeze_it(client):
    exec(READING, script := {"__name__": "__main__"})
    with grey.Executor(client, max_workers=1, initializer=script["init"]) as executor:
        for rate in (2, 3, 2, [4], 3):
            script["R"] = script["SET"] = script["Settings"].rate = rate
            assert executor.submit(script["get"]).result(60) == (rate, rate, 3)
            assert executor.submit(script["of_class"]).result(60) == rate
            assert executor.submit(script["of_table"]).result(60) == 3


@pytest.mark.parametrize("change", ["TABLE['rate'] = 2", "TABLE = {'rate': 2}"])
def test_later_change_to_an_object_of_the_initializer_gets_one_warning(client, change):
    exec(READING, script := {"__name__": "__main__"})
    with grey.Executor(client, initializer=script["init"]) as executor:
        exec(change, script)
        with pytest.warns(UserWarning, match="`TABLE` has changed") as caught:
            assert [executor.submit(script["of_table"]).result(60) for _ in "ab"] == [3, 3]
    assert [one.filename for one in caught] == [__file__]
