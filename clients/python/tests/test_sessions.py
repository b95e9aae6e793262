"""Short calls that a program submits one after the other, on the tests' own cluster."""

from __future__ import annotations

import json
import os
import time
from concurrent import futures
from pathlib import Path

import pytest
from conftest import run
from helper_module import die_at_two, fail, nap, square

import grey


def warm(executor, function, argument):
    """Submit single calls until a process waits for them."""
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        call = executor.submit(function, argument)
        futures.wait([call])
        if call.is_from_session:
            return call
    raise AssertionError("no process waits for calls")


def test_single_calls_share_a_process_with_one_proof(client, tmp_path):
    with grey.Executor(client) as executor:
        first = warm(executor, square, 3)
        started = time.monotonic()
        calls = []
        for number in range(100):
            calls.append(executor.submit(square, number))
            assert calls[-1].result(60) == number * number
        assert time.monotonic() - started < 10
        assert {call.task for call in calls} == {first.task}
        assert executor.submit(sum, calls[:3]).result(60) == 5
        proof = tmp_path / "proof.json"
        proof.write_text(json.dumps(calls[50].proof()))
        assert run("verify", str(proof)).returncode == 0


def test_single_calls_have_their_own_logs_and_exceptions(client):
    with grey.Executor(client) as executor:
        warm(executor, fail, "early")
        call = executor.submit(fail, "no luck")
        with pytest.raises(ValueError, match="no luck") as raised:
            call.result(60)
        assert "raise ValueError(reason)" in str(raised.value.__cause__)
        assert call.logs() == "trying\n"
        assert call.proof()["result"]["exit_code"] == 1


def test_call_that_ends_the_waiting_process_gets_the_reason(client):
    with grey.Executor(client) as executor:
        warm(executor, die_at_two, 1)
        assert executor.submit(die_at_two, 2).exception(60).exit_code == 3
        assert executor.submit(die_at_two, 3).result(60) == 3


def test_earlier_calls_have_a_proof_after_a_crash_that_leaves_a_child(client):
    def crash(is_wanted):
        # Closing a descriptor must not release the lock of the process.
        [path.read_bytes() for path in Path().glob("*.lock")]
        if is_wanted:
            if os.fork() == 0:
                time.sleep(600)
            os._exit(3)

    def exit_code():
        with grey.Executor(client) as executor:
            first = warm(executor, crash, 0)
            assert executor.submit(crash, 1).exception(60).exit_code == 3
            return first.proof()["result"]["exit_code"]

    # On a busy machine, the waiting process can end before the second call.
    assert any(exit_code() == 70 for _ in range(5))


def test_cancel_ends_a_call_in_the_waiting_process(client):
    with grey.Executor(client) as executor:
        warm(executor, nap, 0)
        call = executor.submit(nap, 600)
        while not call.task:
            time.sleep(0.01)
        assert call.cancel()
        assert client.wait_task(call.task, 30)["state"] in ("completed", "cancelled")
        assert executor.submit(nap, 0).result(60) == 0


def test_calls_of_a_waiting_process_keep_their_output_when_one_is_cancelled(client):
    def say(seconds):
        print("after", seconds)
        time.sleep(seconds)

    with grey.Executor(client) as executor:
        first = warm(executor, say, 0)
        call = executor.submit(say, 600)
        has_begun = ["sh", "-c", 'until grep -q 600 "$TMPDIR/calls.1"; do sleep 0.01; done']
        assert client.exec(first.task, has_begun).exit_code == 0
        assert call.cancel()
        assert (first.logs(), call.logs()) == ("after 0\n", "after 600\n")


def test_waiting_process_ends_soon_after_the_last_call(client):
    executor = grey.Executor(client)
    call = warm(executor, square, 2)
    assert client.wait_task(call.task, 10)["state"] == "completed"
    executor.shutdown()


def test_waiting_process_does_not_serve_functions_of_modules_that_came_later(client, tmp_path, monkeypatch):
    with grey.Executor(client) as executor:
        first = warm(executor, square, 2)
        (tmp_path / "late_module.py").write_text("def half(number):\n    return number / 2\n")
        monkeypatch.syspath_prepend(tmp_path)
        import late_module

        for number in range(6):
            call = executor.submit(late_module.half, 2 * number)
            assert call.result(60) == number
            assert call.task != first.task


def test_chain_of_futures_runs_in_waiting_processes(client):
    with grey.Executor(client) as executor:
        calls = [executor.submit(abs, 1)]
        for _ in range(300):
            calls.append(executor.submit(abs, calls[-1]))
    assert calls[-1].result() == 1
    assert len({call.task for call in calls}) < 150


def test_waiting_process_does_not_start_again_after_a_restart(tmp_path):
    with grey.Client(data_dir=tmp_path / "data") as client, grey.Executor(client) as executor:
        held = warm(executor, square, 3).task
        assert run("--data-dir", str(tmp_path / "data"), "down").returncode == 0
        assert executor.submit(square, 4).result(60) == 16
        assert client.wait_task(held, timeout=20)["attempt"] == 1
        client.request("POST", "/v1/cluster/shutdown")


def test_calls_of_a_process_keep_output_and_proof_under_a_small_output_limit(client):
    def write(size):
        print("x" * size, end="")
        return size

    with grey.Executor(client, options=grey.Options(output_limit="1MiB")) as executor:
        calls = []
        # The second size alone fits into the limit, and not beside the first one.
        for sizes in ([100_000] * 15, [200_000, 900_000]):
            calls.append(warm(executor, write, 0))
            for size in sizes:
                calls.append(executor.submit(write, size))
                futures.wait(calls[-1:])
        assert [len(call.logs()) for call in calls] == [call.result() for call in calls]
        assert all(call.proof()["result"]["files"] for call in calls)


def test_many_tiny_calls_run_once_under_a_small_output_limit(client, tmp_path):
    def note(number):
        with (tmp_path / "runs").open("a") as file:
            file.write(f"{number}\n")

    with grey.Executor(client, options=grey.Options(output_limit="16KiB")) as executor:
        warm(executor, note, -1)
        for number in range(250):
            executor.submit(note, number).result(60)
    assert [run for run in map(int, (tmp_path / "runs").read_text().split()) if run >= 0] == list(range(250))
