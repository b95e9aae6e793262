"""The channel over which an executor reaches its processes."""

from __future__ import annotations

import json
import sys

import pytest
from helper_module import square

import grey
from grey import programs


def test_processes_serve_calls_where_entering_is_forbidden_and_their_proof_names_the_channel(client):
    with grey.Executor(client, max_workers=1, options=grey.Options(enter=False)) as executor:
        calls = executor.map_futures(lambda _: sys.stdin.read(), range(3))
        assert [call.result(60) for call in calls] == [""] * 3
        [task] = {call.task for call in calls}
        with pytest.raises(grey.RefusedError, match="the task itself forbids"):
            programs.start(client.transport, task, ["true"])
    assert '"process+not-entered+channel"' in json.dumps(calls[0].proof())


@pytest.mark.parametrize("is_refused", [False, True])
def test_processes_are_entered_if_the_cluster_drops_or_refuses_their_channel(client, monkeypatch, is_refused):
    submit = client.submit

    def without_channels(tasks, **keywords):
        if is_refused and "channel" in tasks[0]:
            raise grey.RefusedError({"code": "invalid_request", "detail": "unknown field `channel`", "status": 400})
        return submit([task | {"channel": False} for task in tasks], **keywords)

    monkeypatch.setattr(client, "submit", without_channels)
    with grey.Executor(client, max_workers=1) as executor:
        calls = executor.map_futures(square, range(3))
        assert [call.result(60) for call in calls] == [0, 1, 4]
    assert len({call.task for call in calls}) == 1
    assert '"process+entered"' in json.dumps(calls[0].proof())


def test_task_with_a_channel_is_never_cached(client):
    for _ in range(2):
        created = client.submit([{"command": ["true"], "channel": True, "cache": "always"}])
        client.wait_job(created["job"])
        assert not client.result(created["first_task"]).get("cached_from")
