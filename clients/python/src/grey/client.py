"""The HTTP API as methods."""

from __future__ import annotations

import contextlib
import functools
import io
import json
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Mapping
from os import PathLike
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, Literal, NamedTuple, TypeVar, cast

from . import sidecar
from .binary import find_binary
from .errors import BrokenConnectionError, ConfigurationError, GreyError, UnreachableError
from .frames import written_path
from .operations import Operations
from .programs import Program
from .shipping.snapshots import environment_of
from .steps import run_step
from .transport import DeadlineError, Transport

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from .options import Options
    from .sidecar import Response
    from .types import (
        BlobCreated,
        DataAdded,
        DataVersion,
        EndedTasks,
        EventMessage,
        ExecutionProof,
        JobCreated,
        JobStatus,
        TaskRequest,
        TaskStatus,
        TaskVerification,
        TenantStatus,
        TimeoutChanged,
        TokenCreated,
        TokenStatus,
    )

Stream = Literal["stdout", "stderr"]
Saved = TypeVar("Saved")
# Retries of a download whose body broke.
BROKEN_RETRIES = 3
# The default of `grey token create`: 90 days.
TOKEN_VALID_MS = 90 * 24 * 3_600_000
# Tokens of the other roles belong to the whole cluster.
TENANT_ROLES = frozenset({"viewer", "submitter", "tenant-admin"})
# The longest wait of one request, in seconds.
MAX_WAIT_SECONDS = 60.0
# Proxies often end a silent request after 50 s.
POLL_SECONDS = 30.0
MAX_PAGE = 1000
RECONNECT_WAIT = 0.5
# The whole input is sent before the first output is read, so it must fit into the buffers of a connection.
MAX_STDIN_BYTES = 1 << 16
# Files of the kernel state a size of 0, or that of a page.
MAX_FALSE_SIZE_BYTES = 64 * 1024


class ProgramResult(NamedTuple):
    """The end of a program that ran inside of a task."""

    exit_code: int
    stdout: bytes
    stderr: bytes


