//! The table of endpoints.

use serde_json::Value;
use utoipa::OpenApi;

use super::description;
use super::schemas::Schemas;
use crate::rights::Right;

/// The most bytes of a request's body: a submission's JSON is several times its encoded size.
pub const MAX_REQUEST_BYTES: usize = 16 * 1024 * 1024;

/// One endpoint.
#[derive(Debug, Clone, Copy)]
pub struct Endpoint {
    /// `get`, `post` or `delete`.
    pub method: &'static str,
    /// The path, parameters in braces.
    pub path: &'static str,
    /// The right that a request needs.
    pub needs: Right,
    /// The summary in the description.
    pub summary: &'static str,
    /// Query parameters with their descriptions.
    pub query: &'static [(&'static str, &'static str)],
    /// Name of the request's schema.
    pub request: Option<&'static str>,
    /// Name of the response's schema, or its media type.
    pub response: &'static str,
    /// The function's name in generated clients. It never changes.
    pub name: &'static str,
    /// Whether an `Idempotency-Key` makes the request repeatable.
    pub is_keyed: bool,
}

/// The kind of object that the path of an endpoint names, if it belongs to a tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// Nothing of a tenant's.
    Nothing,
    /// A job.
    Job,
    /// A task.
    Task,
}

const ATTEMPT: (&str, &str) = ("attempt", "number of the attempt; default: the latest");
const COMMANDS: (&str, &str) = ("commands", "true: disclose commands and variables, too");
const WAIT: (&str, &str) =
    ("wait_ms", "long poll: respond at the end, or after this time in milliseconds, at most 60000");

const TENANT: &[(&str, &str)] = &[("tenant", "the tenant; default: that of the token, else `default`")];

const PROOFS_OF_PERIOD: &[(&str, &str)] = &[
    ("from_ms", "begin of the period, in milliseconds since 1970; default: 30 days before its end"),
    ("until_ms", "end of the period, in milliseconds since 1970; default: now"),
    ("tenant", "only this tenant"),
    ("after", "only proofs after this one: its log.position, a dot, and its leaf.index"),
];
const STREAM: &str = "Submit any number of tasks, one object per line (application/x-ndjson). Up to 10000 lines \
                      that come within 500 ms become a job. The response has a line (StreamedJob) for each durable job, and ends with a StreamEnd";

const LOGS: &[(&str, &str)] = &[
    ("stream", "stdout or stderr"),
    ("offset", "first byte"),
    (
        "follow",
        "true: wait for the attempt to start, and follow it to its end; the header grey-attempt names it",
    ),
    ("after", "with follow: wait for an attempt after this one; 204 when none will come"),
    ATTEMPT,
];

