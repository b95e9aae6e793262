"""Decisions follow from the kinds of notes."""

from __future__ import annotations

import os

import pytest

import grey


def test_incomplete_result_warns_each_time_also_after_a_harmless_note(client, caplog):
    truncated = "(sleep 20; echo late >> o) & echo early > o"
    with grey.Executor(client, options=grey.Options(outputs=["o"])) as executor:
        for command in ("echo a > o; touch scratch", truncated, truncated):
            executor.submit(os.system, command).result()
    assert caplog.text.count("new files were dropped") == 1
    assert caplog.text.count("background processes were killed") == 2


@pytest.mark.parametrize(("kind", "expected"), [("remark", False), ("files_left_out", True), ("later", True)])
def test_kind_of_a_note_counts_and_not_the_message(kind, expected):
    sent = {"message": "left out: `a`", "stdout": {}, "notes": [{"kind": kind, "text": ""}]}
    assert grey.is_incomplete(sent) == expected