class Client(Operations):
    """A client of one cluster. Several threads may use it at once.

    Without arguments it uses the cluster that the environment or the current context names, else the local one, which
    it starts if necessary. Responses are dictionaries with the members that `docs/reference/api.md` describes.
    """

    def __init__(
        self,
        address: str | None = None,
        *,
        token: str | None = None,
        ca: str | PathLike[str] | None = None,
        context: str | None = None,
        data_dir: str | PathLike[str] | None = None,
    ) -> None:
        """Select the cluster.

        `address` is such as `https://grey.example.com:7654`, `ca` the file of the root certificate, `context` a name of
        `grey context list`, and `data_dir` the data directory of a local cluster.
        """
        self._transport = Transport(address=address, token=token, ca=ca, context=context, data_dir=data_dir)

    @property
    def tenant(self) -> str | None:
        """The tenant of jobs that name none. A member of several tenants also uploads its files for this one."""
        return self._transport.route["tenant"]

    @tenant.setter
    def tenant(self, name: str | None) -> None:
        self._transport.chosen["tenant"] = name

    @property
    def address(self) -> str:
        """The address of the server that is asked first."""
        return self._transport.address

    @property
    def transport(self) -> Transport:
        """The way to the cluster."""
        return self._transport

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """End the use of this client. It holds nothing, because all clients of a program share their connections."""

    def request(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        json: object = None,
        key: str | None = None,
        repeatable: bool | None = None,
    ) -> Any:
        """Send a request to an endpoint of the API that answers with JSON, and return that.

        A request without an answer is sent again if it is a read, has a `key`, or is `repeatable`.
        """
        headers = idempotency(key)
        return self._transport.json(method, path, query=query, json_body=json, headers=headers, repeatable=repeatable)

    # Submissions

    def submit(
        self,
        tasks: TaskRequest | Sequence[TaskRequest],
        *,
        name: str = "",
        labels: Mapping[str, str] | None = None,
        tenant: str | None = None,
        parallel: int | None = None,
        max_failures: int | None = None,
        within_quota: bool = False,
        after: Sequence[str] = (),
        after_any: Sequence[str] = (),
        after_failure: Sequence[str] = (),
        notify: str | None = None,
        notify_secret: str | None = None,
        key: str | None = None,
        refuse_unplaceable: bool = False,
    ) -> JobCreated:
        """Submit tasks as one job. The cluster accepts it as a whole or refuses it.

        The idempotency key is random by default, so that retries after a broken connection submit the job once. With a
        key of your own you can repeat the call. The job starts once the jobs in `after` have succeeded, those in
        `after_any` have finished, and those in `after_failure` have failed. `notify` is the URL of a webhook, and
        `notify_secret` names the secret that signs it.

        A local cluster accepts a task that it cannot run, and says so in `notes`. If you will wait for the job, pass
        `refuse_unplaceable` to get an error instead.
        """
        listed = [tasks] if isinstance(tasks, dict) else list(tasks)
        job: dict[str, object] = {"tasks": listed, "name": name, "labels": dict(labels or {})}
        options = {"tenant": tenant or self.tenant, "parallel": parallel, "max_failures": max_failures}
        options |= {"notify": notify, "notify_secret": notify_secret}
        earlier = {"after": after, "after_any": after_any, "after_failure": after_failure}
        job |= {name: [jobs] if isinstance(jobs, str) else list(jobs) for name, jobs in earlier.items() if jobs}
        job |= {name: value for name, value in options.items() if value is not None}
        if within_quota:
            job["within_quota"] = True
        headers = idempotency(key or random_key())
        if refuse_unplaceable:
            headers["Grey-Unplaceable"] = "refuse"
        return cast("JobCreated", self._transport.json("POST", "/v1/jobs", json_body=job, headers=headers))

    def build_environment(self, options: Options) -> TaskRequest:
        """Build the `environment` of these options. Returns the fields to add to a task for `submit`."""
        if options.environment in (None, "none") or options.project:
            raise ConfigurationError("`build_environment` needs options with `environment`, and without `project`")
        return cast("TaskRequest", environment_of(self._transport, options))

    def upload(self, content: bytes | str | PathLike[str] | IO[bytes]) -> BlobCreated:
        """Upload bytes, a file by its path, or an open binary file or pipe, for `inputs` and `stdin` of tasks.

        Raises `GreyError` if the file at the path is overwritten during the upload.
        """
        if isinstance(content, (bytes, bytearray, memoryview)):
            return self._upload(io.BytesIO(content))
        if not isinstance(content, (str, PathLike)):
            return self._upload(content)
        # A path such as `/dev/stdin` means another file to the sidecar.
        path = os.path.realpath(content)
        with Path(content).open("rb") as file:
            is_small = os.fstat(file.fileno()).st_size <= MAX_FALSE_SIZE_BYTES
            # JSON cannot hold a name that is not UTF-8, and an open file may have no name any more.
            if is_small or not path.isprintable() or not Path(path).is_file():
                return self._upload(file)
        return cast("BlobCreated", self._transport.call({"call": "upload", "path": path}).answer)

    def _upload(self, file: IO[bytes]) -> BlobCreated:
        if not file.seekable():
            # A retry reads it again.
            with tempfile.TemporaryFile() as copy:
                shutil.copyfileobj(file, copy)
                copy.seek(0)
                return self._upload(copy)
        begin = file.tell()

        def pieces() -> Iterator[bytes]:
            file.seek(begin)
            return iter(functools.partial(file.read, sidecar.PIECE_BYTES), b"")

        return cast("BlobCreated", self._transport.call({"call": "upload"}, pieces).answer)

    def upload_data(self, name: str, path: str | PathLike[str]) -> DataAdded:
        """Store a directory or a file as the next version of a data set, as `grey data add` does."""
        step = {"call": "add_data", **self._transport.route, "name": name, "path": written_path(path)}
        return cast("DataAdded", run_step(step))

    def download_data(self, name: str, path: str | PathLike[str]) -> DataVersion:
        """Copy a data set such as `mnist` or `mnist@3` to a path, as `grey data get` does."""
        step = {"call": "get_data", **self._transport.route, "name": name, "path": written_path(path)}
        return cast("DataVersion", run_step(step))

    def missing_blobs(self, digests: Iterable[str]) -> list[str]:
        """Check up to 1,000 SHA-256 digests, and return those whose data the cluster does not have."""
        body = {"digests": list(digests)}
        missing = self._transport.json("POST", "/v1/blobs/missing", json_body=body, repeatable=True)
        return cast("list[str]", missing["missing"])

    def rerun(
        self,
        job: str,
        *,
        which: Literal["failed", "all"] | None = None,
        tasks: str | None = None,
        key: str | None = None,
    ) -> JobCreated:
        """Run tasks of a job again: the failed and cancelled ones, all of them, or a selection such as `t7,t9..t12`."""
        query = {"which": which, "tasks": tasks}
        path = f"/v1/jobs/{job}/rerun"
        return cast("JobCreated", self.request("POST", path, query=query, key=key or random_key()))

    # Status

    def job(self, job: str, *, wait: float = 0) -> JobStatus:
        """A job's status. `wait` first waits up to that many seconds (at most 60) for the job to finish."""
        return cast("JobStatus", self.request("GET", f"/v1/jobs/{job}", query=waiting(wait)))

    def wait_job(self, job: str, timeout: float | None = None) -> JobStatus:
        """Wait until a job finishes, even through an outage. Raises `TimeoutError` after `timeout` seconds."""
        polls = cast("Iterator[JobStatus]", self._polls(f"/v1/jobs/{job}", timeout, job))
        return next(status for status in polls if status["ended"])

    def _polls(self, path: str, timeout: float | None, what: str) -> Iterator[object]:
        """The responses of consecutive long polls, which outlast an outage."""
        for wait, deadline in waits(timeout, what):
            # Only an answer tells a later outage from a wrong address, so the first request does not wait.
            query = waiting(wait if self._transport.was_reached else 0)
            # `waits` raises the error.
            with contextlib.suppress(DeadlineError):
                yield self._transport.json("GET", path, query=query, deadline=deadline, patient=True)

    def jobs(
        self,
        *,
        tenant: str | None = None,
        name: str | None = None,
        labels: Mapping[str, str] | Sequence[str] = (),
        state: str | None = None,
    ) -> Iterator[JobStatus]:
        """All jobs, newest first. `labels` are a dictionary, or strings such as `team=a`, or `team` for any value."""
        query = {"tenant": tenant, "name": name, "label": label_filters(labels), "state": state}
        return cast("Iterator[JobStatus]", self._pages("/v1/jobs", "jobs", "before", query))

    def task(self, task: str, *, wait: float = 0) -> TaskStatus:
        """A task's status. `wait` first waits up to that many seconds (at most 60) for the task to finish."""
        return cast("TaskStatus", self.request("GET", f"/v1/tasks/{task}", query=waiting(wait)))

    def wait_task(self, task: str, timeout: float | None = None) -> TaskStatus:
        """Wait until a task finishes, even through an outage. Raises `TimeoutError` after `timeout` seconds."""
        polls = cast("Iterator[TaskStatus]", self._polls(f"/v1/tasks/{task}", timeout, task))
        return next(status for status in polls if status["state"] in ("completed", "failed", "cancelled"))

    def tasks(self, job: str | None = None, *, state: str | None = None) -> Iterator[TaskStatus]:
        """The tasks of a job, or those of all unfinished jobs."""
        path = f"/v1/jobs/{job}/tasks" if job else "/v1/tasks"
        return cast("Iterator[TaskStatus]", self._pages(path, "tasks", "from", {"state": state}))

    def _pages(self, path: str, member: str, cursor: str, query: Mapping[str, object]) -> Iterator[object]:
        position = None
        while True:
            page = self.request("GET", path, query={**query, "limit": MAX_PAGE, cursor: position})
            yield from page[member]
            position = page.get("next")
            if position is None:
                return

    def ended_tasks(self, tasks: Sequence[str], *, wait: float = 0, with_content: bool = False) -> EndedTasks:
        """Check up to 10,000 tasks, and return up to 1,000 finished ones with their results.

        `tasks` are ids or ranges, such as `t7` and `t9..t12`. With `wait`, this waits for the first one to finish.
        """
        body = {"tasks": [tasks] if isinstance(tasks, str) else list(tasks), "with_content": with_content}
        ended = self._transport.json("POST", "/v1/tasks/ended", query=waiting(wait), json_body=body, repeatable=True)
        return cast("EndedTasks", ended)

    def events(self, job: str | None = None, *, after: str | None = None) -> Iterator[EventMessage]:
        """Follow the events of a job until it finishes, or those of all jobs forever. Reconnects when necessary.

        Each event has its `id`. Pass it as `after` to continue later. The kind `lagged` marks missing events.
        Without `after`, events begin when you start to iterate, so a finished job has none. Use `wait_job` for that.
        """
        while True:
            request = {"call": "events", "job": job, "after": after, "was_reached": self._transport.was_reached}
            response = self._transport.call(request, whole=False)
            with contextlib.suppress(sidecar.SidecarLostError), contextlib.closing(response):
                for kind, identity, data in map(json.loads, response.pieces()):
                    if kind != "job":
                        yield cast("EventMessage", {"kind": kind, **data, "id": identity})
                    elif after:  # The server sends the job's status in place of events that it has lost.
                        yield cast("EventMessage", {"kind": "lagged", "job": job, "missed": None, "id": identity})
                    after = identity or after
                return
            if not after and not job:
                # The sidecar was lost before the first event, so the server cannot know where to continue.
                yield cast("EventMessage", {"kind": "lagged", "missed": None, "id": ""})

    # Results

    def compare(
        self,
        *jobs: str,
        sort: str | Sequence[str] = (),
        reverse: bool = False,
        metrics: str | Sequence[str] = (),
        name: str | None = None,
        search: str | None = None,
        labels: Mapping[str, str] | Sequence[str] = (),
        state: str | None = None,
        tenant: str | None = None,
        limit: int | None = None,
        all_projects: bool = False,
    ) -> list[dict[str, Any]]:
        """The table of `grey job compare`, with a dictionary for each task. `pandas.DataFrame` takes it as it is.

        Without `jobs`, it has the recent jobs of the project around the working directory that match the filters.
        A missing value is `None`. `metrics` are patterns of further output files with metrics.
        """
        filters = {"name": name, "search": search, "labels": label_filters(labels), "state": state, "tenant": tenant}
        choice = {
            "jobs": jobs,
            "filters": filters,
            "limit": limit,
            "all_projects": all_projects,
            "metrics": as_list(metrics),
            "sort": as_list(sort),
            "reverse": reverse,
        }
        response = self._transport.call({"call": "compare", "choice": choice, "directory": written_path(Path.cwd())})
        rows: list[dict[str, Any]] = json.loads(response.content)
        for row in rows:
            for metric in response.answer["metrics"]:
                # JSON has no NaN and no infinity, so these arrive as texts.
                if isinstance(row[metric], str):
                    row[metric] = float(row[metric])
        return rows

    def logs(self, task: str, stream: Stream = "stdout", *, offset: int = 0, attempt: int | None = None) -> bytes:
        """Return the output of a task so far."""
        query = {"stream": stream, "offset": offset, "attempt": attempt}
        return downloaded(lambda: self._transport.request("GET", f"/v1/tasks/{task}/logs", query=query).whole().content)

    def follow_logs(self, task: str, stream: Stream = "stdout", *, offset: int = 0) -> Iterator[bytes]:
        """Return the output of a task while it runs, until the end of its attempt.

        Waits for its start, and continues after a broken connection.
        """
        return self._follow(task, stream, offset, until_end_of_task=False)

    def follow_attempts(self, task: str, stream: Stream = "stdout") -> Iterator[bytes]:
        """Return the output of a task while it runs, one attempt after another, until the task has finished."""
        yield from self._follow(task, stream, 0, until_end_of_task=True)

    def _follow(self, task: str, stream: Stream, offset: int, *, until_end_of_task: bool) -> Iterator[bytes]:
        request = {"call": "follow", "task": task, "stream": stream, "until_end_of_task": until_end_of_task}

        def opened(attempt: int | None, offset: int) -> Response:
            while True:
                try:
                    return self._transport.call({**request, "attempt": attempt, "offset": offset}, whole=False)
                except UnreachableError as error:
                    if not self._transport.is_outage(error):
                        raise
                time.sleep(RECONNECT_WAIT)

        def pieces(response: Response, offset: int) -> Iterator[bytes]:
            attempt = None
            while True:
                try:
                    for piece in response.pieces():
                        while response.notices:
                            # The first attempt begins at the caller's offset.
                            attempt, offset = response.notices.pop(0)["attempt"], 0 if attempt else offset
                        offset += len(piece)
                        yield piece
                except sidecar.SidecarLostError:
                    response = opened(attempt, offset)
                else:
                    return

        return pieces(opened(None, offset), offset)

    def output(self, task: str, file: int | str, *, attempt: int | None = None) -> bytes:
        """An output file of a task, by its number or path."""
        with tempfile.TemporaryDirectory(prefix="grey-output-") as directory:
            self.save_output(task, file, path := Path(directory, "output"), attempt=attempt)
            return path.read_bytes()

    def save_output(self, task: str, file: int | str, path: str | PathLike[str], *, attempt: int | None = None) -> None:
        """Write an output file of a task to a local file, which is replaced once the download is complete.

        An executable file stays executable if you select it by its path.
        """
        with replacing(Path(path).absolute()) as temporary:
            request = {
                "call": "download",
                "task": task,
                "attempt": attempt,
                "file": file,
                "path": written_path(temporary),
            }
            answer = self._transport.call(request).answer
            if answer["is_executable"] is None:
                names = f"; its files are {', '.join(answer['names'])}" if answer["names"] else ""
                raise GreyError(f"task {task} has no output file `{file}`{names}")
            if answer["is_executable"]:
                mode = temporary.stat().st_mode
                temporary.chmod(mode | (mode & 0o444) >> 2)

    def proof(self, task: str, *, attempt: int | None = None) -> ExecutionProof:
        """The signed proof of an execution. Save it as JSON to check it with `grey verify`."""
        return cast("ExecutionProof", self.request("GET", f"/v1/tasks/{task}/proof", query={"attempt": attempt}))

    def verify(self, task: str, *, workers: int = 1) -> TaskVerification:
        """Run a finished task again on other workers, to compare the results."""
        path = f"/v1/tasks/{task}/verify"
        verification = self._transport.json("POST", path, json_body={"workers": workers}, repeatable=True)
        return cast("TaskVerification", verification)

    def verification(self, task: str, *, wait: float = 0) -> TaskVerification:
        """The verification of a task. `wait` first waits up to that many seconds (at most 60) for it to finish."""
        return cast("TaskVerification", self.request("GET", f"/v1/tasks/{task}/verification", query=waiting(wait)))

    def exec(self, task: str, command: Sequence[str], *, stdin: bytes = b"") -> ProgramResult:
        """Run a program inside of a running task, with its files and limits, and wait until it exits.

        `stdin` has at most 64 KiB.
        """
        if len(stdin) > MAX_STDIN_BYTES:
            message = f"`stdin` has {len(stdin)} bytes, and the limit is {MAX_STDIN_BYTES}"
            raise ConfigurationError(message, "`grey task exec -i` accepts any length")
        with contextlib.closing(Program(self._transport, task, command)) as program:
            if stdin:
                program.write(stdin)
            return ProgramResult(*program.finish())

    # Changes

    def set_job_timeout(self, job: str, timeout: float) -> TimeoutChanged:
        """Change the timeout of all tasks of a job, in seconds from their start."""
        return self._set_timeout(f"/v1/jobs/{job}/timeout", timeout)

    def set_task_timeout(self, task: str, timeout: float) -> TimeoutChanged:
        """Change the timeout of a task, in seconds from its start."""
        return self._set_timeout(f"/v1/tasks/{task}/timeout", timeout)

    def _set_timeout(self, path: str, timeout: float) -> TimeoutChanged:
        body = {"timeout_ms": round(1000 * timeout)}
        return cast("TimeoutChanged", self._transport.json("POST", path, json_body=body, repeatable=True))

    # Cluster, tenants and tokens

    def tenants(self) -> list[TenantStatus]:
        """The tenants that the token may see, with their quotas and usage."""
        return cast("list[TenantStatus]", self.request("GET", "/v1/tenants")["tenants"])

    def usage_proofs(
        self, *, from_ms: int | None = None, until_ms: int | None = None, tenant: str | None = None
    ) -> Iterator[dict[str, Any]]:
        """The proof of each attempt behind the usage."""
        query = {"from_ms": from_ms, "until_ms": until_ms, "tenant": tenant}
        return self._all_parts("/v1/usage/proofs", query)

    def metrics(self) -> str:
        """Metrics of the tenants that the token may see, for Prometheus."""
        return self._transport.request("GET", "/v1/metrics", whole=True).content.decode()

    def export_audit_records(self, *, from_: int | None = None) -> Iterator[dict[str, Any]]:
        """Export audit records, oldest first. Save them as JSON lines to check them with `grey audit verify`."""
        return self._all_parts("/v1/audit/export", {"from": from_})

    def _all_parts(self, path: str, query: Mapping[str, object]) -> Iterator[dict[str, Any]]:
        """The JSON lines of a response, and of each further part that its header `Link` names."""

        def part() -> tuple[bytes, str]:
            response = self._transport.request("GET", path, query=query).whole()
            return response.content, response.answer["link"] or ""

        while True:
            # A part is read whole, so that a slow consumer holds no connection, and a retry repeats no line.
            content, link = downloaded(part)
            yield from map(json.loads, content.splitlines())
            if not (following := re.match(r'<([^>]+)>; *rel="next"', link)):
                return
            path, query = following[1], {}

    def save_snapshot(self, path: str | PathLike[str]) -> None:
        """Write a backup of the whole cluster to a local file, which only its owner can read.

        It replaces an earlier file only if `grey cluster snapshot --check` finds the new backup complete. Otherwise it
        saves the new one beside it, and raises `GreyError`.
        """
        target = Path(path)
        is_replaced = target.is_file() and target.stat().st_size > 0
        saved = target.with_name(f"{target.name}.{time.time_ns() // 10**6}.incomplete") if is_replaced else target

        def download() -> None:
            with replacing(saved) as temporary:
                temporary.touch(0o600, exist_ok=False)
                with temporary.open("wb") as file:
                    file.writelines(self._transport.request("GET", "/v1/cluster/snapshot").pieces())

        downloaded(download)
        if not is_replaced:
            return
        command = [str(find_binary()), "cluster", "snapshot", "--check", "--", str(saved)]
        checked = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603 - it is ours
        if checked.returncode:
            raise GreyError(f"the backup is in {saved}, and has not replaced {target}: {checked.stderr.strip()}")
        saved.replace(target)

    def tokens(self) -> list[TokenStatus]:
        """The tokens of the tenant, without their secrets."""
        return cast("list[TokenStatus]", self.request("GET", "/v1/tokens")["tokens"])

    def create_token(
        self,
        name: str,
        role: str,
        *,
        tenant: str | None = None,
        valid_ms: int | None = None,
        same_as: str | None = None,
    ) -> TokenCreated:
        """Create a token, for 90 days unless `valid_ms` is given. Only this response has its secret.

        The token is a new person, unless `same_as` names a token or a job of an existing one.
        """
        valid_ms = TOKEN_VALID_MS if valid_ms is None else valid_ms
        tenant = tenant or (self.tenant if role in TENANT_ROLES else None)
        options = {"name": name, "role": role, "tenant": tenant, "valid_ms": valid_ms, "same_as": same_as}
        body = {name: value for name, value in options.items() if value is not None}
        return cast("TokenCreated", self.request("POST", "/v1/tokens", json=body))


