"""HTTP/1.1 over a few connections, with retries."""

from __future__ import annotations

import contextlib
import http.client
import json
import math
import os
import random
import re
import select
import socket
import ssl
import threading
import time
import weakref
from contextvars import ContextVar
from typing import IO, TYPE_CHECKING, Any, cast
from urllib.parse import quote, urlencode

from . import cancellation, local
from .errors import BrokenConnectionError, ConfigurationError, GreyError, RefusedError, UnreachableError
from .failover import Watchdog
from .worker.formats import O_PATH

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from .cluster import Address, Cluster
    from .types import Problem

CONNECT_TIMEOUT = 10.0
CONNECT_TIMEOUT_OF_SEVERAL = 4.0
# A response may take the longest `wait_ms` of 60 s and the server's own deadline.
ANSWER_TIMEOUT = 150.0
# The time for an answer after the deadline of its caller.
LATE_ANSWER_TIMEOUT = 10.0
# The programs of an exchange send heartbeats.
SILENCE_TIMEOUT = 60.0
# No retry begins later than this after the start of the request.
RETRY_DEADLINE = 60.0
# A long poll that fails later than this had been accepted.
HELD_AFTER = 5.0
FIRST_WAIT = 0.1
MAX_RETRY_WAIT = 5.0
PIECE_BYTES = 256 * 1024
# Up to this size, a copy costs less than further system calls.
MAX_JOINED_BYTES = 32 * 1024
# Longer paths do not fit into a socket's address, which ends with a zero.
MAX_SOCKET_PATH_BYTES = 107
MAX_IDLE = 8
BROKEN = (http.client.HTTPException, OSError)
# A server that expects TLS begins its answer to plain HTTP so.
TLS_ALERT = "\x15\x03"
# OpenSSL's X509_V_ERR_HOSTNAME_MISMATCH and X509_V_ERR_IP_ADDRESS_MISMATCH.
NAME_MISMATCHES = (62, 64)
# A write fails so if the server has closed the connection.
CLOSED_BY_SERVER = (BrokenPipeError, ConnectionResetError, ssl.SSLEOFError, ssl.SSLZeroReturnError)
# A proxy answers so while a server restarts, and after its own time limit.
OF_PROXIES = frozenset({502, 503, 504})
RETRIED_REFUSALS = frozenset({"overloaded", "rate_exceeded", "queue_full", "unavailable"})
_callers_codes = ContextVar[frozenset[str]]("grey_callers_codes", default=frozenset())


class BrokenBodyError(BrokenConnectionError):
    """A connection broke after the head of its response. `Transport.request` retries only with `whole`."""


class DeadlineError(TimeoutError):
    """The caller's deadline has passed during the retries of a request."""


@contextlib.contextmanager
def retried_by_caller(codes: frozenset[str]) -> Iterator[None]:
    """Raise these refusals at once in this thread, for a caller that may give up before `RETRY_DEADLINE`."""
    before = _callers_codes.set(codes)
    try:
        yield
    finally:
        _callers_codes.reset(before)


def target_of(path: str, query: Mapping[str, object]) -> str:
    """The target of a request. `path` can have a query of its own, and parts that are quoted already."""
    path, _, own = path.partition("?")
    written = {name: str(value).lower() if isinstance(value, bool) else value for name, value in query.items()}
    parts = [part for part in (own, urlencode(written, doseq=True)) if part]
    return quote(path, safe="/%") + ("?" + "&".join(parts) if parts else "")


def is_readable(sock: socket.socket) -> bool:
    """Whether a socket has data, or was closed by its peer."""
    poll = select.poll()
    poll.register(sock, select.POLLIN)
    return bool(poll.poll(0))


class UnixConnection(http.client.HTTPConnection):
    """A connection to a unix socket."""

    def __init__(self, path: str, timeout: float) -> None:
        super().__init__("localhost", timeout=timeout, blocksize=PIECE_BYTES)
        self.path = path

    def connect(self) -> None:
        """Open the socket."""
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(self.timeout)
        if len(os.fsencode(self.path)) <= MAX_SOCKET_PATH_BYTES:
            self.sock.connect(self.path)
            return
        directory, name = os.path.split(self.path)
        descriptor = os.open(directory, O_PATH | os.O_DIRECTORY)
        try:
            self.sock.connect(f"/proc/self/fd/{descriptor}/{name}")
        finally:
            os.close(descriptor)


