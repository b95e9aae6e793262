"""The files that calls leave come back by themselves, and processes follow the project."""

from __future__ import annotations

import os
import random
import shutil
import sys
import time
from pathlib import Path

import pytest
from conftest import founded

import grey


def write(name, text="text"):
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_text(text)


def tree(_=None):
    """The visible entries below the current directory."""
    paths = (path for path in Path().rglob("*") if not path.parts[0].startswith(".grey"))
    return {str(path): path.read_text() if path.is_file() else None for path in paths}


def kept_texts(project):
    return sorted(path.read_text() for path in (project / "grey-kept").rglob("*") if path.name == "same")


def test_many_files_come_back_and_restart_no_process(client, project):
    with grey.Executor(client, max_workers=1) as executor:
        calls = [executor.submit(write, f"out/{number}", str(number)) for number in range(200)]
        assert calls[-1].result(60) is None
        assert (project / "out/199").read_text() == "199"
        calls += executor.map_futures(write, [f"out/{number}" for number in range(200)], ["again"] * 200)
    assert [path.read_text() for path in (project / "out").iterdir()] == ["again"] * 200
    assert len({call.task for call in calls}) == 1


def test_different_versions_of_a_file_raise_once_at_shutdown_and_are_all_kept(client, project):
    executor = grey.Executor(client)
    with pytest.raises(grey.ConflictError, match=r"different versions of .*same.*outputs=\[\]") as raised, executor:
        assert list(executor.map(write, ["same"] * 3, "abc")) == [None] * 3
    assert list(raised.value.conflicts) == [project / "same"]
    assert kept_texts(project) == ["a", "b", "c"]
    executor.shutdown()


def test_edit_during_a_call_stays_and_the_version_of_the_call_is_kept(client, project, tmp_path):
    def late_write():
        while not (tmp_path / "go").exists():
            time.sleep(0.01)
        write("same", "call")

    write("same", "first")
    executor = grey.Executor(client)
    call = executor.submit(late_write)
    write("same", "mine")
    with pytest.warns(grey.GreyWarning, match="same"):
        write(tmp_path / "go") or call.result(60)
    with pytest.raises(grey.ConflictError):
        executor.shutdown()
    assert ((project / "same").read_text(), kept_texts(project)) == ("mine", ["call"])


def test_conflict_does_not_hide_the_exception_of_the_block(client, project):
    def block():
        with grey.Executor(client) as executor:
            list(executor.map(write, ["same"] * 2, "ab"))
            raise KeyError

    with pytest.warns(grey.GreyWarning, match="different versions"), pytest.raises(KeyError):
        block()
    assert kept_texts(project) == ["a", "b"]


def test_empty_outputs_keep_nothing_and_named_ones_wait_in_one_process(client, project, tmp_path):
    before = tree()
    with grey.Executor(client, options=grey.Options(outputs=[])) as executor:
        executor.submit(write, "lost").result(60)
    with grey.Executor(client, max_workers=1, options=grey.Options(outputs=["*.txt"], retries=1)) as executor:
        calls = executor.map_futures(write, ["same.txt"] * 2, "ab")
    assert tree() == before
    assert [call.save_files(tmp_path / name)[0].read_text() for call, name in zip(calls, "xy", strict=True)] == [
        "a",
        "b",
    ]
    assert calls[0].task == calls[1].task
    assert not (project / "same.txt").exists()


def test_only_the_last_attempt_keeps_its_files_and_retries_share_the_process(client, project):
    @grey.function(retries=2)
    def flaky():
        write(f"attempt-{os.environ['GREY_ATTEMPT']}")
        assert os.environ["GREY_ATTEMPT"] == "3"
        return os.getpid()

    with grey.Executor(client, max_workers=1) as executor:
        assert len({executor.submit(flaky).result(60) for _ in range(2)}) == 1
    assert [path.name for path in project.glob("attempt-*")] == ["attempt-3"]


@pytest.mark.parametrize("end", [lambda: os._exit(3), lambda: time.sleep(600)])
def test_call_that_crashes_or_times_out_returns_its_files(client, project, end):
    with grey.Executor(client, options=grey.Options(timeout=2)) as executor:
        assert isinstance(executor.submit(lambda: write("partial") or end()).exception(60), grey.CallError)
        assert (project / "partial").exists()


def test_files_beyond_the_share_of_a_call_come_from_the_task(client, project):
    with grey.Executor(client, options=grey.Options(output_limit="4MiB")) as executor:
        calls = executor.map_futures(write, "ab", ["x" * (2 << 20)] * 2)
    assert [call.result() for call in calls] == [None, None]
    assert [(project / name).stat().st_size for name in "ab"] == [2 << 20] * 2


