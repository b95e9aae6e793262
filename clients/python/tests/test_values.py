"""Large arguments and results, on the tests' own cluster."""

from __future__ import annotations

import functools
import itertools
import mmap
import os
import threading
import time
import tracemalloc
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from helper_module import row

import grey
from grey import cancellation
from grey.scheduling.pool import FIRST_PROCESSES
from grey.shipping import pickling, values

SIZE = 4_000_000


def stored_bytes(client):
    return client.get_tenant("default")["stored"]["inputs_bytes"]


@pytest.mark.parametrize("way", ["submit", "put", "map", "partial", "generator"])
def test_equal_large_arguments_are_held_and_stored_once(client, way):
    table = np.frombuffer(os.urandom(SIZE), np.uint8).reshape(40, -1)
    with grey.Executor(client, options=grey.Options(cpu="100m")) as executor:
        # This uploads the modules.
        executor.submit(row, table[:1, :1], 0).result()
    before = stored_bytes(client)
    # So many processes start in 2 jobs, and each of them imports NumPy.
    with grey.Executor(client, max_workers=FIRST_PROCESSES + 1, options=grey.Options(cpu="100m")) as executor:
        tracemalloc.start()
        if way in ("submit", "put"):
            given = executor.put(table) if way == "put" else table
            calls = [executor.submit(row, given, number) for number in range(40)]
        elif way == "partial":
            calls = executor.map_futures(functools.partial(row, table), range(40))
        else:
            calls = executor.map_futures(
                row, itertools.repeat(table) if way == "map" else iter([table] * 40), range(40)
            )
        assert [call.result(60) for call in calls] == [row(table, number) for number in range(40)]
        peak = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
    assert stored_bytes(client) - before < 1.2 * SIZE
    assert peak < 6 * SIZE


@pytest.mark.parametrize("make", [bytes, bytearray, lambda size: list(range(size)), np.zeros, lambda size: "x" * size])
def test_large_value_has_the_same_parts_beside_other_arguments(make):
    large = make(1_000_000)
    first, second = (pickling.dump_arguments("f", (number, "name", large), {}, grey.Future) for number in (1, 2**40))
    assert list(first.values()) == list(second.values()) != []


def test_buffers_that_differ_in_one_byte_are_different_values():
    buffers = [bytearray(SIZE) for _ in range(3)]
    buffers[1][1000], buffers[2][1001] = 1, 1
    found = [values.value_of(buffer) for buffer in buffers * 2]
    assert [value.content for value in found] == buffers * 2
    assert len(set(found)) == 3


def test_very_large_buffer_is_copied_once_and_stays_as_it_was():
    content = os.urandom(1021) * (values.NEW_PAGES_BYTES // 1000)
    buffer = bytearray(content)
    tracemalloc.start()
    value = values.value_of(buffer)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    buffer[-1] ^= 1
    assert (value.content == content, peak < 1.5 * len(content)) == (True, True)


def test_changed_value_arrives_changed_and_a_handle_stays_as_it_was(executor):
    table = np.zeros(SIZE // 8)
    handle, calls = executor.put(table), []
    for table[1234] in range(4):
        calls.append(executor.submit(lambda now, then: (now[1234], then["old"][1234]), table, {"old": handle}))
    assert [call.result(60) for call in calls] == [(number, 0) for number in range(4)]
    assert executor.submit(functools.partial(row, handle), 1234).result(60) == 0


def test_arrays_and_frames_are_mapped_and_a_call_writes_only_to_its_own_copy(client):
    def change(table, frame):
        base = table
        while not isinstance(base, mmap.mmap):
            base = base.obj if isinstance(base, memoryview) else base.base
        mappings = Path("/proc/self/maps").read_text().count("/.grey/value-")
        seen = float(table.sum() + frame["a"].sum())
        table += 1
        frame.loc[0, "a"] = 5
        return seen, mappings >= 2

    table, frame = np.zeros(SIZE // 8), pd.DataFrame({"a": np.ones(SIZE // 8)})
    with grey.Executor(client, max_workers=1) as executor:
        assert set(executor.map(change, [table] * 4, [frame] * 4)) == {(SIZE // 8, True)}


def test_arguments_that_share_objects_still_share_them(executor):
    weights = [0.5] * 100_000
    call = executor.submit(lambda model, optimizer: optimizer["of"] is model, weights, optimizer={"of": weights})
    assert call.result(60)


def test_process_drops_the_values_that_the_program_no_longer_has(client):
    def kept(_):
        return len(list(Path(".grey").glob("value-*")))

    with grey.Executor(client, max_workers=1) as executor:
        assert max(executor.submit(kept, os.urandom(300_000)).result(60) for _ in range(12)) <= 5


@pytest.mark.parametrize("size", [1 << 18, (1 << 19) - 1, 1 << 19, (1 << 19) + 1, SIZE])
def test_value_arrives_whole_around_the_size_of_a_piece(executor, size):
    content = os.urandom(size)
    assert executor.submit(bytes, np.frombuffer(content, np.uint8)).result(60) == content


def test_shutdown_cancels_an_upload_that_no_call_needs(client, monkeypatch, tmp_path):
    def after_start_of_upload(table):
        while not (tmp_path / "uploading").exists():
            time.sleep(0.01)
        return len(table)

    def stalled(content):
        if isinstance(content, bytes):
            return upload(content)
        (tmp_path / "uploading").touch()
        while not is_done.wait(0.01):
            cancellation.check()
        return None

    upload, is_done = client.upload, threading.Event()
    monkeypatch.setattr(client, "upload", stalled)
    try:
        with grey.Executor(client, options=grey.Options(cpu="100m")) as executor:
            executor.submit(abs, 1).result(60)
            assert list(executor.map(after_start_of_upload, [bytes(SIZE)] * 40)) == [SIZE] * 40
    finally:
        is_done.set()


def test_large_result_takes_memory_once_and_only_when_it_is_read(executor):
    tracemalloc.start()
    call = executor.submit(np.ones, 10 * SIZE, np.uint8)
    call.exception(60)
    unread = tracemalloc.get_traced_memory()[1]
    assert call.result().sum() == 10 * SIZE
    read = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert (unread < 3 * SIZE, read < 13 * SIZE) == (True, True)
    assert call.result().flags.writeable
    assert executor.submit(np.sum, call).result(60) == 10 * SIZE


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("way", ["function", "argument", "initializer"])
def test_writable_memory_map_in_a_variable_gets_one_warning(executor, tmp_path, way):
    script = {"__name__": "__main__", "M": np.memmap(tmp_path / "table", float, "w+", shape=4)[1:]}
    exec("def write(): M[0] = 1", script)
    send = {
        "function": lambda: executor.submit(script["write"]).result(60),
        "argument": lambda: executor.submit(lambda one: one(), script["write"]).result(60),
        "initializer": lambda: grey.Executor(executor.client, initializer=script["write"]),
    }[way]
    # A pool copies an argument, too.
    assert executor.submit(len, script["M"]).result(60) == 3
    with pytest.warns(UserWarning, match=r"writable `numpy.memmap` of .*table in `M`"):
        send()
    send()
    np.ones(4).tofile(tmp_path / "other")
    script["M"] = np.memmap(tmp_path / "other", float, "c")
    send()
