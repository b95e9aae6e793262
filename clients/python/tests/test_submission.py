"""An executor under quotas and refusals, on the tests' own cluster."""

from __future__ import annotations

import itertools
import threading
import time

import pytest

import grey
from grey.scheduling import submission
from grey.shipping import bundle

# Such a call has a task of its own.
SINGLY = grey.Options(cpu="1m", at_most_once=True)


@pytest.fixture
def own():
    """A client that a test may change."""
    with grey.Client() as client:
        yield client


def refused(code, **members):
    return grey.RefusedError({"code": code, "detail": "no", "status": 503, **members})


def refuse(monkeypatch, client, method, errors):
    """Let a method of the client raise these errors before it works."""
    usual, errors = getattr(client, method), iter(errors)

    def refusing(*arguments, **options):
        if error := next(errors, None):
            raise error
        return usual(*arguments, **options)

    monkeypatch.setattr(client, method, refusing)


@pytest.mark.parametrize(
    ("tenant", "quota"),
    [("bursts", {"rate": {"burst_tasks": 5, "tasks_per_second": 20}}), ("queues", {"queued_tasks": 5})],
)
def test_calls_run_under_a_quota_that_is_smaller_than_their_job(own, tenant, quota):
    own.create_tenant({"name": tenant})
    own.set_tenant_quota(tenant, quota)
    own.tenant = tenant
    with grey.Executor(own, options=SINGLY) as executor:
        assert list(executor.map(abs, range(12), timeout=40)) == list(range(12))
    assert sum(job["tasks"] for job in own.jobs(tenant=tenant)) == 12


def test_runtime_of_a_job_counts_less_than_700_kb_against_the_storage():
    assert len(bundle.launcher({}, {})) + len(bundle.archive({}, {})) < 700_000
    assert len(bundle.launcher({}, {}, is_stable=True)) + len(bundle.archive({}, {}, is_stable=True)) < 700_000


def test_refusal_by_a_storage_quota_names_the_option_of_the_output_limit(own):
    own.create_tenant({"name": "stores"})
    own.set_tenant_quota("stores", {"max_storage_bytes": 20_000_000})
    own.tenant = "stores"
    with grey.Executor(own) as executor:
        assert 'grey.Options(output_limit="1MiB")' in str(executor.submit(abs, 1).exception(30))
    with grey.Executor(own, options=grey.Options(output_limit="1MiB")) as executor:
        assert executor.submit(abs, -1).result(30) == 1


def test_calls_fail_after_few_requests_if_no_job_is_small_enough(own, monkeypatch):
    errors = iter([refused("queue_full", limit=1_000_000)] * 100)
    refuse(monkeypatch, own, "submit", errors)
    with grey.Executor(own, options=SINGLY) as executor:
        assert {call.exception(30).code for call in executor.map_futures(abs, range(16))} == {"queue_full"}
    assert len(list(errors)) >= 95


@pytest.mark.parametrize("code", ["queue_full", "rate_exceeded"])
def test_wait_for_a_quota_has_no_deadline_and_ends_with_a_cancel(own, monkeypatch, code):
    monkeypatch.setattr("grey.scheduling.submission.MAX_OUTAGE_SECONDS", 0)
    is_waiting = threading.Event()

    def errors():
        yield from [refused(code, retry_after_ms=1)] * 3
        is_waiting.set()
        yield from itertools.repeat(refused(code, retry_after_ms=600_000))

    refuse(monkeypatch, own, "submit", errors())
    executor = grey.Executor(own)
    call = executor.submit(abs, 1)
    assert is_waiting.wait(10)
    begun = time.monotonic()
    executor.abort()
    assert call.cancelled()
    assert time.monotonic() - begun < 10


def test_abort_does_not_wait_for_room_in_a_full_queue(own, monkeypatch):
    own.create_tenant({"name": "full"})
    own.set_tenant_quota("full", {"queued_tasks": 1})
    own.tenant = "full"
    filler = own.submit({"command": ["true"], "devices": {"missing": 1}})
    is_refused, wait_while = threading.Event(), submission.wait_while

    def noting(*arguments):
        is_refused.set()
        return wait_while(*arguments)

    monkeypatch.setattr(submission, "wait_while", noting)
    executor = grey.Executor(own, options=SINGLY)
    call = executor.submit(abs, 1)
    assert is_refused.wait(30)
    executor.abort()
    assert call.cancelled()
    own.cancel_job(filler["job"])


@pytest.mark.parametrize("method", ["submit", "ended_tasks"])
def test_calls_outlast_refusals_of_a_cluster_without_a_leader(own, monkeypatch, method):
    monkeypatch.setattr("grey.scheduling.submission.RETRY_SECONDS", 0.001)
    codes = ("unavailable", "overloaded", "outcome_unknown")
    refuse(monkeypatch, own, method, [refused(code, retry_after_ms=1) for code in codes])
    with grey.Executor(own) as executor:
        assert executor.submit(abs, -1).result(30) == 1


def test_calls_fail_after_the_longest_outage(own, monkeypatch):
    monkeypatch.setattr("grey.scheduling.submission.RETRY_SECONDS", 0.001)
    monkeypatch.setattr("grey.scheduling.submission.MAX_OUTAGE_SECONDS", 0.05)
    refuse(monkeypatch, own, "submit", itertools.repeat(refused("unavailable", retry_after_ms=1)))
    with grey.Executor(own) as executor:
        assert executor.submit(abs, -1).exception(30).code == "unavailable"


def test_calls_that_have_a_task_outlast_an_outage_of_any_length(own, monkeypatch):
    monkeypatch.setattr("grey.scheduling.submission.MAX_OUTAGE_SECONDS", 0)
    # Only the tasks of a remote cluster outlive its servers.
    monkeypatch.setattr(own.transport, "is_outage", lambda error: error.code == "unavailable")
    refuse(monkeypatch, own, "ended_tasks", [refused("unavailable")] * 5)
    with grey.Executor(own, options=SINGLY) as executor:
        assert executor.submit(abs, -1).result(30) == 1
