"""Requests to servers that hang, on sockets of the test."""

from __future__ import annotations

import socket

import pytest

from grey import failover
from grey.cluster import Address

FIRST, SECOND = Address("https", "first", 1), Address("https", "second", 1)


@pytest.mark.parametrize(
    ("first", "second", "breaks"),
    [
        (TimeoutError, None, True),
        (TimeoutError, TimeoutError, False),
        (ConnectionError, None, False),
        (None, None, False),
    ],
)
def test_request_breaks_only_if_its_server_hangs_and_another_answers(monkeypatch, first, second, breaks):
    monkeypatch.setattr(failover, "PROBE_INTERVAL", 0.01)
    ours, theirs = socket.socketpair()
    probed, left = [], []

    class Connection:
        def __init__(self, address):
            self.address = address

        def connect(self):
            probed.append(self.address)
            if self.address == FIRST and probed.count(FIRST) == 3 and not left:
                theirs.send(b"answer")
            if error := first if self.address == FIRST else second:
                raise error

        def close(self):
            pass

    with ours, theirs:
        failover.Watchdog([FIRST, SECOND], Connection, left.append).watch(ours, FIRST)
        assert ours.recv(10) == (b"" if breaks else b"answer")
    assert (FIRST in left) == breaks
