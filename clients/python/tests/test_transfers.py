"""The client's uploads of files that change, and its downloads from results that are directories."""

from __future__ import annotations

import gzip
import hashlib
import json
import os

import pytest
from fake_server import serving

import grey

# A smaller file would be sent in a batch.
SIZE = 4 << 20


def blob_of(content):
    return {"digest": hashlib.sha256(content).hexdigest(), "size_bytes": len(content)}


@pytest.mark.parametrize(
    ("later", "is_sent"),
    [(b"a" * (SIZE + 9), True), (b"a" * 9, False), (b"b" * SIZE, False)],
    ids=["grown", "cut", "new"],
)
def test_file_that_changes_during_its_upload_arrives_as_it_was_or_is_named(tmp_path, later, is_sent):
    (path := tmp_path / "log").write_bytes(b"a" * SIZE)
    with serving() as server:

        def change_and_ask_for_it():
            path.write_bytes(later)
            return 200, {}, {"missing": json.loads(server.requests[-1][3])["digests"]}

        server.answers = [change_and_ask_for_it, lambda: (200, {}, blob_of(server.requests[-1][3]))]
        client = grey.Client(server.address)
        if is_sent:
            assert client.upload(path) == blob_of(b"a" * SIZE) == blob_of(server.requests[-1][3])
        else:
            with pytest.raises(grey.ConfigurationError, match="log changed while it was sent"):
                client.upload(path)


def test_upload_raises_the_error_of_its_file(client, tmp_path):
    (tmp_path / "cut.gz").write_bytes(gzip.compress(b"rows")[:-4])
    with gzip.open(tmp_path / "cut.gz") as file, pytest.raises(EOFError):
        client.upload(file)


def test_upload_reads_a_file_whose_name_is_not_text(client, tmp_path):
    (path := tmp_path / os.fsdecode(b"caf\xe9")).write_bytes(b"a" * SIZE)
    assert client.upload(path) == blob_of(b"a" * SIZE)


@pytest.mark.parametrize("is_removed", [False, True])
def test_upload_reads_a_large_file_by_the_path_of_its_descriptor(client, tmp_path, is_removed):
    (path := tmp_path / "large").write_bytes(b"a" * SIZE)
    with path.open("rb") as file:
        if is_removed:
            path.unlink()
        assert client.upload(f"/dev/fd/{file.fileno()}") == blob_of(b"a" * SIZE)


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
