"""A call gets the local files as they were at its submission."""

from __future__ import annotations

import contextlib
import ctypes
import mmap
import os
import subprocess
import sys
import time
import warnings

import pytest
from local_files import REPOSITORY, read, settle, write, write_in_disguise

import grey
from grey.shipping.snapshots import MAX_CHANGES_IN_A_ROW, Series

# From this size on, the binary remembers the digest of a single file.
LARGE_FILE_BYTES = 512 << 10
IN_ACCESS = 1
# Options that send the file `top/c`, and its path in the call.
WAYS = {
    "file": (lambda top: {"inputs": [top / "c"]}, "c"),
    "directory": (lambda top: {"inputs": {"in": top}}, "in/c"),
    "project": (lambda top: {"project": top}, "c"),
    "own task": (lambda top: {"project": top, "at_most_once": True}, "c"),
}
KINDS = {way: WAYS[way][0] for way in ("file", "project")}
KINDS |= {"tree": lambda top: {"trees": {"/opt/set": top}}, "image": lambda top: {"image": top / "c"}}


def series_of(client, **options):
    """The snapshots of a new executor."""
    return Series(client.transport, [grey.Options(**options)], "named")


def sent(client, **options):
    """The members that name the files of a new executor."""
    snapshot = series_of(client, **options).take()
    return snapshot.files, snapshot.setup.members


@contextlib.contextmanager
def reads_of(path):
    """Yields a function that tells whether any process has read a file since the last question."""
    libc = ctypes.CDLL(None)
    with open(libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC), "rb", buffering=0) as events:
        assert libc.inotify_add_watch(events.fileno(), os.fsencode(path), IN_ACCESS) >= 0
        yield lambda: bool(events.read(1 << 16))


def test_next_program_sends_an_input_that_keeps_its_size_and_time(client, tmp_path):
    client.cluster()
    program = "import grey\nwith grey.Executor(options=grey.Options(inputs=['c'])) as ex:\n"
    program += "    print(ex.submit(lambda: open('c').read(4)).result())"
    for text in ("lr=1", "lr=2"):
        write_in_disguise(tmp_path / "c", text.ljust(LARGE_FILE_BYTES))
        settle(tmp_path)
        assert subprocess.check_output([sys.executable, "-c", program], cwd=tmp_path, text=True) == f"{text}\n"


@pytest.mark.parametrize("size", [1, LARGE_FILE_BYTES])
@pytest.mark.parametrize("kind", KINDS)
def test_remembered_digest_serves_only_an_unchanged_file(client, tmp_path, kind, size):
    write_in_disguise(tmp_path / "c", "1" * size)
    settle(tmp_path)
    options = KINDS[kind](tmp_path)
    first = sent(client, **options)
    assert sent(client, **options) == sent(client, **options, rehash=True) == first
    write_in_disguise(tmp_path / "c", "2" * size)
    assert sent(client, **options) != first


# The binary looks at the first bytes of an input and of a small file in any case, which an event does not tell apart.
@pytest.mark.parametrize("kind", ["project", "tree", "image"])
def test_next_executor_reads_a_large_unchanged_file_only_with_rehash(client, tmp_path, kind):
    write(tmp_path, {"c": "1" * LARGE_FILE_BYTES})
    settle(tmp_path)
    options = KINDS[kind](tmp_path)
    sent(client, **options)
    with reads_of(tmp_path / "c") as was_read:
        sent(client, **options)
        assert not was_read()
        sent(client, **options, rehash=True)
        assert was_read()


@pytest.mark.parametrize(("value", "rehashes"), [("off", False), ("1", True)])
def test_rehash_variable_reads_the_files_at_each_submission(client, tmp_path, monkeypatch, value, rehashes):
    write(tmp_path, {"c": "1"})
    settle(tmp_path)
    monkeypatch.setenv("GREY_REHASH", value)
    series = series_of(client, project=tmp_path)
    first = series.take()
    with reads_of(tmp_path / "c") as was_read:
        for _ in range(2):
            assert series.take() is first
            assert was_read() == rehashes


@pytest.mark.parametrize("way", WAYS)
def test_each_call_gets_the_content_of_its_submission(client, tmp_path, way):
    top, gate, (given, place) = tmp_path / "top", tmp_path / "gate", WAYS[way]
    write(top, {"c": "0"})

    def wait():
        while not gate.exists():
            time.sleep(0.01)
        return place

    def places():
        for text in "45":
            write(top, {"c": text})
            yield place

    def as_function(path):
        return read(path)

    options = grey.Options(**given(top))
    with grey.Executor(client) as executor:
        reader = grey.Function(as_function, options)
        try:
            calls, later = [], executor.submit(wait)
            for text, argument in (("1", later), ("2", place), ("3", place)):
                write(top, {"c": text})
                calls.append(executor.submit(reader, argument))
            calls += executor.map_futures(reader, places())
            write(top, {"c": "6"})
            listed = executor.map(reader, [place, place])
            (top / "c").unlink()
        finally:
            gate.touch()
        assert [*(call.result(60) for call in calls), *listed] == list("1234566")


