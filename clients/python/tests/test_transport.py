"""Retries, against a server of the test that answers as it is told."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest

import grey
from grey import transport


class Server(ThreadingHTTPServer):
    """Answers with the next of `answers`: a status, headers and a body, raw bytes, or None to break the connection."""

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
        if isinstance(answer, bytes):
            self.wfile.write(answer)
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

    do_POST = do_DELETE = do_GET  # noqa: N815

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


def test_server_that_expects_tls_is_named_without_retries(server, client):
    server.answers = [b"\x15\x03\x03\x00\x02\x022"]
    with pytest.raises(grey.ConfigurationError, match=r"https://127\.0\.0\.1:"):
        client.cluster()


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
    server.answers = [broken, (200, {"Grey-Attempt": "2"}, b"other"), refusal("not_found", 404)]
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


def test_backup_that_fails_its_check_leaves_the_earlier_one(server, client, tmp_path):
    server.answers = [(200, {}, b"no backup")]
    (tmp_path / "backup").write_text("earlier")
    with pytest.raises(grey.GreyError, match="has not replaced"):
        client.save_snapshot(tmp_path / "backup")
    assert (tmp_path / "backup").read_text() == "earlier"
    assert [file.read_text() for file in tmp_path.glob("backup.*.incomplete")] == ["no backup"]


def test_file_beyond_the_limit_is_refused_before_it_is_read(server, client, tmp_path):
    with (tmp_path / "huge").open("wb") as file:
        file.truncate(2**40 + 1)
    with pytest.raises(grey.ConfigurationError, match="huge has 1099511627777 bytes"):
        client.upload(tmp_path / "huge")
    assert server.requests == []


def test_schedule_methods_use_the_tenant_of_the_client_unless_they_get_one(server, client):
    client.tenant = "acme"
    named = [client.get_schedule, client.remove_schedule, client.pause_schedule, client.resume_schedule]
    for method in [lambda _, **given: client.list_schedules(**given), client.run_schedule, *named]:
        server.answers, server.requests = [(200, {}, {})] * 2, []
        method("nightly")
        method("nightly", tenant="other")
        assert [path.partition("?")[2] for _, path, *_ in server.requests] == ["tenant=acme", "tenant=other"]


def test_set_schedule_gives_a_job_without_a_tenant_that_of_the_client(server, client):
    server.answers, schedule = [(200, {}, {})] * 3, {"name": "nightly", "cron": "0 3 * * *", "job": {"tasks": []}}
    client.set_schedule(schedule)
    client.tenant = "acme"
    client.set_schedule(schedule)
    client.set_schedule({**schedule, "job": {"tasks": [], "tenant": "other"}})
    assert [json.loads(body)["job"].get("tenant") for *_, body in server.requests] == [None, "acme", "other"]
    assert schedule["job"] == {"tasks": []}


def test_token_gets_the_tenant_of_the_client_if_its_role_has_one(server, client):
    server.answers, client.tenant = [(200, {}, {})] * 3, "acme"
    client.create_token("ci", "submitter")
    client.create_token("ci", "submitter", tenant="other")
    client.create_token("ci", "operator")
    assert [json.loads(body).get("tenant") for *_, body in server.requests] == ["acme", "other", None]


def test_token_names_a_person_only_on_request(server, client):
    server.answers = [(200, {}, {})] * 2
    client.create_token("ci", "operator")
    client.create_token("ci", "operator", same_as="j17")
    assert [json.loads(body).get("same_as", "absent") for *_, body in server.requests] == ["absent", "j17"]


def test_parts_of_a_path_are_quoted_once(server, client):
    server.answers = [(200, {}, {})] * 2
    client.get_node("a b/c?d%")
    client.request("GET", "/v1/nodes/a b")
    assert [path for _, path, *_ in server.requests] == ["/v1/nodes/a%20b%2Fc%3Fd%25", "/v1/nodes/a%20b"]


BROKEN_BODY = 200, {"Content-Length": "99"}, b'{"job"'


def test_repeatable_request_is_repeated_after_a_broken_body_and_others_are_not(server, client):
    server.answers = [BROKEN_BODY, CREATED] * 4 + [BROKEN_BODY]
    assert client.submit({"command": ["true"]}) == client.job("j1") == client.upload(b"rows") == CREATED[2]
    assert json.loads(client.metrics()) == CREATED[2]
    with pytest.raises(grey.BrokenConnectionError):
        client.create_token("ci", "viewer")
    assert len(server.requests) == 9


def unreachable_after_a_request(server, client, monkeypatch, times):
    """Let so many attempts find no server once the first request has arrived."""
    connect, failures = client.transport._open, iter(range(times))

    def opened():
        if server.requests and next(failures, None) is not None:
            raise grey.UnreachableError("away")
        return connect()

    monkeypatch.setattr(client.transport, "_open", opened)
    monkeypatch.setattr(transport, "FIRST_WAIT", 0.001)


def test_submission_that_broke_waits_for_an_unreachable_cluster(server, client, monkeypatch):
    server.answers = [None, CREATED]
    unreachable_after_a_request(server, client, monkeypatch, 3)
    assert client.submit({"command": ["true"]})["job"] == "j1"


@pytest.mark.parametrize(
    ("answer", "error"),
    [
        (None, grey.BrokenConnectionError),
        (refusal("outcome_unknown"), grey.RefusedError),
        (refusal("overloaded"), grey.UnreachableError),
    ],
)
def test_submission_ends_as_unreachable_only_if_it_had_no_effect(server, client, monkeypatch, answer, error):
    server.answers = [answer]
    unreachable_after_a_request(server, client, monkeypatch, 10_000)
    # Only the other errors wait for the deadline, and a slow first answer must not use it up.
    monkeypatch.setattr(transport, "RETRY_DEADLINE", 60 if error is grey.UnreachableError else 0.2)
    with pytest.raises(error):
        client.submit({"command": ["true"]})


def test_refusal_before_the_end_of_an_upload_is_raised_at_once(server, client, monkeypatch):
    def refuse(handler):
        server.requests.append(handler.path)
        content = json.dumps(refusal("forbidden", 403)[2]).encode()
        handler.wfile.write(b"HTTP/1.1 403 Forbidden\r\nContent-Length: %d\r\n\r\n%b" % (len(content), content))
        handler.close_connection = True

    monkeypatch.setattr(Handler, "do_POST", refuse)
    monkeypatch.setattr(transport, "RETRY_DEADLINE", 0.5)
    with pytest.raises(grey.RefusedError) as refused:
        client.upload(bytes(32 << 20))
    assert (refused.value.code, len(server.requests)) == ("forbidden", 1)
    server.answers = [(200, {}, {})]
    assert client.cluster() == {}


@pytest.mark.parametrize("second", [BROKEN_BODY, (200, {}, b":\n\n")], ids=["broken", "closed"])
def test_events_outlast_short_breaks_of_a_quiet_stream(server, client, monkeypatch, second):
    read, clock = grey.client.server_sent, [1.0]

    def quiet(response):
        clock[0] += 2 * transport.RETRY_DEADLINE if len(server.requests) == 2 else 0
        return read(response)

    monkeypatch.setattr("grey.client.server_sent", quiet)
    monkeypatch.setattr(grey.client, "time", SimpleNamespace(monotonic=lambda: clock[0], sleep=lambda _: None))
    server.answers = [BROKEN_BODY, second, BROKEN_BODY, (200, {}, b"event: job_ended\nid: 2.1\ndata: {}\n\n")]
    assert [event["kind"] for event in client.events("j1")] == ["job_ended"]


@pytest.mark.parametrize("stream", [False, True])
def test_waits_outlast_an_outage_of_any_length(server, client, monkeypatch, stream):
    for module in (transport, grey.client):
        monkeypatch.setattr(module, "RETRY_DEADLINE", 0)
    monkeypatch.setattr(grey.client, "RECONNECT_WAIT", 0.001)
    end = b"event: job_ended\nid: 2.1\ndata: {}\n\n" if stream else {"ended": True}
    server.answers = [None, refusal("unavailable", retry_after_ms=1), (502, {}, b"<html>"), (200, {}, end)]
    unreachable_after_a_request(server, client, monkeypatch, 20)
    assert list(client.events("j1")) if stream else client.wait_job("j1")
    assert not server.answers


def test_events_end_if_each_stream_breaks_at_once(server, client, monkeypatch):
    monkeypatch.setattr(grey.client, "RETRY_DEADLINE", 0.05)
    monkeypatch.setattr(grey.client, "RECONNECT_WAIT", 0.01)
    server.answers = [BROKEN_BODY] * 100
    with pytest.raises(grey.BrokenConnectionError):
        list(client.events("j1"))
    assert server.answers


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_child_of_a_fork_opens_its_own_connection(server, client):
    server.answers = [(200, {}, {})] * 3
    client.cluster()
    if (child := os.fork()) == 0:
        try:
            client.cluster()
        finally:
            os._exit(0)
    os.waitpid(child, 0)
    client.cluster()
    assert (len(server.requests), len(server.connections)) == (3, 2)


@pytest.fixture
def silent():
    """The listening socket of a server that answers nothing."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(60)
        yield listener


