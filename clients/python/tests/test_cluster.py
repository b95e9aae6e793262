"""The choice of the cluster: as the command line does it."""

from __future__ import annotations

import pytest

import grey
from grey.cluster import Address, select

PEM = "-----BEGIN CERTIFICATE-----"
CONTEXTS = f"""
current = "production"

[context.production]
addresses = ["https://a:7654", "https://b"]
tenant = "acme"
token = "kept"
ca = '''{PEM}'''
"""


@pytest.fixture(autouse=True)
def settings(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    path = tmp_path / "grey/contexts.toml"
    path.parent.mkdir()
    path.write_text(CONTEXTS)
    path.chmod(0o600)
    return path


def chosen(**arguments):
    cluster = select(**arguments)
    return str(cluster.directory or ",".join(map(str, cluster.addresses)))


def test_arguments_override_the_environment_and_this_the_current_context(monkeypatch, tmp_path):
    assert chosen() == "https://a:7654,https://b:7654"
    monkeypatch.setenv("GREY_DATA", str(tmp_path / "d"))
    assert chosen() == str(tmp_path / "d")
    monkeypatch.setenv("GREY_ADDR", "127.0.0.1:1")
    assert chosen() == "http://127.0.0.1:1"
    assert chosen(context="production") == "https://a:7654,https://b:7654"
    assert chosen(context="local") == str(tmp_path / "d")
    assert chosen(data_dir=tmp_path / "e") == str(tmp_path / "e")
    assert chosen(address="unix:/run/grey.sock") == "unix:/run/grey.sock"
    monkeypatch.setenv("GREY_CONTEXT", "production")
    with pytest.raises(grey.ConfigurationError, match="both select a cluster"):
        chosen()


def test_token_of_the_environment_overrides_a_context_that_nobody_named(monkeypatch):
    monkeypatch.setenv("GREY_TOKEN", "given")
    assert select().token == "given"
    assert select().tenant == "acme"
    assert select(context="production").token == "kept"
    assert select(context="production", token="mine").token == "mine"
    assert "kept" not in repr(select(context="production"))


def test_contexts_that_others_can_read_are_refused(settings):
    settings.chmod(0o644)
    with pytest.raises(grey.ConfigurationError, match="chmod 600"):
        select()


def test_unknown_context_and_missing_certificate_name_the_next_step():
    with pytest.raises(grey.ConfigurationError, match="the contexts are production"):
        select(context="staging")
    with pytest.raises(grey.ConfigurationError, match="GREY_CA"):
        select("https://grey.example.com")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("grey.example.com", "https://grey.example.com:7654"),
        ("localhost", "http://localhost:7654"),
        ("[::1]:80/", "http://[::1]:80"),
        ("unix:/a", "unix:/a"),
    ],
)
def test_address_has_the_scheme_and_port_of_the_command_line(text, expected):
    assert str(Address.parse(text)) == expected


@pytest.mark.parametrize(
    "text", ["", "http://a", "ftp://a", "a:0", "a:x", "unix:", "a/b", "::1", "[::1", "https://a@b"]
)
def test_wrong_address_is_refused_with_examples(text):
    with pytest.raises(grey.ConfigurationError, match="examples: https://"):
        Address.parse(text)


def test_task_comes_before_the_machine_whose_users_need_a_token(tmp_path, monkeypatch):
    (tmp_path / "machine").write_text('{"name": "of-test", "addresses": ["http://127.0.0.1:1"]}')
    (tmp_path / "task").write_text('{"addresses": ["http://127.0.0.1:2"], "ca": null, "token": "task"}')
    monkeypatch.delenv("GREY_DATA", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("XDG_CONFIG_HOME")
    monkeypatch.setenv("GREY_MACHINE_CONTEXT", str(tmp_path / "machine"))
    with pytest.raises(grey.ConfigurationError, match="no token for `of-test`"):
        select()
    token = tmp_path / ".config/grey/of-test.token"
    token.parent.mkdir(parents=True)
    token.write_text("own\n")
    token.chmod(0o644)
    with pytest.raises(grey.ConfigurationError, match="other users"):
        select()
    token.chmod(0o600)
    assert (select().addresses[0].port, select().token) == (1, "own")
    monkeypatch.setenv("GREY_TASK_CONTEXT", str(tmp_path / "task"))
    assert (select().addresses[0].port, select().token) == (2, "task")
    monkeypatch.setenv("GREY_TOKEN", "explicit")
    assert select().token == "explicit"
