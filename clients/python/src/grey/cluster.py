"""Selects the cluster as the command line does: arguments, then the environment, then the default context."""

from __future__ import annotations

import contextlib
import ipaddress
import json
import os
import sys
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from .errors import ConfigurationError

DEFAULT_PORT = 7654
LOCAL = "local"
MAX_ADDRESSES = 32
MACHINE_FILE = "/etc/grey/context.json"


@dataclass(frozen=True)
class Address:
    """A unix socket, or a host and port."""

    scheme: str
    host: str = ""
    port: int = 0
    path: str = ""

    @classmethod
    def parse(cls, text: str) -> Address:
        """Read an address such as `https://grey.example.com:7654`, `127.0.0.1:7654` or `unix:/run/grey.sock`."""

        def wrong(reason: str) -> ConfigurationError:
            examples = "https://grey.example.com:7654, http://127.0.0.1:7654, unix:/run/grey.sock"
            return ConfigurationError(f"`{text[:256]}` is not a cluster's address: {reason}; examples: {examples}")

        if text.startswith("unix:"):
            path = text.removeprefix("unix:")
            if not path:
                raise wrong("a path must follow `unix:`")
            return cls("unix", path=path)
        scheme, separator, rest = text.rpartition("://")
        if separator and scheme not in ("http", "https"):
            raise wrong("it must begin with `https://`, `http://` or `unix:`")
        rest = rest.removesuffix("/")
        if rest.startswith("["):
            host, bracket, port = rest[1:].partition("]")
            if not bracket or (port and not port.startswith(":")):
                raise wrong("`]`, `:` and a port must follow `[`")
            port = port[1:]
        else:
            host, _, port = rest.partition(":")
        if not host or any(character in "/ @?#[]" for character in host):
            raise wrong("the host is missing or invalid")
        number = int(port) if port.isascii() and port.isdigit() else 0 if port else DEFAULT_PORT
        if not 0 < number < 1 << 16:
            raise wrong("the port must be a number from 1 to 65535")
        if not scheme:
            scheme = "http" if is_loopback(host) else "https"
        if scheme == "http" and not is_loopback(host):
            raise wrong("plain HTTP is for the loopback interface only; write `https://`")
        return cls(scheme, host, number)

    @property
    def authority(self) -> str:
        """The `Host` header of a request."""
        if self.scheme == "unix":
            return "localhost"
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def __str__(self) -> str:
        return f"unix:{self.path}" if self.scheme == "unix" else f"{self.scheme}://{self.authority}"


def is_loopback(host: str) -> bool:
    """Whether a host is the loopback interface, where plain HTTP stays on this machine."""
    with contextlib.suppress(ValueError):
        return ipaddress.ip_address(host).is_loopback
    return host == "localhost"


@dataclass(frozen=True)
class Cluster:
    """Addresses and credentials of a cluster."""

    addresses: tuple[Address, ...]
    token: str | None = field(default=None, repr=False)
    ca: str | None = field(default=None, repr=False)
    """The cluster's root certificates, PEM."""
    tenant: str | None = None
    directory: Path | None = None
    """The data directory of a local cluster, which is started on demand."""


def checked(cluster: Cluster) -> Cluster:
    """Refuse HTTPS without a root certificate."""
    https = next((address for address in cluster.addresses if address.scheme == "https"), None)
    if https and not cluster.ca:
        message = f"{https} needs a root certificate to verify the cluster, and none is set"
        raise ConfigurationError(message, "set GREY_CA to the file of the cluster's root certificate, or pass `ca`")
    return cluster


def select(
    address: str | None = None,
    *,
    token: str | None = None,
    ca: str | os.PathLike[str] | None = None,
    context: str | None = None,
    data_dir: str | os.PathLike[str] | None = None,
) -> Cluster:
    """Return the cluster that the arguments, the environment or the current context name; else the local one."""
    if address and context:
        raise ConfigurationError("`address` and `context` both select a cluster", "leave one out")
    named = address or context or data_dir
    if not named:
        address, context = variable("GREY_ADDR"), variable("GREY_CONTEXT")
        if address and context:
            raise ConfigurationError("GREY_ADDR and GREY_CONTEXT both select a cluster", "unset one")
    if not address and not context and not data_dir and not variable("GREY_DATA"):
        if file := variable("GREY_TASK_CONTEXT"):
            return of_task(Path(file), token)
        context = contexts().get("current") or machine_context().get("name")
    if not address and (not context or context == LOCAL):
        directory = Path(data_dir).absolute() if data_dir else local_directory()
        socket = Address("unix", path=str(directory / "grey.sock"))
        return Cluster((socket,), directory=directory, tenant=variable("GREY_TENANT"))
    own = at(address) if address else of_context(str(context))
    environment = (well_formed(variable("GREY_TOKEN"), "GREY_TOKEN"), environment_ca())
    # The environment overrides a context, unless the caller named it.
    first, second = ((own.token, own.ca), environment) if named else (environment, (own.token, own.ca))
    cluster = Cluster(
        own.addresses,
        well_formed(token, "`token`") or first[0] or second[0],
        (read(Path(ca), "`ca`") if ca else None) or first[1] or second[1],
        variable("GREY_TENANT") or own.tenant,
    )
    if not cluster.token and not address and context not in contexts().get("context", {}):
        hint = "run `grey login`; or ask the operator for a token, and paste it into `grey context token`"
        raise ConfigurationError(f"you have no token for `{context}`, the cluster of this machine", hint)
    return checked(cluster)


