"""`Options`, and the members of a task that they set."""

from __future__ import annotations

import dataclasses
import datetime as dt
import json
from pathlib import Path

import pytest

import grey
from grey import options, types
from grey.task_options import TASK_MEMBERS

# The tests of task files read the same cases.
UNITS = json.loads(
    (Path(__file__).parents[3] / "crates/client/grey-taskfile/tests/units.json").read_text(encoding="utf-8")
)
# The executor sets these members itself, or they make no sense for a call.
WITHOUT_OPTION = {
    "absent_files",
    "after",
    "after_any",
    "allow_empty",
    "best_effort_outputs",
    "channel",
    "columns",
    "command",
    "commit",
    "count",
    "executor",
    "first_item",
    "gang",
    "image_layers",
    "input_times",
    "inputs_from",
    "item_inputs",
    "items",
    "items_after",
    "items_from",
    "keep_going",
    "list_changes",
    "name",
    "no_index",
    "offered_input",
    "output_directories",
    "output_paths",
    "placeholders",
    "placeholders_everywhere",
    "private_inputs",
    "purge_download_cache",
    "requeue",
    "resume",
    "stdin",
    "time_order",
    "verify",
    "warn_before_ms",
    "warn_signal",
    "workdir",
}
# They decide which content the members with files name.
READING = {"keep_links", "rehash"}
OF_ENVIRONMENT = {"environment", "extras", "groups", "refresh_environment"}


def test_each_member_of_a_task_has_an_option_or_is_excluded():
    assert set(TASK_MEMBERS) == set(types.TaskRequest.__annotations__)
    left = set(TASK_MEMBERS) - {*options.MEMBERS.values(), *options.UPLOADED, "constraints", "cache"}
    # `project`, `environment` and `outputs` set these.
    left -= {"directories", "environment_layers", "optional_outputs"}
    assert left == WITHOUT_OPTION, "add a field to `Options`, or the member to this list"


def test_each_option_sets_a_member_of_a_task():
    names = {field.name for field in dataclasses.fields(grey.Options)}
    of_gangs = {"distinct_workers", "same_label", "include_workers"}
    constraints = set(types.ConstraintsRequest.__annotations__) - of_gangs
    assert names - {*options.MEMBERS, *options.UPLOADED} == {*constraints, *OF_ENVIRONMENT, "cache", *READING}


def test_request_has_each_option_in_the_form_of_the_api():
    given = grey.Options(
        cpu="500m",
        memory="2GiB",
        disk=1000,
        timeout="1m30s",
        output_limit="1kB",
        retries=2,
        priority=0,
        devices={"gpu": 1},
        labels={"zone": "a"},
        sandbox="full",
        tier="software",
        env={"LEVEL": 9},
        secrets=("KEY",),
        secret_files=("FILE",),
        network="none",
        mounts=["data", {"name": "set", "writable": True}],
        processes=8,
        open_files=64,
        stop_grace=dt.timedelta(0),
    )
    assert given.request() == {
        "cpu_millicores": 500,
        "memory_bytes": 2 << 30,
        "disk_bytes": 1000,
        "timeout_ms": 90_000,
        "output_limit_bytes": 1000,
        "retries": {"failure": 2},
        "priority": 0,
        "devices": {"gpu": 1},
        "constraints": {"labels": {"zone": "a"}, "sandbox": "full", "tier": "software"},
        "env": {"LEVEL": "9"},
        "secrets": ["KEY"],
        "secret_files": ["FILE"],
        "network": "none",
        "mounts": [{"name": "data"}, {"name": "set", "writable": True}],
        "processes": 8,
        "open_files": 64,
        "stop_grace_ms": 0,
    }
    assert grey.Options().request() == {"output_limit_bytes": 4 << 30}


@pytest.mark.parametrize(
    ("name", "value", "advice"),
    [
        ("secrets", "KEY", "write a list"),
        ("secret_files", "KEY", "write a list"),
        ("mounts", "data", "write a list"),
        ("inputs", "a.csv", "write a list"),
        ("outputs", "*.png", "write a list"),
        ("cache", "yes", "write True"),
        ("processes", 1.5, "write a whole number"),
        ("open_files", True, "write a whole number"),
        ("stop_grace", -1, "write 0 or more"),
        ("gpu", 0.0005, "would mean none"),
    ],
)
def test_wrong_value_is_refused_by_the_name_of_its_option(name, value, advice):
    with pytest.raises(grey.ConfigurationError, match=f"`{name}` is .*{advice}"):
        grey.Options(**{name: value})


@pytest.mark.parametrize("cases", UNITS, ids=lambda cases: cases["option"])
def test_options_read_amounts_as_the_cases_shared_with_task_files_say(cases):
    def read(written):
        try:
            return grey.Options(**{cases["option"]: written}).request()[cases["member"]]
        except grey.ConfigurationError:
            return None

    expected = [
        *map(tuple, cases["accepted"]),
        *((written, None) for written in cases["refused"]),
        *((case["written"], case["python"]) for case in cases["different"]),
    ]
    assert [(written, read(written)) for written, _ in expected] == expected


@pytest.mark.parametrize(("option", "units"), [("memory", options.SIZES), ("timeout", options.TIMES)])
def test_cases_shared_with_task_files_have_every_unit(option, units):
    (accepted,) = (dict(cases["accepted"]) for cases in UNITS if cases["option"] == option)
    assert {f"2{unit}" for unit in units} <= set(accepted)


@pytest.mark.parametrize("what", ["inputs", "outputs"])
def test_iterator_of_files_is_refused(what):
    with pytest.raises(grey.ConfigurationError, match=f"`{what}` can be read only once"):
        grey.Options(**{what: iter([__file__])})
