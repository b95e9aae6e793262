"""Futures as arguments, in long chains and in large numbers."""

from __future__ import annotations

import functools
import time

import pytest

import grey
from grey.scheduling import dependencies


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
def test_reduce_gets_thousands_of_results_and_each_file_once(executor, size):
    def reduce(parts):
        from pathlib import Path

        return [int(part) for part in parts], sum(file.stat().st_size for file in Path().glob("result-*"))

    parts = executor.map_futures(lambda number: str(number).ljust(size), range(3000))
    numbers, input_bytes = executor.submit(reduce, parts).result()
    assert numbers == list(range(3000))
    assert input_bytes < 2 * 3000 * size


def test_results_beyond_the_most_files_go_through_the_program_up_to_a_limit(executor, monkeypatch):
    monkeypatch.setattr(dependencies, "MAX_FILES", 2)
    parts = executor.map_futures(lambda number: str(number).ljust(5000), range(12), chunksize=2)
    assert executor.submit(lambda texts: list(map(int, texts)), parts).result() == list(range(12))
    monkeypatch.setattr(dependencies, "MAX_RELAYED_BYTES", 10_000)
    refused, other = executor.submit(len, parts), executor.submit(len, parts[:2])
    with pytest.raises(grey.GreyError, match=r"large results of 6 tasks.*reduce in steps"):
        refused.result()
    assert other.result() == 2


def test_call_gets_its_own_argument_and_not_the_file_of_a_shared_task(executor):
    def use(part):
        from pathlib import Path

        return int(part), len(list(Path().glob("result-*")))

    parts = executor.map_futures(lambda number: str(number).ljust(50_000), range(100), chunksize=50)
    assert list(executor.map(use, parts[48:52])) == [(48, 0), (49, 0), (50, 0), (51, 0)]


def test_large_result_waits_for_a_cluster_that_restarts(executor, monkeypatch):
    large = executor.submit(bytes, 2 << 20)
    large.exception()
    output, errors = executor.client.output, [grey.UnreachableError("it restarts")]

    def fails_once(*arguments):
        if errors:
            raise errors.pop()
        return output(*arguments)

    monkeypatch.setattr(executor.client, "output", fails_once)
    assert (len(large.result()), errors) == (2 << 20, [])


def test_future_within_a_function_is_named(executor):
    with pytest.raises(grey.PickleError, match=r"contains a future.*itertools\.repeat"):
        executor.submit(functools.partial(max, executor.submit(abs, -3)), 1)