class Response:
    """A response whose body is read in pieces. Its connection returns to the pool at the end of the body."""

    def __init__(self, transport: Transport, connection: http.client.HTTPConnection) -> None:
        self._transport = transport
        self._connection: http.client.HTTPConnection | None = connection
        self._response = connection.getresponse()
        self.status = self._response.status
        self._address = transport.address_of(connection)
        self.content = b""
        """The body, if the request has asked for the whole response."""

    def header(self, name: str) -> str | None:
        """A header's value."""
        return self._response.getheader(name)

    def read(self) -> bytes:
        """The rest of the body."""
        try:
            content = self._response.read()
        except BROKEN as error:
            raise self._broken(error) from error
        self._done()
        return content

    def pieces(self) -> Iterator[bytes]:
        """The body, as it arrives."""
        try:
            while piece := self._response.read1(PIECE_BYTES):
                yield piece
            # `read1` does not report a body that ends early.
            if self._response.length:
                raise http.client.IncompleteRead(b"", self._response.length)
            self._done()
        except BROKEN as error:
            raise self._broken(error) from error
        finally:
            self.close()

    def wait_forever(self) -> None:
        """Accept any pause in the body."""
        if self._connection and self._connection.sock:
            self._connection.sock.settimeout(None)

    def close(self) -> None:
        """End the response. An unfinished one closes its connection."""
        connection, self._connection = self._connection, None
        if connection:
            self._response.close()
            connection.close()

    def _done(self) -> None:
        connection, self._connection = self._connection, None
        if connection:
            # `read1` leaves a body of known length open, and the connection would refuse its next response.
            self._response.close()
            self._transport.keep(connection)

    def _broken(self, error: Exception) -> BrokenBodyError:
        self.close()
        return BrokenBodyError(f"the connection to {self._address} broke: {error or type(error)}")