def test_environments_and_compiled_files_stay_on_the_worker(client, project):
    def build():
        for name in ("__pycache__/a.pyc", ".venv/pyvenv.cfg", ".venv/lib/a.py", "result"):
            write(name)

    write(".gitignore", ".venv")
    with grey.Executor(client) as executor:
        executor.submit(build).result(60)
    assert sorted(path.name for path in project.iterdir()) == [".gitignore", "grey-project.toml", "result"]


@pytest.mark.filterwarnings("ignore::grey.GreyWarning")
def test_file_above_the_project_is_kept(client, project):
    with grey.Executor(client) as executor:
        executor.submit(lambda: write("../same", "above")).result(60)
    assert kept_texts(project) == ["above"]


def test_call_removes_a_file_that_has_come_back_but_none_of_the_user(client, project):
    write("input")
    with grey.Executor(client, max_workers=1) as executor:
        executor.submit(write, "journal").result(60)
        executor.submit(os.unlink, "journal").result(60)
        with pytest.warns(grey.GreyWarning, match="removed `input` only on its worker"):
            executor.submit(os.unlink, "input").result(60)
    assert ((project / "input").exists(), (project / "journal").exists()) == (True, False)


def test_result_does_not_replace_a_file_that_the_program_still_writes(client, project):
    with Path("same").open("w", buffering=1) as log:
        log.write("before\n")
        with pytest.raises(grey.ConflictError), grey.Executor(client) as executor:
            executor.submit(write, "same", "call").result(60)
        log.write("after\n")
    assert ((project / "same").read_text(), kept_texts(project)) == ("before\nafter\n", ["call"])


@pytest.mark.filterwarnings("ignore::grey.GreyWarning")
def test_file_in_the_home_on_another_machine_is_kept(project, tmp_path):
    with founded(tmp_path) as variables:
        client = grey.Client(variables["GREY_ADDR"], token=variables["GREY_TOKEN"], ca=variables["GREY_CA"])
        with grey.Executor(client, python=sys.executable) as executor:
            executor.submit(lambda: (Path.home() / "same").write_text("home")).result(60)
    assert kept_texts(project) == ["home"]


@pytest.mark.usefixtures("project")
def test_one_process_gives_each_call_the_files_of_its_submission_in_any_order(client, tmp_path):
    def wait():
        while not (tmp_path / "go").exists():
            time.sleep(0.01)

    chance = random.Random(118)
    with grey.Executor(client, max_workers=1) as executor, grey.Executor(client) as other:
        first = executor.submit(tree)
        first.result(60)
        gate = other.submit(wait)
        calls, expected = [], []
        for number in range(40):
            path = Path(*chance.choices("ab", k=chance.randint(1, 3)))
            for place in (*reversed(path.parents[:-1]), path):
                if place.is_file():
                    place.unlink()
            shutil.rmtree(path, ignore_errors=True)
            if chance.random() < 0.8:
                write(path, str(number))
            expected.append(tree())
            calls.append(executor.submit(tree, gate if number % 3 == 0 else None))
        calls[-2].result(60)
        write(tmp_path / "go")
        assert [call.result(60) for call in calls] == expected
    assert {call.task for call in calls} == {first.task}


@pytest.mark.usefixtures("project")
def test_changed_module_that_a_call_has_imported_starts_a_new_process(client):
    def version():
        return __import__("late").VERSION

    with grey.Executor(client, max_workers=1, options=grey.Options(project=".")) as executor:
        for number in range(3):
            write("late.py", f"VERSION = {number}")
            assert executor.submit(version).result(60) == number


def test_process_that_cannot_follow_an_edit_brings_back_no_earlier_version(client, project):
    def look():
        return __import__("late").VERSION, Path("data").read_text()

    write("late.py", "VERSION = 1")
    write("data", "0")
    given = {"options": grey.Options(project="."), "initializer": write, "initargs": ["prepared"]}
    with grey.Executor(client, max_workers=1, **given) as executor:
        for version, data in [(1, "0"), (1, "1"), (2, "2")]:
            write("late.py", f"VERSION = {version}")
            write("data", data)
            assert executor.submit(look).result(60) == (version, data)
    assert [(project / name).read_text() for name in ("data", "prepared")] == ["2", "text"]


def test_cached_call_that_looks_for_a_file_of_the_work_tree_fails(client, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    os.system("git init --quiet")
    write("table")
    with grey.Executor(client, options=grey.Options(cache=True)) as executor:
        call = executor.submit(os.path.exists, "table")
    with pytest.raises(grey.CallError, match="looked for `table`"):
        call.result()


def test_files_come_back_to_a_project_whose_path_is_not_utf8(client, tmp_path, monkeypatch):
    (top := tmp_path / os.fsdecode(b"caf\xe9")).mkdir()
    monkeypatch.chdir(top)
    os.system("git init --quiet")
    write("input")
    with grey.Executor(client) as executor:
        executor.submit(shutil.copy, "input", "copy").result(60)
    assert (top / "copy").read_text() == "text"
