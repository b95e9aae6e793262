"""The choice of the cluster: as the command line does it."""

from __future__ import annotations

import json
import re

import pytest
from conftest import run
from fake_server import serving

import grey

CONTEXTS = """
current = "production"

[context.production]
addresses = ["{address}"]
tenant = "acme"
token = "kept"
"""


@pytest.fixture
def server():
    with serving() as server:
        yield server


@pytest.fixture(autouse=True)
def settings(monkeypatch, tmp_path, server):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    path = tmp_path / "grey/contexts.toml"
    path.parent.mkdir()
    path.write_text(CONTEXTS.format(address=server.address))
    path.chmod(0o600)
    return path


def chosen(**arguments):
    return grey.Client(**arguments).address


def token_of(client, server):
    """The token that arrives with a request."""
    server.answers.append((200, {}, {}))
    client.cluster()
    return server.requests[-1][2]["Authorization"].removeprefix("Bearer ")


def test_arguments_override_the_environment_and_this_the_current_context(monkeypatch, tmp_path, server):
    assert chosen() == server.address
    monkeypatch.setenv("GREY_DATA", str(tmp_path / "d"))
    assert chosen() == f"unix:{tmp_path}/d/grey.sock"
    monkeypatch.setenv("GREY_ADDR", "127.0.0.1:1")
    assert chosen() == "http://127.0.0.1:1"
    assert chosen(context="production") == server.address
    assert chosen(context="local") == f"unix:{tmp_path}/d/grey.sock"
    assert chosen(data_dir=tmp_path / "e") == f"unix:{tmp_path}/e/grey.sock"
    assert chosen(address=f"unix:{tmp_path}/own.sock") == f"unix:{tmp_path}/own.sock"
    with pytest.raises(grey.ConfigurationError, match="both select a cluster"):
        chosen(address=server.address, context="production")
    monkeypatch.setenv("GREY_CONTEXT", "production")
    with pytest.raises(grey.ConfigurationError, match="both select a cluster"):
        chosen()


@pytest.mark.parametrize("variable", ["GREY_ADDR", "GREY_CONTEXT", "GREY_TOKEN"])
def test_empty_variable_is_refused_as_by_the_command_line(monkeypatch, variable):
    monkeypatch.setenv(variable, "")
    with pytest.raises(grey.ConfigurationError) as raised:
        grey.Client()
    listed = run("job", "list")
    assert listed.returncode == 2
    assert raised.value.message in " ".join(listed.stderr.split())


def test_token_of_the_environment_overrides_a_context_that_nobody_named(monkeypatch, server):
    monkeypatch.setenv("GREY_TOKEN", "given")
    assert token_of(grey.Client(), server) == "given"
    assert grey.Client().tenant == "acme"
    assert token_of(grey.Client(context="production"), server) == "kept"
    assert token_of(grey.Client(context="production", token="mine"), server) == "mine"


def test_client_keeps_its_cluster_and_token_when_variables_change(monkeypatch, server):
    monkeypatch.setenv("GREY_TOKEN", "first")
    first = grey.Client()
    monkeypatch.setenv("GREY_TOKEN", "second")
    second = grey.Client()
    monkeypatch.setenv("GREY_ADDR", "127.0.0.1:1")
    assert [token_of(client, server) for client in (first, second, first)] == ["first", "second", "first"]


def test_requests_name_the_tenant_that_their_client_has_now(server):
    client = grey.Client()
    server.answers = [(200, {}, {})] * 3
    for tenant in (client.tenant, "other", None):
        client.tenant = tenant
        client.cluster()
    assert [headers["Grey-Tenant"] for _, _, headers, _ in server.requests] == ["acme", "other", None]


def test_contexts_that_others_can_read_are_refused(settings):
    settings.chmod(0o644)
    with pytest.raises(grey.ConfigurationError, match="chmod 600"):
        grey.Client()


def test_unknown_context_and_missing_certificate_name_the_next_step():
    with pytest.raises(grey.ConfigurationError, match="production"):
        grey.Client(context="staging")
    with pytest.raises(grey.ConfigurationError, match="GREY_CA"):
        grey.Client("https://localhost")


@pytest.mark.parametrize(
    ("text", "expected"),
    [("localhost", "http://localhost:7654"), ("[::1]:80/", "http://[::1]:80"), ("unix:/a", "unix:/a")],
)
def test_address_has_the_scheme_and_port_of_the_command_line(text, expected):
    assert chosen(address=text) == expected


def test_address_of_another_machine_needs_tls():
    with pytest.raises(grey.ConfigurationError, match=re.escape("https://grey.invalid:7654 needs a root certificate")):
        grey.Client("grey.invalid")


@pytest.mark.parametrize(
    "text", ["", "http://a", "ftp://a", "a:0", "a:x", "unix:", "a/b", "::1", "[::1", "https://a@b"]
)
def test_wrong_address_is_refused_with_examples(text):
    with pytest.raises(grey.ConfigurationError, match="examples: https://"):
        grey.Client(text)


def test_task_comes_before_the_machine_whose_users_need_a_token(tmp_path, monkeypatch, server):
    (tmp_path / "machine").write_text(json.dumps({"name": "of-test", "addresses": [server.address]}))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("XDG_CONFIG_HOME")
    monkeypatch.setenv("GREY_MACHINE_CONTEXT", str(tmp_path / "machine"))
    with pytest.raises(grey.ConfigurationError, match="no token for `of-test`"):
        grey.Client()
    token = tmp_path / ".config/grey/of-test.token"
    token.parent.mkdir(parents=True)
    token.write_text("own\n")
    token.chmod(0o644)
    with pytest.raises(grey.ConfigurationError, match="other users"):
        grey.Client()
    token.chmod(0o600)
    assert token_of(grey.Client(), server) == "own"
    with serving() as of_task:
        (tmp_path / "task").write_text(json.dumps({"addresses": [of_task.address], "ca": None, "token": "task"}))
        monkeypatch.setenv("GREY_TASK_CONTEXT", str(tmp_path / "task"))
        assert token_of(grey.Client(), of_task) == "task"
        monkeypatch.setenv("GREY_TOKEN", "explicit")
        assert token_of(grey.Client(), of_task) == "explicit"
