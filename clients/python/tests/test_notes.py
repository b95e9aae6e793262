"""Decisions follow from the kinds of notes."""

from __future__ import annotations

import os

import pytest

import grey


def test_incomplete_result_warns_each_time_and_unnamed_files_once(client, caplog):
    unnamed, lacking = "echo a > o; touch scratch", "echo a > o; mkfifo other"
    with grey.Executor(client, options=grey.Options(outputs=["o*"])) as executor:
        for command in [unnamed, lacking] * 2:
            executor.submit(os.system, command).result()
    assert caplog.text.count("scratch") == 1
    assert caplog.text.count("left other, but a result cannot have a pipe") == 2


@pytest.mark.parametrize(("kind", "expected"), [("remark", False), ("files_left_out", True), ("later", True)])
def test_kind_of_a_note_counts_and_not_the_message(kind, expected):
    sent = {"message": "left out: `a`", "stdout": {}, "notes": [{"kind": kind, "text": ""}]}
    assert grey.is_incomplete(sent) == expected
