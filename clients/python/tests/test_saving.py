"""The files that a call has kept come back without destroying anything."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from local_files import settle, write

import grey
from grey.transport import Response


def texts(top):
    return {str(path.relative_to(top)): path.read_text() for path in top.rglob("*") if path.is_file()}


def written(client, files, **options):
    """An ended call that has written these files."""
    with grey.Executor(client, options=grey.Options(outputs=["**"], **options)) as executor:
        return executor.submit(lambda: write(Path(), files))


def test_edit_after_the_submission_stays_beside_the_version_of_the_call(client, tmp_path):
    write(tmp_path, {".gitignore": "old", "edited": "sent", "same": "sent", "old": "earlier"})
    (tmp_path / "same").chmod(0o600)
    settle(tmp_path)
    results = dict.fromkeys(("edited", "same", "old", "created", "sub/new"), "call")
    call = written(client, results, project=tmp_path)
    write(tmp_path, {"edited": "mine", "created": "mine"})
    with pytest.raises(grey.ConflictError, match=r"created, .*edited changed here") as caught:
        call.save_files(tmp_path)
    kept = {name: tmp_path / "grey-kept/1/from-task" / name for name in ("created", "edited")}
    assert caught.value.conflicts == {tmp_path / name: path for name, path in kept.items()}
    expected = results | dict.fromkeys(kept, "mine") | {f"grey-kept/1/from-task/{name}": "call" for name in kept}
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
    assert [path.read_text() for path in caught.value.conflicts.values()] == ["call"] * 3
    assert [(tmp_path / "top" / name).read_text() for name in ("near/a", "far/a", "file")] == ["mine"] * 3


@pytest.mark.parametrize("ending", [KeyboardInterrupt, None])
def test_interrupted_or_short_download_leaves_no_part_of_a_file(client, tmp_path, monkeypatch, ending):
    def half(response):
        yield response.read()[:2]
        if ending:
            raise ending

    call = written(client, {"out": "whole"})
    monkeypatch.setattr(Response, "pieces", half)
    with pytest.raises(ending or grey.GreyError):
        call.save_files(tmp_path)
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
