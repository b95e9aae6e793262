"""Calls that are cancelled, or that the local cluster cannot run."""

from __future__ import annotations

import time
from pathlib import Path

import pytest
from conftest import run

import grey


def test_cancelled_call_keeps_its_files(client, tmp_path):
    def train():
        Path("model").write_text("epoch 1")
        print("saved")
        time.sleep(600)

    with grey.Executor(client, options=grey.Options(outputs=["model"], keep_on_cancel=True)) as executor:
        call = executor.submit(train)
        assert next(call.follow_logs()) == b"saved\n"
        assert call.cancel()
        assert [path.read_text() for path in call.save_files(tmp_path)] == ["epoch 1"]
        assert call.cancelled()


def test_local_cluster_refuses_a_call_that_it_cannot_run(tmp_path, monkeypatch):
    monkeypatch.delenv("GREY_QUEUE_UNPLACEABLE")
    monkeypatch.setenv("GREY_DATA", str(tmp_path / "data"))
    try:
        with grey.Executor(options=grey.Options(labels={"zone": "moon"})) as executor:
            call = executor.submit(abs, 1)
            with pytest.raises(grey.GreyError, match="no worker has the label zone=moon"):
                call.result(60)
        task = {"command": ["true"], "constraints": {"labels": {"zone": "moon"}}}
        with grey.Client() as client:
            assert "no worker has the label zone=moon" in client.submit(task)["notes"][0]
            with pytest.raises(grey.RefusedError, match="no worker has the label zone=moon"):
                client.submit(task, refuse_unplaceable=True)
    finally:
        run("down")
