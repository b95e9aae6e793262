"""`Options`, and the members of a task that they set."""

from __future__ import annotations

import dataclasses
import datetime as dt
import json
import os
import pickle
from pathlib import Path

import pytest
from conftest import run
from local_files import read, write

import grey
from grey import types
from grey.shipping.snapshots import Series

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
    "expected_ms",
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
# The members that other options set, or that have other names than their options.
OF_OTHER_OPTIONS = {"constraints", "directories", "environment_layers", "optional_outputs"}
# They decide which content the members with files name.
READING = {"keep_links", "rehash"}
OF_ENVIRONMENT = {"environment", "extras", "groups", "refresh_environment"}
NAMES = {field.name for field in dataclasses.fields(grey.Options)}
MEMBERS = set(types.TaskRequest.__annotations__)
UNIT_ENDINGS = ("", "_bytes", "_ms", "_milli", "_millicores")

# Each spelling of the release 0.5.0, with the members that it sets. The options with files have tests of their own.
SPELLINGS = [
    ({"cpu": 2}, {"cpu_millicores": 2000}),
    ({"cpu": 0.5}, {"cpu_millicores": 500}),
    ({"cpu": "500m"}, {"cpu_millicores": 500}),
    ({"memory": "2GiB", "disk": 1000}, {"memory_bytes": 2 << 30, "disk_bytes": 1000}),
    ({"memory": 2e9, "disk": "1.5GB"}, {"memory_bytes": 2 * 10**9, "disk_bytes": 15 * 10**8}),
    ({"processes": 8, "open_files": 64}, {"processes": 8, "open_files": 64}),
    ({}, {"output_limit_bytes": 4 << 30}),
    ({"output_limit": "1kB"}, {"output_limit_bytes": 1000}),
    ({"output_limit": 1 << 20}, {"output_limit_bytes": 1 << 20}),
    ({"gpu": 2, "gpu_model": "a100"}, {"gpu_milli": 2000, "gpu_model": "a100"}),
    ({"gpu": 0.25, "gpu_memory": "8GiB"}, {"gpu_milli": 250, "gpu_memory_bytes": 8 << 30}),
    ({"gpu": "1", "gpu_memory": 1 << 30}, {"gpu_milli": 1000, "gpu_memory_bytes": 1 << 30}),
    ({"timeout": "1m30s"}, {"timeout_ms": 90_000}),
    ({"timeout": 90, "stop_grace": 0.25}, {"timeout_ms": 90_000, "stop_grace_ms": 250}),
    ({"timeout": dt.timedelta(days=1), "stop_grace": dt.timedelta(0)}, {"timeout_ms": 86_400_000, "stop_grace_ms": 0}),
    ({"stop_grace": 0, "disconnect": "10m"}, {"stop_grace_ms": 0, "disconnect_ms": 600_000}),
    ({"disconnect": 30}, {"disconnect_ms": 30_000}),
    ({"retries": 2, "priority": 0}, {"retries": {"failure": 2}, "priority": 0}),
    ({"preempt": True, "preemptible": False}, {"preempt": True, "preemptible": False}),
    ({"outputs": ["*.txt"], "keep_on_cancel": True}, {"keep_on_cancel": True}),
    ({"cache": True}, {"cache": "on"}),
    ({"cache": "strict"}, {"cache": "strict"}),
    ({"cache": "always"}, {"cache": "always"}),
    ({"reproducible": True}, {"reproducible": True}),
    ({"devices": {"gpu": 1}}, {"devices": {"gpu": 1}}),
    ({"labels": {"zone": "a"}}, {"constraints": {"labels": {"zone": "a"}}}),
    ({"any_labels": [{"zone": "a"}, {"zone": "b"}]}, {"constraints": {"any_labels": [{"zone": "a"}, {"zone": "b"}]}}),
    ({"sandbox": "full", "tier": "software"}, {"constraints": {"sandbox": "full", "tier": "software"}}),
    ({"architecture": "aarch64"}, {"architecture": "aarch64"}),
    ({"partition": "big", "whole_worker": True}, {"constraints": {"partition": "big", "whole_worker": True}}),
    ({"workers": ["a"], "avoid_workers": ("b",)}, {"constraints": {"workers": ["a"], "avoid_workers": ["b"]}}),
    ({"env": {"LEVEL": 9, "RATE": 0.5, "NAME": "a"}}, {"env": {"LEVEL": "9", "RATE": "0.5", "NAME": "a"}}),
    ({"env": {"TEXT": "{a} $b {{c}}"}}, {"env": {"TEXT": "{a} $b {{c}}"}}),
    ({"secrets": ("KEY",), "secret_files": ["FILE"]}, {"secrets": ["KEY"], "secret_files": ["FILE"]}),
    ({"secret_env": {"WORD": "sesame"}}, {"secret_env": {"WORD": "sesame"}}),
    ({"enter": False, "api_access": True}, {"enter": False, "api_access": True}),
    *(({"network": network}, {"network": network}) for network in ("none", "internet", "host")),
    ({"mounts": ["data"]}, {"mounts": [{"name": "data"}]}),
    (
        {"mounts": [{"name": "data", "path": "/mnt/set", "writable": True}]},
        {"mounts": [{"name": "data", "path": "/mnt/set", "writable": True}]},
    ),
    ({"download_cache": True, "at_most_once": True}, {"download_cache": True, "at_most_once": True}),
    ({"environment": "none", "keep_links": True, "rehash": False, "cache": False}, {}),
]


