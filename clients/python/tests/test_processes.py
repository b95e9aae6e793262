"""Warm processes: how long they serve, and when they give their room back, on the tests' own cluster."""

from __future__ import annotations

import functools
import json
import os
import sys
import time
from concurrent import futures

import pytest
from conftest import run
from helper_module import die_at_two, fail, nap, square

import grey
from grey.scheduling.tasks import TaskBuilder


def warm(executor, function, argument):
    """Run a call, so that a process waits for the next one."""
    call = executor.submit(function, argument)
    futures.wait([call])
    return call


def wait_until(holds):
    deadline = time.monotonic() + 30
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.01)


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
        if is_wanted:
            if os.fork() == 0:
                time.sleep(600)
            os._exit(3)

    with grey.Executor(client) as executor:
        first = warm(executor, crash, 0)
        assert executor.submit(crash, 1).exception(60).exit_code == 3
        assert first.proof()["result"]["exit_code"] == 70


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
        wait_until(call.logs)
        assert call.cancel()
        assert (first.logs(), call.logs()) == ("after 0\n", "after 600\n")


def test_idle_process_ends_after_its_time_and_at_once_for_a_task_that_waits(client, monkeypatch):
    whole = grey.Options(cpu=client.cluster()["workers"][0]["cpu_millicores"] / 1000)
    with grey.Executor(client, options=whole) as executor:
        first = warm(executor, square, 2)
        time.sleep(1.5)
        assert warm(executor, square, 2).task == first.task
        assert client.wait_job(client.submit({"command": ["true"]})["job"], 15)["state"] == "completed"
        monkeypatch.setattr("grey.scheduling.pool.IDLE_SECONDS", 0.2)
        assert client.wait_task(warm(executor, square, 2).task, 15)["state"] == "completed"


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


def test_slow_calls_keep_their_process_with_its_imports_and_caches(client):
    @functools.cache
    def model():
        time.sleep(1)
        return os.getpid(), os.environ["GREY_TASK"]

    def predict(_):
        time.sleep(0.25)
        return model()

    with grey.Executor(client, max_workers=2, options=grey.Options(cpu="100m")) as executor:
        assert len(set(executor.map(functools.partial(predict), range(12)))) == 2
    jobs = list(client.jobs(labels={"group": executor.labels["group"]}))
    assert {job["name"].rpartition(".")[2] for job in jobs} == {"predict"}


def test_initializer_sets_variables_that_all_functions_of_a_script_see(client):
    variables = {"__name__": "__main__", "model": None, "loads": []}
    exec("def load(name):\n global model\n model = name\n loads.append(1)\ndef use(): return model, loads", variables)
    for options in (grey.Options(), grey.Options(retries=1)):
        with grey.Executor(client, options=options, initializer=variables["load"], initargs=["m"]) as executor:
            assert executor.submit(variables["use"]).result(60) == ("m", [1])
            assert executor.submit(lambda use: use(), variables["use"]).result(60) == ("m", [1])


def test_failed_initializer_breaks_the_executor(client):
    with grey.Executor(client, initializer=fail, initargs=["no model"]) as executor:
        errors = [call.exception(60) for call in executor.map_futures(square, range(3))]
        assert all(isinstance(error, futures.BrokenExecutor) and "no model" in str(error) for error in errors)
        with pytest.raises(futures.BrokenExecutor):
            executor.submit(square, 1)


def test_busy_processes_give_room_to_another_tenant_between_calls(client):
    cores = client.cluster()["workers"][0]["cpu_millicores"]
    client.create_tenant({"name": "newcomer"})
    with grey.Executor(client, options=grey.Options(cpu=cores / 2000)) as executor:
        calls = executor.map_futures(nap, [0.2] * 1000)
        wait_until(lambda: len({call.task for call in calls[:100] if call.done()}) == 2)
        job = client.submit({"command": ["true"], "cpu_millicores": cores // 2}, tenant="newcomer")["job"]
        assert client.wait_job(job, 15)["state"] == "completed"
        wait_until(lambda: len({call.task for call in calls if call.done()}) == 3)
        assert not any(call.exception() for call in calls if call.done())
        executor.cancel(calls)
    tasks = {call.task for call in calls if not call.cancelled()}
    assert len(tasks) == 3, "one process has stayed"


def test_call_goes_on_through_broken_connections_and_runs_once(client, tmp_path):
    def work(number, table):
        with (tmp_path / "runs").open("a") as file:
            file.write(f"{number}\n")
        time.sleep(0.01)
        return table[number:]

    table = os.urandom(700_000)
    with grey.Executor(client, max_workers=1) as executor:
        calls = [executor.submit(work, number, table[number:]) for number in range(60)]
        wait_until(calls[0].done)
        for call in calls[::12]:
            futures.wait([call])
            if program := executor._scheduler._pool.process_of(call.task)._program:
                program.close()
        assert [call.result(60) for call in calls] == [table[2 * number :] for number in range(60)]
    assert (tmp_path / "runs").read_text().split() == [str(number) for number in range(60)]
    assert len({call.task for call in calls}) == 1


def test_results_come_from_the_ended_task_after_a_long_outage(client, monkeypatch):
    with grey.Executor(client) as executor:
        first = warm(executor, nap, 0)
        call = executor.submit(nap, 1)
        wait_until(call.logs)
        with monkeypatch.context() as patch:
            patch.setattr(
                "grey.scheduling.process.Program", lambda *_: (_ for _ in ()).throw(grey.UnreachableError("away"))
            )
            executor._scheduler._pool.process_of(call.task)._program.close()
            assert (call.result(40), call.task) == (1, first.task)


def test_calls_get_tasks_of_their_own_where_no_program_can_start_inside_of_one(client, monkeypatch):
    refusal = grey.RefusedError({"code": "conflict", "detail": "no programs", "status": 409})
    monkeypatch.setattr("grey.scheduling.process.Program", lambda *_: (_ for _ in ()).throw(refusal))
    with grey.Executor(client) as executor:
        assert list(executor.map(square, range(3), timeout=40)) == [0, 1, 4]


def test_cancel_of_a_process_in_the_cluster_cancels_the_calls_that_wait_for_it(client):
    with grey.Executor(client, max_workers=1) as executor:
        calls = executor.map_futures(nap, [600] * 3)
        wait_until(calls[0].logs)
        client.cancel_task(calls[0].task)
        futures.wait(calls, 30)
        assert [call.cancelled() for call in calls] == [True] * 3


def test_failing_cleanup_changes_no_outcome(client):
    def leave():
        import atexit

        atexit.register(os.abort)
        return 1

    with grey.Executor(client) as executor:
        call = executor.submit(leave)
        assert (call.result(60), call.proof()["result"]["exit_code"]) == (1, 0)


def test_calls_continue_when_the_task_of_their_process_starts_again(tmp_path, monkeypatch):
    def work(number):
        time.sleep(600 if number == 1 and "--serve" in sys.argv else 0)
        return number

    # A worker that stops gives its tasks back without a retry. With one, a local cluster does the same.
    request = TaskBuilder.process
    monkeypatch.setattr(TaskBuilder, "process", lambda *given: request(*given) | {"retries": {"infrastructure": 1}})
    with grey.Client(data_dir=tmp_path / "data") as client:
        with grey.Executor(client, max_workers=1) as executor:
            calls = executor.map_futures(work, range(4))
            wait_until(calls[1].running)
            assert run("--data-dir", str(tmp_path / "data"), "down").returncode == 0
            assert [call.result(40) for call in calls] == [0, 1, 2, 3]
        client.request("POST", "/v1/cluster/shutdown")
