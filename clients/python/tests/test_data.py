"""Data sets: storing and fetching them, and giving them to calls."""

from __future__ import annotations

import pytest
from local_files import read

import grey


def test_data_set_is_stored_fetched_and_deleted(client, tmp_path):
    (tmp_path / "raw").mkdir()
    (tmp_path / "raw/a.csv").write_text("1")
    first = client.upload_data("stored", tmp_path / "raw")
    assert (first["latest"]["version"], first["is_new"]) == (1, True)
    assert not client.upload_data("stored", tmp_path / "raw")["is_new"]
    (tmp_path / "raw/a.csv").write_text("2")
    client.upload_data("stored", tmp_path / "raw")
    assert [one["version"] for one in client.list_data_versions("stored")["versions"]] == [1, 2]
    assert client.download_data("stored@1", tmp_path / "copy")["digest"] == first["latest"]["digest"]
    assert (tmp_path / "copy/a.csv").read_text() == "1"
    client.delete_data("stored")
    with pytest.raises(grey.RefusedError, match="no data set"):
        client.download_data("stored", tmp_path / "copy")


def test_call_gets_the_version_that_is_the_latest_at_its_submission(client, tmp_path):
    (tmp_path / "rows.csv").write_text("1")
    client.upload_data("rows", tmp_path / "rows.csv")
    options = grey.Options(inputs={"in/latest.csv": "data:rows", "in/first.csv": "data:rows@1"})
    with grey.Executor(client, options=options) as executor:
        assert executor.submit(read, "in/latest.csv").result() == "1"
        (tmp_path / "rows.csv").write_text("2")
        client.upload_data("rows", tmp_path / "rows.csv")
        assert list(executor.map(read, ["in/latest.csv", "in/first.csv"])) == ["2", "1"]
    with grey.Executor(client, options=grey.Options(inputs=["data:rows"])) as executor:
        assert executor.submit(read, "rows").result() == "2"