def members_of(client, *layers):
    """The members of the task for these options. Most of them fit no worker of the tests, so nothing is submitted."""
    return Series(client.transport, layers, "named").take().setup.members


def part_like(found, expected):
    """The part of a dictionary with the keys of another, at each level."""
    if not (isinstance(found, dict) and isinstance(expected, dict)):
        return found
    return {name: part_like(found.get(name), value) for name, value in expected.items()}


def test_each_member_of_a_task_has_an_option_or_is_excluded():
    left = MEMBERS - {name + ending for name in NAMES for ending in UNIT_ENDINGS} - OF_OTHER_OPTIONS
    assert left == WITHOUT_OPTION, "add a field to `Options`, or the member to this list"


def test_each_option_sets_a_member_of_a_task():
    of_gangs = {"distinct_workers", "same_label", "include_workers"}
    constraints = set(types.ConstraintsRequest.__annotations__) - of_gangs
    left = {name for name in NAMES if not any(name + ending in MEMBERS for ending in UNIT_ENDINGS)}
    assert left == {*constraints, *OF_ENVIRONMENT, *READING, "project"}


@pytest.mark.parametrize(("given", "expected"), SPELLINGS, ids=[",".join(given) for given, _ in SPELLINGS])
def test_released_spelling_of_an_option_sets_its_member(client, given, expected):
    assert part_like(members_of(client, grey.Options(**given)), expected) == expected


def test_spellings_cover_each_option_without_files():
    with_files = {"project", "inputs", "image", "trees", "extras", "groups", "refresh_environment"}
    assert NAMES - {name for given, _ in SPELLINGS for name in given} == with_files


@pytest.mark.parametrize("kind", [str, Path])
def test_released_spellings_of_files_reach_the_call(client, tmp_path, monkeypatch, kind):
    write(tmp_path, {"rate.txt": "1", "data/a.csv": "2", "odd [1].txt": "3"})
    monkeypatch.chdir(tmp_path)
    for given, path, text in (
        ({"inputs": [kind("rate.txt")]}, "rate.txt", "1"),
        ({"inputs": [kind("data/a.csv")]}, "a.csv", "2"),
        ({"inputs": (kind("data"),)}, "data/a.csv", "2"),
        ({"inputs": [kind("odd [1].txt")]}, "odd [1].txt", "3"),
        ({"inputs": {"in/a.csv": kind("data/a.csv")}}, "in/a.csv", "2"),
        ({"project": kind(".")}, "data/a.csv", "2"),
        ({"project": kind("data")}, "a.csv", "2"),
    ):
        with grey.Executor(client, options=grey.Options(**given)) as executor:
            assert executor.submit(read, path).result(60) == text


def test_options_can_be_positional_replaced_and_pickled(client):
    first = grey.Options(2, "1MiB")
    expected = {"cpu_millicores": 2000, "memory_bytes": 1 << 20, "timeout_ms": 5000}
    for options in (
        dataclasses.replace(first, timeout=5),
        pickle.loads(pickle.dumps(grey.Options(2, "1MiB", None, 5))),
    ):
        assert part_like(members_of(client, options), expected) == expected


def test_options_of_a_function_are_merged_with_those_of_its_executor(client, tmp_path):
    write(tmp_path, {"a": "executor", "b": "executor", "own/b": "function"})

    @grey.function(env={"B": "function"}, inputs=[tmp_path / "own/b"], memory="300MiB")
    def seen():
        return os.environ["A"], os.environ["B"], read("a"), read("b")

    inputs = [tmp_path / "a", tmp_path / "b"]
    options = grey.Options(env=dict.fromkeys("AB", "executor"), inputs=inputs, memory="200MiB", cpu=0.25)
    with grey.Executor(client, options=options) as executor:
        assert executor.submit(seen).result(60) == ("executor", "function", "executor", "function")
        assert executor.submit(seen.function).result(60) == ("executor",) * 4
    expected = {"cpu_millicores": 250, "memory_bytes": 300 << 20}
    assert part_like(members_of(client, options, seen.options), expected) == expected