/// Every endpoint, grouped by subject. The server refuses requests to any other path.
pub const ENDPOINTS: &[Endpoint] = &[
    post("/v1/jobs", Right::ChangeWork, "Submit a job. With an Idempotency-Key the request can be repeated")
        .takes("JobRequest")
        .gives("JobCreated").named("submit_job").keyed(),
    post(
        "/v1/tasks",
        Right::ChangeWork,
        "Submit tasks as one job: an object, an array, or one object per line (application/x-ndjson)",
    )
    .query(&[("tenant", "tenant of the tasks"), ("name", "name of the job")])
    .takes("TaskRequest")
    .gives("JobCreated").named("submit_tasks").keyed(),
    post("/v1/tasks/stream", Right::ChangeWork, STREAM)
        .query(&[
            ("tenant", "tenant of the tasks"),
            ("name", "name of the jobs"),
            ("lines_before", "to resume an interrupted stream under its key: the number of acknowledged lines"),
            ("jobs_before", "with lines_before: the number of jobs of these lines"),
        ])
        .takes("TaskRequest")
        .gives("application/x-ndjson").named("stream_tasks").keyed(),
    get("/v1/jobs", Right::ReadWork, "List jobs, newest first")
        .query(&[
            ("before", "only jobs before this one"),
            ("limit", "maximum number, up to 1000"),
            ("tenant", "only jobs of this tenant"),
            ("name", "only jobs with this name"),
            ("label", "only jobs with this label, such as team=a, or team for any value; all given labels must match"),
            ("state", "only jobs in this state"),
            ("since_ms", "only active jobs, and those that ended from this time on, in milliseconds since 1970"),
            ("search", "only the job with this id, and jobs whose name, submitter or labels contain this text, in any letter case"),
        ])
        .gives("JobList").named("list_jobs"),
    get("/v1/jobs/{id}", Right::ReadWork, "Get a job").query(&[WAIT]).gives("JobStatus").named("get_job"),
    get("/v1/jobs/{id}/stages", Right::ReadWork, "List the stages of a job, and which of them wait for others")
        .gives("JobStages").named("list_job_stages"),
    get("/v1/jobs/{id}/usage", Right::ReadWork, "Compare the resources that a job has requested with those that it has used")
        .gives("JobUsage").named("get_job_usage"),
    get("/v1/jobs/{id}/progress", Right::ReadWork, "Get the progress of a job over time, its rate and its remaining time")
        .gives("JobProgress").named("get_job_progress"),
    get("/v1/jobs/{id}/tasks", Right::ReadWork, "List the tasks of a job")
        .query(&[
            ("from", "only tasks from this one on"),
            ("limit", "maximum number, up to 1000"),
            ("state", "only tasks in this state"),
        ])
        .gives("TaskList").named("list_job_tasks"),
    get("/v1/jobs/{id}/events", Right::ReadWork, "Stream the events of a job until it ends")
        .gives("text/event-stream").named("follow_job_events"),
    post("/v1/jobs/{id}/rerun", Right::ChangeWork, "Submit tasks of a job again, as a new job")
        .query(&[
            ("which", "failed (default): failed and cancelled tasks; or all"),
            ("tasks", "only these finished tasks, such as t7,t9..t12"),
        ])
        .gives("JobCreated").named("rerun_job").keyed(),
    delete(
        "/v1/jobs/{id}/content",
        Right::ChangeWork,
        "Delete the logs, output files and inputs of an ended job. Its record, hashes and proofs remain",
    )
    .gives("ContentDeleted").named("delete_job_content"),
    post("/v1/jobs/{id}/cancel", Right::ChangeWork, "Cancel the remaining tasks of a job")
        .gives("CancelResponse").named("cancel_job"),
    post(
        "/v1/jobs/{id}/timeout",
        Right::ChangeWork,
        "Change the timeout of the remaining tasks of a job, also of running ones",
    )
    .takes("TimeoutRequest")
    .gives("TimeoutChanged").named("set_job_timeout"),
    get("/v1/jobs/{id}/waiting", Right::ReadWork, "Get the pending and assigned tasks of a job, as ranges")
        .gives("WaitingTasks").named("get_waiting_tasks"),
    get("/v1/tasks", Right::ReadWork, "List the unfinished tasks of all jobs")
        .query(&[
            ("from", "only tasks from this one on"),
            ("limit", "maximum number, up to 1000"),
            ("state", "only tasks in this state"),
        ])
        .gives("TaskList").named("list_tasks"),
    post(
        "/v1/tasks/ended",
        Right::ReadWork,
        "Find out which of up to 10000 tasks have ended, with their results and small output",
    )
    .query(&[("wait_ms", "long poll: respond when one has ended, or after this time in milliseconds, at most 60000")])
    .takes("EndedTasksRequest")
    .gives("EndedTasks")
    .named("list_ended_tasks"),
    get("/v1/tasks/{id}", Right::ReadWork, "Get a task").query(&[WAIT]).gives("TaskStatus").named("get_task"),
    get("/v1/tasks/{id}/result", Right::ReadWork, "Get the result of an attempt")
        .query(&[ATTEMPT])
        .gives("TaskResult").named("get_task_result"),
    get("/v1/tasks/{id}/logs", Right::ReadWork, "Read standard output or standard error of an attempt")
        .query(LOGS)
        .gives("application/octet-stream").named("get_task_logs"),
    get("/v1/tasks/{id}/outputs/{number}", Right::ReadWork, "Download an output file, by its number in the result")
        .query(&[("offset", "first byte"), ATTEMPT])
        .gives("application/octet-stream").named("get_task_output"),
    get("/v1/tasks/{id}/outputs/{number}/parts", Right::ReadWork, "Get the addresses of an output file in the cluster's bucket")
        .query(&[("offset", "first byte"), ATTEMPT])
        .gives("BlobParts").named("get_task_output_parts"),
    get("/v1/tasks/{id}/outputs", Right::ReadWork, "Read output files that are too many to list, as a tar archive")
        .query(&[ATTEMPT])
        .gives("application/x-tar").named("get_task_outputs"),
    get("/v1/tasks/{id}/usage", Right::ReadWork, "Get the use of resources by a running or ended attempt over time")
        .query(&[ATTEMPT])
        .gives("TaskUsage").named("get_task_usage"),
    get("/v1/tasks/busiest", Right::ReadWork, "List the 20 running tasks that use the most processor time now")
        .gives("TaskList").named("list_busiest_tasks"),
    get("/v1/tasks/{id}/proof", Right::ReadWork, "Get the proof of an attempt, for `grey verify`")
        .query(&[ATTEMPT])
        .gives("application/vnd.grey.proof.v1+json").named("get_task_proof"),
    get(
        "/v1/tasks/{id}/exec-key",
        Right::ChangeWork,
        "Get the execution key of an attempt and its secret salt, to show what a proof is about",
    )
    .query(&[ATTEMPT])
    .gives("ExecutionKey")
    .named("get_task_exec_key"),
    get("/v1/tasks/{id}/provenance", Right::ReadWork, "Get the inputs that a task's last attempt got, and their sources")
        .gives("TaskProvenance").named("get_task_provenance"),
    get("/v1/tasks/{id}/bundle", Right::ChangeWork, "Get a bundle for `grey verify`, from this task to the end of its job. The header `Link` names the request for the next part, if there is one")
        .query(&[("last", "the last task; it may belong to a later job"), COMMANDS])
        .gives("application/x-ndjson").named("get_bundle"),
    get("/v1/tasks/{id}/slsa", Right::ChangeWork, "Get the SLSA provenance of a task's outputs, in a DSSE envelope")
        .query(&[COMMANDS])
        .gives("application/vnd.dsse.envelope.v1+json").named("get_task_slsa"),
    get(
        "/v1/tasks/{id}/explain",
        Right::ReadWork,
        "Explain why a task waits, how many tasks are ahead of it, and the expected wait",
    )
    .gives("TaskExplanation").named("explain_task"),
    post(
        "/v1/tasks/{id}/verify",
        Right::ChangeWork,
        "Run an ended task again on other workers, and compare the results. A verification in progress stays as it is",
    )
    .takes("VerifyRequest")
    .gives("TaskVerification").named("verify_task"),
    get("/v1/tasks/{id}/verification", Right::ReadWork, "Get the verification of a task")
        .query(&[(
            "wait_ms",
            "long poll: respond once there is a verdict, or after this time in milliseconds, at most 60000",
        )])
        .gives("TaskVerification").named("get_task_verification"),
    post(
        "/v1/tasks/{id}/exec",
        Right::ChangeWork,
        "Run a program inside of a running task, or connect to one of its ports. Request and response are streams of frames",
    )
    .takes("application/octet-stream")
    .gives("application/octet-stream").named("exec_in_task"),
    post("/v1/tasks/{id}/cancel", Right::ChangeWork, "Cancel a task").gives("CancelResponse").named("cancel_task"),
    post("/v1/tasks/{id}/timeout", Right::ChangeWork, "Change the timeout of a task, also while it runs")
        .takes("TimeoutRequest")
        .gives("TimeoutChanged").named("set_task_timeout"),
    post("/v1/tasks/{id}/requeue", Right::ChangeWork, "Stop a running task, and return it to the queue")
        .gives("TaskStatus").named("requeue_task"),
    get("/v1/capacity", Right::ReadWork, "List the workers that a tenant can use")
        .query(TENANT)
        .gives("Capacity").named("get_capacity"),
    post("/v1/tasks/{id}/blobs", Right::ChangeWork, "List the outputs of a task, and keep them and its logs as blobs")
        .gives("OutputBlobs").named("keep_outputs_as_blobs"),
    get("/v1/blobs/{digest}", Right::ChangeWork, "Read a blob of the tenant")
        .query(&[("offset", "the first byte"), ("size_bytes", "the length that the blob must have")])
        .gives("application/octet-stream").named("get_blob"),
    get("/v1/producers/{digest}", Right::ReadWork, "Find the task that has produced a file")
        .query(&[("before", "the `next` of the previous answer")])
        .gives("Producer").named("find_producer"),
    get("/v1/cache", Right::ReadWork, "Get the settings of a tenant's result cache")
        .query(TENANT)
        .gives("CacheSettings").named("get_cache_settings"),
    post("/v1/cache", Right::ChangeTokens, "Change the settings of a tenant's result cache")
        .query(TENANT)
        .takes("CacheSettings")
        .gives("CacheSettings").named("set_cache_settings"),
    post("/v1/cache/lookup", Right::ChangeWork, "Find the cached result of a task, without submitting it")
        .query(TENANT)
        .takes("TaskRequest")
        .gives("TaskResult").named("look_up_task"),
    get("/v1/cache/unproved/{digest}", Right::ChangeWork, "Find the result that a client has stored under a key")
        .query(TENANT)
        .gives("UnprovedResult").named("get_unproved_result"),
    post("/v1/cache/unproved/{digest}", Right::ChangeWork, "Store a client's own result under a key")
        .query(TENANT)
        .takes("UnprovedRequest")
        .gives("UnprovedResult").named("set_unproved_result"),
    post("/v1/blobs", Right::ChangeWork, "Upload the request body as a blob, which tasks refer to by its digest")
        .query(&[
            ("digest", "for an upload in parts: the digest of the whole blob"),
            ("size_bytes", "for an upload in parts: the length of the whole blob"),
            ("offset", "for an upload in parts: the position of this part"),
        ])
        .takes("application/octet-stream")
        .gives("BlobCreated").named("upload_blob"),
    post("/v1/blobs/missing", Right::ChangeWork, "List which of the given blobs the cluster lacks")
        .takes("BlobQuery")
        .gives("BlobsMissing").named("list_missing_blobs"),
    post("/v1/blobs/parts", Right::ChangeWork, "Check the parts of a blob in the cluster's bucket, and get the addresses for the next ones")
        .takes("BlobRequest")
        .gives("BlobParts").named("upload_blob_parts"),
    get("/v1/events", Right::ReadWork, "Stream the events of all jobs").gives("text/event-stream").named("follow_events"),
    get("/v1/metrics", Right::ReadWork, "Get metrics of the tenants that the token may see, for Prometheus")
        .gives("text/plain").named("get_metrics"),
    get("/v1/tenants", Right::ReadTenants, "List the tenants that the token may see").gives("TenantList").named("list_tenants"),
    get("/v1/tenants/{name}", Right::ReadTenants, "Get a tenant").gives("TenantStatus").named("get_tenant"),
    post("/v1/tenants", Right::ChangeTenants, "Create a tenant").takes("TenantRequest").gives("TenantStatus").named("create_tenant"),
    post("/v1/tenants/{name}/quota", Right::ChangeTenants, "Change a tenant's quota and weight")
        .takes("QuotaRequest")
        .gives("TenantStatus").named("set_tenant_quota"),
    post(
        "/v1/tenants/{name}/suspend",
        Right::ChangeTenants,
        "Suspend a tenant: new submissions are refused, existing tasks continue",
    )
    .gives("TenantStatus").named("suspend_tenant"),
    post(
        "/v1/tenants/{name}/isolation",
        Right::ChangeTenants,
        "Set the least sandbox level of a tenant's tasks",
    )
    .takes("LeastIsolation")
    .gives("TenantStatus").named("set_tenant_isolation"),
    post(
        "/v1/tenants/{name}/network",
        Right::ChangeTenants,
        "Set the widest network of a tenant's tasks at the sandbox level `full`",
    )
    .takes("WidestNetwork")
    .gives("TenantStatus").named("set_tenant_network"),
    post("/v1/tenants/{name}/disconnect", Right::ChangeTenants, "Set the default and the cap of a tenant's tolerance for lost contact")
        .takes("DisconnectSetting")
        .gives("TenantStatus").named("set_tenant_disconnect"),
    post("/v1/tenants/{name}/resume", Right::ChangeTenants, "Resume a suspended tenant")
        .gives("TenantStatus").named("resume_tenant"),
    get("/v1/tenants/{name}/secrets", Right::ChangeWork, "List the secrets of a tenant, without their values")
        .gives("SecretList").named("list_secrets"),
    post(
        "/v1/tenants/{name}/secrets/{secret}",
        Right::ChangeTokens,
        "Create a secret or replace its value. No response has the value",
    )
    .takes("SecretRequest")
    .gives("SecretStatus").named("set_secret"),
    delete("/v1/tenants/{name}/secrets/{secret}", Right::ChangeTokens, "Remove a secret")
        .gives("SecretStatus").named("remove_secret"),
    get("/v1/schedules", Right::ReadWork, "List the schedules of a tenant")
        .query(TENANT)
        .gives("ScheduleList").named("list_schedules"),
    post("/v1/schedules", Right::ChangeWork, "Create or replace a schedule, which submits a job at due times")
        .takes("ScheduleRequest")
        .gives("ScheduleStatus").named("set_schedule"),
    get("/v1/schedules/{schedule}", Right::ReadWork, "Get a schedule, its next due times and its latest runs")
        .query(TENANT)
        .gives("ScheduleStatus").named("get_schedule"),
    delete("/v1/schedules/{schedule}", Right::ChangeWork, "Remove a schedule. Its jobs continue")
        .query(TENANT)
        .gives("ScheduleStatus").named("remove_schedule"),
    post("/v1/schedules/{schedule}/pause", Right::ChangeWork, "Pause a schedule")
        .query(TENANT)
        .gives("ScheduleStatus").named("pause_schedule"),
    post("/v1/schedules/{schedule}/resume", Right::ChangeWork, "Resume a paused schedule")
        .query(TENANT)
        .gives("ScheduleStatus").named("resume_schedule"),
    post("/v1/schedules/{schedule}/run", Right::ChangeWork, "Submit the job of a schedule now")
        .query(TENANT)
        .gives("JobCreated").named("run_schedule"),
    get("/v1/usage", Right::ReadWork, "Get the usage of tenants: processor time, memory, output, tasks, waiting time and cost")
        .query(&[
            ("from_ms", "begin of the period, in milliseconds since 1970; default: 30 days before its end"),
            ("until_ms", "end of the period, in milliseconds since 1970; default: now"),
            ("tenant", "only this tenant"),
            ("by", "a row for each day, submitter, label (all labels of a job) or label:NAME"),
        ])
        .gives("UsageReport").named("get_usage"),
    get(
        "/v1/usage/proofs",
        Right::ReadWork,
        "Get the proofs of the accepted results in a usage report, one per line, for `grey verify`. The header `Link` names the request for the next part, if there is one",
    )
        .query(PROOFS_OF_PERIOD)
        .gives("application/x-ndjson").named("get_usage_proofs"),
    get(
        "/v1/usage/bill",
        Right::ReadWork,
        "Get the bill of a usage report, for `grey verify`: its prices, and the signed usage of each attempt. The header `Link` names the request for the next part, if there is one",
    )
        .query(PROOFS_OF_PERIOD)
        .gives("application/x-ndjson").named("get_bill"),
    get("/v1/prices", Right::ReadWork, "Get the past, present and future prices").gives("PriceLists").named("get_prices"),
    post("/v1/prices", Right::ChangeTenants, "Change prices, from now or from a later time on. Omitted ones stay")
        .takes("PriceChange")
        .gives("PriceLists").named("set_prices"),
    get("/v1/fairness", Right::ReadCluster, "Get the fair shares of all tenants, and what they were owed and got")
        .query(&[("over_ms", "length of the period that ends now, in milliseconds; default: 1 hour")])
        .gives("FairnessReport").named("get_fairness"),
    post(
        "/v1/whatif",
        Right::ReadCluster,
        "Simulate the next attempts with other weights or workers, on a copy of the present state. Nothing changes",
    )
    .takes("WhatIfRequest")
    .gives("WhatIf").named("simulate_changes"),
    get("/v1/login/oidc", Right::None, "List the identity providers whose users can log in")
        .gives("LoginProviders").named("list_login_providers"),
    post("/v1/login/oidc", Right::None, "Exchange an ID token for a token that ends soon. Only this response has its secret")
        .takes("LoginRequest")
        .gives("TokenCreated").named("log_in"),
    post("/v1/login/root", Right::None, "Create an operator's token with the cluster's root key. Only this response has its secret")
        .takes("RootLoginRequest")
        .gives("TokenCreated").named("log_in_with_root_key"),
    get("/v1/tokens", Right::ChangeTokens, "List the tokens that the token may revoke").gives("TokenList").named("list_tokens"),
    post("/v1/tokens", Right::ChangeTokens, "Create a token. Only this response has its secret")
        .takes("TokenRequest")
        .gives("TokenCreated").named("create_token"),
    delete("/v1/tokens/{id}", Right::ChangeTokens, "Revoke a token").gives("TokenStatus").named("revoke_token"),
    get("/v1/join-tokens", Right::ChangeNodes, "List the join tokens that are not used up")
        .gives("JoinTokenList").named("list_join_tokens"),
    delete("/v1/join-tokens/{id}", Right::ChangeNodes, "Revoke a join token")
        .gives("JoinTokenStatus").named("revoke_join_token"),
    post(
        "/v1/join-tokens",
        Right::ChangeNodes,
        "Create a join token for one node. Only this response has its secret",
    )
    .takes("JoinTokenRequest")
    .gives("JoinTokenCreated").named("create_join_token"),
    post(
        "/v1/join-tokens/workers",
        Right::ChangeNodes,
        "Create a join token for several workers. Only this response has its secret",
    )
    .takes("WorkerTokenRequest")
    .gives("JoinTokenCreated").named("create_worker_token"),
    delete("/v1/join-tokens/{id}/workers", Right::ChangeNodes, "Revoke a join token, and remove its workers")
        .gives("WorkersRemoved").named("remove_workers_of_token"),
    get("/v1/audit", Right::ReadAudit, "List audit records, newest first")
        .query(&[
            ("before", "only records before this number"),
            ("limit", "maximum number, up to 1000"),
            ("since_ms", "only records from this time on, in milliseconds since 1970"),
            ("until_ms", "only records before this time, in milliseconds since 1970"),
            ("tenant", "only records of this tenant"),
            ("actor", "only records of this actor"),
            ("action", "only this action, such as tenant.create, or all actions of a kind, such as tenant"),
            ("outcome", "applied or refused"),
        ])
        .gives("AuditList").named("list_audit_records"),
    get(
        "/v1/audit/export",
        Right::ReadAudit,
        "Export audit records, oldest first, as JSON lines that `grey audit verify` checks offline. The header `Link` names the request for the next part, if there is one",
    )
    .query(&[("from", "number of the first record"), ("limit", "maximum number, up to 10000")])
    .gives("application/x-ndjson").named("export_audit_records"),
    get("/v1/nodes", Right::ReadCluster, "List nodes").gives("NodeList").named("list_nodes"),
    get("/v1/nodes/{id}", Right::ReadCluster, "Get a node, by its identity or its name").gives("NodeStatus").named("get_node"),
    post("/v1/nodes/{id}/block", Right::ChangeNodes, "Block a node").gives("NodeStatus").named("block_node"),
    post("/v1/nodes/{id}/unblock", Right::ChangeNodes, "Unblock a node").gives("NodeStatus").named("unblock_node"),
    post(
        "/v1/nodes/{id}/cordon",
        Right::ChangeNodes,
        "Cordon a worker: it gets no new tasks, running ones continue, and others move elsewhere",
    )
    .gives("NodeStatus").named("cordon_node"),
    post("/v1/nodes/{id}/uncordon", Right::ChangeNodes, "Uncordon a worker").gives("NodeStatus").named("uncordon_node"),
    post(
        "/v1/nodes/{id}/quarantine",
        Right::ChangeNodes,
        "Quarantine a worker: no tasks for a while, then a few at first",
    )
    .gives("NodeStatus").named("quarantine_node"),
    post(
        "/v1/nodes/{id}/release",
        Right::ChangeNodes,
        "End a worker's quarantine or probation, and forget earlier ones",
    )
    .gives("NodeStatus").named("release_node"),
    post(
        "/v1/nodes/{id}/declare-off",
        Right::ChangeNodes,
        "Declare a worker's machine off, so that its disconnected tasks run elsewhere. If it is not, they run twice at once",
    )
    .gives("NodeStatus").named("declare_node_off"),
    post("/v1/nodes/{id}/remove", Right::ChangeNodes, "Remove a node from the cluster").gives("NodeStatus").named("remove_node"),
    post("/v1/nodes/{id}/promote", Right::ChangeNodes, "Make a spare server a voter, after it has caught up")
        .gives("NodeStatus").named("promote_node"),
    get("/v1/cluster", Right::ReadCluster, "Get the cluster's status as the leader sees it")
        .query(&[("stale", "true: the status that the contacted server has, which may lag behind")])
        .gives("ClusterStatus").named("get_cluster"),
    get("/v1/cluster/root", Right::BeKnown, "Get the root file for verifiers").gives("RootFile").named("get_cluster_root"),
    get("/v1/cluster/export-key", Right::BeKnown, "Get the public key that verifies SLSA provenance")
        .gives("application/x-pem-file").named("get_export_key"),
    get(
        "/v1/cluster/snapshot",
        Right::ChangeNodes,
        "Download a backup of the whole cluster",
    )
    .gives("application/octet-stream").named("download_cluster_snapshot"),
    post(
        "/v1/cluster/transfer",
        Right::ChangeNodes,
        "Transfer leadership to another server. The response comes when that server leads, within 10 s",
    )
    .takes("TransferRequest")
    .gives("LeadershipTransferred").named("transfer_leadership"),
    post(
        "/v1/cluster/upgrade",
        Right::ChangeNodes,
        "Raise the feature level to the newest one that all servers understand. This cannot be undone",
    )
    .gives("FeatureLevelRaised").named("raise_feature_level"),
    post(
        "/v1/cluster/half-life",
        Right::ChangeNodes,
        "Set the half-life of tenants' past service in their fair shares",
    )
    .takes("ServiceHalfLife")
    .gives("ServiceHalfLife").named("set_service_half_life"),
    post("/v1/cluster/isolation", Right::ChangeNodes, "Set the least sandbox level of all tasks")
        .takes("LeastIsolation")
        .gives("LeastIsolation").named("set_isolation"),
    post("/v1/cluster/network", Right::ChangeNodes, "Set the widest network of tenants without a setting of their own")
        .takes("WidestNetwork")
        .gives("WidestNetwork").named("set_network"),
    post("/v1/cluster/disconnect", Right::ChangeNodes, "Set the default and the cap of all tasks' tolerance for lost contact")
        .takes("DisconnectSetting")
        .gives("DisconnectSetting").named("set_disconnect"),
    post("/v1/cluster/preemption", Right::ChangeNodes, "Turn preemption on or off. Omitted times stay")
        .takes("Preemption")
        .gives("Preemption").named("set_preemption"),
    get("/v1/cluster/demand", Right::ReadCluster, "Get the tasks that wait only for a worker, by kind")
        .gives("DemandList").named("get_demand"),
    post("/v1/cluster/demand", Right::ChangeNodes, "Report pools of machines, and get the number that each needs")
        .takes("MachinePools")
        .gives("MachinesWanted").named("report_pools"),
    get("/v1/cluster/load", Right::ReadCluster, "Get the load and the queue of the last hour")
        .gives("ClusterLoad").named("get_cluster_load"),
    get("/v1/cluster/retention", Right::ReadCluster, "Get the retention times")
        .gives("RetentionTimes").named("get_retention"),
    post("/v1/cluster/retention", Right::ChangeNodes, "Change retention times. Omitted ones stay")
        .takes("RetentionTimes")
        .gives("RetentionTimes").named("set_retention"),
    get("/v1/cluster/trust-policy", Right::ReadCluster, "Get the trust policy").gives("TrustPolicyStatus").named("get_trust_policy"),
    post(
        "/v1/cluster/trust-policy",
        Right::ChangeNodes,
        "Replace the trust policy. Nodes are appraised under it when they renew their certificates",
    )
    .takes("TrustPolicyChange")
    .gives("TrustPolicyStatus").named("set_trust_policy"),
    get("/v1/cluster/quota", Right::ReadCluster, "Get the limits of tenants that have none of their own")
        .gives("QuotaLimits").named("get_default_quota"),
    post("/v1/cluster/quota", Right::ChangeTenants, "Change the limits of tenants that have none of their own")
        .takes("QuotaRequest")
        .gives("QuotaLimits").named("set_default_quota"),
    post("/v1/cluster/caps", Right::ChangeTenants, "Set whether quotas of memory and processors cap tasks")
        .takes("QuotaCaps")
        .gives("QuotaCaps").named("set_quota_caps"),
    post(
        "/v1/cluster/authority/request",
        Right::ChangeNodes,
        "Create the next issuing key, and return the request for the root key to certify it. Repeating the request returns the same key",
    )
    .gives("IssuingKeyAsked").named("request_issuing_key"),
    post(
        "/v1/cluster/authority",
        Right::ChangeNodes,
        "Make the next issuing key current, with its certificate by the root key",
    )
    .takes("IssuingKeyCertified")
    .gives("IssuingKeyStatus").named("certify_issuing_key"),
    post(
        "/v1/cluster/secrets-key",
        Right::ChangeNodes,
        "Begin to encrypt the secrets of all tenants with another key. Tasks go on meanwhile. Repeating the request changes nothing until it is done",
    )
    .gives("SecretsKeyStatus").named("replace_secrets_key"),
    post(
        "/v1/cluster/web",
        Right::EndProcess,
        "Serve a local cluster's web page on the loopback interface, and get its address and token",
    )
    .gives("WebPage").named("open_web_page"),
    get("/v1/identity", Right::BeKnown, "Get the name, role and tenant of the request's token")
        .gives("Identity").named("get_identity"),
    post("/v1/cluster/shutdown", Right::EndProcess, "End a local cluster's process; its data stays")
        .gives("application/json").named("shut_down_cluster"),
    get("/openapi.json", Right::BeKnown, "Get this description").gives("application/json").named("get_api_description"),
    get("/health/live", Right::None, "Check whether the process responds").gives("text/plain").named("check_live"),
    get("/health/ready", Right::None, "Check whether the node accepts requests").gives("text/plain").named("check_ready"),
];

