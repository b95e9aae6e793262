//! The table of endpoints.

use serde_json::Value;
use utoipa::OpenApi;

use super::schemas::Schemas;
use super::{description, queries};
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

/// A response is a type, or the name of a media type or schema that a call returns as bytes.
macro_rules! response {
    (name $bytes:literal) => {
        $bytes
    };
    (name $document:ident) => {
        stringify!($document)
    };
    (type $bytes:literal) => {
        bytes::Bytes
    };
    (type $document:ident) => {
        $crate::$document
    };
    (decoder $bytes:literal) => {
        Ok
    };
    (decoder $document:ident) => {
        $crate::call::from_json
    };
}

/// Declares each endpoint once, for [`ENDPOINTS`] and for its function in [`calls`].
///
/// | part | meaning |
/// |---|---|
/// | `name(id: &str)` | the function's name in all clients, and the parameters of the path |
/// | `query` | the parameters of the query, from `queries.rs` |
/// | `takes`, `sends` | the type of the request; or the name of a body that the caller supplies as bytes |
/// | `keyed by key` | an idempotency key makes the request repeatable |
/// | `repeat Always` | a `post` that does no harm when it takes effect twice; `get` and `delete` always are |
macro_rules! endpoints {
    ($(
        $name:ident($($parameter:ident: $kind:ty),*) = $method:ident $path:literal, $right:ident,
        $(query $query:ident,)? $(takes $request:ident,)? $(sends $raw:literal,)? gives $response:tt,
        $(keyed by $key:ident,)? $(repeat $repeat:ident,)? $summary:literal;
    )*) => {
        /// Every endpoint, grouped by subject. The server refuses requests to any other path.
        pub const ENDPOINTS: &[Endpoint] = &[$(
            Endpoint {
                method: stringify!($method),
                path: $path,
                needs: Right::$right,
                summary: $summary,
                query: &[],
                request: None,
                response: response!(name $response),
                name: stringify!($name),
                is_keyed: !stringify!($($key)?).is_empty(),
            }
            $(.query(queries::$query::PARAMETERS))? $(.takes(stringify!($request)))? $(.takes($raw))?
        ),*];

        /// A function for each endpoint. It returns a [`Call`](crate::Call), which a [`Client`](crate::Client) sends.
        pub mod calls {
            use super::queries;
            use crate::call::{Call, Repeat, Request};
            use crate::form::percent_encoded;

            $(
                #[doc = $summary]
                pub fn $name(
                    $($parameter: $kind,)* $(request: &$crate::$request,)? $($key: Option<&str>,)?
                ) -> Call<response!(type $response) $(, queries::$query)?> {
                    let path = format!($path $(, $parameter = percent_encoded(&$parameter.to_string()))*);
                    let sent = Request::$method(path)
                        $(.with_document::<$crate::$request>(request))?
                        $(.with_key($key))?
                        $(.with_repeat(Repeat::$repeat))?;
                    Call::new(sent, response!(decoder $response))
                }
            )*
        }
    };
}