@pytest.mark.parametrize("text", ["1", "changed"])
def test_calls_share_a_process_after_a_file_was_written(client, tmp_path, text):
    write(tmp_path, {"c": "1"})
    with grey.Executor(client, options=grey.Options(project=tmp_path)) as executor:
        first = executor.submit(os.getpid).result(60)
        write(tmp_path, {"c": text})
        assert executor.submit(lambda: (os.getpid(), read("c"))).result(60) == (first, text)


def test_input_that_is_written_through_a_memory_map_arrives_each_time(client, tmp_path):
    (path := tmp_path / "c").write_bytes(bytes(1 << 20))
    with grey.Executor(client, options=grey.Options(inputs=[path])) as executor, path.open("r+b") as file:
        calls = []
        with mmap.mmap(file.fileno(), 0) as mapped:
            for letter in b"ABC":
                mapped[0] = letter
                settle(tmp_path)
                calls.append(executor.submit(lambda: read("c")[0]))
        assert [call.result(60) for call in calls] == list("ABC")


def test_input_that_is_gone_is_named_by_submit(client, tmp_path):
    write(tmp_path, {"c": ""})
    with grey.Executor(client, options=grey.Options(inputs=[tmp_path / "c"])) as executor:
        (tmp_path / "c").unlink()
        with pytest.raises(grey.ConfigurationError, match=f"{tmp_path}/c"):
            executor.submit(abs, 1)


@pytest.mark.parametrize(
    ("keep_links", "cache", "expected"),
    [(None, True, "new"), (True, True, "new"), (True, "strict", "new"), (True, "always", "old")],
)
def test_symlink_to_data_gives_no_stale_hit_and_one_warning(client, tmp_path, keep_links, cache, expected):
    write(tmp_path, {"top/a": str(tmp_path), "store/d": "old"})
    (tmp_path / "top/data").symlink_to(tmp_path / "store")
    options = grey.Options(project=tmp_path / "top", cache=cache, keep_links=keep_links)
    with grey.Executor(client, options=options) as executor, warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        assert executor.submit(read, "data/d").result(60) == "old"
        write(tmp_path, {"store/d": "new"})
        assert executor.submit(read, "data/d").result(60) == expected
    said = ["stays a symlink", "is not cached"][: 1 + (cache != "always")] if keep_links else ["gets a copy of 1 file"]
    assert all(part in str(one.message) and one.filename == __file__ for part, one in zip(said, caught, strict=True))


def overwrite_by_map(path):
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[0] = ord("x")


CHANGES = {
    "write": lambda top: write_in_disguise(top / "sub/f1", "x"),
    "memory map": lambda top: overwrite_by_map(top / "sub/f1"),
    "mode": lambda top: (top / "sub/f1").chmod(0o755),
    "new file": lambda top: write(top, {"sub/new": ""}),
    "removal": lambda top: (top / "sub/f1").unlink(),
    "rename": lambda top: (top / "sub").rename(top / "other"),
    "hard link": lambda top: write(top.parent, {"hard": "x"}),
    "target of a symlink": lambda top: write(top.parent, {"soft": "x"}),
    "rule in an ignored directory": lambda top: write(top, {"build/.greyignore": "!*"}),
    "rule of the repository": lambda top: write(top.parent, {".git/info/exclude": "f1"}),
    "whole project": lambda top: (top.rename(top.parent / "old"), top.mkdir()),
}


@pytest.mark.parametrize("change", CHANGES)
def test_each_change_after_many_submissions_is_seen_and_an_ignored_file_is_none(client, tmp_path, monkeypatch, change):
    monkeypatch.setenv("GREY_IGNORED", "leave")
    top = tmp_path / "top"
    write(tmp_path, {**REPOSITORY, "hard": "1", "soft": "1", "top/.gitignore": "build/\nlog", "top/build/a": ""})
    write(top, {"log": ""} | {f"sub/f{number}": "1" for number in range(100)})
    (top / "hard").hardlink_to(tmp_path / "hard")
    (top / "soft").symlink_to("../soft")
    settle(tmp_path)
    series = series_of(client, project=top)
    [first] = {series.take() for _ in range(200)}
    write(top, {"log": "an ignored file is no change"})
    assert series.take() is first
    CHANGES[change](top)
    assert series.take().files == series_of(client, project=top).take().files != first.files


def test_project_that_changes_at_each_submission_gets_one_warning(client, tmp_path):
    series = series_of(client, project=tmp_path)
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        for number in range(MAX_CHANGES_IN_A_ROW + 5):
            write(tmp_path, {"run.log": str(number)})
            series.take()
    assert ["if a log is the cause, name it in .greyignore" in str(one.message) for one in caught] == [True]


@pytest.mark.parametrize("project", [".", None])
def test_relative_project_follows_the_present_directory(client, tmp_path, monkeypatch, project):
    write(tmp_path, {"a/c": "1", "b/c": "2"})
    write(tmp_path, {f"{name}/grey-project.toml": 'version = 2\n[defaults]\nproject = "."' for name in "ab"})
    found = []
    with grey.Executor(client, options=grey.Options(project=project)) as executor:
        for name in "ab":
            monkeypatch.chdir(tmp_path / name)
            found.append(executor.submit(read, "c").result(60))
    assert found == ["1", "2"]
