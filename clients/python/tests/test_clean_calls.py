"""No call sees the files of an earlier one, on the tests' own cluster."""

from __future__ import annotations

import dataclasses
import functools
import importlib
import os
import random
import shutil
import sys
import tempfile
import textwrap
from concurrent import futures
from pathlib import Path

import pytest

import grey
from grey.worker.holdings import maps_set_times

INPUTS = {"best": "aaaa", "last": "bbbb", "data/a": "1111", "data/deep/b": "2222"}
IMPORTS = "import mmap, os, shutil, subprocess, tempfile; from pathlib import Path\n"
MAP = "file = open({!r}, 'r+b'); view = mmap.mmap(file.fileno(), 0); view[0]; "
# Calls that leave their process fit for further ones.
HARMLESS = [
    "pass",
    "open('log.txt', 'a').write('x')",
    "os.mkdir('scratch')",
    "os.makedirs('data/deep/x/y'); Path('data/deep/x/y/z').touch(); os.chmod('data/deep/x', 0)",
    "Path('.hidden').touch()",
    "os.symlink('data', 'link')",
    "os.mkfifo('pipe')",
    "Path('new').touch(); os.rename('new', 'data/newer')",
    "Path.home().joinpath('.history').write_text('x')",
    "Path(tempfile.gettempdir(), 'fixed').write_text('x')",
    "Path(os.environ['GREY_OUT'], 'result').write_text('x')",
    "subprocess.run('echo x > data/shell', shell=True, check=True)",
    "os.chdir('data')",
    "tempfile.TemporaryDirectory().cleanup()",
    "open('best').read(); open('data/a', 'r+').close()",
    "open('best', 'a').write('x')",
    "open('prepared', 'a').write('x')",
    "shutil.copy2('last', 'best')",
    "was = os.stat('best'); Path('best').write_text('cccc'); os.utime('best', ns=(was.st_atime_ns, was.st_mtime_ns))",
    "os.unlink('data/deep/b')",
    "os.rename('data', 'moved')",
    "os.replace('last', 'best')",
    "os.chmod('best', 0o700)",
    "os.chmod('data/deep', 0o751)",
    "os.chmod('.', 0o751)",
    "os.link('best', 'twin'); open('twin', 'a').write('x'); os.unlink('twin')",
    "shutil.rmtree('data'); os.mkdir('data')",
    "shutil.rmtree('data'); Path('data').touch()",
    "os.unlink('best'); os.mkdir('best'); Path('best/inner').touch()",
    MAP.format("best") + "view[0] = 65; view.close(); file.close()",
]
# Calls after which the process still uses a file that they have written.
HARMFUL = [
    MAP.format("best") + "view[0] = 65; os.kept = view",
    "os.mapped[0] = 66",
    "os.opened.write('buffered')",
    "os.mkdir(os.environ['TMPDIR'] + '/scratch')",
    "os.link('best', 'twin')",
]


def script(source):
    """The variables of a script, whose functions travel by value."""
    variables = {"__name__": "__main__"}
    exec(IMPORTS + textwrap.dedent(source), variables)
    return variables


SCRIPT = script(f"""
    def prepare():
        Path("prepared").write_text("ready")
        Path("table").write_text("0000")
        with open("table", "r+b") as file:
            os.mapped = mmap.mmap(file.fileno(), 0)
        os.mapped[0] = 65
        os.opened = open("opened", "a")

    def seen():
        if hasattr(os, "opened"):
            os.opened.flush()
        found = {{}}
        for label, root in enumerate((".", os.environ["TMPDIR"], os.environ["GREY_OUT"])):
            for path in [Path(root), *Path(root).rglob("*")]:
                name = path.relative_to(root)
                if not any(part.startswith((".grey", "calls.")) for part in name.parts):
                    found[label, str(name)] = path.lstat().st_mode, path.is_file() and path.read_text()[:99]
        return found

    def step(code):
        before = seen()
        exec({IMPORTS!r} + code, {{}})
        return before
""")