const fn endpoint(method: &'static str, path: &'static str, needs: Right, summary: &'static str) -> Endpoint {
    Endpoint {
        method,
        path,
        needs,
        summary,
        query: &[],
        request: None,
        response: "application/json",
        name: "",
        is_keyed: false,
    }
}

const fn get(path: &'static str, needs: Right, summary: &'static str) -> Endpoint {
    endpoint("get", path, needs, summary)
}

const fn post(path: &'static str, needs: Right, summary: &'static str) -> Endpoint {
    endpoint("post", path, needs, summary)
}

const fn delete(path: &'static str, needs: Right, summary: &'static str) -> Endpoint {
    endpoint("delete", path, needs, summary)
}

impl Endpoint {
    const fn query(self, query: &'static [(&'static str, &'static str)]) -> Endpoint {
        Endpoint { query, ..self }
    }

    const fn takes(self, schema: &'static str) -> Endpoint {
        Endpoint { request: Some(schema), ..self }
    }

    const fn gives(self, response: &'static str) -> Endpoint {
        Endpoint { response, ..self }
    }

    const fn named(self, name: &'static str) -> Endpoint {
        Endpoint { name, ..self }
    }

    const fn keyed(self) -> Endpoint {
        Endpoint { is_keyed: true, ..self }
    }

