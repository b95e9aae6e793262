"""Calls that share a batch, and so a process, on the tests' own cluster."""

from __future__ import annotations

import os
import signal
import sys
import time
from concurrent import futures
from itertools import pairwise

import pytest
from conftest import run
from helper_module import die_at_two, nap, square

import grey


def learn(executor, function, argument):
    """Let a process measure that calls of a function are short, so that it takes them in batches."""
    assert list(executor.map(function, [argument] * 40)) == [function(argument)] * 40


def test_1000_submitted_calls_share_a_few_tasks(executor):
    calls = [executor.submit(square, number) for number in range(1000)]
    assert [call.result(60) for call in calls] == [number * number for number in range(1000)]
    assert len({call.task for call in calls}) < 50


def test_calls_with_small_results_of_others_share_tasks_too(executor):
    first = [executor.submit(square, number) for number in range(300)]
    second = [executor.submit(max, [one, other], key=abs) for one, other in pairwise(first)]
    assert [call.result(60) for call in second] == [number * number for number in range(1, 300)]
    assert len({call.task for call in second}) < 60


def test_call_that_kills_its_process_fails_alone(client):
    with grey.Executor(client) as executor:
        learn(executor, die_at_two, 1)
        calls = [executor.submit(die_at_two, number) for number in range(20)]
        errors = [call.exception(60) for call in calls]
    assert [number for number, error in enumerate(errors) if error] == [2]
    assert errors[2].exit_code == 3


def test_calls_around_one_that_ends_the_process_run_once(client, tmp_path):
    def note(number):
        with open(tmp_path / str(number), "a") as file:
            file.write("x")
        if number == 7:
            os.kill(os.getpid(), 9)

    with grey.Executor(client) as executor:
        calls = executor.map_futures(note, range(12), chunksize=12)
        errors = [call.exception(60) for call in calls]
    assert [number for number, error in enumerate(errors) if error] == [7]
    assert [len((tmp_path / str(number)).read_text()) for number in range(12)] == [1] * 12


def test_slow_call_delays_no_other_and_can_be_cancelled_alone(client):
    with grey.Executor(client) as executor:
        learn(executor, nap, 0)
        calls = [executor.submit(nap, seconds) for seconds in [0, 0, 0, 600, 0, 0, 0]]
        slow = calls.pop(3)
        done, waiting = futures.wait(calls, 30)
        assert not waiting
        assert not slow.done()
        # A result that came before the end of its task is an argument as any other.
        assert executor.submit(max, list(done)).result(60) == 0
        assert slow.cancel()
        client.wait_task(slow.task, 60)
        assert all(call.proof()["result"]["files"] for call in calls)


def test_slow_call_can_be_cancelled_in_the_middle_of_a_chunk(client):
    with grey.Executor(client) as executor:
        first, slow, *rest = executor.map_futures(nap, [0, 600, 0, 0], chunksize=4)
        first.result(60)
        assert slow.cancel()
        assert not futures.wait(rest, 60).not_done
        client.wait_task(slow.task, 60)
        assert first.proof()["result"]["files"]


@pytest.mark.parametrize("on_sigterm", [signal.SIG_DFL, signal.SIG_IGN])
@pytest.mark.parametrize("count", [3, 5])
def test_each_call_keeps_its_output_when_one_is_cancelled(client, on_sigterm, count):
    def say(number):
        signal.signal(signal.SIGTERM, on_sigterm)
        print("call", number)
        time.sleep(600 if number == 2 else 0)

    with grey.Executor(client, options=grey.Options(stop_grace=0.2)) as executor:
        calls = executor.map_futures(say, range(count), chunksize=count)
        calls[1].result(60)
        assert calls[2].cancel()
        assert not futures.wait(calls, 60).not_done
        client.wait_task(calls[2].task, 60)
    assert [call.logs() for call in calls] == [f"call {number}\n" for number in range(count)]


def test_output_of_c_code_belongs_to_its_call(client):
    def say(number):
        import ctypes

        ctypes.CDLL(None).printf(b"from C %d\n", number)

    with grey.Executor(client) as executor:
        calls = executor.map_futures(say, range(3), chunksize=3)
    assert [call.logs() for call in calls] == [f"from C {number}\n" for number in range(3)]


def test_call_that_timed_out_in_a_chunk_has_its_own_output(client):
    def say(number):
        print("call", number, file=sys.stderr)
        time.sleep(600 if number == 2 else 0)

    with grey.Executor(client, options=grey.Options(timeout=2)) as executor:
        calls = executor.map_futures(say, range(4), chunksize=4)
    assert [call.logs("stderr") for call in calls] == [f"call {number}\n" for number in range(4)]


def test_call_over_the_memory_cap_fails_alone(client):
    if "sandbox   full" not in run("doctor").stdout:
        pytest.skip("this machine has no isolation level `full`")
    with grey.Executor(client, options=grey.Options(sandbox="limits", memory="64MiB")) as executor:
        calls = executor.map_futures(lambda size: len(b"x" * size), [1, 200_000_000, 3], chunksize=3)
        waiting = futures.wait(calls, 40).not_done
        executor.cancel(waiting)
    assert not waiting
    assert [call.exception() and call.exception().outcome for call in calls] == [None, "out_of_memory", None]
    assert 'grey.Options(memory="128MiB")' in str(calls[1].exception())