@pytest.fixture
def on_disk(home):
    """For tests that count processes. On tmpfs, each call that may have written through a map ends its process."""
    if not maps_set_times(str(home)):
        pytest.skip("the cluster's directory is on tmpfs")


@pytest.fixture
def project(tmp_path):
    for name, text in INPUTS.items():
        (tmp_path / "project" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "project" / name).write_text(text)
    return tmp_path / "project"


@pytest.fixture
def module(tmp_path, monkeypatch):
    """Imports a module of the program."""

    def imported(source):
        (tmp_path / "own_work.py").write_text(IMPORTS + textwrap.dedent(source))
        return importlib.import_module("own_work")

    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.chdir(tmp_path)
    yield imported
    del sys.modules["own_work"]


def in_turn(client, function, items, options=None, **given):
    """The results of calls that run one after the other and keep no files, and the number of their processes."""
    options = dataclasses.replace(options or grey.Options(), outputs=[])
    with grey.Executor(client, max_workers=1, options=options, **given) as executor:
        calls = executor.map_futures(function, items)
        return [call.result(50) for call in calls], len({call.task for call in calls})


def check_steps(client, steps, options, initializer=SCRIPT["prepare"]):
    """Each call must see the files of the first one, whose task is new. Returns the number of processes."""
    (first, *others), processes = in_turn(
        client, SCRIPT["step"], [*steps, "pass"], options=options, initializer=initializer
    )
    assert (first[0, "prepared"][1], first[0, "data/deep/b"][1]) == ("ready", "2222")
    for earlier, found in zip(steps, others, strict=True):
        assert found == first, earlier
    return processes


def test_calls_that_append_to_a_file_see_only_their_own_line(client):
    def append(number):
        with open("log.txt", "a") as file:
            file.write(f"{number}\n")
        return Path("log.txt").read_text().split()

    with grey.Executor(client, options=grey.Options(outputs=[])) as executor:
        assert [executor.submit(append, number).result(50) for number in range(3)] == [["0"], ["1"], ["2"]]
        assert list(executor.map(append, range(6), chunksize=3)) == [[str(number)] for number in range(6)]


@pytest.mark.parametrize("way", ["project", "inputs", "full", "walk"])
def test_files_are_restored_and_the_process_stays_unless_it_still_uses_one(client, home, project, way):
    options = grey.Options(project=project, sandbox="full" if way == "full" else None)
    if way == "inputs":
        options = grey.Options(inputs=list(project.iterdir()))
    initializer = SCRIPT["prepare"]
    if way == "walk":
        initializer = script("""
            def prepare_without_inotify(prepare):
                import sys
                prepare()
                # Only the access to inotify fails after this.
                import ctypes
                sys.modules["_ctypes"] = None
        """)["prepare_without_inotify"]
        initializer = functools.partial(initializer, SCRIPT["prepare"])
    expected = 1 if maps_set_times(str(home)) else len(HARMLESS) + 1
    assert check_steps(client, HARMLESS, options, initializer) == expected
    assert check_steps(client, HARMFUL, options, initializer) == len(HARMFUL) + 1


@pytest.mark.usefixtures("on_disk")
def test_large_input_that_tasks_share_is_watched_too(client, tmp_path, project):
    use = script("""
        def use(writes):
            with open("large", "r+b") as file, mmap.mmap(file.fileno(), 0) as view:
                found = view[0], os.path.exists("new")
                if writes:
                    view[0] = 1
            Path("new").touch()
            return found
    """)["use"]
    (tmp_path / "large").write_bytes(bytes(33 << 20))
    options = grey.Options(inputs=[tmp_path / "large"])
    # An overlay sets the time of a file when it is first opened for writing, which costs 1 process.
    assert in_turn(client, use, [False] * 5, options=options) in [([(0, False)] * 5, count) for count in (1, 2)]
    assert in_turn(client, use, [False, True, True, False], options=options)[0] == [(0, False)] * 4
    steps, inputs = ["os.mapped[0] = 66", "open('best', 'a').write('x')"], [tmp_path / "large", *project.iterdir()]
    assert check_steps(client, steps, grey.Options(inputs=inputs)) == 2


