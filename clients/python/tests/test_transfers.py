"""The client's uploads of files that change, and its downloads from results that are directories."""

from __future__ import annotations

import os

import pytest

import grey
from grey.client import digest_of

SIZE = 200_000


@pytest.mark.parametrize(
    ("later", "is_sent"),
    [(b"a" * (SIZE + 9), True), (b"a" * 9, False), (b"b" * SIZE, False)],
    ids=["grown", "cut", "new"],
)
def test_file_that_changes_during_its_upload_arrives_as_it_was_or_is_named(tmp_path, monkeypatch, later, is_sent):
    (path := tmp_path / "log").write_bytes(b"a" * SIZE)
    with grey.Client() as client:
        usual = client._upload

        def changing(file, size_bytes):
            read = file.read

            def read_and_change(size):
                content = read(size)
                path.write_bytes(later)
                return content

            monkeypatch.setattr(file, "read", read_and_change)
            return usual(file, size_bytes)

        monkeypatch.setattr(client, "_upload", changing)
        if is_sent:
            assert client.upload(path)["digest"] == digest_of(b"a" * SIZE)
        else:
            with pytest.raises(grey.ConfigurationError, match="log changed while it was sent"):
                client.upload(path)


def test_file_of_a_directory_result_is_found_by_its_path_and_replaces_a_symlink(client, tmp_path):
    script = 'cd "$GREY_OUT"; for n in $(seq 1100); do echo $n > f$n; done; chmod +x f7'
    task = client.submit({"command": ["sh", "-c", script], "outputs": ["**"]})["first_task"]
    client.wait_task(task)
    assert client.result(task)["directory"]["files"] == 1100
    assert client.output(task, "f999") == b"999\n"
    (tmp_path / "own").write_text("mine")
    (tmp_path / "saved").symlink_to("own")
    client.save_output(task, "f7", tmp_path / "saved")
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"own": "mine", "saved": "7\n"}
    assert os.access(tmp_path / "saved", os.X_OK)
    with pytest.raises(grey.GreyError, match="no output file `f0`"):
        client.output(task, "f0")
