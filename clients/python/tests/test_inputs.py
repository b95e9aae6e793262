"""A call gets the local files as they were at its submission."""

from __future__ import annotations

import mmap
import os
import subprocess
import sys
import time
import warnings
from pathlib import Path

import pytest
from local_files import REPOSITORY, read, settle, write, write_in_disguise

import grey
from grey.files.evidence import Evidence
from grey.inputs import watch
from grey.inputs.snapshots import Snapshots, snapshot_of, sources_of
from grey.shipping.blobs import Uploads
from grey.shipping.reading import LARGE_FILE_BYTES, Reading

# Options that send the file `top/c`, and its path in the call.
WAYS = {
    "file": (lambda top: {"inputs": [top / "c"]}, "c"),
    "directory": (lambda top: {"inputs": {"in": top}}, "in/c"),
    "project": (lambda top: {"project": top}, "c"),
    "own task": (lambda top: {"project": top, "retries": 1}, "c"),
}
KINDS = {way: WAYS[way][0] for way in ("file", "project")}
KINDS |= {"tree": lambda top: {"trees": {"/opt/set": top}}, "image": lambda top: {"image": top / "c"}}


def take(**options):
    """A snapshot of a new program, without its upload."""
    return Snapshots(lambda parts: [one.release() for one in parts.values()]).take(grey.Options(**options))


@pytest.fixture
def files_read(monkeypatch):
    """The names of the files whose content is read."""
    names, usual = [], Evidence.read

    def noting(evidence, path, reader):
        local = Path(os.fsdecode(path))
        names.extend([local.name] * local.is_file())
        return usual(evidence, path, reader)

    monkeypatch.setattr(Evidence, "read", noting)
    return names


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
def test_remembered_digest_serves_only_an_unchanged_file_and_not_with_rehash(tmp_path, files_read, kind, size):
    write_in_disguise(tmp_path / "c", "1" * size)
    settle(tmp_path)
    options = KINDS[kind](tmp_path)
    first = take(**options).members
    files_read.clear()
    assert take(**options).members == first
    # A small file that is named stays in memory.
    assert ("c" in files_read) == (size == 1 and kind in ("file", "image"))
    files_read.clear()
    assert take(**options, rehash=True).members == first
    assert "c" in files_read
    write_in_disguise(tmp_path / "c", "2" * size)
    assert take(**options).members != first


def test_rehash_variable_reads_the_files_at_each_submission(tmp_path, files_read, monkeypatch):
    write(tmp_path, {"c": "1"})
    settle(tmp_path)
    snapshots, options = Snapshots(lambda _: None), grey.Options(project=tmp_path)
    for value, reads in (("off", 0), ("1", 2)):
        monkeypatch.setenv("GREY_REHASH", value)
        first = snapshots.take(options)
        files_read.clear()
        assert snapshots.take(options) is snapshots.take(options) is first
        assert files_read.count("c") == reads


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
        assert len({call.task for call in calls}) == len(calls)


def test_calls_with_equal_content_share_a_process(client, tmp_path):
    write(tmp_path, {"c": "1"})
    with grey.Executor(client, options=grey.Options(project=tmp_path)) as executor:
        first = executor.submit(os.getpid).result(60)
        write(tmp_path, {"c": "1"})
        assert executor.submit(os.getpid).result(60) == first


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


@pytest.mark.parametrize("size", [40, LARGE_FILE_BYTES])
def test_file_that_changes_before_its_upload_arrives_as_it_was_or_is_named(client, tmp_path, size):
    def upload_after(change):
        (path := tmp_path / "log").write_bytes(content := os.urandom(size))
        snapshot = snapshot_of(sources_of(grey.Options(project=tmp_path)), Reading(rehashes=False))
        path.write_bytes(change(content))
        Uploads(client).ensure(snapshot.parts)
        return client.missing_blobs(one.digest for one in snapshot.parts)

    assert upload_after(lambda content: content + b"more") == []
    for change in (lambda content: content[:-1], lambda content: content[::-1]):
        with pytest.raises(grey.ConfigurationError, match="log changed while it was sent"):
            upload_after(change)


def test_file_that_changes_while_it_is_packed_is_named(tmp_path, monkeypatch):
    write(tmp_path, {"log": "12"})
    monkeypatch.setattr("grey.shipping.archives.HashingFile.write", lambda *_: write(tmp_path, {"log": "345"}))
    with pytest.raises(grey.ConfigurationError, match="log changed while it was sent"):
        take(trees={"/opt/set": tmp_path})


def test_input_that_is_gone_is_named_by_submit(client, tmp_path):
    write(tmp_path, {"c": ""})
    with grey.Executor(client, options=grey.Options(inputs=[tmp_path / "c"])) as executor:
        (tmp_path / "c").unlink()
        with pytest.raises(grey.ConfigurationError, match=f"cannot read {tmp_path}/c"):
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
def test_many_submissions_compare_few_stamps_and_see_each_change(tmp_path, monkeypatch, change):
    top = tmp_path / "top"
    write(tmp_path, {**REPOSITORY, "hard": "1", "soft": "1", "top/.gitignore": "build/\nlog", "top/build/a": ""})
    write(top, {"log": ""} | {f"sub/f{number}": "1" for number in range(100)})
    (top / "hard").hardlink_to(tmp_path / "hard")
    (top / "soft").symlink_to("../soft")
    settle(tmp_path)
    monkeypatch.setattr(watch, "FULL_CHECK_SECONDS", 10**6)
    snapshots, options, compared = Snapshots(lambda _: None), grey.Options(project=top), []
    [first] = {snapshots.take(options) for _ in range(watch.MIN_COMPARED_STAMPS // 100 + 2)}
    write(top, {"log": "an ignored file is no change"})
    with monkeypatch.context() as patch:
        patch.setattr(
            "grey.files.evidence.stamp_of", lambda one: compared.append(one) or grey.files.stamps.stamp_of(one)
        )
        assert snapshots.take(options) is first
    assert 0 < len(compared) < 20
    CHANGES[change](top)
    assert snapshots.take(options).members == take(project=top).members != first.members


def test_log_that_changes_the_project_at_each_submission_is_named(tmp_path):
    snapshots, options = Snapshots(lambda _: None), grey.Options(project=tmp_path)
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        for number in range(50):
            write(tmp_path, {"run.log": str(number)})
            snapshots.take(options)
    assert [f"most recently in {tmp_path}/run.log" in str(one.message) for one in caught] == [True]


def test_relative_project_follows_the_present_directory(tmp_path, monkeypatch):
    write(tmp_path, {"a/c": "1", "b/c": "2"})
    snapshots, options, found = Snapshots(lambda _: None), grey.Options(project=Path()), []
    for name in "ab":
        monkeypatch.chdir(tmp_path / name)
        found.append(snapshots.take(options).members)
    assert found == [take(project=tmp_path / name).members for name in "ab"]
