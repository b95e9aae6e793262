"""Retries, against a server of the test that answers as it is told."""

from __future__ import annotations

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

import grey


class Server(ThreadingHTTPServer):
    """Answers with the next of `answers`: a status, headers and a body, or None to break the connection."""

    daemon_threads = True

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.answers, self.requests = [], []
        self.connections = set()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        length = int(self.headers.get("Content-Length", 0))
        self.server.requests.append((self.command, self.path, dict(self.headers), self.rfile.read(length)))
        self.server.connections.add(self.client_address)
        answer = self.server.answers.pop(0)
        if answer is None:
            self.close_connection = True
            return
        status, headers, body = answer
        content = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        for name, value in {"Content-Length": str(len(content)), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)
        self.close_connection = "Content-Length" in headers

    do_POST = do_GET  # noqa: N815

    def log_message(self, *_):
        pass


@pytest.fixture
def server():
    with Server() as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.fixture
def client(server):
    with grey.Client(f"http://127.0.0.1:{server.server_port}", token="secret") as client:
        yield client


def refusal(code, status=503, **members):
    return status, {"Retry-After": "0"}, {"code": code, "detail": "no", "status": status, **members}


CREATED = 200, {}, {"job": "j1", "first_task": "t1", "tasks": 1, "duplicate": False}


def test_submission_is_repeated_with_the_same_key_after_refusals_and_a_broken_connection(server, client):
    server.answers = [refusal("overloaded"), None, refusal("outcome_unknown"), CREATED]
    assert client.submit({"command": ["true"]})["job"] == "j1"
    keys = {headers["Idempotency-Key"] for _, _, headers, _ in server.requests}
    assert (len(server.requests), len(keys)) == (4, 1)


def test_retry_waits_as_long_as_the_server_asks(server, client):
    import time

    status, _, body = refusal("rate_exceeded", 429)
    server.answers = [(status, {"Retry-After": "1"}, body), CREATED]
    begun = time.monotonic()
    client.submit({"command": ["true"]})
    assert time.monotonic() - begun >= 1


def test_write_without_a_key_is_not_repeated_when_it_may_have_had_an_effect(server, client):
    server.answers = [None]
    with pytest.raises(grey.BrokenConnectionError):
        client.create_token("ci", "viewer")
    assert len(server.requests) == 1


def test_refusal_becomes_an_exception_with_code_message_and_hint(server, client):
    server.answers = [refusal("quota_exceeded", 422, hint="ask for less", limit=7)]
    with pytest.raises(grey.RefusedError, match=r"no \(hint: ask for less\)") as refused:
        client.job("j1")
    assert (refused.value.code, refused.value.status, refused.value.problem["limit"]) == ("quota_exceeded", 422, 7)


def test_requests_share_a_connection_and_carry_the_token(server, client):
    server.answers = [(200, {}, {})] * 5
    for _ in range(5):
        client.cluster()
    assert len(server.connections) == 1
    assert {headers["Authorization"] for _, _, headers, _ in server.requests} == {"Bearer secret"}


def test_answer_of_another_program_is_no_refusal(server, client):
    server.answers = [(404, {}, "nothing here")]
    with pytest.raises(grey.GreyError, match="not from Grey"):
        client.cluster()


def test_events_of_a_job_continue_after_a_stream_that_ends_before_the_job(server, client):
    status = b'event: job\nid: 1.0\ndata: {"ended":false}\n\n'
    server.answers = [(200, {}, status), (200, {}, b"event: job_ended\nid: 2.1\ndata: {}\n\n")]
    assert [event["kind"] for event in client.events("j1")] == ["job_ended"]
    assert server.requests[1][2]["Last-Event-ID"] == "1.0"
    for answer in [(200, {}, status.replace(b"false", b"true")), (204, {}, b"")]:
        server.answers = [answer]
        assert not list(client.events("j1"))


def test_events_of_a_job_mark_a_gap_after_a_broken_connection(server, client):
    status = b'event: job\nid: 1.0\ndata: {"ended":false}\n\n'
    server.answers = [(200, {}, status), (200, {}, status + b"event: job_ended\nid: 2.1\ndata: {}\n\n")]
    assert [event["kind"] for event in client.events("j1")] == ["lagged", "job_ended"]


def test_wait_outlasts_a_restart_but_not_a_wrong_address(server, client, monkeypatch):
    failures = [grey.UnreachableError("away")] * 2
    send = client.transport.request

    def request(method, path, **options):
        if failures and path == "/v1/jobs/j1":
            raise failures.pop()
        return send(method, path, **options)

    monkeypatch.setattr(client.transport, "request", request)
    with pytest.raises(grey.UnreachableError):
        client.wait_job("j1")
    server.answers = [(200, {}, {}), (200, {}, {"ended": True})]
    client.cluster()
    assert client.wait_job("j1")["ended"]
    assert not failures