def test_wait_ends_at_its_timeout_although_the_server_is_silent(silent, monkeypatch):
    monkeypatch.setattr(transport, "LATE_ANSWER_TIMEOUT", 0.1)
    with grey.Client(f"http://127.0.0.1:{silent.getsockname()[1]}") as client, pytest.raises(TimeoutError):
        client.wait_job("j1", timeout=0.1)


def test_cancelled_wait_ends_its_connection_and_its_thread(silent):
    async def cancel_a_wait():
        before = set(threading.enumerate())
        async with grey.AsyncClient(f"http://127.0.0.1:{silent.getsockname()[1]}") as client:
            waiting = asyncio.ensure_future(client.wait_job("j1"))
            connection, _ = await asyncio.to_thread(silent.accept)
            threads = [thread for thread in set(threading.enumerate()) - before if thread.name == "grey-async"]
            waiting.cancel()
            await asyncio.wait([waiting])
            return connection, threads

    connection, [thread] = asyncio.run(cancel_a_wait())
    with connection:
        thread.join(60)
    assert not thread.is_alive()


def test_followed_log_has_the_rest_of_an_attempt_that_ended_while_it_was_away(server, client):
    first, second = {"Grey-Attempt": "1"}, {"Grey-Attempt": "2"}
    cut_short = 200, {**first, "Content-Length": "99"}, b"begin "
    server.answers = [cut_short, (200, second, b"other"), (200, first, b"end")]
    assert b"".join(client.follow_logs("t1")) == b"begin end"
    assert server.requests[2][1].endswith("offset=6&attempt=1")


def test_upload_reads_a_file_whose_size_is_unknown(server, client):
    server.answers = [(200, {}, {})]
    client.upload("/proc/self/status")
    assert server.requests[0][3].startswith(b"Name:")


def test_follower_of_a_waiting_task_outlasts_an_outage(server, client, monkeypatch):
    server.answers = [(200, {}, {}), (200, {"Grey-Attempt": "1"}, b"hi")]
    client.cluster()
    request, outages = client.transport.request, [grey.UnreachableError("no cluster answers")]

    def request_after_outages(*arguments, **options):
        if outages:
            raise outages.pop()
        return request(*arguments, **options)

    monkeypatch.setattr(client.transport, "request", request_after_outages)
    assert b"".join(client.follow_logs("t1")) == b"hi"
