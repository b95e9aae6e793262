"""The limit on calls that run at once, on the tests' own cluster."""

from __future__ import annotations

import time

import pytest
from helper_module import square

import grey


def timed(seconds):
    """The begin and end of a call, on the clock that all processes of a machine share."""
    begin = time.monotonic()
    time.sleep(seconds)
    return begin, time.monotonic()


def most_at_once(spans):
    """How many of these calls ran at the same time."""
    changes = sorted([(begin, 1) for begin, _ in spans] + [(end, -1) for _, end in spans])
    running, most = 0, 0
    for _, change in changes:
        running += change
        most = max(most, running)
    return most


@pytest.mark.parametrize("seconds", [0.02, 0.4])
def test_max_workers_limits_the_calls_that_run_at_once(client, seconds):
    options = grey.Options(cpu="100m")
    with grey.Executor(client, max_workers=2, options=options) as executor:
        first = [executor.submit(timed, seconds) for _ in range(6)]
        other = executor.map_futures(lambda _: timed(seconds), range(6))
        most = most_at_once([call.result(60) for call in first + other])
        # One process may end the short calls before a second one has started.
        assert most == 2 if seconds > 0.1 else most <= 2


def test_max_workers_of_1_runs_calls_that_use_others_and_survives_a_cancel(client):
    with grey.Executor(client, max_workers=1) as executor:
        slow = executor.submit(time.sleep, 600)
        total = executor.submit(sum, [executor.submit(square, 3), executor.submit(square, 4)])
        while not slow.running():
            time.sleep(0.01)
        assert slow.cancel()
        assert total.result(60) == 25
        assert list(executor.map(square, range(1000))) == [number * number for number in range(1000)]


@pytest.mark.parametrize("limit", [1, 2, 3])
def test_processes_with_other_options_and_tasks_of_single_calls_count_as_workers(client, limit):
    functions = [grey.function(cpu="100m", **more)(timed) for more in ({}, {"env": {"A": 1}}, {"retries": 1})]
    with grey.Executor(client, max_workers=limit) as executor:
        calls = [executor.submit(function, 0.2) for _ in range(3) for function in functions]
        assert most_at_once([call.result(25) for call in calls]) <= limit


def test_executor_refuses_wrong_arguments_at_once():
    with pytest.raises(TypeError, match=r"write `Executor\(max_workers=4\)`"):
        grey.Executor(4)
    with pytest.raises(TypeError, match=r"write `Executor\(Client\('unix:/run/grey.sock'\)\)`"):
        grey.Executor("unix:/run/grey.sock")
    with pytest.raises(ValueError, match="max_workers"):
        grey.Executor(max_workers=0)
