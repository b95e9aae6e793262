"""Output and state of calls that wait, start or run, on the tests' own cluster."""

from __future__ import annotations

import dataclasses
import os
import signal
import time

from helper_module import nap

import grey

# No worker has this label, so that a call with it waits until it is cancelled.
NOWHERE = grey.Options(labels={"place": "nowhere"})


def test_logs_are_empty_while_a_call_waits_and_after_it_was_cancelled(client):
    with grey.Executor(client, options=NOWHERE) as executor:
        call = executor.submit(nap, 0)
        while call.task is None:
            assert call.logs() == ""
        assert (call.logs(), call.logs("stderr")) == ("", "")
        assert call.cancel()
        assert call.logs() == ""


def test_logs_never_fail_or_shrink_from_submission_to_end(client):
    def talk():
        print("begin", flush=True)
        time.sleep(0.3)
        print("end")

    with grey.Executor(client) as executor:
        for _ in range(3):
            call, seen = executor.submit(talk), [""]
            while not call.done():
                seen.append(call.logs())
            seen.append(call.logs())
            assert sorted(seen, key=len) == seen
            assert set(seen) == {"", "begin\n", "begin\nend\n"} or set(seen) == {"", "begin\nend\n"}


def test_logs_have_printed_lines_while_a_call_runs(client):
    with grey.Executor(client) as executor:
        call, deadline = executor.submit(nap, 600), time.monotonic() + 30
        while not call.logs() and time.monotonic() < deadline:
            time.sleep(0.01)
        printed = call.logs()
        assert call.cancel()
        assert printed == "nap of 600 s\n"


def test_follow_logs_waits_for_a_call_that_has_no_task_yet(client):
    with grey.Executor(client) as executor:
        first = executor.submit(nap, 1)
        second = executor.submit(nap, first)
        assert second.task is None
        assert b"".join(second.follow_logs()) == b"nap of 1 s\n"


def test_follow_logs_waits_for_a_task_that_has_no_room(client):
    cores = client.cluster()["workers"][0]["cpu_millicores"] / 1000
    with grey.Executor(client, options=grey.Options(cpu=cores)) as executor:
        first = executor.submit(nap, 3)
        while not first.running():
            time.sleep(0.05)
        second = client.submit({"command": ["echo", "late"]})["first_task"]
        assert b"".join(client.follow_logs(second)) == b"late\n"


def test_follow_logs_ends_for_a_call_that_never_gets_a_task(client):
    with grey.Executor(client, options=grey.Options(cpu=100_000)) as executor:
        assert list(executor.submit(nap, 0).follow_logs()) == []


def test_running_is_true_from_start_to_end_of_a_call(client):
    with grey.Executor(client) as executor:
        call = executor.submit(nap, 600)
        deadline = time.monotonic() + 30
        while not call.running():
            assert time.monotonic() < deadline
            time.sleep(0.01)
        assert client.task(call.task)["state"] in ("assigned", "running")
        assert repr(call) == f"<grey.Future of `nap`: running, task {call.task}>"
        assert not call.done()
        assert call.cancel()
        assert not call.running()
    with grey.Executor(client, options=NOWHERE) as executor:
        call = executor.submit(nap, 0)
        while call.task is None:
            assert not call.running()
        assert not call.running()
        call.cancel()


def test_running_asks_the_cluster_rarely_for_many_calls(client, monkeypatch):
    with grey.Executor(client, options=dataclasses.replace(NOWHERE, at_most_once=True)) as executor:
        calls = executor.map_futures(nap, range(100))
        while any(call.task is None for call in calls):
            time.sleep(0.01)
        asked, request = [], client.request

        def counted(method, path, **options):
            asked.append(path)
            return request(method, path, **options)

        monkeypatch.setattr(client, "request", counted)
        started = time.monotonic()
        assert not any(call.running() for _ in range(100) for call in calls)
        assert 1 <= asked.count("/v1/tasks") <= 2 + 4 * (time.monotonic() - started)
        executor.cancel(calls)


def test_running_is_true_for_a_call_in_a_waiting_process(client):
    with grey.Executor(client) as executor:
        executor.submit(nap, 0).result(60)
        call = executor.submit(nap, 2)
        while not call.running():
            assert not call.done()
            time.sleep(0.01)
        assert call.result(60) == 2
        assert not call.running()


def test_followed_output_continues_with_the_attempt_after_a_restart(tmp_path):
    def talk():
        attempt = os.environ["GREY_ATTEMPT"]
        print("attempt", attempt)
        time.sleep(600 if attempt == "1" else 0)

    with grey.Client(data_dir=tmp_path / "data") as client, grey.Executor(client) as executor:
        call = executor.submit(grey.function(keep_on_cancel=True)(talk))
        pieces = call.follow_logs()
        first = next(pieces)
        os.kill(client.cluster()["process_id"], signal.SIGKILL)
        call.result(60)
        assert first + b"".join(pieces) == b"attempt 1\nattempt 2\n"
        client.request("POST", "/v1/cluster/shutdown")


def test_followed_output_continues_with_a_retry(client):
    @grey.function(retries=1)
    def talk():
        attempt = os.environ["GREY_ATTEMPT"]
        print("attempt", attempt)
        assert attempt == "2"

    with grey.Executor(client) as executor:
        assert b"".join(executor.submit(talk).follow_logs()) == b"attempt 1\nattempt 2\n"
