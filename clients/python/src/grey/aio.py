"""The HTTP API as coroutines. `clients/generate` writes this file from `client.py`."""

from __future__ import annotations

import asyncio
import threading
import weakref
from concurrent.futures import Future
from typing import IO, TYPE_CHECKING, Any, Literal, ParamSpec, TypeVar

from . import cancellation
from .client import Client, ProgramResult, Stream

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
    from os import PathLike

    from .options import Options
    from .types import (
        AcceptClockRequest,
        AuditList,
        BlobCreated,
        BlobParts,
        BlobRequest,
        CacheLookups,
        CacheSettings,
        CancelResponse,
        Capacity,
        ClockStatus,
        ClusterLoad,
        ClusterStatus,
        ContentDeleted,
        ContradictionList,
        DataAdded,
        DataList,
        DataRequest,
        DataVersion,
        DemandList,
        DisconnectSetting,
        DryRun,
        DryRunRequest,
        EndedTasks,
        EnteringSetting,
        EnvironmentList,
        EventMessage,
        ExecutionKey,
        ExecutionProof,
        FairnessReport,
        FeatureLevelRaised,
        Identity,
        IssuingKeyAsked,
        IssuingKeyCertified,
        IssuingKeyStatus,
        JobCache,
        JobCreated,
        JobDescription,
        JobGpus,
        JobProgress,
        JobStages,
        JobStatus,
        JobTally,
        JobTimeline,
        JobUsage,
        JobWarnings,
        JoinTokenCreated,
        JoinTokenList,
        JoinTokenRequest,
        JoinTokenStatus,
        LeadershipTransferred,
        LeastIsolation,
        LoginProviders,
        LoginRequest,
        MachinePools,
        MachinesWanted,
        MemberList,
        MemberRequest,
        NodeList,
        NodeStatus,
        OutputBlobs,
        OwnershipSetting,
        PartitionList,
        PartitionSettings,
        PartitionStatus,
        PermittedOwners,
        Preemption,
        PriceChange,
        PriceLists,
        Producer,
        PruneRequest,
        Queue,
        QueueSetting,
        QuotaCaps,
        QuotaLimits,
        QuotaRequest,
        ReputationList,
        RerunRequest,
        RetentionTimes,
        RootFile,
        RootLoginRequest,
        RunList,
        RunsRequest,
        SamplingRequest,
        SamplingStatus,
        ScheduleList,
        ScheduleRequest,
        ScheduleStatus,
        SecretList,
        SecretRequest,
        SecretsKeyStatus,
        SecretStatus,
        ServiceHalfLife,
        SignedResultList,
        StorageCheck,
        StorageCheckRequest,
        TaskExplanation,
        TaskList,
        TaskProvenance,
        TaskReads,
        TaskRequest,
        TaskResult,
        TaskStatus,
        TaskUsage,
        TaskVerification,
        TenantAliases,
        TenantRequest,
        TenantStatus,
        TenantUserRequest,
        TimeoutChanged,
        TokenCreated,
        TokenStatus,
        TransferRequest,
        TrustPolicyChange,
        TrustPolicyStatus,
        UnprovedRequest,
        UnprovedResult,
        UploadsDeleted,
        UsageReport,
        UserMapping,
        UserMappingList,
        UserMappingRequest,
        UserRequirement,
        UserUnmapped,
        UserUnmapRequest,
        VerificationsRequested,
        VerifyTasksRequest,
        WaitingTasks,
        WebPage,
        WhatIf,
        WhatIfRequest,
        WidestNetwork,
        WorkerReputation,
        WorkersRemoved,
        WorkerTokenRequest,
    )

P = ParamSpec("P")
T = TypeVar("T")
# Requests of one client that wait at the same time. Further ones queue.
MAX_REQUESTS = 32


