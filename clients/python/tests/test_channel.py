"""The channel over which an executor reaches its processes."""

from __future__ import annotations

import fcntl
import json
import os
import random
import select
import socket
import sys

import pytest

import grey
from grey.worker.connection import MAX_KEPT_BYTES, READ_BYTES, Connection
from grey.worker.formats import message

F_GETPIPE_SZ = 1032


def test_processes_serve_calls_where_entering_is_forbidden_and_their_proof_names_the_channel(client):
    with grey.Executor(client, max_workers=1, options=grey.Options(enter=False)) as executor:
        calls = executor.map_futures(lambda _: sys.stdin.read(), range(3))
        assert [call.result(60) for call in calls] == [""] * 3
        [task] = {call.task for call in calls}
        with pytest.raises(grey.RefusedError, match="the task itself forbids"):
            client.exec(task, ["true"])
    assert '"process+not-entered+channel"' in json.dumps(calls[0].proof())


def test_task_with_a_channel_is_never_cached(client):
    for _ in range(2):
        created = client.submit([{"command": ["true"], "channel": True, "cache": "always"}])
        client.wait_job(created["job"])
        assert not client.result(created["first_task"]).get("cached_from")


@pytest.fixture
def connection():
    """A connection that receives what is written to its own `sink`."""
    (ours, theirs), pipe = socket.socketpair(), os.pipe()
    with ours, theirs:
        socket.send_fds(ours, [b"c"], pipe)
        for end in pipe:
            os.close(end)
        yield (made := Connection(theirs))
    made.close()


@pytest.mark.parametrize("seed", range(5))
def test_connection_finds_the_messages_wherever_reads_cut_them(connection, seed):
    draw, found = random.Random(seed), []
    sizes = [*range(30), *range(READ_BYTES - 12, READ_BYTES + 2), 300_000, MAX_KEPT_BYTES, MAX_KEPT_BYTES + 9]
    sent = [(draw.randbytes(1), draw.randbytes(size)) for size in draw.sample(sizes, len(sizes))]
    rest = memoryview(b"".join(message(*one) for one in sent))
    while rest:
        rest = rest[os.write(connection.sink, rest[: draw.choice([1, 3, 7, READ_BYTES, 60_000])]) :]
        while select.select([connection.source], [], [], 0)[0]:
            found += [(kind, bytes(content)) for kind, content in connection.receive()]
    assert found == sent


def test_connection_gives_back_the_room_of_its_pipe(connection):
    sizes = []
    for is_wanted in (True, False):
        connection.widen(is_wanted=is_wanted)
        sizes.append(fcntl.fcntl(connection.source, F_GETPIPE_SZ))
    assert sizes == [512 << 10, 64 << 10]