endpoints! {
    submit_job() = post "/v1/jobs", ChangeWork, takes JobRequest, gives JobCreated, keyed by key,
        "Submit a job. With an Idempotency-Key the request can be repeated";
    submit_tasks() = post "/v1/tasks",
        ChangeWork, query NewJob, sends "TaskRequest", gives JobCreated, keyed by key,
        "Submit tasks as one job: an object, an array, or one object per line (application/x-ndjson)";
    stream_tasks() = post "/v1/tasks/stream",
        ChangeWork, query NewJobs, sends "TaskRequest", gives "application/x-ndjson", keyed by key,
        "Submit any number of tasks, one object per line (application/x-ndjson). Up to 10000 lines \
         that come within 500 ms become a job. The response has a line (StreamedJob) for each durable job, and ends with a StreamEnd";
    list_jobs() = get "/v1/jobs", ReadWork, query Jobs, gives JobList,
        "List jobs, newest first";
    get_job(id: &str) = get "/v1/jobs/{id}", ReadWork, query Wait, gives JobStatus,
        "Get a job";
    list_job_stages(id: &str) = get "/v1/jobs/{id}/stages", ReadWork, gives JobStages,
        "List the stages of a job, and which of them wait for others";
    get_job_usage(id: &str) = get "/v1/jobs/{id}/usage", ReadWork, gives JobUsage,
        "Compare the resources that a job has requested with those that it has used";
    get_job_gpus(id: &str) = get "/v1/jobs/{id}/gpus", ReadWork, gives JobGpus,
        "Get the use of GPUs by a job, and find those that are held and idle";
    get_job_cache(id: &str) = get "/v1/jobs/{id}/cache", ReadWork, gives JobCache,
        "Find the results of a job that were not cached, and cache hits whose reads were never watched";
    get_job_warnings(id: &str) = get "/v1/jobs/{id}/warnings", ReadWork, gives JobWarnings,
        "Find the successful tasks of a job whose results may be incomplete";
    get_job_progress(id: &str) = get "/v1/jobs/{id}/progress", ReadWork, gives JobProgress,
        "Get the progress of a job over time, its rate and its remaining time";
    get_job_timeline(id: &str) = get "/v1/jobs/{id}/timeline", ReadWork, gives JobTimeline,
        "Get the attempts of a job by worker and time, and the cache hits of each stage";
    set_job_tally(id: &str) = post "/v1/jobs/{id}/tally", ChangeWork, takes JobTally, gives JobTally, repeat Always,
        "Report the work that an unfinished job has done, as its submitter counts it";
    list_job_tasks(id: &str) = get "/v1/jobs/{id}/tasks", ReadWork, query Tasks, gives TaskList,
        "List the tasks of a job";
    follow_job_events(id: &str) = get "/v1/jobs/{id}/events", ReadWork, gives "text/event-stream",
        "Stream the events of a job until it finishes";
    rerun_job(id: &str) = post "/v1/jobs/{id}/rerun", ChangeWork, query Rerun, gives JobCreated, keyed by key,
        "Submit tasks of a job again, as a new job";
    rerun_job_with_changes(id: &str) = post "/v1/jobs/{id}/rerun-with",
        ChangeWork, query Rerun, takes RerunRequest, gives JobCreated, keyed by key,
        "Submit tasks or stages of a job again, with other resources, variables or packages";
    get_job_description(id: &str) = get "/v1/jobs/{id}/description", ChangeWork, gives JobDescription,
        "Get the description that a client has stored with a job. It can have the values of variables";
    list_runs() = post "/v1/runs", ReadWork, takes RunsRequest, gives RunList, repeat Always,
        "List the tasks of up to 1000 jobs with their parameters and metrics";
    delete_job_content(id: &str) = delete "/v1/jobs/{id}/content", ChangeWork, gives ContentDeleted,
        "Delete the logs, output files and inputs of a finished job. Its record, hashes and proofs remain";
    cancel_job(id: &str) = post "/v1/jobs/{id}/cancel", ChangeWork, gives CancelResponse, repeat Always,
        "Cancel the remaining tasks of a job";
    set_job_timeout(id: &str) = post "/v1/jobs/{id}/timeout",
        ChangeWork, takes TimeoutRequest, gives TimeoutChanged, repeat Always,
        "Change the timeout of the remaining tasks of a job, also of running ones";
    get_waiting_tasks(id: &str) = get "/v1/jobs/{id}/waiting", ReadWork, gives WaitingTasks,
        "Get the pending and assigned tasks of a job, as ranges";
    list_tasks() = get "/v1/tasks", ReadWork, query Tasks, gives TaskList,
        "List the unfinished tasks of all jobs";
    list_ended_tasks() = post "/v1/tasks/ended",
        ReadWork, query WaitForAny, takes EndedTasksRequest, gives EndedTasks, repeat Always,
        "Find out which of up to 10000 tasks have finished, with their results and small output";
    get_task(id: &str) = get "/v1/tasks/{id}", ReadWork, query Wait, gives TaskStatus,
        "Get a task";
    get_task_result(id: &str) = get "/v1/tasks/{id}/result", ReadWork, query Attempt, gives TaskResult,
        "Get the result of an attempt";
    get_task_logs(id: &str) = get "/v1/tasks/{id}/logs",
        ReadWork, query Logs, gives "application/octet-stream",
        "Read standard output or standard error of an attempt";
    get_task_output(id: &str, number: u64) = get "/v1/tasks/{id}/outputs/{number}",
        ReadWork, query OutputFile, gives "application/octet-stream",
        "Download an output file, by its number in the result";
    get_task_output_parts(id: &str, number: u64) = get "/v1/tasks/{id}/outputs/{number}/parts",
        ReadWork, query OutputFile, gives BlobParts,
        "Get the URLs of an output file in the cluster's bucket";
    get_task_outputs(id: &str) = get "/v1/tasks/{id}/outputs",
        ReadWork, query Attempt, gives "application/x-tar",
        "Read output files that are too many to list, as a tar archive";
    get_task_output_batch(id: &str) = get "/v1/tasks/{id}/output-batch",
        ReadWork, query OutputBatch, gives "application/octet-stream",
        "Download up to 128 output files of at most 1 MiB in total, each prefixed with its length as 4 \
         big-endian bytes";
    get_task_usage(id: &str) = get "/v1/tasks/{id}/usage", ReadWork, query Attempt, gives TaskUsage,
        "Get the resource usage of a running or finished attempt over time";
    list_busiest_tasks() = get "/v1/tasks/busiest", ReadWork, gives TaskList,
        "List the 20 running tasks that use the most CPU time now";
    get_task_proof(id: &str) = get "/v1/tasks/{id}/proof",
        ReadWork, query Attempt, gives "application/vnd.grey.proof.v1+json",
        "Get the proof of an attempt, for `grey verify`";
    get_task_exec_key(id: &str) = get "/v1/tasks/{id}/exec-key",
        ChangeWork, query Attempt, gives ExecutionKey,
        "Get the execution key of an attempt and its secret salt, to show what a proof is about";
    get_task_changes(id: &str) = get "/v1/tasks/{id}/changes",
        ReadWork, query Attempt, gives "application/octet-stream",
        "Read the changes of a task with `list_changes`. A removed path follows `-`. An output follows `+` and its \
         modification time, as 8 little-endian bytes of nanoseconds since 1970. Each path ends with a NUL";
    get_task_reads(id: &str) = get "/v1/tasks/{id}/reads", ReadWork, gives TaskReads,
        "List the paths that a cached task's last attempt has used outside of its inputs";
    get_task_provenance(id: &str) = get "/v1/tasks/{id}/provenance", ReadWork, gives TaskProvenance,
        "Get the inputs that a task's last attempt got, and their sources";
    get_bundle(id: &str) = get "/v1/tasks/{id}/bundle",
        ChangeWork, query Bundle, gives "application/x-ndjson",
        "Get a bundle for `grey verify`, from this task to the end of its job. The header `Link` names the request for the next part, if there is one";
    get_task_slsa(id: &str) = get "/v1/tasks/{id}/slsa",
        ChangeWork, query Slsa, gives "application/vnd.dsse.envelope.v1+json",
        "Get the SLSA provenance of a task's outputs, in a DSSE envelope";
    explain_task(id: &str) = get "/v1/tasks/{id}/explain", ReadWork, gives TaskExplanation,
        "Explain why a task waits, how many tasks are ahead of it, and the expected wait";
    verify_task(id: &str) = post "/v1/tasks/{id}/verify",
        ChangeWork, takes VerifyRequest, gives TaskVerification,
        "Run a finished task again on other workers, and compare the results. A verification in progress stays \
         as it is";
    get_task_verification(id: &str) = get "/v1/tasks/{id}/verification",
        ReadWork, query WaitForVerdict, gives TaskVerification,
        "Get the verification of a task";
    verify_tasks() = post "/v1/verifications",
        ChangeWork, takes VerifyTasksRequest, gives VerificationsRequested, repeat Always,
        "Request the verification of up to 1000 finished tasks";
    list_contradictions(id: &str) = get "/v1/jobs/{id}/contradictions",
        ReadWork, query Contradictions, gives ContradictionList,
        "List the contradicted results that a job has, took from the cache, or builds on";
    list_signed_results() = get "/v1/results", ReadWork, query SignedResults, gives SignedResultList,
        "List the results that a worker has signed, or those of all blocked workers";
    exec_in_task(id: &str) = post "/v1/tasks/{id}/exec",
        ChangeWork, sends "application/octet-stream", gives "application/octet-stream",
        "Run a program inside of a running task, or connect to one of its ports. Request and response are streams of frames";
    cancel_task(id: &str) = post "/v1/tasks/{id}/cancel", ChangeWork, gives CancelResponse, repeat Always,
        "Cancel a task";
    interrupt_task(id: &str) = post "/v1/tasks/{id}/interrupt", ChangeWork, gives CancelResponse, repeat Always,
        "Cancel a task as Ctrl-C does. Its program gets SIGINT, and up to 10 minutes to exit until you also cancel it";
    set_task_timeout(id: &str) = post "/v1/tasks/{id}/timeout",
        ChangeWork, takes TimeoutRequest, gives TimeoutChanged, repeat Always,
        "Change the timeout of a task, also while it runs";
    requeue_task(id: &str) = post "/v1/tasks/{id}/requeue", ChangeWork, gives TaskStatus,
        "Stop a running task, and return it to the queue";
    get_queue() = get "/v1/queue", ReadWork, query QueuePage, gives Queue,
        "List the outlines of unfinished jobs, oldest first. If the queue is public, it has those of all tenants";
    get_capacity() = get "/v1/capacity", ReadWork, query Tenant, gives Capacity,
        "List the workers that a tenant can use";
    keep_outputs_as_blobs(id: &str) = post "/v1/tasks/{id}/blobs",
        ReadCache, gives OutputBlobs, repeat Always,
        "List the outputs of a task, and keep them and its logs as blobs";
    get_blob(digest: &str) = get "/v1/blobs/{digest}",
        ReadCache, query BlobRange, gives "application/octet-stream",
        "Read a blob of the tenant";
    find_producer(digest: &str) = get "/v1/producers/{digest}", ReadWork, query Producers, gives Producer,
        "Find the task that has produced a file";
    get_cache_settings() = get "/v1/cache", ReadWork, query Tenant, gives CacheSettings,
        "Get the settings of a tenant's result cache";
    set_cache_settings() = post "/v1/cache",
        ChangeTokens, query Tenant, takes CacheSettings, gives CacheSettings, repeat Always,
        "Change the settings of a tenant's result cache";
    get_cache_lookups() = get "/v1/cache/lookups", ReadWork, query Tenant, gives CacheLookups,
        "Count the hits and misses of a tenant's build tools";
    look_up_task() = post "/v1/cache/lookup",
        ReadCache, query Tenant, takes TaskRequest, gives TaskResult, repeat Always,
        "Find the cached result of a task, without submitting it";
    dry_run_job() = post "/v1/cache/dry-run", ReadCache, takes DryRunRequest, gives DryRun, repeat Always,
        "Find out which tasks of a job would run, and why, without submitting it";
    get_unproved_result(digest: &str) = get "/v1/cache/unproved/{digest}",
        ReadCache, query Tenant, gives UnprovedResult,
        "Find the result that a client has stored under a key";
    set_unproved_result(digest: &str) = post "/v1/cache/unproved/{digest}",
        ChangeWork, query Tenant, takes UnprovedRequest, gives UnprovedResult, repeat Always,
        "Store a client's own result under a key";
    get_image_name(digest: &str) = get "/v1/images/{digest}", ReadCache, query Tenant, gives UnprovedResult,
        "Find the description of an uploaded image, by the digest of its full name";
    set_image_name(digest: &str) = post "/v1/images/{digest}",
        ChangeWork, query Tenant, takes UnprovedRequest, gives UnprovedResult, repeat Always,
        "Store the description of an uploaded image under the digest of its full name, as `grey image upload` does";
    upload_blob() = post "/v1/blobs",
        ChangeWork, query UploadPart, sends "application/octet-stream", gives BlobCreated, repeat Always,
        "Upload the request body as a blob, which tasks refer to by its digest";
    upload_blob_batch() = post "/v1/blobs/batch",
        ChangeWork, sends "application/octet-stream", gives BlobsCreated, repeat Always,
        "Upload up to 128 blobs of at most 1 MiB in total, each prefixed with its length as 4 big-endian bytes";
    list_missing_blobs() = post "/v1/blobs/missing",
        ReadCache, takes BlobQuery, gives BlobsMissing, repeat Always,
        "List which of the given blobs the cluster lacks";
    upload_blob_parts() = post "/v1/blobs/parts",
        ChangeWork, takes BlobRequest, gives BlobParts, repeat Always,
        "Check the parts of a blob in the cluster's bucket, and get the URLs for the next ones";
    delete_unused_uploads(name: &str) = delete "/v1/tenants/{name}/uploads", ChangeWork, gives UploadsDeleted,
        "Delete the uploads of a tenant that no job uses, which frees their room in its storage quota";
    list_environments(name: &str) = get "/v1/tenants/{name}/environments", ChangeWork, gives EnvironmentList,
        "List the environments that the cluster stores for a tenant";
    prune_environments(name: &str) = post "/v1/tenants/{name}/environments/prune",
        ChangeWork, takes PruneRequest, gives EnvironmentList,
        "Delete environments of a tenant with the files of their builds, and list those that were deleted";
    follow_events() = get "/v1/events", ReadWork, gives "text/event-stream",
        "Stream the events of all jobs";
    get_metrics() = get "/v1/metrics", ReadWork, gives "text/plain",
        "Get metrics of the tenants that the token may see, for Prometheus";
    list_tenants() = get "/v1/tenants", ReadTenants, gives TenantList,
        "List the tenants that the token may see";
    get_tenant(name: &str) = get "/v1/tenants/{name}", ReadTenants, gives TenantStatus,
        "Get a tenant";
    create_tenant() = post "/v1/tenants", ChangeTenants, takes TenantRequest, gives TenantStatus,
        "Create a tenant";
    set_tenant_quota(name: &str) = post "/v1/tenants/{name}/quota",
        ChangeTenants, takes QuotaRequest, gives TenantStatus, repeat Always,
        "Change a tenant's quota and weight";
    suspend_tenant(name: &str) = post "/v1/tenants/{name}/suspend",
        ChangeTenants, gives TenantStatus, repeat Always,
        "Suspend a tenant: new submissions are refused, existing tasks continue";
    set_tenant_isolation(name: &str) = post "/v1/tenants/{name}/isolation",
        ChangeTenants, takes LeastIsolation, gives TenantStatus, repeat Always,
        "Set the minimum isolation level of a tenant's tasks";
    set_tenant_network(name: &str) = post "/v1/tenants/{name}/network",
        ChangeTenants, takes WidestNetwork, gives TenantStatus, repeat Always,
        "Set the widest network of a tenant's tasks at the isolation level `full`";
    set_tenant_disconnect(name: &str) = post "/v1/tenants/{name}/disconnect",
        ChangeTenants, takes DisconnectSetting, gives TenantStatus, repeat Always,
        "Set how long a tenant's tasks keep running on a disconnected worker, by default and at most";
    set_tenant_entering(name: &str) = post "/v1/tenants/{name}/entering",
        ChangeTenants, takes EnteringSetting, gives TenantStatus, repeat Always,
        "Allow or forbid programs and port connections in a tenant's running tasks";
    set_tenant_ownership(name: &str) = post "/v1/tenants/{name}/ownership",
        ChangeTenants, takes OwnershipSetting, gives TenantStatus, repeat Always,
        "Set whether only its owner and the administrators may change a job of a tenant";
    set_tenant_aliases(name: &str) = post "/v1/tenants/{name}/aliases",
        ChangeTenants, takes TenantAliases, gives TenantStatus, repeat Always,
        "Set the aliases of a tenant";
    list_tenant_members(name: &str) = get "/v1/tenants/{name}/members", ChangeTokens, gives MemberList,
        "List the people who may use a tenant with another tenant's token";
    set_tenant_member(name: &str) = post "/v1/tenants/{name}/members",
        ChangeTenants, takes MemberRequest, gives MemberList, repeat Always,
        "Add a member to a tenant, or remove one";
    set_tenant_owners(name: &str) = post "/v1/tenants/{name}/owners",
        ChangeTokens, takes PermittedOwners, gives TenantStatus, repeat Always,
        "Restrict a tenant's tasks to the workers of certain owners";
    set_tenant_user(name: &str) = post "/v1/tenants/{name}/user",
        ChangeTenants, takes TenantUserRequest, gives TenantStatus, repeat Always,
        "Choose the Unix user of a tenant's tasks at the isolation level `full`";
    resume_tenant(name: &str) = post "/v1/tenants/{name}/resume",
        ChangeTenants, gives TenantStatus, repeat Always,
        "Resume a suspended tenant";
    list_users() = get "/v1/users", ReadCluster, gives UserMappingList,
        "List the Unix users of people, with their tokens and logins";
    map_user() = post "/v1/users", ChangeTenants, takes UserMappingRequest, gives UserMapping, repeat Always,
        "Run the later jobs of a token or a login as a Unix user";
    unmap_user() = post "/v1/users/unmap", ChangeTenants, takes UserUnmapRequest, gives UserUnmapped,
        "Remove a Unix user, or one of its tokens and logins";
    require_users() = post "/v1/users/requirement",
        ChangeTenants, takes UserRequirement, gives UserRequirement, repeat Always,
        "Refuse or accept tasks below the isolation level `full` from submitters without a Unix user";
    list_secrets(name: &str) = get "/v1/tenants/{name}/secrets", ChangeWork, gives SecretList,
        "List the secrets of a tenant, without their values";
    set_secret(name: &str, secret: &str) = post "/v1/tenants/{name}/secrets/{secret}",
        ChangeTokens, takes SecretRequest, gives SecretStatus, repeat Always,
        "Create a secret or replace its value. No response has the value";
    remove_secret(name: &str, secret: &str) = delete "/v1/tenants/{name}/secrets/{secret}",
        ChangeTokens, gives SecretStatus,
        "Remove a secret";
    list_data_sets() = get "/v1/data", ReadWork, query Tenant, gives DataList,
        "List the latest version of each data set of a tenant";
    add_data_version() = post "/v1/data",
        ChangeWork, query Tenant, takes DataRequest, gives DataAdded, repeat Always,
        "Store files as the next version of a data set, unless its latest version has them";
    get_data_version(data: &str) = get "/v1/data/{data}", ReadWork, query Tenant, gives DataVersion,
        "Get a version of a data set, by default the latest one";
    list_data_versions(data: &str) = get "/v1/data/{data}/versions", ReadWork, query Tenant, gives DataList,
        "List the versions of a data set";
    get_data_files(data: &str) = get "/v1/data/{data}/files", ReadCache, query Tenant, gives "application/x-tar",
        "Read the files of a version of a data set, as a tar archive";
    delete_data(data: &str) = delete "/v1/data/{data}", ChangeWork, query Tenant, gives DataList,
        "Delete one version of a data set, or without a number all of them. Jobs and schedules keep their files";
    list_schedules() = get "/v1/schedules", ReadWork, query Tenant, gives ScheduleList,
        "List the schedules of a tenant";
    set_schedule() = post "/v1/schedules", ChangeWork, takes ScheduleRequest, gives ScheduleStatus,
        "Create or replace a schedule, which submits a job at due times";
    get_schedule(schedule: &str) = get "/v1/schedules/{schedule}",
        ReadWork, query Tenant, gives ScheduleStatus,
        "Get a schedule, its next due times and its latest runs";
    remove_schedule(schedule: &str) = delete "/v1/schedules/{schedule}",
        ChangeWork, query Tenant, gives ScheduleStatus,
        "Remove a schedule. Its jobs continue";
    pause_schedule(schedule: &str) = post "/v1/schedules/{schedule}/pause",
        ChangeWork, query Tenant, gives ScheduleStatus, repeat Always,
        "Pause a schedule";
    resume_schedule(schedule: &str) = post "/v1/schedules/{schedule}/resume",
        ChangeWork, query Tenant, gives ScheduleStatus, repeat Always,
        "Resume a paused schedule";
    run_schedule(schedule: &str) = post "/v1/schedules/{schedule}/run",
        ChangeWork, query Tenant, gives JobCreated,
        "Submit the job of a schedule now";
    get_usage() = get "/v1/usage", ReadWork, query Usage, gives UsageReport,
        "Get the usage of tenants: CPU time, memory, output, tasks, waiting time and cost";
    get_usage_proofs() = get "/v1/usage/proofs", ReadWork, query UsageProofs, gives "application/x-ndjson",
        "Get the proofs of the accepted results in a usage report, one per line, for `grey verify`. The header `Link` names the request for the next part, if there is one";
    get_bill() = get "/v1/usage/bill", ReadWork, query UsageProofs, gives "application/x-ndjson",
        "Get the bill of a usage report, for `grey verify`: its prices, and the signed usage of each attempt. The header `Link` names the request for the next part, if there is one";
    get_prices() = get "/v1/prices", ReadWork, gives PriceLists,
        "Get the past, present and future prices";
    set_prices() = post "/v1/prices", ChangeTenants, takes PriceChange, gives PriceLists, repeat Always,
        "Change prices, from now or from a later time on. Omitted ones are unchanged";
    get_fairness() = get "/v1/fairness", ReadTenants, query Fairness, gives FairnessReport,
        "Get the fair shares of tenants, and what they were owed and got. A tenant sees only its own";
    simulate_changes() = post "/v1/whatif", ReadCluster, takes WhatIfRequest, gives WhatIf, repeat Always,
        "Simulate the next attempts with other weights or workers, on a copy of the present state. Nothing changes";
    list_login_providers() = get "/v1/login/oidc", None, gives LoginProviders,
        "List the identity providers whose users can log in";
    log_in() = post "/v1/login/oidc", None, takes LoginRequest, gives TokenCreated,
        "Exchange an ID token for a short-lived token. Only this response has its secret";
    log_in_with_root_key() = post "/v1/login/root", None, takes RootLoginRequest, gives TokenCreated,
        "Create an operator's token with the cluster's root key. Only this response has its secret";
    list_tokens() = get "/v1/tokens", ChangeTokens, gives TokenList,
        "List the tokens that the token may revoke";
    create_token() = post "/v1/tokens", ChangeTokens, takes TokenRequest, gives TokenCreated,
        "Create a token. Only this response has its secret";
    revoke_token(id: &str) = delete "/v1/tokens/{id}", ChangeTokens, gives TokenStatus,
        "Revoke a token";
    list_join_tokens() = get "/v1/join-tokens", ChangeNodes, gives JoinTokenList,
        "List the join tokens that are not used up";
    revoke_join_token(id: &str) = delete "/v1/join-tokens/{id}", ChangeNodes, gives JoinTokenStatus,
        "Revoke a join token";
    create_join_token() = post "/v1/join-tokens", ChangeNodes, takes JoinTokenRequest, gives JoinTokenCreated,
        "Create a join token for one node. Only this response has its secret";
    create_worker_token() = post "/v1/join-tokens/workers",
        ChangeNodes, takes WorkerTokenRequest, gives JoinTokenCreated,
        "Create a join token for several workers. Only this response has its secret";
    remove_workers_of_token(id: &str) = delete "/v1/join-tokens/{id}/workers",
        ChangeNodes, gives WorkersRemoved,
        "Revoke a join token, and remove its workers";
    list_audit_records() = get "/v1/audit", ReadAudit, query AuditRecords, gives AuditList,
        "List audit records, newest first";
    export_audit_records() = get "/v1/audit/export",
        ReadAudit, query AuditExport, gives "application/x-ndjson",
        "Export audit records, oldest first, as JSON lines that `grey audit verify` checks offline. The header `Link` names the request for the next part, if there is one";
    list_nodes() = get "/v1/nodes", ReadCluster, gives NodeList,
        "List nodes";
    get_node(id: &str) = get "/v1/nodes/{id}", ReadCluster, gives NodeStatus,
        "Get a node, by its identity or its name";
    block_node(id: &str) = post "/v1/nodes/{id}/block", ChangeNodes, gives NodeStatus,
        "Block a node";
    unblock_node(id: &str) = post "/v1/nodes/{id}/unblock", ChangeNodes, gives NodeStatus,
        "Unblock a node";
    cordon_node(id: &str) = post "/v1/nodes/{id}/cordon", ChangeNodes, gives NodeStatus, repeat Always,
        "Cordon a worker: it gets no new tasks, running ones continue, and others move elsewhere";
    uncordon_node(id: &str) = post "/v1/nodes/{id}/uncordon", ChangeNodes, gives NodeStatus, repeat Always,
        "Uncordon a worker";
    quarantine_node(id: &str) = post "/v1/nodes/{id}/quarantine", ChangeNodes, gives NodeStatus,
        "Quarantine a worker: no tasks for a while, then a few at first";
    release_node(id: &str) = post "/v1/nodes/{id}/release", ChangeNodes, gives NodeStatus,
        "End a worker's quarantine or probation, and forget earlier ones";
    declare_node_off(id: &str) = post "/v1/nodes/{id}/declare-off", ChangeNodes, gives NodeStatus,
        "Declare a worker's machine off, so that its disconnected tasks run elsewhere. If it is not, they run twice at once";
    remove_node(id: &str) = post "/v1/nodes/{id}/remove", ChangeNodes, gives NodeStatus,
        "Remove a node from the cluster";
    force_node_removal(id: &str) = post "/v1/nodes/{id}/force-remove", ChangeNodes, gives NodeStatus,
        "Remove a node, even a server that may have the only copy of files";
    promote_node(id: &str) = post "/v1/nodes/{id}/promote", ChangeNodes, gives NodeStatus,
        "Make a spare server a voter, after it has caught up";
    get_cluster() = get "/v1/cluster", ReadCluster, query Status, gives ClusterStatus,
        "Get the cluster's status as the leader sees it";
    get_cluster_root() = get "/v1/cluster/root", BeKnown, gives "RootFile",
        "Get the root file for verifiers";
    get_export_key() = get "/v1/cluster/export-key", BeKnown, query Tenant, gives "application/x-pem-file",
        "Get the public key that verifies a tenant's SLSA provenance";
    download_cluster_snapshot() = get "/v1/cluster/snapshot", ChangeNodes, gives "application/octet-stream",
        "Download a backup of the whole cluster";
    transfer_leadership() = post "/v1/cluster/transfer",
        ChangeNodes, takes TransferRequest, gives LeadershipTransferred,
        "Transfer leadership to another server. The response comes when that server leads, within 10 s";
    raise_feature_level() = post "/v1/cluster/upgrade", ChangeNodes, gives FeatureLevelRaised,
        "Raise the feature level to the newest one that all servers understand. This cannot be undone";
    set_service_half_life() = post "/v1/cluster/half-life",
        ChangeNodes, takes ServiceHalfLife, gives ServiceHalfLife, repeat Always,
        "Set the half-life with which past usage counts towards fair shares";
    set_isolation() = post "/v1/cluster/isolation",
        ChangeNodes, takes LeastIsolation, gives LeastIsolation, repeat Always,
        "Set the minimum isolation level of all tasks";
    set_network() = post "/v1/cluster/network",
        ChangeNodes, takes WidestNetwork, gives WidestNetwork, repeat Always,
        "Set the widest network of tenants without a setting of their own";
    set_disconnect() = post "/v1/cluster/disconnect",
        ChangeNodes, takes DisconnectSetting, gives DisconnectSetting, repeat Always,
        "Set how long tasks keep running on a disconnected worker, by default and at most";
    set_entering() = post "/v1/cluster/entering",
        ChangeNodes, takes EnteringSetting, gives EnteringSetting, repeat Always,
        "Allow or forbid programs and port connections in all running tasks";
    set_ownership() = post "/v1/cluster/ownership",
        ChangeNodes, takes OwnershipSetting, gives OwnershipSetting, repeat Always,
        "Set whether only its owner and the administrators may change a job, in all tenants";
    set_queue() = post "/v1/cluster/queue",
        ChangeNodes, takes QueueSetting, gives QueueSetting, repeat Always,
        "Set whether every tenant sees the outlines of all unfinished jobs, and which devices are free";
    set_preemption() = post "/v1/cluster/preemption",
        ChangeNodes, takes Preemption, gives Preemption, repeat Always,
        "Turn preemption on or off. Omitted times are unchanged";
    list_partitions() = get "/v1/cluster/partitions", ReadCluster, gives PartitionList,
        "List the partitions with their definitions";
    set_partition(partition: &str) = post "/v1/cluster/partitions/{partition}",
        ChangeNodes, takes PartitionSettings, gives PartitionStatus, repeat Always,
        "Create a partition, or replace its definition";
    delete_partition(partition: &str) = delete "/v1/cluster/partitions/{partition}",
        ChangeNodes, gives PartitionStatus,
        "Delete the definition of a partition that has no unfinished job";
    get_sampling() = get "/v1/cluster/sampling", ReadCluster, gives SamplingStatus,
        "Get the state of sampling, which runs some tasks again to check their workers";
    set_sampling() = post "/v1/cluster/sampling",
        ChangeNodes, takes SamplingRequest, gives SamplingStatus, repeat Always,
        "Turn sampling on or off, or change its minimum rate";
    list_reputations() = get "/v1/reputations", ReadCluster, gives ReputationList,
        "List how often each worker is checked, and the evidence against it";
    get_reputation(id: &str) = get "/v1/nodes/{id}/reputation", ReadCluster, gives WorkerReputation,
        "Get how often a worker is checked, and the evidence against it";
    clear_node(id: &str) = post "/v1/nodes/{id}/clear", ChangeNodes, gives WorkerReputation,
        "Drop the evidence against a worker, and check it like a new one";
    get_demand() = get "/v1/cluster/demand", ReadCluster, gives DemandList,
        "Get the tasks that wait only for a worker, by kind";
    report_pools() = post "/v1/cluster/demand",
        ChangeNodes, query WaitForDemand, takes MachinePools, gives MachinesWanted, repeat Always,
        "Report pools of machines, and get the machines that each needs";
    get_cluster_load() = get "/v1/cluster/load", ReadCluster, gives ClusterLoad,
        "Get the load and the queue of the last hour";
    get_retention() = get "/v1/cluster/retention", ReadCluster, gives RetentionTimes,
        "Get the retention times";
    set_retention() = post "/v1/cluster/retention",
        ChangeNodes, takes RetentionTimes, gives RetentionTimes, repeat Always,
        "Change retention times. Omitted ones are unchanged, and shorter ones take effect after an hour";
    check_storage() = post "/v1/cluster/check",
        ChangeNodes, takes StorageCheckRequest, gives StorageCheck, repeat Always,
        "Have all servers check and repair their stored data, or get the progress of that";
    get_clock() = get "/v1/cluster/clock", ReadCluster, gives ClockStatus,
        "Get the confirmed date and the offsets of the servers' clocks";
    accept_clock() = post "/v1/cluster/clock",
        ChangeNodes, takes AcceptClockRequest, gives ClockStatus, repeat Always,
        "Accept the leader's clock, and remove the data that has expired by it";
    get_trust_policy() = get "/v1/cluster/trust-policy", ReadCluster, gives TrustPolicyStatus,
        "Get the trust policy";
    set_trust_policy() = post "/v1/cluster/trust-policy",
        ChangeNodes, takes TrustPolicyChange, gives TrustPolicyStatus,
        "Replace the trust policy. Nodes are appraised under it when they renew their certificates";
    get_default_quota() = get "/v1/cluster/quota", ReadCluster, gives QuotaLimits,
        "Get the limits of tenants that have none of their own";
    set_default_quota() = post "/v1/cluster/quota",
        ChangeTenants, takes QuotaRequest, gives QuotaLimits, repeat Always,
        "Change the limits of tenants that have none of their own";
    set_quota_caps() = post "/v1/cluster/caps",
        ChangeTenants, takes QuotaCaps, gives QuotaCaps, repeat Always,
        "Set whether memory and CPU quotas also cap what tasks use";
    request_issuing_key() = post "/v1/cluster/authority/request", ChangeNodes, gives IssuingKeyAsked,
        "Create the next issuing key, and return the request for the root key to certify it. Repeating the request returns the same key";
    certify_issuing_key() = post "/v1/cluster/authority",
        ChangeNodes, takes IssuingKeyCertified, gives IssuingKeyStatus,
        "Make the next issuing key current, with its certificate by the root key";
    replace_secrets_key() = post "/v1/cluster/secrets-key", ChangeNodes, gives SecretsKeyStatus,
        "Begin to encrypt the secrets of all tenants with another key. Tasks go on meanwhile. Repeating the request changes nothing until it is done";
    open_web_page() = post "/v1/cluster/web", EndProcess, gives WebPage,
        "Serve a local cluster's web page on the loopback interface, and get its URL and token";
    get_identity() = get "/v1/identity", BeKnown, gives Identity,
        "Get the name, role and tenant of the request's token";
    shut_down_cluster() = post "/v1/cluster/shutdown", EndProcess, gives "application/json",
        "Stop a local cluster's process; its data stays";
    get_api_description() = get "/openapi.json", BeKnown, gives "application/json",
        "Get this description";
    check_live() = get "/health/live", None, gives "text/plain",
        "Check whether the process responds";
    check_ready() = get "/health/ready", None, gives "text/plain",
        "Check whether the node accepts requests";
}

impl Endpoint {
    const fn query(self, query: &'static [(&'static str, &'static str)]) -> Endpoint {
        Endpoint { query, ..self }
    }

    const fn takes(self, schema: &'static str) -> Endpoint {
        Endpoint { request: Some(schema), ..self }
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