class AsyncClient:
    """`Client` for `asyncio`: the same methods as coroutines and asynchronous iterators.

    Threads send the requests, at most 32 at once. To wait for many tasks, ask for all of them by `ended_tasks`.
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
        """Select the cluster as `Client` does."""
        self.client = Client(address, token=token, ca=ca, context=context, data_dir=data_dir)
        self._room = weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, asyncio.Semaphore]()

    @property
    def tenant(self) -> str | None:
        """The tenant of jobs that name none."""
        return self.client.tenant

    @tenant.setter
    def tenant(self, tenant: str | None) -> None:
        self.client.tenant = tenant

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections."""
        self.client.close()

    async def _run(self, method: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        return await self._run_with(cancellation.Cancellation(), lambda: method(*args, **kwargs))

    async def _run_with(self, own: cancellation.Cancellation, call: Callable[[], T]) -> T:
        answer = Future[T]()

        def run() -> None:
            cancellation.current.set(own)
            if answer.set_running_or_notify_cancel():
                try:
                    answer.set_result(call())
                except BaseException as error:  # noqa: BLE001 - the caller gets all of them
                    answer.set_exception(error)

        async with self._room.setdefault(asyncio.get_running_loop(), asyncio.Semaphore(MAX_REQUESTS)):
            # The thread of a cancelled call may still connect, and must not keep the program from ending.
            threading.Thread(target=run, name="grey-async", daemon=True).start()
            try:
                return await asyncio.wrap_future(answer)
            except asyncio.CancelledError:
                own.cancel()
                raise

    async def _iterate(self, method: Callable[P, Iterator[T]], *args: P.args, **kwargs: P.kwargs) -> AsyncIterator[T]:
        own, end = cancellation.Cancellation(), object()
        iterator = await self._run_with(own, lambda: method(*args, **kwargs))
        while (item := await self._run_with(own, lambda: next(iterator, end))) is not end:
            yield item  # type: ignore[misc]

    async def request(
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
        return await self._run(
            self.client.request, method, path, query=query, json=json, key=key, repeatable=repeatable
        )

    async def submit(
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
        return await self._run(
            self.client.submit,
            tasks,
            name=name,
            labels=labels,
            tenant=tenant,
            parallel=parallel,
            max_failures=max_failures,
            within_quota=within_quota,
            after=after,
            after_any=after_any,
            after_failure=after_failure,
            notify=notify,
            notify_secret=notify_secret,
            key=key,
            refuse_unplaceable=refuse_unplaceable,
        )

    async def build_environment(self, options: Options) -> TaskRequest:
        """Build the `environment` of these options. Returns the fields to add to a task for `submit`."""
        return await self._run(self.client.build_environment, options)

    async def upload(self, content: bytes | str | PathLike[str] | IO[bytes]) -> BlobCreated:
        """Upload bytes, a file by its path, or an open binary file or pipe, for `inputs` and `stdin` of tasks.

        Raises `GreyError` if the file at the path is overwritten during the upload.
        """
        return await self._run(self.client.upload, content)

    async def upload_data(self, name: str, path: str | PathLike[str]) -> DataAdded:
        """Store a directory or a file as the next version of a data set, as `grey data add` does."""
        return await self._run(self.client.upload_data, name, path)

    async def download_data(self, name: str, path: str | PathLike[str]) -> DataVersion:
        """Copy a data set such as `mnist` or `mnist@3` to a path, as `grey data get` does."""
        return await self._run(self.client.download_data, name, path)

    async def missing_blobs(self, digests: Iterable[str]) -> list[str]:
        """Check up to 1,000 SHA-256 digests, and return those whose data the cluster does not have."""
        return await self._run(self.client.missing_blobs, digests)

    async def rerun(
        self,
        job: str,
        *,
        which: Literal["failed", "all"] | None = None,
        tasks: str | None = None,
        key: str | None = None,
    ) -> JobCreated:
        """Run tasks of a job again: the failed and cancelled ones, all of them, or a selection such as `t7,t9..t12`."""
        return await self._run(self.client.rerun, job, which=which, tasks=tasks, key=key)

    async def job(self, job: str, *, wait: float = 0) -> JobStatus:
        """A job's status. `wait` first waits up to that many seconds (at most 60) for the job to finish."""
        return await self._run(self.client.job, job, wait=wait)

    async def wait_job(self, job: str, timeout: float | None = None) -> JobStatus:
        """Wait until a job finishes, even through an outage. Raises `TimeoutError` after `timeout` seconds."""
        return await self._run(self.client.wait_job, job, timeout)

    def jobs(
        self,
        *,
        tenant: str | None = None,
        name: str | None = None,
        labels: Mapping[str, str] | Sequence[str] = (),
        state: str | None = None,
    ) -> AsyncIterator[JobStatus]:
        """All jobs, newest first. `labels` are a dictionary, or strings such as `team=a`, or `team` for any value."""
        return self._iterate(self.client.jobs, tenant=tenant, name=name, labels=labels, state=state)

    async def task(self, task: str, *, wait: float = 0) -> TaskStatus:
        """A task's status. `wait` first waits up to that many seconds (at most 60) for the task to finish."""
        return await self._run(self.client.task, task, wait=wait)

    async def wait_task(self, task: str, timeout: float | None = None) -> TaskStatus:
        """Wait until a task finishes, even through an outage. Raises `TimeoutError` after `timeout` seconds."""
        return await self._run(self.client.wait_task, task, timeout)

    def tasks(self, job: str | None = None, *, state: str | None = None) -> AsyncIterator[TaskStatus]:
        """The tasks of a job, or those of all unfinished jobs."""
        return self._iterate(self.client.tasks, job, state=state)

    async def ended_tasks(self, tasks: Sequence[str], *, wait: float = 0, with_content: bool = False) -> EndedTasks:
        """Check up to 10,000 tasks, and return up to 1,000 finished ones with their results.

        `tasks` are ids or ranges, such as `t7` and `t9..t12`. With `wait`, this waits for the first one to finish.
        """
        return await self._run(self.client.ended_tasks, tasks, wait=wait, with_content=with_content)

    def events(self, job: str | None = None, *, after: str | None = None) -> AsyncIterator[EventMessage]:
        """Follow the events of a job until it finishes, or those of all jobs forever. Reconnects when necessary.

        Each event has its `id`. Pass it as `after` to continue later. The kind `lagged` marks missing events.
        Without `after`, events begin when you start to iterate, so a finished job has none. Use `wait_job` for that.
        """
        return self._iterate(self.client.events, job, after=after)

    async def compare(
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
        return await self._run(
            self.client.compare,
            *jobs,
            sort=sort,
            reverse=reverse,
            metrics=metrics,
            name=name,
            search=search,
            labels=labels,
            state=state,
            tenant=tenant,
            limit=limit,
            all_projects=all_projects,
        )

    async def logs(self, task: str, stream: Stream = "stdout", *, offset: int = 0, attempt: int | None = None) -> bytes:
        """Return the output of a task so far."""
        return await self._run(self.client.logs, task, stream, offset=offset, attempt=attempt)

    def follow_logs(self, task: str, stream: Stream = "stdout", *, offset: int = 0) -> AsyncIterator[bytes]:
        """Return the output of a task while it runs, until the end of its attempt.

        Waits for its start, and continues after a broken connection.
        """
        return self._iterate(self.client.follow_logs, task, stream, offset=offset)

    def follow_attempts(self, task: str, stream: Stream = "stdout") -> AsyncIterator[bytes]:
        """Return the output of a task while it runs, one attempt after another, until the task has finished."""
        return self._iterate(self.client.follow_attempts, task, stream)

    async def output(self, task: str, file: int | str, *, attempt: int | None = None) -> bytes:
        """An output file of a task, by its number or path."""
        return await self._run(self.client.output, task, file, attempt=attempt)

    async def save_output(
        self, task: str, file: int | str, path: str | PathLike[str], *, attempt: int | None = None
    ) -> None:
        """Write an output file of a task to a local file, which is replaced once the download is complete.

        An executable file stays executable if you select it by its path.
        """
        return await self._run(self.client.save_output, task, file, path, attempt=attempt)

    async def proof(self, task: str, *, attempt: int | None = None) -> ExecutionProof:
        """The signed proof of an execution. Save it as JSON to check it with `grey verify`."""
        return await self._run(self.client.proof, task, attempt=attempt)

    async def verify(self, task: str, *, workers: int = 1) -> TaskVerification:
        """Run a finished task again on other workers, to compare the results."""
        return await self._run(self.client.verify, task, workers=workers)

    async def verification(self, task: str, *, wait: float = 0) -> TaskVerification:
        """The verification of a task. `wait` first waits up to that many seconds (at most 60) for it to finish."""
        return await self._run(self.client.verification, task, wait=wait)

    async def exec(self, task: str, command: Sequence[str], *, stdin: bytes = b"") -> ProgramResult:
        """Run a program inside of a running task, with its files and limits, and wait until it exits.

        `stdin` has at most 64 KiB.
        """
        return await self._run(self.client.exec, task, command, stdin=stdin)

    async def set_job_timeout(self, job: str, timeout: float) -> TimeoutChanged:
        """Change the timeout of all tasks of a job, in seconds from their start."""
        return await self._run(self.client.set_job_timeout, job, timeout)

    async def set_task_timeout(self, task: str, timeout: float) -> TimeoutChanged:
        """Change the timeout of a task, in seconds from its start."""
        return await self._run(self.client.set_task_timeout, task, timeout)

    async def tenants(self) -> list[TenantStatus]:
        """The tenants that the token may see, with their quotas and usage."""
        return await self._run(self.client.tenants)

    def usage_proofs(
        self, *, from_ms: int | None = None, until_ms: int | None = None, tenant: str | None = None
    ) -> AsyncIterator[dict[str, Any]]:
        """The proof of each attempt behind the usage."""
        return self._iterate(self.client.usage_proofs, from_ms=from_ms, until_ms=until_ms, tenant=tenant)

    async def metrics(self) -> str:
        """Metrics of the tenants that the token may see, for Prometheus."""
        return await self._run(self.client.metrics)

    def export_audit_records(self, *, from_: int | None = None) -> AsyncIterator[dict[str, Any]]:
        """Export audit records, oldest first. Save them as JSON lines to check them with `grey audit verify`."""
        return self._iterate(self.client.export_audit_records, from_=from_)

    async def save_snapshot(self, path: str | PathLike[str]) -> None:
        """Write a backup of the whole cluster to a local file, which only its owner can read.

        It replaces an earlier file only if `grey cluster snapshot --check` finds the new backup complete. Otherwise it
        saves the new one beside it, and raises `GreyError`.
        """
        return await self._run(self.client.save_snapshot, path)

    async def tokens(self) -> list[TokenStatus]:
        """The tokens of the tenant, without their secrets."""
        return await self._run(self.client.tokens)

    async def create_token(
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
        return await self._run(self.client.create_token, name, role, tenant=tenant, valid_ms=valid_ms, same_as=same_as)

    async def list_audit_records(
        self,
        *,
        before: int | None = None,
        limit: int | None = None,
        since_ms: int | None = None,
        until_ms: int | None = None,
        tenant: str | None = None,
        actor: str | None = None,
        action: str | None = None,
        outcome: str | None = None,
    ) -> AuditList:
        """List audit records, newest first."""
        return await self._run(
            self.client.list_audit_records,
            before=before,
            limit=limit,
            since_ms=since_ms,
            until_ms=until_ms,
            tenant=tenant,
            actor=actor,
            action=action,
            outcome=outcome,
        )

    async def upload_blob_parts(self, body: BlobRequest) -> BlobParts:
        """Check the parts of a blob in the cluster's bucket, and get the URLs for the next ones."""
        return await self._run(self.client.upload_blob_parts, body)

    async def get_cache_settings(self, *, tenant: str | None = None) -> CacheSettings:
        """Get the settings of a tenant's result cache."""
        return await self._run(self.client.get_cache_settings, tenant=tenant)

    async def set_cache_settings(self, body: CacheSettings, *, tenant: str | None = None) -> CacheSettings:
        """Change the settings of a tenant's result cache."""
        return await self._run(self.client.set_cache_settings, body, tenant=tenant)

    async def dry_run_job(self, body: DryRunRequest) -> DryRun:
        """Find out which tasks of a job would run, and why, without submitting it."""
        return await self._run(self.client.dry_run_job, body)

    async def get_cache_lookups(self, *, tenant: str | None = None) -> CacheLookups:
        """Count the hits and misses of a tenant's build tools."""
        return await self._run(self.client.get_cache_lookups, tenant=tenant)

    async def get_unproved_result(self, digest: str, *, tenant: str | None = None) -> UnprovedResult:
        """Find the result that a client has stored under a key."""
        return await self._run(self.client.get_unproved_result, digest, tenant=tenant)

    async def set_unproved_result(
        self, digest: str, body: UnprovedRequest, *, tenant: str | None = None
    ) -> UnprovedResult:
        """Store a client's own result under a key."""
        return await self._run(self.client.set_unproved_result, digest, body, tenant=tenant)

    async def get_capacity(self, *, tenant: str | None = None) -> Capacity:
        """List the workers that a tenant can use."""
        return await self._run(self.client.get_capacity, tenant=tenant)

    async def cluster(self, *, stale: bool | None = None) -> ClusterStatus:
        """Get the cluster's status as the leader sees it."""
        return await self._run(self.client.cluster, stale=stale)

    async def certify_issuing_key(self, body: IssuingKeyCertified) -> IssuingKeyStatus:
        """Make the next issuing key current, with its certificate by the root key."""
        return await self._run(self.client.certify_issuing_key, body)

    async def request_issuing_key(self) -> IssuingKeyAsked:
        """Create the next issuing key, and return the request for the root key to certify it.

        Repeating the request returns the same key.
        """
        return await self._run(self.client.request_issuing_key)

    async def set_quota_caps(self, body: QuotaCaps) -> QuotaCaps:
        """Set whether memory and CPU quotas also cap what tasks use."""
        return await self._run(self.client.set_quota_caps, body)

    async def check_storage(self, body: StorageCheckRequest) -> StorageCheck:
        """Have all servers check and repair their stored data, or get the progress of that."""
        return await self._run(self.client.check_storage, body)

    async def get_clock(self) -> ClockStatus:
        """Get the confirmed date and the offsets of the servers' clocks."""
        return await self._run(self.client.get_clock)

    async def accept_clock(self, body: AcceptClockRequest) -> ClockStatus:
        """Accept the leader's clock, and remove the data that has expired by it."""
        return await self._run(self.client.accept_clock, body)

    async def get_demand(self) -> DemandList:
        """Get the tasks that wait only for a worker, by kind."""
        return await self._run(self.client.get_demand)

    async def report_pools(self, body: MachinePools, *, wait_ms: int | None = None) -> MachinesWanted:
        """Report pools of machines, and get the machines that each needs."""
        return await self._run(self.client.report_pools, body, wait_ms=wait_ms)

    async def set_disconnect(self, body: DisconnectSetting) -> DisconnectSetting:
        """Set how long tasks keep running on a disconnected worker, by default and at most."""
        return await self._run(self.client.set_disconnect, body)

    async def set_entering(self, body: EnteringSetting) -> EnteringSetting:
        """Allow or forbid programs and port connections in all running tasks."""
        return await self._run(self.client.set_entering, body)

    async def set_service_half_life(self, body: ServiceHalfLife) -> ServiceHalfLife:
        """Set the half-life with which past usage counts towards fair shares."""
        return await self._run(self.client.set_service_half_life, body)

    async def set_isolation(self, body: LeastIsolation) -> LeastIsolation:
        """Set the minimum isolation level of all tasks."""
        return await self._run(self.client.set_isolation, body)

    async def get_cluster_load(self) -> ClusterLoad:
        """Get the load and the queue of the last hour."""
        return await self._run(self.client.get_cluster_load)

    async def set_network(self, body: WidestNetwork) -> WidestNetwork:
        """Set the widest network of tenants without a setting of their own."""
        return await self._run(self.client.set_network, body)

    async def set_ownership(self, body: OwnershipSetting) -> OwnershipSetting:
        """Set whether only its owner and the administrators may change a job, in all tenants."""
        return await self._run(self.client.set_ownership, body)

    async def list_partitions(self) -> PartitionList:
        """List the partitions with their definitions."""
        return await self._run(self.client.list_partitions)

    async def delete_partition(self, partition: str) -> PartitionStatus:
        """Delete the definition of a partition that has no unfinished job."""
        return await self._run(self.client.delete_partition, partition)

    async def set_partition(self, partition: str, body: PartitionSettings) -> PartitionStatus:
        """Create a partition, or replace its definition."""
        return await self._run(self.client.set_partition, partition, body)

    async def set_preemption(self, body: Preemption) -> Preemption:
        """Turn preemption on or off.

        Omitted times are unchanged.
        """
        return await self._run(self.client.set_preemption, body)

    async def set_queue(self, body: QueueSetting) -> QueueSetting:
        """Set whether every tenant sees the outlines of all unfinished jobs, and which devices are free."""
        return await self._run(self.client.set_queue, body)

    async def get_default_quota(self) -> QuotaLimits:
        """Get the limits of tenants that have none of their own."""
        return await self._run(self.client.get_default_quota)

    async def set_default_quota(self, body: QuotaRequest) -> QuotaLimits:
        """Change the limits of tenants that have none of their own."""
        return await self._run(self.client.set_default_quota, body)

    async def get_retention(self) -> RetentionTimes:
        """Get the retention times."""
        return await self._run(self.client.get_retention)

    async def set_retention(self, body: RetentionTimes) -> RetentionTimes:
        """Change retention times.

        Omitted ones are unchanged, and shorter ones take effect after an hour.
        """
        return await self._run(self.client.set_retention, body)

    async def cluster_root(self) -> RootFile:
        """Get the root file for verifiers."""
        return await self._run(self.client.cluster_root)

    async def get_sampling(self) -> SamplingStatus:
        """Get the state of sampling, which runs some tasks again to check their workers."""
        return await self._run(self.client.get_sampling)

    async def set_sampling(self, body: SamplingRequest) -> SamplingStatus:
        """Turn sampling on or off, or change its minimum rate."""
        return await self._run(self.client.set_sampling, body)

    async def replace_secrets_key(self) -> SecretsKeyStatus:
        """Begin to encrypt the secrets of all tenants with another key.

        Tasks go on meanwhile. Repeating the request changes nothing until it is done.
        """
        return await self._run(self.client.replace_secrets_key)

    async def transfer_leadership(self, body: TransferRequest) -> LeadershipTransferred:
        """Transfer leadership to another server.

        The response comes when that server leads, within 10 s.
        """
        return await self._run(self.client.transfer_leadership, body)

    async def get_trust_policy(self) -> TrustPolicyStatus:
        """Get the trust policy."""
        return await self._run(self.client.get_trust_policy)

    async def set_trust_policy(self, body: TrustPolicyChange) -> TrustPolicyStatus:
        """Replace the trust policy.

        Nodes are appraised under it when they renew their certificates.
        """
        return await self._run(self.client.set_trust_policy, body)

    async def raise_feature_level(self) -> FeatureLevelRaised:
        """Raise the feature level to the newest one that all servers understand.

        This cannot be undone.
        """
        return await self._run(self.client.raise_feature_level)

    async def open_web_page(self) -> WebPage:
        """Serve a local cluster's web page on the loopback interface, and get its URL and token."""
        return await self._run(self.client.open_web_page)

    async def list_data_sets(self, *, tenant: str | None = None) -> DataList:
        """List the latest version of each data set of a tenant."""
        return await self._run(self.client.list_data_sets, tenant=tenant)

    async def add_data_version(self, body: DataRequest, *, tenant: str | None = None) -> DataAdded:
        """Store files as the next version of a data set, unless its latest version has them."""
        return await self._run(self.client.add_data_version, body, tenant=tenant)

    async def delete_data(self, data: str, *, tenant: str | None = None) -> DataList:
        """Delete one version of a data set, or without a number all of them.

        Jobs and schedules keep their files.
        """
        return await self._run(self.client.delete_data, data, tenant=tenant)

    async def get_data_version(self, data: str, *, tenant: str | None = None) -> DataVersion:
        """Get a version of a data set, by default the latest one."""
        return await self._run(self.client.get_data_version, data, tenant=tenant)

    async def list_data_versions(self, data: str, *, tenant: str | None = None) -> DataList:
        """List the versions of a data set."""
        return await self._run(self.client.list_data_versions, data, tenant=tenant)

    async def fairness(self, *, over_ms: int | None = None) -> FairnessReport:
        """Get the fair shares of tenants, and what they were owed and got.

        A tenant sees only its own.
        """
        return await self._run(self.client.fairness, over_ms=over_ms)

    async def get_identity(self) -> Identity:
        """Get the name, role and tenant of the request's token."""
        return await self._run(self.client.get_identity)

    async def get_image_name(self, image: str, *, tenant: str | None = None) -> UnprovedResult:
        """Find the description of an uploaded image, by the digest of its full name."""
        return await self._run(self.client.get_image_name, image, tenant=tenant)

    async def set_image_name(self, image: str, body: UnprovedRequest, *, tenant: str | None = None) -> UnprovedResult:
        """Store the description of an uploaded image under the digest of its full name, as `grey image upload` does."""
        return await self._run(self.client.set_image_name, image, body, tenant=tenant)

    async def get_job_cache(self, job: str) -> JobCache:
        """Find the results of a job that were not cached, and cache hits whose reads were never watched."""
        return await self._run(self.client.get_job_cache, job)

    async def cancel_job(self, job: str) -> CancelResponse:
        """Cancel the remaining tasks of a job."""
        return await self._run(self.client.cancel_job, job)

    async def delete_content(self, job: str) -> ContentDeleted:
        """Delete the logs, output files and inputs of a finished job.

        Its record, hashes and proofs remain.
        """
        return await self._run(self.client.delete_content, job)

    async def list_contradictions(
        self, job: str, *, from_: str | None = None, last: str | None = None, limit: int | None = None
    ) -> ContradictionList:
        """List the contradicted results that a job has, took from the cache, or builds on."""
        return await self._run(self.client.list_contradictions, job, from_=from_, last=last, limit=limit)

    async def get_job_description(self, job: str) -> JobDescription:
        """Get the description that a client has stored with a job.

        It can have the values of variables.
        """
        return await self._run(self.client.get_job_description, job)

    async def get_job_gpus(self, job: str) -> JobGpus:
        """Get the use of GPUs by a job, and find those that are held and idle."""
        return await self._run(self.client.get_job_gpus, job)

    async def get_job_progress(self, job: str) -> JobProgress:
        """Get the progress of a job over time, its rate and its remaining time."""
        return await self._run(self.client.get_job_progress, job)

    async def rerun_job_with_changes(
        self, job: str, body: RerunRequest, *, which: str | None = None, tasks: str | None = None
    ) -> JobCreated:
        """Submit tasks or stages of a job again, with other resources, variables or packages."""
        return await self._run(self.client.rerun_job_with_changes, job, body, which=which, tasks=tasks)

    async def list_job_stages(self, job: str) -> JobStages:
        """List the stages of a job, and which of them wait for others."""
        return await self._run(self.client.list_job_stages, job)

    async def set_job_tally(self, job: str, body: JobTally) -> JobTally:
        """Report the work that an unfinished job has done, as its submitter counts it."""
        return await self._run(self.client.set_job_tally, job, body)

    async def get_job_timeline(self, job: str) -> JobTimeline:
        """Get the attempts of a job by worker and time, and the cache hits of each stage."""
        return await self._run(self.client.get_job_timeline, job)

    async def get_job_usage(self, job: str) -> JobUsage:
        """Compare the resources that a job has requested with those that it has used."""
        return await self._run(self.client.get_job_usage, job)

    async def get_waiting_tasks(self, job: str) -> WaitingTasks:
        """Get the pending and assigned tasks of a job, as ranges."""
        return await self._run(self.client.get_waiting_tasks, job)

    async def get_job_warnings(self, job: str) -> JobWarnings:
        """Find the successful tasks of a job whose results may be incomplete."""
        return await self._run(self.client.get_job_warnings, job)

    async def list_join_tokens(self) -> JoinTokenList:
        """List the join tokens that are not used up."""
        return await self._run(self.client.list_join_tokens)

    async def create_join_token(self, body: JoinTokenRequest) -> JoinTokenCreated:
        """Create a join token for one node.

        Only this response has its secret.
        """
        return await self._run(self.client.create_join_token, body)

    async def create_worker_token(self, body: WorkerTokenRequest) -> JoinTokenCreated:
        """Create a join token for several workers.

        Only this response has its secret.
        """
        return await self._run(self.client.create_worker_token, body)

    async def revoke_join_token(self, token: str) -> JoinTokenStatus:
        """Revoke a join token."""
        return await self._run(self.client.revoke_join_token, token)

    async def remove_workers_of_token(self, token: str) -> WorkersRemoved:
        """Revoke a join token, and remove its workers."""
        return await self._run(self.client.remove_workers_of_token, token)

    async def list_login_providers(self) -> LoginProviders:
        """List the identity providers whose users can log in."""
        return await self._run(self.client.list_login_providers)

    async def log_in(self, body: LoginRequest) -> TokenCreated:
        """Exchange an ID token for a short-lived token.

        Only this response has its secret.
        """
        return await self._run(self.client.log_in, body)

    async def log_in_with_root_key(self, body: RootLoginRequest) -> TokenCreated:
        """Create an operator's token with the cluster's root key.

        Only this response has its secret.
        """
        return await self._run(self.client.log_in_with_root_key, body)

    async def list_nodes(self) -> NodeList:
        """List nodes."""
        return await self._run(self.client.list_nodes)

    async def get_node(self, node: str) -> NodeStatus:
        """Get a node, by its identity or its name."""
        return await self._run(self.client.get_node, node)

    async def block_node(self, node: str) -> NodeStatus:
        """Block a node."""
        return await self._run(self.client.block_node, node)

    async def clear_node(self, node: str) -> WorkerReputation:
        """Drop the evidence against a worker, and check it like a new one."""
        return await self._run(self.client.clear_node, node)

    async def cordon_node(self, node: str) -> NodeStatus:
        """Cordon a worker: it gets no new tasks, running ones continue, and others move elsewhere."""
        return await self._run(self.client.cordon_node, node)

    async def declare_node_off(self, node: str) -> NodeStatus:
        """Declare a worker's machine off, so that its disconnected tasks run elsewhere.

        If it is not, they run twice at once.
        """
        return await self._run(self.client.declare_node_off, node)

    async def force_node_removal(self, node: str) -> NodeStatus:
        """Remove a node, even a server that may have the only copy of files."""
        return await self._run(self.client.force_node_removal, node)

    async def promote_node(self, node: str) -> NodeStatus:
        """Make a spare server a voter, after it has caught up."""
        return await self._run(self.client.promote_node, node)

    async def quarantine_node(self, node: str) -> NodeStatus:
        """Quarantine a worker: no tasks for a while, then a few at first."""
        return await self._run(self.client.quarantine_node, node)

    async def release_node(self, node: str) -> NodeStatus:
        """End a worker's quarantine or probation, and forget earlier ones."""
        return await self._run(self.client.release_node, node)

    async def remove_node(self, node: str) -> NodeStatus:
        """Remove a node from the cluster."""
        return await self._run(self.client.remove_node, node)

    async def get_reputation(self, node: str) -> WorkerReputation:
        """Get how often a worker is checked, and the evidence against it."""
        return await self._run(self.client.get_reputation, node)

    async def unblock_node(self, node: str) -> NodeStatus:
        """Unblock a node."""
        return await self._run(self.client.unblock_node, node)

    async def uncordon_node(self, node: str) -> NodeStatus:
        """Uncordon a worker."""
        return await self._run(self.client.uncordon_node, node)

    async def get_prices(self) -> PriceLists:
        """Get the past, present and future prices."""
        return await self._run(self.client.get_prices)

    async def set_prices(self, body: PriceChange) -> PriceLists:
        """Change prices, from now or from a later time on.

        Omitted ones are unchanged.
        """
        return await self._run(self.client.set_prices, body)

    async def find_producer(self, producer: str, *, before: int | None = None) -> Producer:
        """Find the task that has produced a file."""
        return await self._run(self.client.find_producer, producer, before=before)

    async def get_queue(self, *, from_: str | None = None, others: bool | None = None) -> Queue:
        """List the outlines of unfinished jobs, oldest first.

        If the queue is public, it has those of all tenants.
        """
        return await self._run(self.client.get_queue, from_=from_, others=others)

    async def list_reputations(self) -> ReputationList:
        """List how often each worker is checked, and the evidence against it."""
        return await self._run(self.client.list_reputations)

    async def list_signed_results(
        self,
        *,
        worker: str | None = None,
        tenant: str | None = None,
        cursor: str | None = None,
        limit: int | None = None,
    ) -> SignedResultList:
        """List the results that a worker has signed, or those of all blocked workers."""
        return await self._run(
            self.client.list_signed_results, worker=worker, tenant=tenant, cursor=cursor, limit=limit
        )

    async def list_runs(self, body: RunsRequest) -> RunList:
        """List the tasks of up to 1000 jobs with their parameters and metrics."""
        return await self._run(self.client.list_runs, body)

    async def list_schedules(self, *, tenant: str | None = None) -> ScheduleList:
        """List the schedules of a tenant."""
        return await self._run(self.client.list_schedules, tenant=tenant)

    async def set_schedule(self, body: ScheduleRequest) -> ScheduleStatus:
        """Create or replace a schedule, which submits a job at due times."""
        return await self._run(self.client.set_schedule, body)

    async def remove_schedule(self, schedule: str, *, tenant: str | None = None) -> ScheduleStatus:
        """Remove a schedule.

        Its jobs continue.
        """
        return await self._run(self.client.remove_schedule, schedule, tenant=tenant)

    async def get_schedule(self, schedule: str, *, tenant: str | None = None) -> ScheduleStatus:
        """Get a schedule, its next due times and its latest runs."""
        return await self._run(self.client.get_schedule, schedule, tenant=tenant)

    async def pause_schedule(self, schedule: str, *, tenant: str | None = None) -> ScheduleStatus:
        """Pause a schedule."""
        return await self._run(self.client.pause_schedule, schedule, tenant=tenant)

    async def resume_schedule(self, schedule: str, *, tenant: str | None = None) -> ScheduleStatus:
        """Resume a paused schedule."""
        return await self._run(self.client.resume_schedule, schedule, tenant=tenant)

    async def run_schedule(self, schedule: str, *, tenant: str | None = None) -> JobCreated:
        """Submit the job of a schedule now."""
        return await self._run(self.client.run_schedule, schedule, tenant=tenant)

    async def list_busiest_tasks(self) -> TaskList:
        """List the 20 running tasks that use the most CPU time now."""
        return await self._run(self.client.list_busiest_tasks)

    async def keep_outputs_as_blobs(self, task: str) -> OutputBlobs:
        """List the outputs of a task, and keep them and its logs as blobs."""
        return await self._run(self.client.keep_outputs_as_blobs, task)

    async def cancel_task(self, task: str) -> CancelResponse:
        """Cancel a task."""
        return await self._run(self.client.cancel_task, task)

    async def get_task_exec_key(self, task: str, *, attempt: int | None = None) -> ExecutionKey:
        """Get the execution key of an attempt and its secret salt, to show what a proof is about."""
        return await self._run(self.client.get_task_exec_key, task, attempt=attempt)

    async def explain(self, task: str) -> TaskExplanation:
        """Explain why a task waits, how many tasks are ahead of it, and the expected wait."""
        return await self._run(self.client.explain, task)

    async def interrupt_task(self, task: str) -> CancelResponse:
        """Cancel a task as Ctrl-C does.

        Its program gets SIGINT, and up to 10 minutes to exit until you also cancel it.
        """
        return await self._run(self.client.interrupt_task, task)

    async def get_task_output_parts(
        self, task: str, output: str, *, offset: int | None = None, attempt: int | None = None
    ) -> BlobParts:
        """Get the URLs of an output file in the cluster's bucket."""
        return await self._run(self.client.get_task_output_parts, task, output, offset=offset, attempt=attempt)

    async def get_task_provenance(self, task: str) -> TaskProvenance:
        """Get the inputs that a task's last attempt got, and their sources."""
        return await self._run(self.client.get_task_provenance, task)

    async def get_task_reads(self, task: str) -> TaskReads:
        """List the paths that a cached task's last attempt has used outside of its inputs."""
        return await self._run(self.client.get_task_reads, task)

    async def requeue_task(self, task: str) -> TaskStatus:
        """Stop a running task, and return it to the queue."""
        return await self._run(self.client.requeue_task, task)

    async def result(self, task: str, *, attempt: int | None = None) -> TaskResult:
        """Get the result of an attempt."""
        return await self._run(self.client.result, task, attempt=attempt)

    async def get_task_usage(self, task: str, *, attempt: int | None = None) -> TaskUsage:
        """Get the resource usage of a running or finished attempt over time."""
        return await self._run(self.client.get_task_usage, task, attempt=attempt)

    async def create_tenant(self, body: TenantRequest) -> TenantStatus:
        """Create a tenant."""
        return await self._run(self.client.create_tenant, body)

    async def get_tenant(self, tenant: str) -> TenantStatus:
        """Get a tenant."""
        return await self._run(self.client.get_tenant, tenant)

    async def set_tenant_aliases(self, tenant: str, body: TenantAliases) -> TenantStatus:
        """Set the aliases of a tenant."""
        return await self._run(self.client.set_tenant_aliases, tenant, body)

    async def set_tenant_disconnect(self, tenant: str, body: DisconnectSetting) -> TenantStatus:
        """Set how long a tenant's tasks keep running on a disconnected worker, by default and at most."""
        return await self._run(self.client.set_tenant_disconnect, tenant, body)

    async def set_tenant_entering(self, tenant: str, body: EnteringSetting) -> TenantStatus:
        """Allow or forbid programs and port connections in a tenant's running tasks."""
        return await self._run(self.client.set_tenant_entering, tenant, body)

    async def list_environments(self, tenant: str) -> EnvironmentList:
        """List the environments that the cluster stores for a tenant."""
        return await self._run(self.client.list_environments, tenant)

    async def prune_environments(self, tenant: str, body: PruneRequest) -> EnvironmentList:
        """Delete environments of a tenant with the files of their builds, and list those that were deleted."""
        return await self._run(self.client.prune_environments, tenant, body)

    async def set_tenant_isolation(self, tenant: str, body: LeastIsolation) -> TenantStatus:
        """Set the minimum isolation level of a tenant's tasks."""
        return await self._run(self.client.set_tenant_isolation, tenant, body)

    async def list_tenant_members(self, tenant: str) -> MemberList:
        """List the people who may use a tenant with another tenant's token."""
        return await self._run(self.client.list_tenant_members, tenant)

    async def set_tenant_member(self, tenant: str, body: MemberRequest) -> MemberList:
        """Add a member to a tenant, or remove one."""
        return await self._run(self.client.set_tenant_member, tenant, body)

    async def set_tenant_network(self, tenant: str, body: WidestNetwork) -> TenantStatus:
        """Set the widest network of a tenant's tasks at the isolation level `full`."""
        return await self._run(self.client.set_tenant_network, tenant, body)

    async def set_tenant_owners(self, tenant: str, body: PermittedOwners) -> TenantStatus:
        """Restrict a tenant's tasks to the workers of certain owners."""
        return await self._run(self.client.set_tenant_owners, tenant, body)

    async def set_tenant_ownership(self, tenant: str, body: OwnershipSetting) -> TenantStatus:
        """Set whether only its owner and the administrators may change a job of a tenant."""
        return await self._run(self.client.set_tenant_ownership, tenant, body)

    async def set_tenant_quota(self, tenant: str, body: QuotaRequest) -> TenantStatus:
        """Change a tenant's quota and weight."""
        return await self._run(self.client.set_tenant_quota, tenant, body)

    async def resume_tenant(self, tenant: str) -> TenantStatus:
        """Resume a suspended tenant."""
        return await self._run(self.client.resume_tenant, tenant)

    async def list_secrets(self, tenant: str) -> SecretList:
        """List the secrets of a tenant, without their values."""
        return await self._run(self.client.list_secrets, tenant)

    async def remove_secret(self, tenant: str, secret: str) -> SecretStatus:
        """Remove a secret."""
        return await self._run(self.client.remove_secret, tenant, secret)

    async def set_secret(self, tenant: str, secret: str, body: SecretRequest) -> SecretStatus:
        """Create a secret or replace its value.

        No response has the value.
        """
        return await self._run(self.client.set_secret, tenant, secret, body)

    async def suspend_tenant(self, tenant: str) -> TenantStatus:
        """Suspend a tenant: new submissions are refused, existing tasks continue."""
        return await self._run(self.client.suspend_tenant, tenant)

    async def delete_unused_uploads(self, tenant: str) -> UploadsDeleted:
        """Delete the uploads of a tenant that no job uses, which frees their room in its storage quota."""
        return await self._run(self.client.delete_unused_uploads, tenant)

    async def set_tenant_user(self, tenant: str, body: TenantUserRequest) -> TenantStatus:
        """Choose the Unix user of a tenant's tasks at the isolation level `full`."""
        return await self._run(self.client.set_tenant_user, tenant, body)

    async def revoke_token(self, token: str) -> TokenStatus:
        """Revoke a token."""
        return await self._run(self.client.revoke_token, token)

    async def usage(
        self,
        *,
        from_ms: int | None = None,
        until_ms: int | None = None,
        tenant: str | None = None,
        by: str | None = None,
    ) -> UsageReport:
        """Get the usage of tenants: CPU time, memory, output, tasks, waiting time and cost."""
        return await self._run(self.client.usage, from_ms=from_ms, until_ms=until_ms, tenant=tenant, by=by)

    async def list_users(self) -> UserMappingList:
        """List the Unix users of people, with their tokens and logins."""
        return await self._run(self.client.list_users)

    async def map_user(self, body: UserMappingRequest) -> UserMapping:
        """Run the later jobs of a token or a login as a Unix user."""
        return await self._run(self.client.map_user, body)

    async def require_users(self, body: UserRequirement) -> UserRequirement:
        """Refuse or accept tasks below the isolation level `full` from submitters without a Unix user."""
        return await self._run(self.client.require_users, body)

    async def unmap_user(self, body: UserUnmapRequest) -> UserUnmapped:
        """Remove a Unix user, or one of its tokens and logins."""
        return await self._run(self.client.unmap_user, body)

    async def verify_tasks(self, body: VerifyTasksRequest) -> VerificationsRequested:
        """Request the verification of up to 1000 finished tasks."""
        return await self._run(self.client.verify_tasks, body)

    async def simulate_changes(self, body: WhatIfRequest) -> WhatIf:
        """Simulate the next attempts with other weights or workers, on a copy of the present state.

        Nothing changes.
        """
        return await self._run(self.client.simulate_changes, body)
