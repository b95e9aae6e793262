"""The backend `grey` gives the results of joblib's own, or names what it refuses."""

from __future__ import annotations

import os
import tempfile
import threading
from concurrent import futures
from pathlib import Path

import joblib
import numpy as np
import pytest

import grey


def outcome(backend, function, items, configured=None, **given):
    """The results of a `Parallel`, or the type and the text of its error."""
    try:
        with joblib.parallel_config(backend, **configured or {}):
            return joblib.Parallel(n_jobs=2, **given)(joblib.delayed(function)(item) for item in items)
    except ValueError as error:
        return type(error), str(error)


def agreed(*arguments, **given):
    found = outcome("grey", *arguments, **given)
    assert found == outcome("loky", *arguments, **given)
    return found


def test_initializer_runs_from_either_place_and_only_for_its_own_calls():
    def set_mode(mode):
        os.environ["MODE"] = mode

    names = ["MODE"] * 2
    assert agreed(os.getenv, names, initializer=set_mode, initargs=("a",)) == ["a", "a"]
    configured = {"initializer": set_mode, "initargs": ("b",)}
    assert agreed(os.getenv, names, configured) == ["b", "b"]
    assert agreed(os.getenv, names, configured, initargs=("c",)) == ["c", "c"]
    assert agreed(os.getenv, names) == [None, None]


def test_equal_initializers_share_their_processes():
    tasks = [outcome("grey", os.getenv, ["GREY_TASK"], initializer=os.umask, initargs=(0o22,)) for _ in range(3)]
    assert tasks[0] == tasks[1] == tasks[2]


def test_initializer_that_has_failed_runs_again(tmp_path):
    given = {"initializer": os.stat, "initargs": (tmp_path / "model",)}
    with pytest.raises(futures.BrokenExecutor):
        outcome("grey", abs, [-1], **given)
    (tmp_path / "model").touch()
    assert outcome("grey", abs, [-1], **given) == [1]


def test_inner_max_num_threads_sets_the_variables_of_libraries():
    assert agreed(os.getenv, ["OMP_NUM_THREADS", "NUMBA_NUM_THREADS"], {"inner_max_num_threads": 3}) == ["3", "3"]


@pytest.mark.parametrize(
    ("given", "is_writable"),
    [({}, False), ({"max_nbytes": None}, True), ({"max_nbytes": "3M"}, True), ({"mmap_mode": "c"}, True)],
)
def test_large_arrays_are_read_only_unless_options_say_otherwise(tmp_path, given, is_writable):
    def look(array):
        return array.flags.writeable, float(array.sum())

    large = np.ones((600, 500))
    arrays = [large, large.T, large[:, ::2], large[:10]]
    found = agreed(look, arrays, temp_folder=tmp_path, **given)
    assert [writable for writable, _ in found] == [is_writable] * 3 + [True]
    assert large.flags.writeable


@pytest.mark.parametrize("mode", ["r", "c"])
def test_memory_map_whose_file_cannot_change_arrives(tmp_path, mode):
    def look(array):
        return array.flags.writeable, array.tolist()

    np.arange(6.0).tofile(tmp_path / "table")
    table = np.memmap(tmp_path / "table", float, mode)
    assert agreed(look, [table, table[::2], np.asarray(table)[2:]])[1] == (mode == "c", [0, 2, 4])


@pytest.mark.parametrize("wrapped", [lambda table: table, lambda table: {"part": np.asarray(table)[1:]}])
def test_writable_memory_map_is_refused_also_in_a_late_call(tmp_path, wrapped):
    table = np.memmap(tmp_path / "table", float, "w+", shape=4)
    for before in (0, 30):
        with pytest.raises(grey.PickleError, match=r"writable `numpy.memmap` of .*table"):
            outcome("grey", id, [0] * before + [wrapped(table)])


def test_late_argument_that_cannot_be_pickled_raises():
    with pytest.raises(grey.PickleError, match="lock"):
        outcome("grey", id, [0] * 30 + [threading.Lock()])


@pytest.mark.parametrize("mode", ["r+", "w+"])
def test_mode_that_shares_writes_is_refused_if_an_array_would_be_mapped(mode):
    assert agreed(len, [np.ones(3)], mmap_mode=mode) == [3]
    with pytest.raises(grey.PickleError, match="mmap_mode"):
        outcome("grey", len, [np.ones(300_000)], mmap_mode=mode)


def test_calls_that_require_shared_memory_run_in_the_program():
    seen = []
    agreed(seen.append, [1], require="sharedmem")
    assert seen == [1, 1]
    with pytest.raises(ValueError, match="does not support shared memory"):
        joblib.Parallel(backend="grey", require="sharedmem")


def test_options_that_cannot_work_are_refused_by_name(client):
    with pytest.raises(grey.ConfigurationError, match="`maxtasksperchild`"):
        outcome("grey", abs, [1], maxtasksperchild=1)
    with grey.Executor(client) as executor:
        for name, value in {"initializer": print, "inner_max_num_threads": 1, "options": grey.Options()}.items():
            with pytest.raises(grey.ConfigurationError, match=f"`{name}`"):
                outcome("grey", abs, [1], {"executor": executor, name: value})


def test_old_joblib_is_refused_with_the_least_version(monkeypatch):
    monkeypatch.delattr(joblib.parallel.ParallelBackendBase, "supports_retrieve_callback")
    with pytest.raises(grey.ConfigurationError, match=r"joblib 1\.3"):
        joblib.parallel_config("grey")


@pytest.mark.parametrize("retries", [0, 1])
@pytest.mark.parametrize("directory", [tempfile.gettempdir, os.getcwd])
def test_items_of_a_batch_start_with_clean_files(client, directory, retries):
    def append(number):
        if number % 4 == 0:
            return str(number)
        with open(f"{directory()}/seen", "a") as file:
            file.write(str(number))
        return Path(file.name).read_text()

    with grey.Executor(client, options=grey.Options(retries=retries, outputs=[])) as executor:
        assert outcome("grey", append, range(8), {"executor": executor}, batch_size=4) == list("01234567")


def test_batch_that_writes_nothing_stays_one_call():
    def count(seen):
        seen.append(1)
        return len(seen)

    assert agreed(count, [[]] * 6, batch_size=3, pre_dispatch="all") == [1, 2, 3] * 2


@pytest.mark.parametrize("batch_size", ["auto", 2])
def test_item_gets_the_inputs_that_its_generator_has_written(client, tmp_path, batch_size):
    def items():
        for number in range(6):
            (tmp_path / "in").write_text(str(number))
            yield Path("in")

    (tmp_path / "in").touch()
    with grey.Executor(client, options=grey.Options(inputs=[tmp_path / "in"])) as executor:
        assert outcome("grey", Path.read_text, items(), {"executor": executor}, batch_size=batch_size) == list("012345")