@pytest.mark.usefixtures("on_disk")
def test_mixed_operations_leave_nothing(client, project):
    chance = random.Random(79)
    tolerant = "try: exec({!r})\nexcept OSError: pass\n".format
    steps = ["".join(map(tolerant, chance.choices(HARMLESS * 5 + HARMFUL, k=3))) for _ in range(20)]
    assert 1 < check_steps(client, steps, grey.Options(project=project)) < len(steps)


@pytest.mark.usefixtures("on_disk")
def test_change_is_seen_among_more_events_than_the_kernel_keeps(client, project):
    most = int(Path("/proc/sys/fs/inotify/max_queued_events").read_text())
    reads = f"for _ in range({most}): os.close(os.open('best', 0)); os.close(os.open('last', 0))\n"
    steps = [reads + "Path('new').touch()", reads + "os.unlink('data/a')"]
    assert check_steps(client, steps, grey.Options(project=project)) == 1


@pytest.mark.usefixtures("on_disk")
def test_write_through_the_map_of_a_much_earlier_call_is_seen(client, project):
    steps = [MAP.format("best") + "os.kept = view", *["pass"] * 200, "os.kept[0] = 65"]
    assert check_steps(client, steps, grey.Options(project=project)) == 2


@pytest.mark.usefixtures("on_disk")
def test_calls_share_a_process_of_a_python_that_was_built_for_an_old_c_library(client, tmp_path, project):
    (tmp_path / "sitecustomize.py").write_text("import os; vars(os).pop('O_PATH', 0); vars(os).pop('O_TMPFILE', 0)")
    options = grey.Options(project=project, env={"PYTHONPATH": str(tmp_path)})
    assert in_turn(client, lambda flag: hasattr(os, flag), ["O_PATH", "O_TMPFILE"], options=options) == ([False] * 2, 1)


def test_directories_that_are_not_the_tasks_own_keep_their_files(client, tmp_path):
    def write(name):
        Path.home().joinpath(name).touch()
        Path(tempfile.gettempdir(), name).touch()
        Path("link").symlink_to(Path.home())

    with tempfile.TemporaryDirectory() as short:
        options = grey.Options(env={"HOME": str(tmp_path), "TMPDIR": short})
        in_turn(client, write, "ab", options=options)
        assert {"a", "b"} <= {path.name for path in Path(short).iterdir()}
    assert sorted(path.name for path in tmp_path.iterdir()) == ["a", "b"]


def test_calls_begin_in_the_directory_that_the_initializer_has_entered(client, project):
    def look(_):
        found = sorted(path.name for path in Path().iterdir())
        os.chdir("deep")
        return found

    given = {"options": grey.Options(project=project), "initializer": os.chdir, "initargs": ["data"]}
    assert in_turn(client, look, range(3), **given) == ([["a", "deep"]] * 3, 1)


def test_files_of_an_import_stay_with_its_module(client, module):
    own = module("""
        os.makedirs("results", exist_ok=True)

        def save(name):
            Path("results", name).touch()
            return os.listdir("results")
    """)

    def late(name):
        Path(f"before-{name}").touch()
        return importlib.import_module("own_work").save(name), [path.name for path in Path().glob("before-*")]

    assert in_turn(client, own.save, "abc") == ([["a"], ["b"], ["c"]], 1)
    assert in_turn(client, late, "ab") == ([(["a"], ["before-a"]), (["b"], ["before-b"])], 1)


def test_file_that_another_process_writes_during_an_import_does_not_stay(client, module):
    module("""
        if child := getattr(os, "child", None):
            child.communicate(b"go")
    """)
    work = script("""
        def work(_):
            found = os.path.exists("late")
            os.child = subprocess.Popen("cat > late", shell=True, stdin=subprocess.PIPE)
            __import__("own_work")
            return found
    """)["work"]
    assert in_turn(client, work, range(2))[0] == [False, False]


