"""Done callbacks that use their executor, on the tests' own cluster."""

from __future__ import annotations

import queue
import threading
import time

import pytest
from helper_module import fail_after, nap
from test_processes import warm

import grey

# No test waits for its executor before its callback has returned, so that a deadlock fails it in this time.
WAIT_SECONDS = 15


@pytest.fixture
def executor(client):
    executor = grey.Executor(client, options=grey.Options(cpu="1m"))
    yield executor
    # After a deadlock, the cancels at the end of the program would hang.
    grey.executor._executors.discard(executor)


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_callback_cancels_all_futures(executor, tmp_path, is_cancelled):
    calls, seen = [executor.submit(fail_after, tmp_path / "gate"), executor.submit(nap, 60)], queue.Queue()
    calls[0].add_done_callback(lambda _: seen.put([call.cancel() for call in calls]))
    if is_cancelled:
        threading.Thread(target=calls[0].cancel, daemon=True).start()
    else:
        (tmp_path / "gate").touch()
    assert seen.get(timeout=WAIT_SECONDS) == [False, True]
    executor.shutdown()


def test_callback_aborts_its_executor(executor, tmp_path):
    first, other, seen = executor.submit(fail_after, tmp_path / "gate"), executor.submit(nap, 60), queue.Queue()
    first.add_done_callback(lambda _: seen.put(executor.abort()))
    (tmp_path / "gate").touch()
    seen.get(timeout=WAIT_SECONDS)
    assert other.cancelled()
    executor.shutdown()


def in_waiting_process(executor, tmp_path):
    """A call that fails in a waiting process once the file `gate` exists."""
    warm(executor, fail_after, tmp_path)
    return executor.submit(fail_after, tmp_path / "gate")


@pytest.mark.parametrize("is_dependent", [False, True])
def test_callback_reads_logs_and_proof_of_a_call_in_a_waiting_process(executor, tmp_path, is_dependent):
    call, seen = in_waiting_process(executor, tmp_path), queue.Queue()
    watched = executor.submit(abs, call) if is_dependent else call
    watched.add_done_callback(lambda _: seen.put((call.logs(), "type" in call.proof())))
    (tmp_path / "gate").touch()
    assert seen.get(timeout=WAIT_SECONDS) == ("trying\n", True)
    executor.shutdown()


def test_shutdown_waits_for_callbacks_in_their_order_also_after_an_exception(executor, tmp_path, caplog):
    call, seen = in_waiting_process(executor, tmp_path), []
    call.add_done_callback(lambda _: seen.append(time.sleep(0.3)))
    call.add_done_callback(lambda _: 1 / 0)
    call.add_done_callback(seen.append)
    (tmp_path / "gate").touch()
    executor.shutdown()
    assert seen == [None, call]
    assert "ZeroDivisionError" in caplog.text
