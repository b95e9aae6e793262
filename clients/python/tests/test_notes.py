"""Decisions follow from the kinds of notes and the reasons of refusals, whichever version a server has."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

import grey
from grey import released

SENTENCES = json.loads((Path(__file__).parents[3] / "tests/compat/sentences.json").read_text(encoding="utf-8"))


def test_incomplete_result_warns_each_time_also_after_a_harmless_note(client, caplog):
    truncated = "(sleep 20; echo late >> o) & echo early > o"
    with grey.Executor(client, options=grey.Options(outputs=["o"])) as executor:
        for command in ("echo a > o; touch scratch", truncated, truncated):
            executor.submit(os.system, command).result()
    assert caplog.text.count("new files were dropped") == 1
    assert caplog.text.count("background processes were killed") == 2


@pytest.mark.parametrize("case", SENTENCES["results"], ids=lambda case: case["message"][:30])
def test_result_of_a_released_server_gets_its_notes(case):
    sent = json.dumps({"result": {"message": case["message"], "stdout": {}}})
    result = json.loads(sent, object_hook=released.with_notes)["result"]
    assert (result["notes"], grey.is_incomplete(result)) == (case["notes"], case["is_incomplete"])


@pytest.mark.parametrize("case", SENTENCES["refusals"], ids=lambda case: case["detail"][:30])
def test_refusal_of_a_released_server_gets_its_facts(case):
    problem = {"code": case["code"], "detail": case["detail"]}
    released.complete(problem)
    assert problem == case


@pytest.mark.parametrize(("kind", "expected"), [("remark", False), ("files_left_out", True), ("later", True)])
def test_kind_of_a_note_counts_and_not_the_message(kind, expected):
    sent = {"message": "left out: `a`", "stdout": {}, "notes": [{"kind": kind, "text": ""}]}
    assert grey.is_incomplete(released.with_notes(sent)) == expected


def test_labels_that_look_like_a_result_stay():
    labels = {"message": "left out: `a`", "stdout": "b"}
    assert released.with_notes(dict(labels)) == labels