def test_timeout_holds_for_each_call_of_a_task(client):
    with grey.Executor(client, options=grey.Options(timeout=2)) as executor:
        learn(executor, nap, 0)
        calls = [executor.submit(nap, seconds) for seconds in [0, 0, 600, 0]]
        errors = [call.exception(60) for call in calls]
    assert [error and error.outcome for error in errors] == [None, None, "timed_out", None]


@pytest.mark.parametrize("seconds", [4, 600])
def test_timeout_holds_for_each_call_of_a_chunk_and_no_call_runs_twice(client, tmp_path, seconds):
    def noted_nap(number, duration):
        with (tmp_path / "runs").open("a") as file:
            file.write(str(number))
        signal.alarm(0)
        time.sleep(duration)

    with grey.Executor(client, options=grey.Options(timeout=2)) as executor:
        calls = executor.map_futures(noted_nap, range(5), [0, seconds, 0, 0, 0], chunksize=5)
        errors = [call.exception(60) for call in calls]
    assert [error and error.outcome for error in errors] == [None, "timed_out", None, None, None]
    assert (tmp_path / "runs").read_text() == "01234"


def test_early_results_have_logs_and_a_proof(client):
    with grey.Executor(client) as executor:
        learn(executor, nap, 0)
        calls = [executor.submit(nap, seconds) for seconds in [0, 0, 3, 0]]
        assert calls[0].result(60) == 0
        assert calls[0].proof()["type"] == "urn:grey:proof:v2"
        assert [call.result(60) for call in calls] == [0, 0, 3, 0]
        assert [call.logs() for call in calls] == [f"nap of {seconds} s\n" for seconds in [0, 0, 3, 0]]


def test_long_calls_of_an_unknown_function_run_at_the_same_time(client):
    with grey.Executor(client, options=grey.Options(cpu="100m")) as executor:
        started = time.monotonic()
        calls = [executor.submit(nap, 3) for _ in range(8)]
        assert {call.result(60) for call in calls} == {3}
        assert time.monotonic() - started < 8 * 3 / 2


def test_program_inside_of_a_task_gets_its_input_and_returns_its_output(client):
    created = client.submit({"command": ["sleep", "600"]})
    while client.task(created["first_task"])["state"] != "running":
        time.sleep(0.01)
    text = os.urandom(30_000).hex().encode()
    ended = client.exec(created["first_task"], ["sh", "-c", "cat; seq 100000; echo done >&2; exit 3"], stdin=text)
    assert (ended.exit_code, ended.stderr) == (3, b"done\n")
    assert ended.stdout.startswith(text)
    assert ended.stdout.endswith(b"\n100000\n")
    with pytest.raises(grey.ConfigurationError, match="the limit is 65536"):
        client.exec(created["first_task"], ["cat"], stdin=bytes(100_000))
    client.cancel_job(created["job"])
    client.wait_job(created["job"], 60)
    with pytest.raises(grey.GreyError, match="does not run"):
        client.exec(created["first_task"], ["true"])


def test_program_inside_of_a_task_may_be_silent_for_any_time(client, monkeypatch):
    task = client.submit({"command": ["sleep", "600"]})["first_task"]
    while client.task(task)["state"] != "running":
        time.sleep(0.01)
    with monkeypatch.context() as patch:
        patch.setattr("grey.programs.SILENCE_SECONDS", 1)
        assert client.exec(task, ["sleep", "11"]).exit_code == 0
    assert client.task(task)["running_ms"] > 10_000
    client.cancel_task(task)


def test_calls_behind_a_slow_one_share_tasks_again(executor):
    def call(number):
        import time

        time.sleep(2 if number == 100 else 0)
        return number

    calls = executor.map_futures(call, range(3000))
    assert [one.result() for one in calls] == list(range(3000))
    assert len({one.task for one in calls}) < 300


@pytest.mark.parametrize("kind", [futures.ThreadPoolExecutor, futures.ProcessPoolExecutor])
@pytest.mark.parametrize("chunksize", [1, 2])
def test_busy_pool_that_a_call_leaves_does_not_hold_back_its_result(executor, kind, chunksize):
    def abandon(number):
        pool = kind(1)
        pool.submit(time.sleep, 600)
        pool.shutdown(wait=False)
        return number

    assert list(executor.map(abandon, [1, 2], chunksize=chunksize, timeout=60)) == [1, 2]


def test_shutdown_cancels_the_calls_that_wait_within_a_running_task(client, tmp_path):
    def work(number, seconds):
        if seconds:
            (tmp_path / str(number)).touch()
            time.sleep(seconds)

    executor = grey.Executor(client, max_workers=1)
    list(executor.map(work, range(50), [0] * 50))
    calls = executor.map_futures(work, range(6), [3] * 6)
    deadline = time.monotonic() + 30
    while not calls[0].running() and time.monotonic() < deadline:
        time.sleep(0.01)
    executor.shutdown(cancel_futures=True)
    assert [call.cancelled() for call in calls] == [False] + [True] * 5
    assert [path.name for path in tmp_path.iterdir()] == ["0"]
