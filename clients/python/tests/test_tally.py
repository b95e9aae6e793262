"""The functions and calls that the jobs of an executor show, and the state in which they end."""

from __future__ import annotations

import os
import time
from collections import Counter

from conftest import run

import grey


def jobs_of(executor):
    client = executor.client
    return [client.wait_job(job["id"], 60) for job in client.jobs(labels=executor.labels)]


def counted(jobs):
    found = Counter()
    for part in (part for job in jobs for part in job["tally"]["parts"]):
        found.update({(part["name"], kind): part.get(kind, 0) for kind in ("completed", "failed")})
    return +found


def test_jobs_count_the_calls_of_each_function_also_one_that_ends_its_process(client):
    with grey.Executor(client, max_workers=1) as executor:
        assert sum(executor.map(abs, range(300))) == 44850
        assert isinstance(executor.submit(int, "x").exception(60), ValueError)
        assert isinstance(executor.submit(os._exit, 3).exception(60), grey.CallError)
    jobs = jobs_of(executor)
    assert counted(jobs) == {("abs", "completed"): 300, ("int", "failed"): 1, ("_exit", "failed"): 1}
    shown = run("job", "status", jobs[-1]["id"]).stdout
    assert "300" in shown
    assert "calls.py" not in shown


def test_process_that_was_not_needed_leaves_no_cancelled_job(client):
    [workers] = client.get_capacity()["workers"]
    half = workers["memory_bytes"] * 2 // 5
    other = client.submit({"command": ["sleep", "600"], "cpu_millicores": 1, "memory_bytes": half})
    try:
        while client.task(other["first_task"])["state"] != "running":
            time.sleep(0.01)
        # The cluster is large enough for 2 processes, and has room for 1.
        with grey.Executor(client, options=grey.Options(cpu="1m", memory=half)) as executor:
            assert list(executor.map(abs, [-1, -2, -3])) == [1, 2, 3]
        jobs = jobs_of(executor)
    finally:
        client.cancel_job(other["job"])
    assert {job["state"] for job in jobs} == {"completed"}
    assert sum(job["tasks"] for job in jobs) > 1
    assert counted(jobs) == {("abs", "completed"): 3}


def test_process_of_a_cancelled_call_counts_as_cancelled(client):
    with grey.Executor(client, options=grey.Options(labels={"absent": "yes"})) as executor:
        call = executor.submit(abs, 1)
        while not call.task:
            time.sleep(0.01)
        assert call.cancel()
    assert [job["state"] for job in jobs_of(executor)] == ["cancelled"]


def test_call_with_a_task_of_its_own_has_the_name_of_its_function(client):
    with grey.Executor(client, name="study", options=grey.Options(at_most_once=True)) as executor:
        call = executor.submit(abs, 1)
    assert client.task(call.task)["name"] == "abs"
    assert "1 call" in run("job", "status", jobs_of(executor)[0]["id"]).stdout