def test_function_overrides_its_executor_also_with_a_default_value(client):
    executor = grey.Options(retries=2, cache=True, output_limit="1MiB")
    members = members_of(client, executor, grey.function(retries=0, cache=False, output_limit="4GiB")(abs).options)
    assert (members["retries"]["failure"], members.get("cache", "off")) == (0, "off")
    assert members["output_limit_bytes"] == 4 << 30
    members = members_of(client, executor, grey.function(retries=None)(abs).options)
    assert (members["retries"]["failure"], members["cache"], members["output_limit_bytes"]) == (2, "on", 1 << 20)


@pytest.mark.parametrize(
    ("of_executor", "of_function"),
    [
        ({"sandbox": "full"}, {"sandbox": "process-group"}),
        ({"sandbox": "process-group"}, {"sandbox": "full"}),
        ({"sandbox": "full"}, {"cpu": 0.5}),
    ],
)
def test_higher_isolation_level_of_function_and_executor_holds(client, tmp_path, of_executor, of_function):
    if "sandbox   full" not in run("doctor").stdout:
        pytest.skip("this machine has no isolation level `full`")
    with grey.Executor(client, options=grey.Options(**of_executor)) as executor:
        call = executor.submit(grey.function(**of_function)(os.path.exists), str(tmp_path))
        assert call.result(60) is False
    assert client.wait_task(call.task)["result"]["sandbox"] == "full"


def test_function_with_the_network_of_the_host_keeps_the_isolation_of_its_executor(client):
    members = members_of(client, grey.Options(network="none"), grey.Options(network="host"))
    assert (members["network"], members["constraints"]["sandbox"]) == ("host", "full")


@pytest.mark.parametrize("option", ["cache", "reproducible"])
def test_declared_call_is_refused_only_for_a_variable_that_its_function_names(client, monkeypatch, option):
    # These letters are instructions in each pickle, and this module names all three.
    for name in ("N", "R", "LEARNING_RATE"):
        monkeypatch.setenv(name, "1")
    with grey.Executor(client, options=grey.Options(**{option: True})) as executor:
        assert executor.submit(lambda: None).result(60) is None
        for name, function in (
            ("N", lambda: os.getenv("N")),
            ("R", lambda: os.system("echo $R > /dev/null")),
            ("LEARNING_RATE", lambda: os.getenv("LEARNING_RATE", "none")),
        ):
            with pytest.raises(grey.ConfigurationError, match=f"mentions {name}, which this shell sets"):
                executor.submit(function)


@pytest.mark.parametrize(
    ("name", "value", "advice"),
    [
        ("secrets", "KEY", "write a list"),
        ("secret_files", "KEY", "write a list"),
        ("mounts", "data", "write a list"),
        ("inputs", "a.csv", "write a list"),
        ("outputs", "*.png", "write a list"),
        ("cache", "yes", "always"),
        ("processes", 1.5, "whole number"),
        ("open_files", True, "whole number"),
        ("stop_grace", -1, "-1"),
        ("priority", 256, "255"),
        ("rehash", "yes", "write True or False"),
        ("timeout", float("inf"), "inf"),
    ],
)
def test_wrong_value_is_refused_by_the_name_of_its_option(name, value, advice):
    with pytest.raises(grey.ConfigurationError, match=f"(?s)`{name}`.*{advice}"):
        grey.Options(**{name: value})


@pytest.mark.parametrize("cases", UNITS, ids=lambda cases: cases["option"])
def test_options_read_amounts_as_task_files_do(client, cases):
    def amount(written):
        try:
            options = grey.Options(**{cases["option"]: written})
        except grey.ConfigurationError:
            return None
        return members_of(client, options)[cases["member"]]

    expected = [*map(tuple, cases["accepted"]), *((written, None) for written in cases["refused"])]
    expected += map(tuple, cases["only_in_python"])
    assert [(written, amount(written)) for written, _ in expected] == expected


@pytest.mark.parametrize("what", ["inputs", "outputs", "any_labels"])
def test_iterator_in_place_of_a_list_is_refused(what):
    with pytest.raises(grey.ConfigurationError, match=f"`{what}` can be read only once"):
        grey.Options(**{what: iter([__file__])})
