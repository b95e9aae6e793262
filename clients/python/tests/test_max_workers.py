"""The limit on calls that run at once, on the tests' own cluster."""

from __future__ import annotations

import time
from concurrent import futures

import pytest
from helper_module import square

import grey
from grey.scheduling.packing import FIRST_TASKS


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
        # Short calls share a task if that takes less time.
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
def test_process_that_waits_for_single_calls_counts_as_a_worker(client, limit):
    with grey.Executor(client, max_workers=limit, options=grey.Options(cpu="100m")) as executor:
        # A limit of 1 leaves no room for such a process.
        deadline = time.monotonic() + (60 if limit > 1 else 2)
        is_from_session = False
        while not is_from_session and time.monotonic() < deadline:
            call = executor.submit(timed, 0)
            futures.wait([call])
            is_from_session = call.is_from_session
        assert is_from_session == (limit > 1)
        calls = [executor.submit(timed, 0.2) for _ in range(8)]
        assert most_at_once([call.result(60) for call in calls]) <= limit


def test_executor_refuses_wrong_arguments_at_once():
    with pytest.raises(TypeError, match=r"write `Executor\(max_workers=4\)`"):
        grey.Executor(4)
    with pytest.raises(TypeError, match=r"write `Executor\(Client\('unix:/run/grey.sock'\)\)`"):
        grey.Executor("unix:/run/grey.sock")
    with pytest.raises(ValueError, match="max_workers"):
        grey.Executor(max_workers=0)


def test_cancelled_calls_leave_room_for_others(client):
    with grey.Executor(client) as executor:
        # The executor sends nothing before it has this lock.
        with executor._scheduler.state.changed:
            calls = [executor.submit(square, number) for number in range(FIRST_TASKS + 1)]
            assert executor.cancel(calls[:-1]) == FIRST_TASKS
        assert calls[-1].result(10) == FIRST_TASKS**2