ONCE = {
    "cache": "import functools\n@functools.cache\ndef once(): unpack()",
    "variable": "done = False\ndef once():\n global done\n done = done or unpack()",
    "member": "class State: done = []\ndef once():\n State.done or State.done.append(unpack())",
    "closure": "def memo(f):\n done = []\n return lambda: done or done.append(f())\nonce = memo(lambda: unpack())",
    "nonlocal": "def memo(x):\n def f():\n  nonlocal x\n  x = x or unpack()\n return f\nonce = memo(False)",
    "default": "def once(done=[]): done or done.append(unpack())",
    "keyword": "def once(*, done=[]): done or done.append(unpack())",
    "slot": "class State: __slots__ = ['x']\ns = State()\ndef once(): s.x = hasattr(s, 'x') or unpack()",
    "static method": "class State:\n @staticmethod\n def f(x=[]): x or x.append(unpack())\ndef once(): State.f()",
}
# These cannot be pickled, so only a module can have them.
ONCE_IN_MODULES = {
    "local": "import threading\ns = threading.local()\ndef once(): s.x = hasattr(s, 'x') or unpack()",
    "event": "import threading\ndone = threading.Event()\ndef once(): done.is_set() or (unpack(), done.set())",
}
UNPACK = """
def unpack():
    os.mkdir("set"); Path("set/a").touch()
    return True
def count(_):
    once()
    return len(list(Path().glob("set/*")))
"""


@pytest.mark.parametrize("once", ONCE)
def test_code_that_remembers_its_files_finds_them_in_each_call(client, module, once):
    assert in_turn(client, script(ONCE[once] + UNPACK)["count"], range(3))[0] == [1, 1, 1]
    assert in_turn(client, module(ONCE[once] + UNPACK).count, range(3))[0] == [1, 1, 1]


@pytest.mark.parametrize("once", ONCE_IN_MODULES)
def test_module_that_remembers_its_files_for_threads_finds_them_in_each_call(client, module, once):
    assert in_turn(client, module(ONCE_IN_MODULES[once] + UNPACK).count, range(3))[0] == [1, 1, 1]


def test_module_whose_state_stays_the_same_keeps_its_process(client, module):
    sources = [*ONCE.values(), *ONCE_IN_MODULES.values(), "def touch(name): Path(name).touch()"]
    own = module("kept = []\n" + "\nkept.append(list(globals().values())[-4:])\n".join(sources))
    assert in_turn(client, own.touch, "abc")[1] == 1


def test_libraries_that_remember_their_files_find_them_in_each_call(client, caplog):
    functions = script("""
        def log(text):
            import logging
            logger = logging.getLogger("own")
            if not logger.handlers:
                logger.addHandler(logging.FileHandler("own.log"))
            logger.warning(text)
            return Path("own.log").read_text()

        def manage(number):
            import multiprocessing
            with multiprocessing.Manager() as manager:
                return manager.list([number])[0]

        def generate(number):
            import sys
            Path("generated.py").write_text(f"NUMBER = {number}")
            sys.path.insert(0, os.getcwd())
            return __import__("generated").NUMBER
    """)
    assert in_turn(client, functions["log"], "ab")[0] == ["a\n", "b\n"]
    assert caplog.text.count("`log` left own.log open, so the next call needs a new process") == 1
    assert in_turn(client, functions["manage"], range(2))[0] == [0, 1]
    assert in_turn(client, functions["generate"], range(2))[0] == [0, 1]


def test_cache_directory_of_libraries_lasts_as_long_as_the_process(client):
    def download(_):
        file = Path(os.environ["XDG_CACHE_HOME"], "library/model")
        was_there = file.exists()
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
        return was_there

    assert in_turn(client, download, range(3)) == ([False, True, True], 1)


def test_calls_keep_their_proofs_when_one_changes_an_input(client, project):
    with grey.Executor(client, max_workers=1, options=grey.Options(project=project)) as executor:
        calls = executor.map_futures(shutil.copy, ["last"] * 3, ["new", "best", "newer"])
        futures.wait(calls)
        assert [call.proof()["result"]["exit_code"] for call in calls] == [0, 0, 0]
        assert calls[0].task == calls[1].task == calls[2].task
