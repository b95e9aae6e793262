"""Futures as arguments, in long chains and in large numbers."""

from __future__ import annotations

import functools
import time

import pytest

import grey


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_error_or_cancel_reaches_the_end_of_a_long_chain(executor, tmp_path, is_cancelled):
    def start(go):
        while not go.exists():
            time.sleep(0.01)
        raise KeyError

    first = last = executor.submit(start, tmp_path / "go")
    for _ in range(3000):
        last = executor.submit(abs, last)
    if is_cancelled:
        assert first.cancel()
        assert last.cancelled()
    else:
        (tmp_path / "go").touch()
        assert isinstance(last.exception(30), KeyError)


@pytest.mark.parametrize("size", [10, 5000])
def test_reduce_gets_thousands_of_results(executor, size):
    parts = executor.map_futures(lambda number: str(number).ljust(size), range(3000))
    assert executor.submit(lambda texts: list(map(int, texts)), parts).result() == list(range(3000))


def test_results_that_stay_in_the_cluster_become_inputs_and_further_ones_pass_through(client, monkeypatch):
    monkeypatch.setattr("grey.scheduling.tasks.MAX_RESULT_BYTES", 300_000)
    monkeypatch.setattr("grey.scheduling.pool.MAX_INPUT_VALUES", 2)
    saved, save = [], client.save_output
    monkeypatch.setattr(client, "save_output", lambda task, *rest: save(task, *rest) or saved.append(task))
    with grey.Executor(client) as executor:
        parts = executor.map_futures(lambda number: str(number).ljust(400_000), range(3))
        uses = executor.map_futures(int, [parts[0]] * 20)
        assert ({call.result(60) for call in uses}, saved) == ({0}, [])
        assert len({call.task for call in uses}) < 10
        assert executor.submit(lambda texts: list(map(int, texts)), parts).result() == [0, 1, 2]
        assert len(saved) == 1


def test_large_result_waits_for_a_cluster_that_restarts(executor, monkeypatch):
    large = executor.submit(grey.function(at_most_once=True)(lambda: bytes(2 << 20)))
    large.exception()
    save, errors = executor.client.save_output, [grey.UnreachableError("it restarts")]

    def fails_once(*arguments):
        if errors:
            raise errors.pop()
        return save(*arguments)

    monkeypatch.setattr(executor.client, "save_output", fails_once)
    assert (len(large.result()), errors) == (2 << 20, [])


def test_future_within_a_function_is_named(executor):
    with pytest.raises(grey.PickleError, match=r"contains a future.*itertools\.repeat"):
        executor.submit(functools.partial(max, executor.submit(abs, -3)), 1)
