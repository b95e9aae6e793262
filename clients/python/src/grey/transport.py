"""Requests to one cluster. The sidecar finds a server for each, and repeats it as far as that is safe."""

from __future__ import annotations

import contextlib
import functools
import json
import math
import os
import time
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, cast
from urllib.parse import quote, urlencode

from . import sidecar
from .caller import IS_IN_CALL
from .errors import BrokenConnectionError, ConfigurationError, GreyError, RefusedError, UnreachableError
from .sidecar import Response, SidecarLostError
from .steps import run_step

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

# The time for an answer after the deadline of its caller.
LATE_ANSWER_SECONDS = 1.0
# A socket refuses a timeout that is infinite, or nearly so.
MAX_TIMEOUT_SECONDS = 7 * 24 * 3600.0
_waits_for_quota = ContextVar("grey_waits_for_quota", default=True)


class DeadlineError(TimeoutError):
    """The caller's deadline has passed during a request."""


@contextlib.contextmanager
def without_wait_for_quota() -> Iterator[None]:
    """Raise the refusals of a full quota at once in this thread, for a caller that may give up at any time."""
    before = _waits_for_quota.set(False)
    try:
        yield
    finally:
        _waits_for_quota.reset(before)


def target_of(path: str, query: Mapping[str, object]) -> str:
    """The target of a request. `path` can have a query of its own, and parts that are quoted already."""
    path, _, own = path.partition("?")
    written = {name: str(value).lower() if isinstance(value, bool) else value for name, value in query.items()}
    given = {name: value for name, value in written.items() if value is not None}
    parts = [part for part in (own, urlencode(given, doseq=True)) if part]
    return quote(path, safe="/%") + ("?" + "&".join(parts) if parts else "")


class Transport:
    """The way to one cluster. All methods may be called by several threads at once."""

    def __init__(self, **choice: str | os.PathLike[str] | None) -> None:
        """Choose the cluster as the command line does."""
        self._choice = {name: os.fspath(value) for name, value in choice.items() if value is not None}
        self.was_reached = False
        # A call may have no cluster, and still imports modules that create a client.
        if not IS_IN_CALL:
            self.chosen  # noqa: B018 - a wrong choice must fail here

    @functools.cached_property
    def chosen(self) -> dict[str, Any]:
        """The cluster's name for the binary, its address and its tenant."""
        return cast("dict[str, Any]", run_step({"call": "choose", **self._choice}))

    @property
    def address(self) -> str:
        """The address of the server that is asked first."""
        return str(self.chosen["address"])

    @property
    def route(self) -> dict[str, str | None]:
        """The members by which a request names this cluster."""
        return {"cluster": self.chosen["cluster"], "tenant": self.chosen["tenant"]}

    def is_outage(self, error: Exception) -> bool:
        """Whether servers that were reached before are away. Their tasks go on meanwhile, so a wait does too.

        The tasks of a local cluster end with it.
        """
        if not self.was_reached or self.address.startswith("unix:"):
            return False
        if isinstance(error, RefusedError):
            return error.code == "unavailable"
        return isinstance(error, (UnreachableError, BrokenConnectionError))

    def call(
        self,
        request: dict[str, Any],
        body: Callable[[], Iterable[bytes]] = tuple,
        *,
        repeatable: bool = True,
        whole: bool = True,
        deadline: float | None = None,
    ) -> Response:
        """Send a request to the sidecar. Starts the local cluster, and another sidecar, if it has to."""
        tries = 0
        while True:
            tries += 1
            left = math.inf if deadline is None else max(deadline - time.monotonic(), 0)
            timeout = left + LATE_ANSWER_SECONDS if left < MAX_TIMEOUT_SECONDS else None
            try:
                response = Response(sidecar.current.running(), {**request, "route": self.route}, body(), timeout)
                self.was_reached = True
                return response.whole() if whole else response
            except TimeoutError:
                if timeout is None:
                    raise
                raise DeadlineError from None
            except SidecarLostError:
                if not repeatable or tries >= sidecar.MAX_TRIES:
                    raise
            except UnreachableError:
                if not self.chosen["is_local"] or tries >= sidecar.MAX_TRIES:
                    raise
                self._start_local_cluster()

    def _start_local_cluster(self) -> None:
        try:
            run_step({"call": "start", "cluster": self.chosen["cluster"]})
        except (ConfigurationError, RefusedError):
            raise
        except GreyError as error:
            raise UnreachableError(error.message, error.hint) from None

    def request(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        body: bytes = b"",
        headers: Mapping[str, str] | None = None,
        repeatable: bool | None = None,
        deadline: float | None = None,
        whole: bool = False,
        patient: bool = False,
    ) -> Response:
        """Send a request, and return the response with its body unread, or with `whole` in its `content`.

        Reads and writes with an idempotency key are `repeatable`. A `patient` request outlasts any outage of a cluster
        that has answered before. Retries end with a `DeadlineError` after the monotonic time `deadline`.
        """
        if repeatable is None:
            repeatable = method == "GET" or "Idempotency-Key" in (headers or {})
        head = {
            "method": method.upper(),
            "target": target_of(path, query or {}),
            "headers": dict(headers or {}),
            "is_repeatable": repeatable,
            "waits_for_quota": _waits_for_quota.get(),
        }
        is_patient = patient and self.was_reached
        request = {"call": "request", "head": head, "is_streamed": not whole, "is_patient": is_patient}
        return self.call(request, lambda: [body], repeatable=repeatable, whole=whole, deadline=deadline)

    def json(self, method: str, path: str, *, json_body: object = None, **options: Any) -> Any:
        """Send a request with a JSON body, if any, and return the JSON of the response; None if it is empty."""
        if json_body is not None:
            options["headers"] = {**options.get("headers", {}), "Content-Type": "application/json"}
            options["body"] = json.dumps(json_body, separators=(",", ":")).encode()
        content = self.request(method, path, whole=True, **options).content
        try:
            return json.loads(content) if content else None
        except ValueError as error:
            hint = "is this the URL of a Grey server? Logs, files and metrics are not JSON, and have their own methods"
            raise GreyError(f"{self.address} answered {path} with something else than JSON", hint) from error