    /// The kind of object that `{id}` in the path names.
    pub fn subject(&self) -> Subject {
        match self.path {
            path if path.starts_with("/v1/jobs/{id}") => Subject::Job,
            path if path.starts_with("/v1/tasks/{id}") => Subject::Task,
            _ => Subject::Nothing,
        }
    }
}

/// The OpenAPI description, version 3.1.
pub fn openapi() -> Value {
    let schemas = serde_json::to_value(Schemas::openapi()).unwrap_or_default();
    description::document(schemas, ENDPOINTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn openapi_describes_every_endpoint_and_resolves_every_reference() {
        let document = openapi();
        assert_eq!(document["openapi"].as_str().unwrap().split('.').next(), Some("3"));
        for endpoint in ENDPOINTS {
            let operation = &document["paths"][endpoint.path][endpoint.method];
            assert_eq!(operation["summary"].as_str(), Some(endpoint.summary));
            assert_eq!(operation["security"].is_null(), endpoint.needs == Right::None);
            for (name, _) in endpoint.query {
                let schema = crate::openapi::parameters::in_query(endpoint.path, name);
                assert!(schema.is_some(), "{}: give `{name}` a schema in parameters.rs", endpoint.path);
            }
        }
        assert!(document["components"]["securitySchemes"]["token"].is_object());
        let text = document.to_string();
        let schemas = document["components"]["schemas"].as_object().unwrap();
        for reference in text.split("#/components/schemas/").skip(1) {
            let name = reference.split('"').next().unwrap();
            assert!(schemas.contains_key(name), "{name} is not described");
        }
    }
}
