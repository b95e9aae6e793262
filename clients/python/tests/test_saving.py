"""The files that a call has kept come back without destroying anything.

`test_fetch_oracle.py` compares the rules with those of the command line.
"""

from __future__ import annotations

import os
import subprocess
import sys
import warnings
from pathlib import Path

import pytest
from conftest import run
from local_files import settle, write

import grey
from grey.futures.saving import save_files


@pytest.fixture(autouse=True)
def ignored_files_stay(monkeypatch):
    """A local cluster would get ignored files, too."""
    monkeypatch.setenv("GREY_IGNORED", "leave")


@pytest.fixture
def said(caplog):
    """A function that returns the text of all warnings so far, also of those in the log."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        yield lambda: "\n".join([*(str(one.message) for one in caught), caplog.text])


def texts(top):
    return {str(path.relative_to(top)): path.read_text() for path in top.rglob("*") if path.is_file()}


def finished(client, work, **options):
    """A finished call that keeps its files."""
    with grey.Executor(client, options=grey.Options(**{"outputs": ["**"]} | options)) as executor:
        return executor.submit(work)


def written(client, files, **options):
    """A finished call that has written these files."""
    return finished(client, lambda: write(Path(), files), **options)


def test_earlier_result_that_the_call_did_not_get_is_kept_in_a_project(client, tmp_path, said):
    write(tmp_path, {".gitignore": "train.log"})
    for text in "12":
        written(client, {"train.log": text}, project=tmp_path).save_files(tmp_path)
    assert texts(tmp_path).items() >= {"train.log": "2", "grey-kept/1/replaced/train.log": "1"}.items()
    assert f"replace `train.log`; your earlier version is in {tmp_path}/grey-kept/1/replaced" in said()


@pytest.mark.parametrize("way", ["not sent", "other name", "other directory", "hidden by an input"])
def test_older_file_that_the_call_did_not_have_at_its_path_is_kept(client, tmp_path, said, way):
    write(top := tmp_path / "top", {"a": "mine", "b": "other"})
    options = {
        "other name": {"inputs": {"in": top / "a"}},
        "other directory": {"project": tmp_path},
        "hidden by an input": {"project": top, "inputs": {"a": top / "b"}},
    }
    assert written(client, {"a": "call"}, **options.get(way, {})).save_files(top) == [top / "a"]
    assert texts(top) == {"a": "call", "b": "other", "grey-kept/1/replaced/a": "mine", "grey-kept/.gitignore": "*\n"}
    assert f"replace `a`; your earlier version is in {top}/grey-kept/1/replaced" in said()


@pytest.mark.parametrize(
    ("source", "task"), [("file", "rm a; mkdir a; echo call > a/b"), ("directory", "rm -r a; echo call > a")]
)
def test_directory_of_the_project_is_kept_if_an_input_took_its_path(client, tmp_path, source, task):
    write(tmp_path, {"top/a/b": "mine", "file": "", "directory/c": ""})
    top = tmp_path / "top"
    finished(client, lambda: os.system(task), project=top, inputs={"a": tmp_path / source}).save_files(top)
    assert (top / "grey-kept/1/replaced/a/b").read_text() == "mine"


def test_symlink_that_a_call_has_written_again_stays_a_symlink(client, tmp_path):
    write(tmp_path, {"z": "sent"})
    (tmp_path / "a").symlink_to("z")
    call = finished(client, lambda: os.system("echo call > z; ln -sf ./z a"), project=tmp_path)
    assert call.save_files(tmp_path) == [tmp_path / "a", tmp_path / "z"]
    assert ((tmp_path / "a").readlink(), (tmp_path / "a").read_text()) == (Path("./z"), "call\n")


def test_second_change_of_an_input_does_not_replace_the_first(client, tmp_path):
    write(tmp_path, {"a": "sent", "in/b": "sent"})
    inputs = [tmp_path / "a", tmp_path / "in"]
    first, second = (written(client, {"a": text, "in/b": text}, inputs=inputs) for text in "12")
    first.save_files(tmp_path)
    assert texts(tmp_path) == {"a": "1", "in/b": "1"}
    with pytest.raises(grey.ConflictError) as caught:
        second.save_files(tmp_path)
    assert [(one.read_text(), other.read_text()) for one, other in caught.value.conflicts.items()] == [("1", "2")] * 2


def test_edit_survives_a_later_call_and_a_renamed_directory(client, tmp_path):
    write(tmp_path, {"a": "sent", "old/b": "mine"})
    first = written(client, {"a": "1", "new/b": "1"}, project=tmp_path)
    write(tmp_path, {"a": "mine"})
    (tmp_path / "old").rename(tmp_path / "new")
    written(client, {"a": "mine 2"}, project=tmp_path).save_files(tmp_path)
    with pytest.raises(grey.ConflictError):
        first.save_files(tmp_path)
    assert texts(tmp_path).items() >= {"a": "mine 2", "grey-kept/1/replaced/new/b": "mine"}.items()


def test_programs_and_commands_replace_the_results_of_each_other(client, tmp_path):
    written(client, {"out": "1"}).save_files(tmp_path)
    assert (
        run("run", "--out", "out", "--results", ".", "--", "sh", "-c", "printf 2 > out", cwd=tmp_path).returncode == 0
    )
    assert texts(tmp_path) == {"out": "2"}
    program = "import grey, os\nwith grey.Executor(options=grey.Options(outputs=['out'])) as executor:\n"
    program += "    executor.submit(os.system, 'printf 3 > out').save_files()"
    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, check=True)
    assert texts(tmp_path) == {"out": "3"}


def save_in_program(top, cache, *contents):
    """Run a program with its own cache directory, in which each content is the file `out` of a call."""
    program = f"""