def test_upload_sends_whole_views_and_repeats_a_file_from_its_offset(server, client):
    import array
    import io

    server.answers = [(200, {}, {}), None, (200, {}, {})]
    client.upload(memoryview(array.array("d", [0.0] * 10)))
    file = io.BytesIO(b"head\nrows\n")
    file.readline()
    client.upload(file)
    assert [body for *_, body in server.requests] == [bytes(80), b"rows\n", b"rows\n"]


def test_time_of_a_held_poll_does_not_count_against_its_retries(server, client, monkeypatch):
    import time

    from grey import transport

    class Held(list):
        def pop(self, position):
            time.sleep(0.6 if len(self) == 2 else 0)
            return super().pop(position)

    monkeypatch.setattr(transport, "HELD_AFTER", 0.1)
    monkeypatch.setattr(transport, "RETRY_DEADLINE", 0.5)
    server.answers = Held([refusal("unavailable"), (200, {}, {"ended": True})])
    assert client.wait_job("j1")["ended"]


def test_refusal_of_a_proxy_is_retried(server, client):
    server.answers = [(status, {}, b"<html>") for status in (502, 503, 504)] + [CREATED]
    assert client.submit({"command": ["true"]})["job"] == "j1"


def test_size_limit_of_a_proxy_is_named(server, client):
    server.answers = [(413, {}, b"<html>")]
    with pytest.raises(grey.GreyError, match="refuses a request of this size"):
        client.submit({"command": ["true"]})


def test_followed_log_continues_after_a_broken_connection_in_the_same_attempt(server, client):
    broken = 200, {"Grey-Attempt": "1", "Content-Length": "9"}, b"one "
    server.answers = [broken, (200, {"Grey-Attempt": "1"}, b"two")]
    assert b"".join(client.follow_logs("t1")) == b"one two"
    assert "offset=4" in server.requests[1][1]
    server.answers = [broken, (200, {"Grey-Attempt": "2"}, b"other")]
    with pytest.raises(grey.GreyError, match="attempt 1 of task t1 has ended"):
        list(client.follow_logs("t1"))


def test_wait_ends_at_its_timeout_while_there_is_no_leader(server, client):
    server.answers = [refusal("unavailable", retry_after_ms=30_000)]
    with pytest.raises(TimeoutError, match="j1 has not ended within"):
        client.wait_job("j1", timeout=0.1)


def test_download_begins_again_after_a_broken_body(server, client, tmp_path):
    server.answers = [(200, {"Content-Length": "9"}, b"one "), (200, {}, b"one two")] * 3
    client.save_output("t1", 0, tmp_path / "file")
    assert (tmp_path / "file").read_bytes() == client.output("t1", 0) == client.logs("t1") == b"one two"


def test_events_report_a_gap_if_they_break_before_the_first_one(server, client):
    server.answers = [(200, {}, b":\n\n"), (200, {}, b'event: submitted\nid: 7.1\ndata: {"job": "j2"}\n\n')]
    events = client.events()
    assert [next(events)["kind"], next(events)["kind"]] == ["lagged", "submitted"]


def test_repeated_poll_waits_only_for_the_rest_of_its_time(server, client):
    server.answers = [refusal("unavailable", retry_after_ms=300), (200, {}, {})]
    client.job("j1", wait=20)
    first, second = (int(path.rpartition("=")[2]) for _, path, *_ in server.requests)
    assert first == 20_000
    assert second <= 19_700


def test_writes_that_set_a_value_are_repeated_and_others_are_not(server, client):
    server.answers = [None, (200, {}, {}), None, (200, {}, {}), None]
    assert client.uncordon_node("w1") == client.simulate_changes({}) == {}
    with pytest.raises(grey.GreyError, match="broke"):
        client.create_tenant({"name": "ada"})


def test_request_writes_its_query_and_names_a_response_without_json(server, client):
    server.answers = [(200, {"Content-Type": "text/plain"}, b"ready")]
    with pytest.raises(grey.GreyError, match="text/plain, and not with JSON"):
        client.request("GET", "/v1/jobs?limit=1", query={"stale": True})
    assert server.requests[0][1] == "/v1/jobs?limit=1&stale=true"


def test_only_its_owner_can_read_a_backup(server, client, tmp_path):
    server.answers = [(200, {}, b"backup")]
    client.save_snapshot(tmp_path / "backup")
    assert (tmp_path / "backup").stat().st_mode & 0o777 == 0o600