def at(addresses: str) -> Cluster:
    """The cluster at these addresses, which are separated by commas."""
    parts = addresses.split(",")
    if len(parts) > MAX_ADDRESSES:
        raise ConfigurationError(f"a cluster has at most {MAX_ADDRESSES} addresses, and {len(parts)} are given")
    return Cluster(tuple(Address.parse(part.strip()) for part in parts))


def variable(name: str) -> str | None:
    """The value of a variable that is set and not empty."""
    return os.environ.get(name) or None


def environment_ca() -> str | None:
    """The root certificates that GREY_CA names."""
    path = variable("GREY_CA")
    return read(Path(path), "GREY_CA") if path else None


def read(path: Path, what: str) -> str:
    """Read a small file that a setting names."""
    try:
        return path.read_text(encoding="utf-8-sig")
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigurationError(f"{what}: cannot read {path}: {error}") from error


def well_formed(token: str | None, what: str) -> str | None:
    """Check a token: one line of visible characters."""
    token = token.strip() if token else None
    if token and not all("!" <= character <= "~" for character in token):
        raise ConfigurationError(f"{what} is invalid; a token has only visible characters")
    return token


def local_directory() -> Path:
    """The data directory of the local cluster."""
    if data := variable("GREY_DATA"):
        return Path(data).absolute()
    shared = variable("XDG_DATA_HOME")
    return (Path(shared) if shared and Path(shared).is_absolute() else Path.home() / ".local/share") / "grey"


def contexts() -> dict[str, Any]:
    """The content of the file that `grey context` writes."""
    if sys.version_info >= (3, 11):
        import tomllib  # noqa: PLC0415 - workers import this module, and may lack `tomli`
    else:
        import tomli as tomllib  # noqa: PLC0415
    given = variable("XDG_CONFIG_HOME")
    path = (Path(given) if given and Path(given).is_absolute() else Path.home() / ".config") / "grey/contexts.toml"
    if not path.exists():
        return {}
    if path.stat().st_mode & 0o077:
        raise ConfigurationError(f"{path} has tokens, and other users can read or write it", f"chmod 600 {path}")
    try:
        return tomllib.loads(read(path, "contexts"))
    except tomllib.TOMLDecodeError as error:
        raise ConfigurationError(f"{path}: {error}") from error


def of_context(name: str) -> Cluster:
    """The cluster of a context."""
    known = contexts().get("context", {})
    if name not in known:
        machine = machine_context()
        if machine.get("name") == name:
            return Cluster(tuple(map(Address.parse, machine["addresses"])), machine_token(name), machine.get("ca"))
        hint = f"the contexts are {', '.join(known)}" if known else "`grey context add NAME ADDRESS` creates one"
        raise ConfigurationError(f"there is no context `{name}`", hint)
    context = known[name]
    file = context.get("token_file")
    token = read(Path(file), f"context `{name}`") if file else context.get("token")
    return Cluster(
        tuple(Address.parse(address) for address in context["addresses"]),
        well_formed(token, f"the token of context `{name}`"),
        context.get("ca"),
        context.get("tenant"),
    )


def provided(path: Path, key: str) -> dict[str, Any]:
    """The context that an operator or a worker has written. It must have `addresses` and `key`."""
    try:
        found = json.loads(read(path, "context"))
    except json.JSONDecodeError as error:
        raise ConfigurationError(f"{path} is not a context: {error}") from error
    if not isinstance(found, dict) or not found.get("addresses") or not found.get(key):
        raise ConfigurationError(f"{path} is not a context: it needs `addresses` and `{key}`")
    return found


def of_task(path: Path, token: str | None) -> Cluster:
    """The cluster of a task with `api_access`. GREY_CA does not count: a job inherits it from another machine."""
    own = provided(path, "token")
    token = well_formed(token, "`token`") or well_formed(variable("GREY_TOKEN"), "GREY_TOKEN") or own["token"]
    return checked(Cluster(tuple(map(Address.parse, own["addresses"])), token, own.get("ca"), variable("GREY_TENANT")))


def machine_context() -> dict[str, Any]:
    """The context that `grey context add --machine` writes; empty if there is none."""
    usual = MACHINE_FILE if os.name == "posix" and os.path.lexists(MACHINE_FILE) else ""
    file = os.environ.get("GREY_MACHINE_CONTEXT", usual)
    return provided(Path(file), "name") if file else {}


def machine_token(name: str) -> str | None:
    """The user's token for the context of the machine. Some tools hide or replace HOME."""
    homes = [variable("HOME")]
    with contextlib.suppress(ImportError, KeyError):
        import pwd  # noqa: PLC0415 - Windows lacks it

        homes.append(pwd.getpwuid(os.getuid()).pw_dir)
    paths = (Path(home, f".config/grey/{name}.token") for home in homes if home)
    path = next(filter(os.path.exists, paths), None)
    if path is None:
        return None
    if path.stat().st_mode & 0o077:
        raise ConfigurationError(f"{path} has a token, and other users can read or write it", f"chmod 600 {path}")
    return well_formed(read(path, f"context `{name}`"), f"the token in {path}")