def idempotency(key: str | None) -> dict[str, str]:
    """The header of an idempotency key."""
    if key and not key.isascii():
        raise ValueError(f"the key {key!r} must have only ASCII characters")
    return {"Idempotency-Key": key} if key else {}


def waiting(seconds: float) -> dict[str, object]:
    """The query of a request that may wait."""
    return {"wait_ms": round(1000 * min(seconds, MAX_WAIT_SECONDS))} if seconds > 0 else {}


def waits(timeout: float | None, what: str) -> Iterator[tuple[float, float | None]]:
    """The waits of consecutive requests until a timeout, each with the monotonic time of the timeout."""
    if timeout is not None and not hasattr(timeout, "__float__"):
        raise TypeError(f"`timeout` is {timeout!r}; write a number of seconds")
    deadline = None if timeout is None else time.monotonic() + timeout
    while True:
        left = POLL_SECONDS if deadline is None else min(deadline - time.monotonic(), POLL_SECONDS)
        yield max(left, 0), deadline
        if deadline is not None and time.monotonic() >= deadline:
            raise TimeoutError(f"{what} has not ended within {timeout:g} s")


def as_list(texts: str | Sequence[str]) -> list[str]:
    """One text or several."""
    return [texts] if isinstance(texts, str) else list(texts)


def label_filters(labels: Mapping[str, str] | Sequence[str]) -> list[str]:
    """Labels as the filters of a list of jobs."""
    if isinstance(labels, Mapping):
        return [f"{key}={value}" for key, value in labels.items()]
    return as_list(labels)


def random_key() -> str:
    """A text that nobody else has."""
    return os.urandom(16).hex()


@contextlib.contextmanager
def replacing(target: Path) -> Iterator[Path]:
    """The path for a new file, which replaces the target if the block succeeds."""
    temporary = target.with_name(f".grey-{random_key()}")
    try:
        yield temporary
        temporary.replace(target)
    finally:
        temporary.unlink(missing_ok=True)


def downloaded(download: Callable[[], Saved]) -> Saved:
    """Call `download`, and again from its beginning if its connection breaks."""
    for _ in range(BROKEN_RETRIES):
        with contextlib.suppress(BrokenConnectionError):
            return download()
    return download()
