"""Requests and their retries, against a server of the test that answers as it is told."""

from __future__ import annotations

import array
import io
import json
import math
import time

import pytest
from fake_server import Handler, refusal, serving, silent_server

import grey


@pytest.fixture
def server():
    with serving() as server:
        yield server


@pytest.fixture
def client(server):
    with grey.Client(server.address, token="secret") as client:
        yield client


BLOB = 200, {}, {"digest": "0" * 64, "size_bytes": 0}
CREATED = 200, {}, {"job": "j1", "first_task": "t1", "tasks": 1, "duplicate": False}


def test_submission_is_repeated_with_the_same_key_after_refusals_and_a_broken_connection(server, client):
    server.answers = [refusal("overloaded"), None, refusal("outcome_unknown"), CREATED]
    assert client.submit({"command": ["true"]})["job"] == "j1"
    keys = {headers["Idempotency-Key"] for _, _, headers, _ in server.requests}
    assert (len(server.requests), len(keys)) == (4, 1)


def test_retry_waits_as_long_as_the_server_asks(server, client):
    server.answers = [refusal("rate_exceeded", 429, retry_after_ms=1000), CREATED]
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


def test_wait_fails_at_a_wrong_address(server, client):
    server.leave()
    with pytest.raises(grey.UnreachableError):
        client.wait_job("j1")


def test_wait_outlasts_a_restart_also_as_the_first_request_of_its_client(server, client):
    def hold_until_restart():
        is_held = "wait_ms" in server.requests[-1][1]
        return server.restart() if is_held else (200, {}, {"ended": False})

    server.answers = [hold_until_restart, server.restart, (200, {}, {"ended": True})]
    assert client.wait_job("j1")["ended"]


def test_wait_accepts_an_infinite_timeout(server, client):
    server.answers = [(200, {}, {"ended": True})]
    assert client.wait_job("j1", timeout=math.inf)["ended"]


def test_upload_sends_whole_views_and_repeats_a_file_from_its_offset(server, client):
    server.answers = [BLOB, None, BLOB]
    client.upload(memoryview(array.array("d", [0.0] * 10)))
    file = io.BytesIO(b"head\nrows\n")
    file.readline()
    client.upload(file)
    assert [body for *_, body in server.requests] == [bytes(80), b"rows\n", b"rows\n"]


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


def test_followed_log_of_a_lost_attempt_ends_without_the_output_of_the_next(server, client):
    broken = 200, {"Grey-Attempt": "1", "Content-Length": "9"}, b"one "
    server.answers = [broken, (200, {"Grey-Attempt": "2"}, b"other"), refusal("not_found", 404)]
    assert b"".join(client.follow_logs("t1")) == b"one "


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
    with pytest.raises(grey.GreyError, match="with something else than JSON"):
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
    server.answers = [BROKEN_BODY, CREATED] * 3 + [BROKEN_BODY, BLOB, BROKEN_BODY]
    assert client.submit({"command": ["true"]}) == client.job("j1") == json.loads(client.metrics()) == CREATED[2]
    assert client.upload(b"rows") == BLOB[2]
    with pytest.raises(grey.BrokenConnectionError):
        client.create_token("ci", "viewer")
    assert len(server.requests) == 9


@pytest.mark.parametrize("answer", [None, refusal("outcome_unknown")], ids=["broken", "unknown"])
def test_submission_that_may_have_had_an_effect_waits_for_an_unreachable_cluster(server, client, answer):
    server.answers = [lambda: server.restart(answer), CREATED]
    assert client.submit({"command": ["true"]})["job"] == "j1"


def test_submission_that_had_no_effect_ends_as_unreachable(server, client):
    server.answers = [lambda: server.leave(refusal("overloaded"))]
    with pytest.raises(grey.UnreachableError):
        client.submit({"command": ["true"]})


def test_refusal_before_the_end_of_an_upload_is_raised_at_once(server, client, monkeypatch):
    def refuse(handler):
        if handler.path == "/v1/blobs/missing":
            digests = json.loads(handler.body())["digests"]
            handler.send(200, {}, {"missing": digests})
            return
        server.requests.append(handler.path)
        content = json.dumps(refusal("forbidden", 403)[2]).encode()
        handler.wfile.write(b"HTTP/1.1 403 Forbidden\r\nContent-Length: %d\r\n\r\n%b" % (len(content), content))
        handler.close_connection = True

    monkeypatch.setattr(Handler, "do_POST", refuse)
    with pytest.raises(grey.RefusedError) as refused:
        client.upload(bytes(32 << 20))
    assert (refused.value.code, server.requests) == ("forbidden", ["/v1/blobs"])
    server.answers = [(200, {}, {})]
    assert client.cluster() == {}


@pytest.mark.parametrize("second", [BROKEN_BODY, (200, {}, b":\n\n")], ids=["broken", "closed"])
def test_events_outlast_breaks_of_a_quiet_stream(server, client, monkeypatch, second):
    monkeypatch.setattr(grey.client, "RECONNECT_WAIT", 0.001)
    server.answers = [BROKEN_BODY, second, BROKEN_BODY, (200, {}, b"event: job_ended\nid: 2.1\ndata: {}\n\n")]
    assert [event["kind"] for event in client.events("j1")] == ["job_ended"]


@pytest.mark.parametrize("stream", [False, True])
def test_waits_outlast_an_outage_that_ends_other_requests(server, client, stream):
    # Without a retry time, a refusal is final for a request that waits for nothing.
    final = refusal("unavailable", retry_after_ms=None)
    server.answers = [(200, {}, {}), final]
    client.cluster()
    with pytest.raises(grey.RefusedError):
        client.job("j1")
    end = b"event: job_ended\nid: 2.1\ndata: {}\n\n" if stream else {"ended": True}
    server.answers = [server.restart, final, (502, {}, b"<html>"), (200, {}, end)]
    assert list(client.events("j1")) if stream else client.wait_job("j1")
    assert not server.answers


def test_wait_ends_at_its_timeout_although_the_server_is_silent():
    with silent_server() as (address, _), pytest.raises(TimeoutError, match="j1 has not ended within"):
        grey.Client(address).wait_job("j1", timeout=0.1)


def test_followed_log_has_the_rest_of_an_attempt_that_ended_while_it_was_away(server, client):
    first, second = {"Grey-Attempt": "1"}, {"Grey-Attempt": "2"}
    cut_short = 200, {**first, "Content-Length": "99"}, b"begin "
    server.answers = [cut_short, (200, second, b"other"), (200, first, b"end")]
    assert b"".join(client.follow_logs("t1")) == b"begin end"
    assert server.requests[2][1].endswith("attempt=1&offset=6")


def test_upload_reads_a_file_whose_size_is_unknown(server, client):
    server.answers = [BLOB]
    client.upload("/proc/self/status")
    assert server.requests[0][3].startswith(b"Name:")


def test_follower_of_a_waiting_task_outlasts_an_outage(server, client):
    server.answers = [lambda: server.restart((200, {}, {})), (200, {"Grey-Attempt": "1"}, b"hi")]
    client.cluster()
    assert b"".join(client.follow_logs("t1")) == b"hi"
