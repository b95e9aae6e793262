"""The plain operations of the HTTP API. `clients/generate` writes this file."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, cast
from urllib.parse import quote

if TYPE_CHECKING:
    from .types import (
        AcceptClockRequest,
        AuditList,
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
        EnteringSetting,
        EnvironmentList,
        ExecutionKey,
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
        TaskResult,
        TaskStatus,
        TaskUsage,
        TenantAliases,
        TenantRequest,
        TenantStatus,
        TenantUserRequest,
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


class Operations:
    """The part of `Client` that follows the description of the API. `docs/reference/api.md` explains requests."""

    tenant: str | None
    """The tenant of jobs, schedules and tokens that name none: that of `GREY_TENANT` or of the context."""

    def request(
        self,
        method: str,
        path: str,
        *,
        query: dict[str, object] | None = None,
        json: object = None,
        repeatable: bool | None = None,
    ) -> Any:
        """Send a request to any endpoint of the API, and return its JSON."""
        raise NotImplementedError

    def list_audit_records(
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
        return cast(
            "AuditList",
            self.request(
                "GET",
                "/v1/audit",
                query={
                    "before": before,
                    "limit": limit,
                    "since_ms": since_ms,
                    "until_ms": until_ms,
                    "tenant": tenant,
                    "actor": actor,
                    "action": action,
                    "outcome": outcome,
                },
            ),
        )

    def upload_blob_parts(self, body: BlobRequest) -> BlobParts:
        """Check the parts of a blob in the cluster's bucket, and get the URLs for the next ones."""
        return cast("BlobParts", self.request("POST", "/v1/blobs/parts", json=body))

    def get_cache_settings(self, *, tenant: str | None = None) -> CacheSettings:
        """Get the settings of a tenant's result cache."""
        return cast("CacheSettings", self.request("GET", "/v1/cache", query={"tenant": tenant}))

    def set_cache_settings(self, body: CacheSettings, *, tenant: str | None = None) -> CacheSettings:
        """Change the settings of a tenant's result cache."""
        return cast(
            "CacheSettings", self.request("POST", "/v1/cache", query={"tenant": tenant}, json=body, repeatable=True)
        )

    def dry_run_job(self, body: DryRunRequest) -> DryRun:
        """Find out which tasks of a job would run, and why, without submitting it."""
        return cast("DryRun", self.request("POST", "/v1/cache/dry-run", json=body))

    def get_cache_lookups(self, *, tenant: str | None = None) -> CacheLookups:
        """Count the hits and misses of a tenant's build tools."""
        return cast("CacheLookups", self.request("GET", "/v1/cache/lookups", query={"tenant": tenant}))

    def get_unproved_result(self, digest: str, *, tenant: str | None = None) -> UnprovedResult:
        """Find the result that a client has stored under a key."""
        return cast(
            "UnprovedResult",
            self.request("GET", f"/v1/cache/unproved/{quote(digest, safe='')}", query={"tenant": tenant}),
        )

    def set_unproved_result(self, digest: str, body: UnprovedRequest, *, tenant: str | None = None) -> UnprovedResult:
        """Store a client's own result under a key."""
        return cast(
            "UnprovedResult",
            self.request(
                "POST",
                f"/v1/cache/unproved/{quote(digest, safe='')}",
                query={"tenant": tenant},
                json=body,
                repeatable=True,
            ),
        )

    def get_capacity(self, *, tenant: str | None = None) -> Capacity:
        """List the workers that a tenant can use."""
        return cast("Capacity", self.request("GET", "/v1/capacity", query={"tenant": tenant}))

    def cluster(self, *, stale: bool | None = None) -> ClusterStatus:
        """Get the cluster's status as the leader sees it."""
        return cast("ClusterStatus", self.request("GET", "/v1/cluster", query={"stale": stale}))

    def certify_issuing_key(self, body: IssuingKeyCertified) -> IssuingKeyStatus:
        """Make the next issuing key current, with its certificate by the root key."""
        return cast("IssuingKeyStatus", self.request("POST", "/v1/cluster/authority", json=body))

    def request_issuing_key(self) -> IssuingKeyAsked:
        """Create the next issuing key, and return the request for the root key to certify it.

        Repeating the request returns the same key.
        """
        return cast("IssuingKeyAsked", self.request("POST", "/v1/cluster/authority/request"))

    def set_quota_caps(self, body: QuotaCaps) -> QuotaCaps:
        """Set whether memory and CPU quotas also cap what tasks use."""
        return cast("QuotaCaps", self.request("POST", "/v1/cluster/caps", json=body, repeatable=True))

    def check_storage(self, body: StorageCheckRequest) -> StorageCheck:
        """Have all servers check and repair their stored data, or get the progress of that."""
        return cast("StorageCheck", self.request("POST", "/v1/cluster/check", json=body))

    def get_clock(self) -> ClockStatus:
        """Get the confirmed date and the offsets of the servers' clocks."""
        return cast("ClockStatus", self.request("GET", "/v1/cluster/clock"))

    def accept_clock(self, body: AcceptClockRequest) -> ClockStatus:
        """Accept the leader's clock, and remove the data that has expired by it."""
        return cast("ClockStatus", self.request("POST", "/v1/cluster/clock", json=body))

    def get_demand(self) -> DemandList:
        """Get the tasks that wait only for a worker, by kind."""
        return cast("DemandList", self.request("GET", "/v1/cluster/demand"))

    def report_pools(self, body: MachinePools, *, wait_ms: int | None = None) -> MachinesWanted:
        """Report pools of machines, and get the machines that each needs."""
        return cast("MachinesWanted", self.request("POST", "/v1/cluster/demand", query={"wait_ms": wait_ms}, json=body))

    def set_disconnect(self, body: DisconnectSetting) -> DisconnectSetting:
        """Set how long tasks keep running on a disconnected worker, by default and at most."""
        return cast("DisconnectSetting", self.request("POST", "/v1/cluster/disconnect", json=body, repeatable=True))

    def set_entering(self, body: EnteringSetting) -> EnteringSetting:
        """Allow or forbid programs and port connections in all running tasks."""
        return cast("EnteringSetting", self.request("POST", "/v1/cluster/entering", json=body, repeatable=True))

    def set_service_half_life(self, body: ServiceHalfLife) -> ServiceHalfLife:
        """Set the half-life with which past usage counts towards fair shares."""
        return cast("ServiceHalfLife", self.request("POST", "/v1/cluster/half-life", json=body, repeatable=True))

    def set_isolation(self, body: LeastIsolation) -> LeastIsolation:
        """Set the minimum isolation level of all tasks."""
        return cast("LeastIsolation", self.request("POST", "/v1/cluster/isolation", json=body, repeatable=True))

    def get_cluster_load(self) -> ClusterLoad:
        """Get the load and the queue of the last hour."""
        return cast("ClusterLoad", self.request("GET", "/v1/cluster/load"))

    def set_network(self, body: WidestNetwork) -> WidestNetwork:
        """Set the widest network of tenants without a setting of their own."""
        return cast("WidestNetwork", self.request("POST", "/v1/cluster/network", json=body, repeatable=True))

    def set_ownership(self, body: OwnershipSetting) -> OwnershipSetting:
        """Set whether only its owner and the administrators may change a job, in all tenants."""
        return cast("OwnershipSetting", self.request("POST", "/v1/cluster/ownership", json=body, repeatable=True))

    def list_partitions(self) -> PartitionList:
        """List the partitions with their definitions."""
        return cast("PartitionList", self.request("GET", "/v1/cluster/partitions"))

    def delete_partition(self, partition: str) -> PartitionStatus:
        """Delete the definition of a partition that has no unfinished job."""
        return cast("PartitionStatus", self.request("DELETE", f"/v1/cluster/partitions/{quote(partition, safe='')}"))

    def set_partition(self, partition: str, body: PartitionSettings) -> PartitionStatus:
        """Create a partition, or replace its definition."""
        return cast(
            "PartitionStatus",
            self.request("POST", f"/v1/cluster/partitions/{quote(partition, safe='')}", json=body, repeatable=True),
        )

    def set_preemption(self, body: Preemption) -> Preemption:
        """Turn preemption on or off.

        Omitted times are unchanged.
        """
        return cast("Preemption", self.request("POST", "/v1/cluster/preemption", json=body, repeatable=True))

    def set_queue(self, body: QueueSetting) -> QueueSetting:
        """Set whether every tenant sees the outlines of all unfinished jobs, and which devices are free."""
        return cast("QueueSetting", self.request("POST", "/v1/cluster/queue", json=body, repeatable=True))

    def get_default_quota(self) -> QuotaLimits:
        """Get the limits of tenants that have none of their own."""
        return cast("QuotaLimits", self.request("GET", "/v1/cluster/quota"))

    def set_default_quota(self, body: QuotaRequest) -> QuotaLimits:
        """Change the limits of tenants that have none of their own."""
        return cast("QuotaLimits", self.request("POST", "/v1/cluster/quota", json=body, repeatable=True))

    def get_retention(self) -> RetentionTimes:
        """Get the retention times."""
        return cast("RetentionTimes", self.request("GET", "/v1/cluster/retention"))

    def set_retention(self, body: RetentionTimes) -> RetentionTimes:
        """Change retention times.

        Omitted ones are unchanged, and shorter ones take effect after an hour.
        """
        return cast("RetentionTimes", self.request("POST", "/v1/cluster/retention", json=body, repeatable=True))

    def cluster_root(self) -> RootFile:
        """Get the root file for verifiers."""
        return cast("RootFile", self.request("GET", "/v1/cluster/root"))

    def get_sampling(self) -> SamplingStatus:
        """Get the state of sampling, which runs some tasks again to check their workers."""
        return cast("SamplingStatus", self.request("GET", "/v1/cluster/sampling"))

    def set_sampling(self, body: SamplingRequest) -> SamplingStatus:
        """Turn sampling on or off, or change its minimum rate."""
        return cast("SamplingStatus", self.request("POST", "/v1/cluster/sampling", json=body, repeatable=True))

    def replace_secrets_key(self) -> SecretsKeyStatus:
        """Begin to encrypt the secrets of all tenants with another key.

        Tasks go on meanwhile. Repeating the request changes nothing until it is done.
        """
        return cast("SecretsKeyStatus", self.request("POST", "/v1/cluster/secrets-key"))

    def transfer_leadership(self, body: TransferRequest) -> LeadershipTransferred:
        """Transfer leadership to another server.

        The response comes when that server leads, within 10 s.
        """
        return cast("LeadershipTransferred", self.request("POST", "/v1/cluster/transfer", json=body))

    def get_trust_policy(self) -> TrustPolicyStatus:
        """Get the trust policy."""
        return cast("TrustPolicyStatus", self.request("GET", "/v1/cluster/trust-policy"))

    def set_trust_policy(self, body: TrustPolicyChange) -> TrustPolicyStatus:
        """Replace the trust policy.

        Nodes are appraised under it when they renew their certificates.
        """
        return cast("TrustPolicyStatus", self.request("POST", "/v1/cluster/trust-policy", json=body))

    def raise_feature_level(self) -> FeatureLevelRaised:
        """Raise the feature level to the newest one that all servers understand.

        This cannot be undone.
        """
        return cast("FeatureLevelRaised", self.request("POST", "/v1/cluster/upgrade"))

    def open_web_page(self) -> WebPage:
        """Serve a local cluster's web page on the loopback interface, and get its URL and token."""
        return cast("WebPage", self.request("POST", "/v1/cluster/web"))

    def list_data_sets(self, *, tenant: str | None = None) -> DataList:
        """List the latest version of each data set of a tenant."""
        return cast("DataList", self.request("GET", "/v1/data", query={"tenant": tenant or self.tenant}))

    def add_data_version(self, body: DataRequest, *, tenant: str | None = None) -> DataAdded:
        """Store files as the next version of a data set, unless its latest version has them."""
        return cast(
            "DataAdded",
            self.request("POST", "/v1/data", query={"tenant": tenant or self.tenant}, json=body, repeatable=True),
        )

    def delete_data(self, data: str, *, tenant: str | None = None) -> DataList:
        """Delete one version of a data set, or without a number all of them.

        Jobs and schedules keep their files.
        """
        return cast(
            "DataList",
            self.request("DELETE", f"/v1/data/{quote(data, safe='')}", query={"tenant": tenant or self.tenant}),
        )

    def get_data_version(self, data: str, *, tenant: str | None = None) -> DataVersion:
        """Get a version of a data set, by default the latest one."""
        return cast(
            "DataVersion",
            self.request("GET", f"/v1/data/{quote(data, safe='')}", query={"tenant": tenant or self.tenant}),
        )

    def list_data_versions(self, data: str, *, tenant: str | None = None) -> DataList:
        """List the versions of a data set."""
        return cast(
            "DataList",
            self.request("GET", f"/v1/data/{quote(data, safe='')}/versions", query={"tenant": tenant or self.tenant}),
        )

    def fairness(self, *, over_ms: int | None = None) -> FairnessReport:
        """Get the fair shares of tenants, and what they were owed and got.

        A tenant sees only its own.
        """
        return cast("FairnessReport", self.request("GET", "/v1/fairness", query={"over_ms": over_ms}))

    def get_identity(self) -> Identity:
        """Get the name, role and tenant of the request's token."""
        return cast("Identity", self.request("GET", "/v1/identity"))

    def get_image_name(self, image: str, *, tenant: str | None = None) -> UnprovedResult:
        """Find the description of an uploaded image, by the digest of its full name."""
        return cast(
            "UnprovedResult", self.request("GET", f"/v1/images/{quote(image, safe='')}", query={"tenant": tenant})
        )

    def set_image_name(self, image: str, body: UnprovedRequest, *, tenant: str | None = None) -> UnprovedResult:
        """Store the description of an uploaded image under the digest of its full name, as `grey image upload` does."""
        return cast(
            "UnprovedResult",
            self.request(
                "POST", f"/v1/images/{quote(image, safe='')}", query={"tenant": tenant}, json=body, repeatable=True
            ),
        )

    def get_job_cache(self, job: str) -> JobCache:
        """Find the results of a job that were not cached, and cache hits whose reads were never watched."""
        return cast("JobCache", self.request("GET", f"/v1/jobs/{quote(job, safe='')}/cache"))

    def cancel_job(self, job: str) -> CancelResponse:
        """Cancel the remaining tasks of a job."""
        return cast("CancelResponse", self.request("POST", f"/v1/jobs/{quote(job, safe='')}/cancel", repeatable=True))

    def delete_content(self, job: str) -> ContentDeleted:
        """Delete the logs, output files and inputs of a finished job.

        Its record, hashes and proofs remain.
        """
        return cast(
            "ContentDeleted", self.request("DELETE", f"/v1/jobs/{quote(job, safe='')}/content", repeatable=True)
        )

    def list_contradictions(
        self, job: str, *, from_: str | None = None, last: str | None = None, limit: int | None = None
    ) -> ContradictionList:
        """List the contradicted results that a job has, took from the cache, or builds on."""
        return cast(
            "ContradictionList",
            self.request(
                "GET",
                f"/v1/jobs/{quote(job, safe='')}/contradictions",
                query={"from": from_, "last": last, "limit": limit},
            ),
        )

    def get_job_description(self, job: str) -> JobDescription:
        """Get the description that a client has stored with a job.

        It can have the values of variables.
        """
        return cast("JobDescription", self.request("GET", f"/v1/jobs/{quote(job, safe='')}/description"))

    def get_job_gpus(self, job: str) -> JobGpus:
        """Get the use of GPUs by a job, and find those that are held and idle."""
        return cast("JobGpus", self.request("GET", f"/v1/jobs/{quote(job, safe='')}/gpus"))

    def get_job_progress(self, job: str) -> JobProgress:
        """Get the progress of a job over time, its rate and its remaining time."""
        return cast("JobProgress", self.request("GET", f"/v1/jobs/{quote(job, safe='')}/progress"))

    def rerun_job_with_changes(
        self, job: str, body: RerunRequest, *, which: str | None = None, tasks: str | None = None
    ) -> JobCreated:
        """Submit tasks or stages of a job again, with other resources, variables or packages."""
        return cast(
            "JobCreated",
            self.request(
                "POST", f"/v1/jobs/{quote(job, safe='')}/rerun-with", query={"which": which, "tasks": tasks}, json=body
            ),
        )

    def list_job_stages(self, job: str) -> JobStages:
        """List the stages of a job, and which of them wait for others."""
        return cast("JobStages", self.request("GET", f"/v1/jobs/{quote(job, safe='')}/stages"))

    def set_job_tally(self, job: str, body: JobTally) -> JobTally:
        """Report the work that an unfinished job has done, as its submitter counts it."""
        return cast(
            "JobTally", self.request("POST", f"/v1/jobs/{quote(job, safe='')}/tally", json=body, repeatable=True)
        )

    def get_job_timeline(self, job: str) -> JobTimeline:
        """Get the attempts of a job by worker and time, and the cache hits of each stage."""
        return cast("JobTimeline", self.request("GET", f"/v1/jobs/{quote(job, safe='')}/timeline"))

    def get_job_usage(self, job: str) -> JobUsage:
        """Compare the resources that a job has requested with those that it has used."""
        return cast("JobUsage", self.request("GET", f"/v1/jobs/{quote(job, safe='')}/usage"))

    def get_waiting_tasks(self, job: str) -> WaitingTasks:
        """Get the pending and assigned tasks of a job, as ranges."""
        return cast("WaitingTasks", self.request("GET", f"/v1/jobs/{quote(job, safe='')}/waiting"))

    def get_job_warnings(self, job: str) -> JobWarnings:
        """Find the successful tasks of a job whose results may be incomplete."""
        return cast("JobWarnings", self.request("GET", f"/v1/jobs/{quote(job, safe='')}/warnings"))

    def list_join_tokens(self) -> JoinTokenList:
        """List the join tokens that are not used up."""
        return cast("JoinTokenList", self.request("GET", "/v1/join-tokens"))

    def create_join_token(self, body: JoinTokenRequest) -> JoinTokenCreated:
        """Create a join token for one node.

        Only this response has its secret.
        """
        return cast("JoinTokenCreated", self.request("POST", "/v1/join-tokens", json=body))

    def create_worker_token(self, body: WorkerTokenRequest) -> JoinTokenCreated:
        """Create a join token for several workers.

        Only this response has its secret.
        """
        return cast("JoinTokenCreated", self.request("POST", "/v1/join-tokens/workers", json=body))

    def revoke_join_token(self, token: str) -> JoinTokenStatus:
        """Revoke a join token."""
        return cast("JoinTokenStatus", self.request("DELETE", f"/v1/join-tokens/{quote(token, safe='')}"))

    def remove_workers_of_token(self, token: str) -> WorkersRemoved:
        """Revoke a join token, and remove its workers."""
        return cast("WorkersRemoved", self.request("DELETE", f"/v1/join-tokens/{quote(token, safe='')}/workers"))

    def list_login_providers(self) -> LoginProviders:
        """List the identity providers whose users can log in."""
        return cast("LoginProviders", self.request("GET", "/v1/login/oidc"))

    def log_in(self, body: LoginRequest) -> TokenCreated:
        """Exchange an ID token for a short-lived token.

        Only this response has its secret.
        """
        return cast("TokenCreated", self.request("POST", "/v1/login/oidc", json=body))

    def log_in_with_root_key(self, body: RootLoginRequest) -> TokenCreated:
        """Create an operator's token with the cluster's root key.

        Only this response has its secret.
        """
        return cast("TokenCreated", self.request("POST", "/v1/login/root", json=body))

    def list_nodes(self) -> NodeList:
        """List nodes."""
        return cast("NodeList", self.request("GET", "/v1/nodes"))

    def get_node(self, node: str) -> NodeStatus:
        """Get a node, by its identity or its name."""
        return cast("NodeStatus", self.request("GET", f"/v1/nodes/{quote(node, safe='')}"))

    def block_node(self, node: str) -> NodeStatus:
        """Block a node."""
        return cast("NodeStatus", self.request("POST", f"/v1/nodes/{quote(node, safe='')}/block"))

    def clear_node(self, node: str) -> WorkerReputation:
        """Drop the evidence against a worker, and check it like a new one."""
        return cast("WorkerReputation", self.request("POST", f"/v1/nodes/{quote(node, safe='')}/clear"))

    def cordon_node(self, node: str) -> NodeStatus:
        """Cordon a worker: it gets no new tasks, running ones continue, and others move elsewhere."""
        return cast("NodeStatus", self.request("POST", f"/v1/nodes/{quote(node, safe='')}/cordon", repeatable=True))

    def declare_node_off(self, node: str) -> NodeStatus:
        """Declare a worker's machine off, so that its disconnected tasks run elsewhere.

        If it is not, they run twice at once.
        """
        return cast("NodeStatus", self.request("POST", f"/v1/nodes/{quote(node, safe='')}/declare-off"))

    def force_node_removal(self, node: str) -> NodeStatus:
        """Remove a node, even a server that may have the only copy of files."""
        return cast("NodeStatus", self.request("POST", f"/v1/nodes/{quote(node, safe='')}/force-remove"))

    def promote_node(self, node: str) -> NodeStatus:
        """Make a spare server a voter, after it has caught up."""
        return cast("NodeStatus", self.request("POST", f"/v1/nodes/{quote(node, safe='')}/promote"))

    def quarantine_node(self, node: str) -> NodeStatus:
        """Quarantine a worker: no tasks for a while, then a few at first."""
        return cast("NodeStatus", self.request("POST", f"/v1/nodes/{quote(node, safe='')}/quarantine"))

    def release_node(self, node: str) -> NodeStatus:
        """End a worker's quarantine or probation, and forget earlier ones."""
        return cast("NodeStatus", self.request("POST", f"/v1/nodes/{quote(node, safe='')}/release"))

    def remove_node(self, node: str) -> NodeStatus:
        """Remove a node from the cluster."""
        return cast("NodeStatus", self.request("POST", f"/v1/nodes/{quote(node, safe='')}/remove"))

    def get_reputation(self, node: str) -> WorkerReputation:
        """Get how often a worker is checked, and the evidence against it."""
        return cast("WorkerReputation", self.request("GET", f"/v1/nodes/{quote(node, safe='')}/reputation"))

    def unblock_node(self, node: str) -> NodeStatus:
        """Unblock a node."""
        return cast("NodeStatus", self.request("POST", f"/v1/nodes/{quote(node, safe='')}/unblock"))

    def uncordon_node(self, node: str) -> NodeStatus:
        """Uncordon a worker."""
        return cast("NodeStatus", self.request("POST", f"/v1/nodes/{quote(node, safe='')}/uncordon", repeatable=True))

    def get_prices(self) -> PriceLists:
        """Get the past, present and future prices."""
        return cast("PriceLists", self.request("GET", "/v1/prices"))

    def set_prices(self, body: PriceChange) -> PriceLists:
        """Change prices, from now or from a later time on.

        Omitted ones are unchanged.
        """
        return cast("PriceLists", self.request("POST", "/v1/prices", json=body, repeatable=True))

    def find_producer(self, producer: str, *, before: int | None = None) -> Producer:
        """Find the task that has produced a file."""
        return cast(
            "Producer", self.request("GET", f"/v1/producers/{quote(producer, safe='')}", query={"before": before})
        )

    def get_queue(self, *, from_: str | None = None, others: bool | None = None) -> Queue:
        """List the outlines of unfinished jobs, oldest first.

        If the queue is public, it has those of all tenants.
        """
        return cast("Queue", self.request("GET", "/v1/queue", query={"from": from_, "others": others}))

    def list_reputations(self) -> ReputationList:
        """List how often each worker is checked, and the evidence against it."""
        return cast("ReputationList", self.request("GET", "/v1/reputations"))

    def list_signed_results(
        self,
        *,
        worker: str | None = None,
        tenant: str | None = None,
        cursor: str | None = None,
        limit: int | None = None,
    ) -> SignedResultList:
        """List the results that a worker has signed, or those of all blocked workers."""
        return cast(
            "SignedResultList",
            self.request(
                "GET", "/v1/results", query={"worker": worker, "tenant": tenant, "cursor": cursor, "limit": limit}
            ),
        )

    def list_runs(self, body: RunsRequest) -> RunList:
        """List the tasks of up to 1000 jobs with their parameters and metrics."""
        return cast("RunList", self.request("POST", "/v1/runs", json=body))

    def list_schedules(self, *, tenant: str | None = None) -> ScheduleList:
        """List the schedules of a tenant."""
        return cast("ScheduleList", self.request("GET", "/v1/schedules", query={"tenant": tenant or self.tenant}))

    def set_schedule(self, body: ScheduleRequest) -> ScheduleStatus:
        """Create or replace a schedule, which submits a job at due times."""
        if self.tenant and not body["job"].get("tenant"):
            body = {**body, "job": {**body["job"], "tenant": self.tenant}}
        return cast("ScheduleStatus", self.request("POST", "/v1/schedules", json=body))

    def remove_schedule(self, schedule: str, *, tenant: str | None = None) -> ScheduleStatus:
        """Remove a schedule.

        Its jobs continue.
        """
        return cast(
            "ScheduleStatus",
            self.request(
                "DELETE", f"/v1/schedules/{quote(schedule, safe='')}", query={"tenant": tenant or self.tenant}
            ),
        )

    def get_schedule(self, schedule: str, *, tenant: str | None = None) -> ScheduleStatus:
        """Get a schedule, its next due times and its latest runs."""
        return cast(
            "ScheduleStatus",
            self.request("GET", f"/v1/schedules/{quote(schedule, safe='')}", query={"tenant": tenant or self.tenant}),
        )

    def pause_schedule(self, schedule: str, *, tenant: str | None = None) -> ScheduleStatus:
        """Pause a schedule."""
        return cast(
            "ScheduleStatus",
            self.request(
                "POST",
                f"/v1/schedules/{quote(schedule, safe='')}/pause",
                query={"tenant": tenant or self.tenant},
                repeatable=True,
            ),
        )

    def resume_schedule(self, schedule: str, *, tenant: str | None = None) -> ScheduleStatus:
        """Resume a paused schedule."""
        return cast(
            "ScheduleStatus",
            self.request(
                "POST",
                f"/v1/schedules/{quote(schedule, safe='')}/resume",
                query={"tenant": tenant or self.tenant},
                repeatable=True,
            ),
        )

    def run_schedule(self, schedule: str, *, tenant: str | None = None) -> JobCreated:
        """Submit the job of a schedule now."""
        return cast(
            "JobCreated",
            self.request(
                "POST", f"/v1/schedules/{quote(schedule, safe='')}/run", query={"tenant": tenant or self.tenant}
            ),
        )

    def list_busiest_tasks(self) -> TaskList:
        """List the 20 running tasks that use the most CPU time now."""
        return cast("TaskList", self.request("GET", "/v1/tasks/busiest"))

    def keep_outputs_as_blobs(self, task: str) -> OutputBlobs:
        """List the outputs of a task, and keep them and its logs as blobs."""
        return cast("OutputBlobs", self.request("POST", f"/v1/tasks/{quote(task, safe='')}/blobs"))

    def cancel_task(self, task: str) -> CancelResponse:
        """Cancel a task."""
        return cast("CancelResponse", self.request("POST", f"/v1/tasks/{quote(task, safe='')}/cancel", repeatable=True))

    def get_task_exec_key(self, task: str, *, attempt: int | None = None) -> ExecutionKey:
        """Get the execution key of an attempt and its secret salt, to show what a proof is about."""
        return cast(
            "ExecutionKey",
            self.request("GET", f"/v1/tasks/{quote(task, safe='')}/exec-key", query={"attempt": attempt}),
        )

    def explain(self, task: str) -> TaskExplanation:
        """Explain why a task waits, how many tasks are ahead of it, and the expected wait."""
        return cast("TaskExplanation", self.request("GET", f"/v1/tasks/{quote(task, safe='')}/explain"))

    def interrupt_task(self, task: str) -> CancelResponse:
        """Cancel a task as Ctrl-C does.

        Its program gets SIGINT, and up to 10 minutes to exit until you also cancel it.
        """
        return cast("CancelResponse", self.request("POST", f"/v1/tasks/{quote(task, safe='')}/interrupt"))

    def get_task_output_parts(
        self, task: str, output: str, *, offset: int | None = None, attempt: int | None = None
    ) -> BlobParts:
        """Get the URLs of an output file in the cluster's bucket."""
        return cast(
            "BlobParts",
            self.request(
                "GET",
                f"/v1/tasks/{quote(task, safe='')}/outputs/{quote(output, safe='')}/parts",
                query={"offset": offset, "attempt": attempt},
            ),
        )

    def get_task_provenance(self, task: str) -> TaskProvenance:
        """Get the inputs that a task's last attempt got, and their sources."""
        return cast("TaskProvenance", self.request("GET", f"/v1/tasks/{quote(task, safe='')}/provenance"))

    def get_task_reads(self, task: str) -> TaskReads:
        """List the paths that a cached task's last attempt has used outside of its inputs."""
        return cast("TaskReads", self.request("GET", f"/v1/tasks/{quote(task, safe='')}/reads"))

    def requeue_task(self, task: str) -> TaskStatus:
        """Stop a running task, and return it to the queue."""
        return cast("TaskStatus", self.request("POST", f"/v1/tasks/{quote(task, safe='')}/requeue"))

    def result(self, task: str, *, attempt: int | None = None) -> TaskResult:
        """Get the result of an attempt."""
        return cast(
            "TaskResult", self.request("GET", f"/v1/tasks/{quote(task, safe='')}/result", query={"attempt": attempt})
        )

    def get_task_usage(self, task: str, *, attempt: int | None = None) -> TaskUsage:
        """Get the resource usage of a running or finished attempt over time."""
        return cast(
            "TaskUsage", self.request("GET", f"/v1/tasks/{quote(task, safe='')}/usage", query={"attempt": attempt})
        )

    def create_tenant(self, body: TenantRequest) -> TenantStatus:
        """Create a tenant."""
        return cast("TenantStatus", self.request("POST", "/v1/tenants", json=body))

    def get_tenant(self, tenant: str) -> TenantStatus:
        """Get a tenant."""
        return cast("TenantStatus", self.request("GET", f"/v1/tenants/{quote(tenant, safe='')}"))

    def set_tenant_aliases(self, tenant: str, body: TenantAliases) -> TenantStatus:
        """Set the aliases of a tenant."""
        return cast(
            "TenantStatus",
            self.request("POST", f"/v1/tenants/{quote(tenant, safe='')}/aliases", json=body, repeatable=True),
        )

    def set_tenant_disconnect(self, tenant: str, body: DisconnectSetting) -> TenantStatus:
        """Set how long a tenant's tasks keep running on a disconnected worker, by default and at most."""
        return cast(
            "TenantStatus",
            self.request("POST", f"/v1/tenants/{quote(tenant, safe='')}/disconnect", json=body, repeatable=True),
        )

    def set_tenant_entering(self, tenant: str, body: EnteringSetting) -> TenantStatus:
        """Allow or forbid programs and port connections in a tenant's running tasks."""
        return cast(
            "TenantStatus",
            self.request("POST", f"/v1/tenants/{quote(tenant, safe='')}/entering", json=body, repeatable=True),
        )

    def list_environments(self, tenant: str) -> EnvironmentList:
        """List the environments that the cluster stores for a tenant."""
        return cast("EnvironmentList", self.request("GET", f"/v1/tenants/{quote(tenant, safe='')}/environments"))

    def prune_environments(self, tenant: str, body: PruneRequest) -> EnvironmentList:
        """Delete environments of a tenant with the files of their builds, and list those that were deleted."""
        return cast(
            "EnvironmentList",
            self.request("POST", f"/v1/tenants/{quote(tenant, safe='')}/environments/prune", json=body),
        )

    def set_tenant_isolation(self, tenant: str, body: LeastIsolation) -> TenantStatus:
        """Set the minimum isolation level of a tenant's tasks."""
        return cast(
            "TenantStatus",
            self.request("POST", f"/v1/tenants/{quote(tenant, safe='')}/isolation", json=body, repeatable=True),
        )

    def list_tenant_members(self, tenant: str) -> MemberList:
        """List the people who may use a tenant with another tenant's token."""
        return cast("MemberList", self.request("GET", f"/v1/tenants/{quote(tenant, safe='')}/members"))

    def set_tenant_member(self, tenant: str, body: MemberRequest) -> MemberList:
        """Add a member to a tenant, or remove one."""
        return cast(
            "MemberList",
            self.request("POST", f"/v1/tenants/{quote(tenant, safe='')}/members", json=body, repeatable=True),
        )

    def set_tenant_network(self, tenant: str, body: WidestNetwork) -> TenantStatus:
        """Set the widest network of a tenant's tasks at the isolation level `full`."""
        return cast(
            "TenantStatus",
            self.request("POST", f"/v1/tenants/{quote(tenant, safe='')}/network", json=body, repeatable=True),
        )

    def set_tenant_owners(self, tenant: str, body: PermittedOwners) -> TenantStatus:
        """Restrict a tenant's tasks to the workers of certain owners."""
        return cast(
            "TenantStatus",
            self.request("POST", f"/v1/tenants/{quote(tenant, safe='')}/owners", json=body, repeatable=True),
        )

    def set_tenant_ownership(self, tenant: str, body: OwnershipSetting) -> TenantStatus:
        """Set whether only its owner and the administrators may change a job of a tenant."""
        return cast(
            "TenantStatus",
            self.request("POST", f"/v1/tenants/{quote(tenant, safe='')}/ownership", json=body, repeatable=True),
        )

    def set_tenant_quota(self, tenant: str, body: QuotaRequest) -> TenantStatus:
        """Change a tenant's quota and weight."""
        return cast(
            "TenantStatus",
            self.request("POST", f"/v1/tenants/{quote(tenant, safe='')}/quota", json=body, repeatable=True),
        )

    def resume_tenant(self, tenant: str) -> TenantStatus:
        """Resume a suspended tenant."""
        return cast(
            "TenantStatus", self.request("POST", f"/v1/tenants/{quote(tenant, safe='')}/resume", repeatable=True)
        )

    def list_secrets(self, tenant: str) -> SecretList:
        """List the secrets of a tenant, without their values."""
        return cast("SecretList", self.request("GET", f"/v1/tenants/{quote(tenant, safe='')}/secrets"))

    def remove_secret(self, tenant: str, secret: str) -> SecretStatus:
        """Remove a secret."""
        return cast(
            "SecretStatus",
            self.request("DELETE", f"/v1/tenants/{quote(tenant, safe='')}/secrets/{quote(secret, safe='')}"),
        )

    def set_secret(self, tenant: str, secret: str, body: SecretRequest) -> SecretStatus:
        """Create a secret or replace its value.

        No response has the value.
        """
        return cast(
            "SecretStatus",
            self.request(
                "POST",
                f"/v1/tenants/{quote(tenant, safe='')}/secrets/{quote(secret, safe='')}",
                json=body,
                repeatable=True,
            ),
        )

    def suspend_tenant(self, tenant: str) -> TenantStatus:
        """Suspend a tenant: new submissions are refused, existing tasks continue."""
        return cast(
            "TenantStatus", self.request("POST", f"/v1/tenants/{quote(tenant, safe='')}/suspend", repeatable=True)
        )

    def delete_unused_uploads(self, tenant: str) -> UploadsDeleted:
        """Delete the uploads of a tenant that no job uses, which frees their room in its storage quota."""
        return cast("UploadsDeleted", self.request("DELETE", f"/v1/tenants/{quote(tenant, safe='')}/uploads"))

    def set_tenant_user(self, tenant: str, body: TenantUserRequest) -> TenantStatus:
        """Choose the Unix user of a tenant's tasks at the isolation level `full`."""
        return cast(
            "TenantStatus",
            self.request("POST", f"/v1/tenants/{quote(tenant, safe='')}/user", json=body, repeatable=True),
        )

    def revoke_token(self, token: str) -> TokenStatus:
        """Revoke a token."""
        return cast("TokenStatus", self.request("DELETE", f"/v1/tokens/{quote(token, safe='')}", repeatable=True))

    def usage(
        self,
        *,
        from_ms: int | None = None,
        until_ms: int | None = None,
        tenant: str | None = None,
        by: str | None = None,
    ) -> UsageReport:
        """Get the usage of tenants: CPU time, memory, output, tasks, waiting time and cost."""
        return cast(
            "UsageReport",
            self.request(
                "GET", "/v1/usage", query={"from_ms": from_ms, "until_ms": until_ms, "tenant": tenant, "by": by}
            ),
        )

    def list_users(self) -> UserMappingList:
        """List the Unix users of people, with their tokens and logins."""
        return cast("UserMappingList", self.request("GET", "/v1/users"))

    def map_user(self, body: UserMappingRequest) -> UserMapping:
        """Run the later jobs of a token or a login as a Unix user."""
        return cast("UserMapping", self.request("POST", "/v1/users", json=body))

    def require_users(self, body: UserRequirement) -> UserRequirement:
        """Refuse or accept tasks below the isolation level `full` from submitters without a Unix user."""
        return cast("UserRequirement", self.request("POST", "/v1/users/requirement", json=body))

    def unmap_user(self, body: UserUnmapRequest) -> UserUnmapped:
        """Remove a Unix user, or one of its tokens and logins."""
        return cast("UserUnmapped", self.request("POST", "/v1/users/unmap", json=body))

    def verify_tasks(self, body: VerifyTasksRequest) -> VerificationsRequested:
        """Request the verification of up to 1000 finished tasks."""
        return cast("VerificationsRequested", self.request("POST", "/v1/verifications", json=body))

    def simulate_changes(self, body: WhatIfRequest) -> WhatIf:
        """Simulate the next attempts with other weights or workers, on a copy of the present state.

        Nothing changes.
        """
        return cast("WhatIf", self.request("POST", "/v1/whatif", json=body, repeatable=True))