import grey, os
with grey.Executor(options=grey.Options(outputs=["out"])) as executor:
    calls = [executor.submit(os.system, f"printf {{text}} > out") for text in {contents}]
for call in calls:
    call.save_files({str(top)!r})
"""
    subprocess.run([sys.executable, "-c", program], env=os.environ | {"XDG_CACHE_HOME": str(cache)}, check=True)


def test_fetch_without_a_change_keeps_the_list_of_fetched_files_from_expiring(client, tmp_path):
    client.cluster()
    save_in_program(tmp_path / "top", tmp_path / "cache", "1")
    [history] = (path for path in (tmp_path / "cache/grey/fetched").iterdir() if path.name != "swept")
    os.utime(history, (0, 0))
    save_in_program(tmp_path / "top", tmp_path / "cache", "1")
    assert history.stat().st_mtime > 0


def test_program_without_a_cache_directory_replaces_its_own_results(client, tmp_path):
    client.cluster()
    save_in_program(tmp_path, os.devnull, "1", "2")
    assert texts(tmp_path) == {"out": "2"}


def test_call_whose_files_exceed_the_limit_fails_and_keeps_the_others(client, tmp_path, said):
    call = finished(client, lambda: write(Path(), {"small": "1", "z": "x" * (2 << 20)}), output_limit=1 << 20)
    with pytest.raises(grey.CallError, match="`z` does not fit"):
        call.result()
    assert call.save_files(tmp_path) == [tmp_path / "small"]
    assert "may be incomplete" in said()


@pytest.mark.parametrize("fail", [lambda: 1 / 0, lambda: os._exit(3)])
def test_failed_call_saves_its_files_with_a_warning(client, tmp_path, said, fail):
    call = finished(client, lambda: (write(Path(), {"checkpoint": "1"}), fail()))
    assert call.save_files(tmp_path) == [tmp_path / "checkpoint"]
    assert f"may be incomplete: {type(call.exception()).__name__}" in said()


@pytest.mark.parametrize(
    ("task", "pattern", "words"),
    [
        ("rm sent", "**", "removed sent only on its worker"),
        ("touch a", "b", "wrote a, which `outputs` does not match"),
    ],
)
def test_changes_that_a_result_lacks_are_named_once(client, tmp_path, said, *, task, pattern, words):
    write(tmp_path, {"sent": ""})
    with grey.Executor(client, options=grey.Options(project=tmp_path, outputs=[pattern])) as executor:
        list(executor.map(os.system, [task] * 2))
    assert said().count(words) == 1


def test_call_without_files_creates_the_directory(client, tmp_path):
    assert written(client, {}).save_files(tmp_path / "new") == []
    assert (tmp_path / "new").is_dir()


def test_files_come_back_by_themselves_only_without_outputs(client, tmp_path):
    for name, outputs in (("all", {}), ("none", {"outputs": []}), ("named", {"outputs": ["named"]})):
        with grey.Executor(client, options=grey.Options(project=tmp_path, **outputs)) as executor:
            executor.submit(write, Path(), {name: "call"}).result(60)
            assert texts(tmp_path) == {"all": "call"}


def test_names_that_are_not_utf8_stay_apart(client, tmp_path):
    files = {os.fsdecode(b"\xe4"): "1", os.fsdecode(b"\xf6"): "2"}
    written(client, files).save_files(tmp_path)
    assert texts(tmp_path) == files


def test_edit_after_the_submission_stays_beside_the_version_of_the_call(client, tmp_path):
    write(tmp_path, {".gitignore": "old", "edited": "sent", "same": "sent", "old": "earlier"})
    (tmp_path / "same").chmod(0o600)
    settle(tmp_path)
    results = dict.fromkeys(("edited", "same", "old", "created", "sub/new"), "call")
    call = written(client, results, project=tmp_path)
    write(tmp_path, {"edited": "mine", "created": "mine"})
    with pytest.raises(grey.ConflictError, match="`created`, `edited` changed both here and in the task") as caught:
        call.save_files(tmp_path)
    kept = {name: tmp_path / "grey-kept/1/from-task" / name for name in ("created", "edited")}
    assert caught.value.conflicts == {tmp_path / name: path for name, path in kept.items()}
    expected = results | dict.fromkeys(kept, "mine") | {f"grey-kept/1/from-task/{name}": "call" for name in kept}
    expected["grey-kept/1/replaced/old"] = "earlier"
    assert texts(tmp_path) == expected | {".gitignore": "old", "grey-kept/.gitignore": "*\n"}
    assert (tmp_path / "same").stat().st_mode & 0o777 == 0o600


def test_file_of_an_earlier_call_is_replaced_unless_it_was_edited(client, tmp_path):
    first, second = (written(client, {"out": text}) for text in "12")
    for call, text in ((first, "1"), (second, "2"), (second, "2")):
        assert call.save_files(tmp_path) == [tmp_path / "out"]
        assert texts(tmp_path) == {"out": text}
    write(tmp_path, {"out": "mine"})
    with pytest.raises(grey.ConflictError):
        first.save_files(tmp_path)
    assert (tmp_path / "out").read_text() == "mine"


def test_nothing_is_written_through_a_symlink(client, tmp_path):
    write(tmp_path, {"top/inner/a": "mine", "store/a": "mine"})
    links = {"near": "inner", "far": "../store", "file": "../store/a"}
    for name, target in links.items():
        (tmp_path / "top" / name).symlink_to(target)
    with pytest.raises(grey.ConflictError) as caught:
        written(client, dict.fromkeys(("near/a", "far/a", "file"), "call")).save_files(tmp_path / "top")
    assert [path.read_text() for path in caught.value.conflicts.values()] == ["call"] * 2
    assert [(tmp_path / "top" / name).read_text() for name in ("near/a", "far/a", "file")] == ["mine", "mine", "call"]
    assert (tmp_path / "top/grey-kept/1/replaced/file").readlink() == Path("../store/a")


@pytest.mark.parametrize("target", ["../../far", "/far", "here/../.."])
def test_symlink_that_leads_out_of_the_results_is_named_and_not_created(client, tmp_path, said, target):
    finished(client, lambda: os.system(f"mkdir a; ln -s ../b a/near; ln -s {target} a/far")).save_files(tmp_path)
    assert [path.name for path in (tmp_path / "a").iterdir()] == ["near"]
    assert "`a/far` leads out of the results" in said()


def test_list_of_files_that_ends_early_leaves_no_part_of_a_file(client, tmp_path):
    [left] = written(client, {"out": "whole"}).place.files
    with pytest.raises(grey.GreyError):
        save_files(client.transport, left._replace(source=left.source[:-2]), tmp_path)
    assert texts(tmp_path) == {}


def test_result_that_is_a_directory_has_its_value_and_all_files(client, tmp_path):
    files = {f"{number % 7}/{number}": str(number) for number in range(1100)} | {"z" * 200: "long", "0.x": "order"}

    def work():
        write(Path(), files)
        Path("0/0").chmod(0o755)
        Path("latest").symlink_to("6")
        return bytes(2 << 20)

    with grey.Executor(client, options=grey.Options(outputs=["**"])) as executor:
        call = executor.submit(work)
        assert executor.submit(len, call).result(60) == len(call.result(60)) == 2 << 20
    assert sorted(call.save_files(tmp_path)) == sorted(tmp_path / name for name in (*files, "latest"))
    assert (tmp_path / "latest").readlink() == Path("6")
    assert texts(tmp_path) == files
    assert os.access(tmp_path / "0/0", os.X_OK)
