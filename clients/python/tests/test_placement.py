"""Calls that choose their workers, and calls under the time limit of a partition."""

from __future__ import annotations

import os

import pytest

import grey


def test_call_runs_in_a_partition_whose_limit_leaves_a_process_no_spare_time(client):
    client.request("POST", "/v1/cluster/partitions/Debug", json={"all": True, "max_timeout_ms": 300_000})
    [name] = client.get_capacity()["workers"][0]["names"]
    options = grey.Options(partition="Debug", workers=[name], avoid_workers=["other"])
    with grey.Executor(client, options=options) as executor:
        assert executor.submit(os.getenv, "GREY_WORKER").result() == name
    with (
        grey.Executor(client, options=grey.Options(partition="Debug", timeout="6m")) as executor,
        pytest.raises(grey.GreyError, match="too long for the partition `Debug`"),
    ):
        executor.submit(os.getpid).result()


@pytest.mark.parametrize("wrong", [{"workers": "n1"}, {"avoid_workers": "n1"}, {"any_labels": {"zone": "a"}}])
def test_single_value_in_the_place_of_a_list_is_refused(wrong):
    with pytest.raises(grey.GreyError, match="a list"):
        grey.Options(**wrong)