class Exchange:
    """A request whose body goes on while the response arrives."""

    def __init__(self, transport: Transport, connection: http.client.HTTPConnection) -> None:
        self._transport = transport
        # Connections lose it when a response says that it is their last one.
        self._socket = connection.sock
        self._connection = connection
        self._response: http.client.HTTPResponse | None = None

    def start(self, response: http.client.HTTPResponse) -> None:
        """Read from a response from now on."""
        self._socket.settimeout(SILENCE_TIMEOUT)
        self._response = response

    def send(self, head: bytes, rest: bytes | memoryview = b"") -> None:
        """Send a part of the body. A large `rest` is not copied."""
        parts = [b"%x\r\n%b" % (len(head) + len(rest), head), rest, b"\r\n"]
        try:
            for part in parts if len(rest) > MAX_JOINED_BYTES else [b"".join(parts)]:
                self._socket.sendall(part)
        except OSError as error:
            raise self._broken(error) from error

    def read(self, size: int) -> bytes:
        """Return so many bytes of the response."""
        try:
            content = self._response.read(size) if self._response and size else b""
        except (*BROKEN, AttributeError, ValueError) as error:  # Another thread has closed it.
            raise self._broken(error) from error
        if len(content) < size:
            raise self._broken("it ended early")
        return content

    def close(self) -> None:
        """End the request. A thread that reads gets an error."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        self._connection.close()

    def _broken(self, error: object) -> BrokenConnectionError:
        return BrokenConnectionError(f"the connection to {self._transport.address} broke: {error}")


class Transport:
    """A pool of connections to one cluster. All methods may be called by several threads at once."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.tenant = cluster.tenant
        # The monotonic time of the last new connection; 0 before the first one.
        self.connected_at = 0.0
        self._current = 0
        self._tls: ssl.SSLContext | None = None
        self._connect_timeout = CONNECT_TIMEOUT_OF_SEVERAL if len(cluster.addresses) > 1 else CONNECT_TIMEOUT
        self._begin_in_process()
        _transports.add(self)
        if cluster.ca:
            # The machine's certificate store is not loaded: only the cluster's roots count.
            self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            try:
                # The library refuses other characters than ASCII, also in comments.
                self._tls.load_verify_locations(cadata=re.sub(r"[^\x00-\x7f]", "", cluster.ca))
            except ssl.SSLError as error:
                raise ConfigurationError(f"the root certificate is invalid: {error}") from error

    def leave_parent(self) -> None:
        """Drop the connections in a child of `fork`, which would otherwise read the answers to other processes."""
        for connection in self._idle:
            connection.close()
        self._begin_in_process()

    def _begin_in_process(self) -> None:
        self._idle: list[http.client.HTTPConnection] = []
        self._lock = threading.Lock()
        self._start_lock = threading.Lock()
        addresses = self.cluster.addresses
        self._watchdog = Watchdog(addresses, self._connection_to, self._leave) if len(addresses) > 1 else None

    @property
    def address(self) -> Address:
        """The address that is tried first."""
        return self.cluster.addresses[self._current]

    def is_outage(self, error: Exception) -> bool:
        """Whether servers that were reached before are away. Their tasks go on meanwhile, so a wait does too.

        The tasks of a local cluster end with it.
        """
        if not self.connected_at or self.address.scheme == "unix" or isinstance(error, BrokenBodyError):
            return False
        if isinstance(error, RefusedError):
            return error.code == "unavailable"
        return isinstance(error, (UnreachableError, BrokenConnectionError))

    def address_of(self, connection: http.client.HTTPConnection) -> Address:
        """The address of a connection. Another one may be tried first by now."""
        place = connection.host, connection.port
        return next((one for one in self.cluster.addresses if (one.host, one.port) == place), self.address)

    def close(self) -> None:
        """Close idle connections. Later requests open new ones."""
        with self._lock:
            idle, self._idle = self._idle, []
        for connection in idle:
            connection.close()

    def keep(self, connection: http.client.HTTPConnection) -> None:
        """Keep a connection for the next request, unless the server closes it."""
        cancellation.watch(None)
        with self._lock:
            if connection.sock and len(self._idle) < MAX_IDLE:
                self._idle.append(connection)
                return
        connection.close()

    def request(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        body: bytes | IO[bytes] | None = None,
        headers: Mapping[str, str] | None = None,
        repeatable: bool | None = None,
        deadline: float | None = None,
        whole: bool = False,
    ) -> Response:
        """Send a request and return the response with its body unread, or with `whole` in its `content`.

        Refusals with a retry time are retried. Broken connections are retried only for repeatable requests: reads, and
        writes with an idempotency key. Retries end with a `DeadlineError` at the monotonic time `deadline`.
        """
        given = {name: value for name, value in (query or {}).items() if value is not None}
        sent = {**(headers or {}), **self._authorization()}
        if repeatable is None:
            repeatable = method == "GET" or "Idempotency-Key" in sent
        begun, ceiling = time.monotonic(), FIRST_WAIT
        offset = 0 if body is None or isinstance(body, bytes) else body.tell()
        poll_seconds = float(str(given.get("wait_ms", 0))) / 1000
        poll_end = begun + poll_seconds
        # The error of the last attempt that may have had an effect.
        uncertain: GreyError | None = None
        while True:
            attempted = time.monotonic()
            try:
                try:
                    response = self._attempt(method, target_of(path, given), body, sent, deadline)
                    if whole:
                        response.content = response.read()
                    return response
                finally:
                    # A server has held the poll as it was asked to, so that time was no outage.
                    if poll_seconds and HELD_AFTER < time.monotonic() - attempted < poll_seconds + 2 * HELD_AFTER:
                        begun = time.monotonic()
            except RefusedError as error:
                asked = error.retry_after
                retried = error.code in RETRIED_REFUSALS or (repeatable and error.code == "outcome_unknown")
                if asked is None or not retried or error.code in _callers_codes.get():
                    raise
                wait = asked + random.uniform(0, ceiling)
                if time.monotonic() - begun + wait > RETRY_DEADLINE:
                    raise
                uncertain = error if error.code == "outcome_unknown" else uncertain
            except BrokenConnectionError as error:
                uncertain, wait = error, random.uniform(0, ceiling)
                # The caller's deadline comes first, and has an error of its own below.
                if not repeatable or begun + RETRY_DEADLINE < time.monotonic() + wait < (deadline or math.inf):
                    raise
            except UnreachableError as error:
                # This error tells the caller that a write had no effect.
                if uncertain is None or method == "GET":
                    raise
                wait = random.uniform(0, ceiling)
                if time.monotonic() - begun + wait > RETRY_DEADLINE:
                    raise uncertain from error
            if deadline is not None and (left := deadline - time.monotonic()) < wait:
                time.sleep(max(left, 0))
                raise DeadlineError
            time.sleep(wait)
            ceiling = min(2 * ceiling, MAX_RETRY_WAIT)
            if poll_seconds:
                given["wait_ms"] = max(round(1000 * (poll_end - time.monotonic())), 0)
            if body is not None and not isinstance(body, bytes):
                body.seek(offset)

    def json(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        json_body: object = None,
        headers: Mapping[str, str] | None = None,
        repeatable: bool | None = None,
        deadline: float | None = None,
    ) -> Any:
        """Send a request with a JSON body, if any, and return the JSON of the response; None if it is empty."""
        sent, body = dict(headers or {}), None
        if json_body is not None:
            sent["Content-Type"] = "application/json"
            body = json.dumps(json_body, separators=(",", ":")).encode()
        response = self.request(
            method, path, query=query, body=body, headers=sent, repeatable=repeatable, deadline=deadline, whole=True
        )
        if not response.content:
            return None
        try:
            return json.loads(response.content)
        except ValueError as error:
            kind = response.header("Content-Type") or "a body without a type"
            hint = "is this the URL of a Grey server? Logs, files and metrics are not JSON, and have their own methods"
            raise GreyError(f"{self.address} answered {path} with {kind}, and not with JSON", hint) from error

    def exchange(self, path: str, first: bytes) -> Exchange:
        """Begin a request with the first part of its body, and wait for the beginning of the response."""
        connection = self._connect()
        exchange = Exchange(self, connection)
        try:
            connection.putrequest("POST", quote(path))
            connection.putheader("Transfer-Encoding", "chunked")
            connection.putheader("Content-Type", "application/octet-stream")
            for name, value in self._authorization().items():
                connection.putheader(name, value)
            connection.endheaders()
            exchange.send(first)
            response = connection.getresponse()
            if response.status < http.HTTPStatus.BAD_REQUEST:
                exchange.start(response)
                return exchange
            refusal = self._refusal_of(response.status, response.read(), response.getheader("Retry-After"))
        except BROKEN as error:
            exchange.close()
            raise BrokenConnectionError(f"the connection to {self.address} broke: {error}") from error
        exchange.close()
        raise refusal

    def _authorization(self) -> dict[str, str]:
        tenant = {"Grey-Tenant": quote(self.tenant, safe="")} if self.tenant else {}
        return {"Authorization": f"Bearer {self.cluster.token}", **tenant} if self.cluster.token else {}

    def _attempt(
        self,
        method: str,
        target: str,
        body: bytes | IO[bytes] | None,
        headers: Mapping[str, str],
        deadline: float | None,
    ) -> Response:
        cancellation.check()
        connection = self._open()
        cancellation.watch(connection.sock)
        if deadline is not None:
            connection.sock.settimeout(min(max(deadline - time.monotonic(), 0) + LATE_ANSWER_TIMEOUT, ANSWER_TIMEOUT))
        try:
            try:
                connection.request(method, target, body, dict(headers))
            except CLOSED_BY_SERVER:
                if refusal := self._early_refusal(connection):
                    raise refusal from None
                raise
            response = Response(self, connection)
        except ConfigurationError:  # The file in the body has changed.
            connection.close()
            raise
        except BROKEN as error:
            connection.close()
            # A cancellation breaks the connection, and says nothing of the server.
            cancellation.check()
            address = self.address_of(connection)
            self._leave(address)
            if isinstance(error, http.client.BadStatusLine) and str(error).startswith(TLS_ALERT):
                hint = f"a server with a certificate has the address https://{address.host}:{address.port}"
                raise ConfigurationError(f"{address} expects TLS", hint) from error
            raise BrokenConnectionError(
                f"the connection to {address} broke: {error or type(error).__name__}"
            ) from error
        if response.status < http.HTTPStatus.BAD_REQUEST:
            return response
        raise self._refusal_of(response.status, response.read(), response.header("Retry-After"))

    def _early_refusal(self, connection: http.client.HTTPConnection) -> GreyError | None:
        """The response of a server that has refused a request, and closed the connection before the end of its body."""
        with contextlib.closing(connection), contextlib.suppress(*BROKEN), connection.getresponse() as response:
            if response.status >= http.HTTPStatus.BAD_REQUEST:
                return self._refusal_of(response.status, response.read(), response.getheader("Retry-After"))
        return None

    def _refusal_of(self, status: int, content: bytes, after: str | None) -> GreyError:
        try:
            problem = cast("Problem", json.loads(content))
            problem["code"], problem["detail"]
        except (ValueError, KeyError, TypeError):
            if status in OF_PROXIES:
                return BrokenConnectionError(f"a proxy at {self.address} answered with status {status}")
            if status == http.HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
                return GreyError(
                    f"a proxy at {self.address} refuses a request of this size (status 413); "
                    "its operator can raise the limit, such as `client_max_body_size` of nginx"
                )
            shown = content[:200].decode(errors="replace")
            return GreyError(f"{self.address} sent a response that is not from Grey: {status} {shown}")
        if "retry_after_ms" not in problem and after and after.isdigit():
            problem["retry_after_ms"] = 1000 * int(after)
        return RefusedError(problem)

    def _open(self) -> http.client.HTTPConnection:
        while True:
            with self._lock:
                idle = self._idle.pop() if self._idle else None
            if idle is None:
                return self._connect()
            # An idle connection has nothing to read unless the server has closed it.
            if not is_readable(idle.sock):
                idle.sock.settimeout(ANSWER_TIMEOUT)
                return idle
            idle.close()

    def _connect(self) -> http.client.HTTPConnection:
        try:
            return self._connect_to_any()
        except UnreachableError:
            if self.cluster.directory is None:
                raise
        with self._start_lock:
            try:  # Another thread may have started it.
                return self._connect_to_any()
            except UnreachableError:
                local.start(self.cluster.directory)
        return self._connect_to_any()

    def _connect_to_any(self) -> http.client.HTTPConnection:
        reasons, hint = [], None
        for _ in self.cluster.addresses:
            address = self.address
            connection = self._connection_to(address)
            try:
                connection.connect()
            except OSError as error:
                connection.close()
                reasons.append(f"{address}: {error}")
                if isinstance(error, ssl.SSLCertVerificationError) and error.verify_code in NAME_MISMATCHES:
                    hint = (
                        "write the host as in the server's `--advertise`, or restart every server with this host in "
                        "`--certificate-name` (GREY_CERTIFICATE_NAMES)"
                    )
                self._leave(address)
            else:
                self.connected_at = time.monotonic()
                connection.sock.settimeout(ANSWER_TIMEOUT)
                if address.scheme != "unix":
                    # A stream without a timeout notices a lost server.
                    connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
                if self._watchdog:
                    self._watchdog.watch(connection.sock, address)
                return connection
        raise UnreachableError(f"no cluster answers at {'; '.join(reasons)}", hint)

    def _connection_to(self, address: Address) -> http.client.HTTPConnection:
        if address.scheme == "unix":
            return UnixConnection(address.path, CONNECT_TIMEOUT)
        if address.scheme == "https":
            return http.client.HTTPSConnection(
                address.host, address.port, timeout=self._connect_timeout, blocksize=PIECE_BYTES, context=self._tls
            )
        return http.client.HTTPConnection(address.host, address.port, timeout=CONNECT_TIMEOUT, blocksize=PIECE_BYTES)

    def _leave(self, address: Address) -> None:
        """Try another server first from now on."""
        with self._lock:
            if self.address == address:
                self._current = (self._current + 1) % len(self.cluster.addresses)


_transports = weakref.WeakSet[Transport]()


def _after_fork() -> None:
    for transport in _transports:
        transport.leave_parent()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
