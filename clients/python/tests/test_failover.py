"""Requests to a cluster of several servers, of which some fail."""

from __future__ import annotations

import pytest
from fake_server import refusal, serving

import grey

ANSWER = 200, {}, {"job": "j1"}


@pytest.fixture
def servers():
    with serving() as first, serving() as second:
        yield first, second


@pytest.fixture
def client(servers):
    return grey.Client(",".join(server.address for server in servers))


def test_client_leaves_a_server_that_is_away_and_stays_with_the_next(servers, client):
    first, second = servers
    first.answers, second.answers = [lambda: first.leave(ANSWER)], [ANSWER] * 2
    for _ in range(3):
        client.cluster()
    assert (len(first.requests), len(second.requests), len(second.connections)) == (1, 2, 1)


@pytest.mark.parametrize("is_away", [False, True])
def test_submission_goes_to_the_next_server_with_the_same_key(servers, client, is_away):
    first, second = servers
    first.answers, second.answers = [first.leave if is_away else refusal("unavailable")], [ANSWER]
    assert client.submit({"command": ["true"]})["job"] == "j1"
    assert first.requests[0][2]["Idempotency-Key"] == second.requests[0][2]["Idempotency-Key"]


def test_error_names_every_server_that_is_away(servers, client):
    for server in servers:
        server.leave()
    with pytest.raises(grey.UnreachableError) as raised:
        client.cluster()
    assert all(server.address in str(raised.value) for server in servers)
