//! Limits of the replicated state. Compile-time assertions relate those that depend on each other.

/// The most tenants of a cluster. A plan, a submission and the end of a half-life visit all of them.
pub const TENANTS: usize = 10_000;

/// The aliases of one tenant.
pub const TENANT_ALIASES: usize = 32;

/// The tenants of which one person is a member, beside that of the token.
pub const PERSON_TENANTS: usize = 256;

/// The most tenants of a cluster at its founding.
pub const FOUNDING_TENANTS: usize = 1_024;

/// The most tasks that one submission may list one by one.
pub const BATCH_TASKS: usize = 10_000;

/// The most tasks in one array.
pub const ARRAY_TASKS: u32 = 1_000_000;

/// The most bytes of one encoded submission.
pub const SUBMISSION_BYTES: usize = 4 * 1024 * 1024;

/// The most bytes of an output that travels inside a report.
pub const INLINE_OUTPUT_BYTES: usize = 4 * 1024;

/// The most attempts in one report: bounds the work of rebuilding a proof.
pub const REPORT_ATTEMPTS: usize = 4_096;

/// The most bytes of one encoded report.
pub const REPORT_BYTES: usize = 4 * 1024 * 1024;

/// The most placements in one plan.
pub const PLAN_PLACEMENTS: usize = 4_096;

/// The most tasks placed by one plan.
pub const PLAN_TASKS: u32 = 16_384;

/// The most bytes of one log entry. A submission or a report fits with its header.
pub const ENTRY_BYTES: usize = 6 * 1024 * 1024;

/// Command words of a task.
pub const COMMAND_WORDS: usize = 4_096;

/// Bytes of command words together, and of environment variables together.
pub const COMMAND_BYTES: usize = 128 * 1024;

/// Environment variables of a task.
pub const ENVIRONMENT_VARIABLES: usize = 1_024;

/// Input files of a task.
pub const INPUT_FILES: usize = 1_024;

/// Stages of a job.
pub const STAGES: usize = 1_024;

/// Dependencies and inputs of all stages of a job together.
pub const STAGE_LINKS: usize = 8_192;

/// Output files of other tasks that a task gets one by one. More become directories.
pub const GATHERED_FILES: usize = grey_proof::provenance::MAX_LISTED_INPUTS;

/// Columns of the items of an array.
pub const ITEM_COLUMNS: usize = 512;

/// Tasks whose lookups in the result cache one entry has.
pub const RESOLVED_TASKS: usize = 4_096;

/// Output patterns of a task.
pub const OUTPUT_PATTERNS: usize = 64;

/// Output files that an attempt may leave.
pub const OUTPUT_FILES: usize = 1_024;

/// Directories among the inputs of a task.
pub const INPUT_DIRECTORIES: usize = 64;

/// Bytes of a name, a label's key or its value.
pub const NAME_BYTES: usize = 128;

/// Bytes of an idempotency key.
pub const KEY_BYTES: usize = 128;

/// Labels of a job or a worker, or labels that a task requires.
pub const LABELS: usize = 32;

/// Kinds of devices that a worker has or a task requires.
pub const DEVICE_KINDS: usize = 16;

/// Devices of one kind that a worker has.
pub const DEVICES: u32 = 1_024;

/// Bytes of the name of a kind of device.
pub const DEVICE_NAME_BYTES: usize = 32;

/// Bytes of the list of an array's items.
pub const ITEMS_BYTES: u64 = 256 * 1024 * 1024;

/// Bytes of a result's message.
pub const MESSAGE_BYTES: usize = 512;

/// Notes of a result. The text of each has at most [`MESSAGE_BYTES`].
pub const RESULT_NOTES: usize = 8;

/// Bytes of a list of private or absent paths, with 1 for the end of each.
pub const PATH_LIST_BYTES: usize = 4 * 1024;

/// The size of such a list.
pub fn path_list_bytes(paths: &[String]) -> usize {
    paths.iter().map(|path| path.len() + 1).sum()
}

/// Bytes of the list of a task's input times, and of the list of an attempt's changes.
pub const FILE_LIST_BYTES: u64 = 60 * 1024 * 1024;
/// The most bytes of the order of an attempt's streams.
pub const STREAM_ORDER_BYTES: u64 = 16 * 1024 * 1024;

/// The longest timeout: 30 days, in milliseconds.
pub const TIMEOUT_MS: u64 = 30 * 24 * 3_600 * 1_000;

/// The largest output limit of an attempt, in bytes.
pub const OUTPUT_LIMIT_BYTES: u64 = 1 << 40;

/// Totals of resources stay below this, so that products with weights fit into 128 bits.
pub const RESOURCE_TOTAL: u64 = 1 << 48;

/// Tasks of a tenant that wait or run.
pub const TENANT_QUEUED_TASKS: u64 = 2_000_000;

/// Tasks a second that a tenant's rate may allow.
pub const RATE_TASKS_PER_SECOND: u64 = 10_000_000;

/// Tasks that a tenant's rate may allow at once; an array of any size can fit.
pub const RATE_BURST_TASKS: u64 = 100_000_000;

/// Limits of a tenant's resource quota: one for each kind of device, and the others.
pub const QUOTA_LIMITS: usize = DEVICE_KINDS + 16;

/// The interval of cluster time at which gaps in service between groups of workers are closed, in milliseconds.
pub const SERVICE_GAP_INTERVAL_MS: u64 = 5_000;

/// Pools in which the service of a tenant is kept.
pub const TENANT_POOLS: usize = 32;

/// The largest amount of a resource that a quota may allow. No cluster has as much, so it means no limit.
pub const QUOTA_AMOUNT: u64 = RESOURCE_TOTAL;

/// Idempotency keys of a tenant. At the limit a new key is refused, and none is evicted.
pub const TENANT_KEYS: u64 = 1_000_000;

/// The time for which an idempotency key is kept after its job has ended, in milliseconds.
pub const KEY_RETENTION_MS: u64 = 24 * 3_600 * 1_000;

/// Workers of a cluster.
pub const WORKERS: usize = 10_000;

/// Servers of a cluster, including those that join or leave.
pub const SERVERS: usize = 64;

/// Bytes of a server's address.
pub const ADDRESS_BYTES: usize = 280;

/// Bytes of a certificate of a proof key.
pub const CERTIFICATE_BYTES: usize = 4 * 1024;

/// Stored certificates of a node's proof key.
pub const NODE_CERTIFICATES: usize = 8;

/// Stored certificates of proof keys, without those in history: twice as many as a full cluster has.
pub const CERTIFICATES: usize = 2 * NODE_CERTIFICATES * (WORKERS + SERVERS);

/// Valid join tokens.
pub const JOIN_TOKENS: usize = 1_024;

/// The longest validity of a join token: 30 days, in milliseconds.
pub const JOIN_TOKEN_MS: u64 = 30 * 24 * 3_600 * 1_000;

/// The longest validity of a token for many workers: 5 years, in milliseconds.
pub const WORKER_TOKEN_MS: u64 = 5 * 365 * 24 * 3_600 * 1_000;

/// The tenants that a token for workers names.
pub const WORKER_TOKEN_TENANTS: usize = 64;

/// The longest name of an owner of workers, in bytes.
pub const OWNER_BYTES: usize = 63;

/// The most owners that a tenant can list.
pub const TENANT_OWNERS: usize = 256;

/// The most Unix users that an operator has chosen for one tenant, including former ones.
pub const TENANT_USERS: usize = 64;

/// Unix users of people.
pub const MAPPED_USERS: usize = 65_536;

/// The tokens and logins that are mapped to one Unix user.
pub const USER_MAPPINGS: usize = 256;

/// Tokens of the client API.
pub const TOKENS: usize = 65_536;

/// Tokens of a tenant, and tokens without a tenant.
pub const TENANT_TOKENS: usize = 1_024;

/// The longest validity of a token: 10 years, in milliseconds.
pub const TOKEN_MS: u64 = 10 * 366 * 24 * 3_600 * 1_000;

/// The longest validity of an issuing key: 366 days, in milliseconds.
pub const AUTHORITY_MS: u64 = 366 * 24 * 3_600 * 1_000;

/// The shortest retention time, in milliseconds.
pub const MIN_RETENTION_MS: u64 = 1_000;

/// The shortest retention time of input files: 1 day, in milliseconds.
pub const MIN_INPUT_RETENTION_MS: u64 = 24 * 3_600 * 1_000;

/// The longest retention time: 100 years, in milliseconds.
pub const RETENTION_MS: u64 = 36_525 * 24 * 3_600 * 1_000;

/// Deleted jobs with a row of their own. Further ones take 1 bit each.
pub const DELETED_JOBS: usize = 100_000;

/// Inputs of one tenant that the state knows by digest.
pub const TENANT_INPUTS: usize = 1 << 18;

/// The same for all tenants together.
pub const INPUTS: usize = 1 << 20;

/// Blobs of its directories and lists of items that a job names by digest.
pub const LISTED_BLOBS: usize = 4_096;

/// Bytes of the name of a data set.
pub const DATA_NAME_BYTES: usize = 100;

/// Bytes of the job, the stage and the path from which a data set comes.
pub const DATA_SOURCE_BYTES: usize = 512;

/// Versions of all data sets of a tenant.
pub const TENANT_DATA_VERSIONS: usize = 10_000;

/// The same for all tenants together.
pub const ALL_DATA_VERSIONS: usize = 200_000;

/// Blobs of a version of a data set that count once for its tenant. The version is charged for further ones by itself.
pub const DATA_BLOBS: usize = 32_768;

/// The same for all versions of a tenant together.
pub const TENANT_DATA_BLOBS: usize = 1 << 20;

/// The same for all tenants together.
pub const ALL_DATA_BLOBS: usize = 1 << 22;

/// Names of a tenant's data sets whose deleted versions are remembered. Beyond that, new versions skip some numbers.
pub const DELETED_DATA_NAMES: usize = 1_000;

/// Layers of an image that are blobs of their own.
pub const IMAGE_LAYERS: usize = 256;

/// Layers of a task's environment.
pub const ENVIRONMENT_LAYERS: usize = 4;

/// Re-executions that verify one result, each on another worker.
pub const REEXECUTIONS: usize = 8;

/// Open verifications of a tenant. Further ones that no request waits for are deferred.
pub const TENANT_VERIFICATIONS: u64 = 10_000;

/// The same for all tenants together. Each tenant has room for 1 batch beyond that.
pub const VERIFICATIONS: u64 = 100_000;

/// Jobs of a tenant that have open verifications or count verdicts, while their records are kept.
pub const TENANT_VERIFIED_JOBS: u64 = 100_000;

/// Tasks that 1 job runs again, or that 1 entry takes from the deferred ones.
pub const CHECK_BATCH: usize = 256;

/// The least share of a worker's results that samples check unless the operator sets another, per million.
pub const DEFAULT_SAMPLE_FLOOR_PPM: u32 = 20_000;

/// Groups of tasks that are kept as evidence against a worker, and groups of a job that are known to vary.
pub const EVIDENCE: usize = 64;

/// Bytes of the trust policy.
pub const TRUST_POLICY_BYTES: usize = 64 * 1024;

/// Bytes of all texts in a node's appraisal.
pub const APPRAISAL_BYTES: usize = 8 * 1024;

/// Verified facts in a node's appraisal.
pub const APPRAISAL_CLAIMS: usize = 64;

/// Bytes of a secret's value.
pub const SECRET_BYTES: usize = 64 * 1024;

/// Bytes of an encrypted value, with its padding.
pub const SEALED_SECRET_BYTES: usize = SECRET_BYTES + 256;

/// Secrets of a tenant.
pub const TENANT_SECRETS: usize = 1_000;

/// Encrypted bytes of a tenant's secrets together.
pub const TENANT_SECRET_BYTES: usize = 8 * 1024 * 1024;

/// Encrypted bytes of all secrets. Every server keeps them in memory.
pub const ALL_SECRET_BYTES: u64 = 256 * 1024 * 1024;

/// Bytes of the names and values of a task's secret variables.
pub const SECRET_ENV_BYTES: usize = 256 * 1024;

/// Encrypted bytes of the secret variables of a tenant's live jobs. Equal sets count once.
pub const TENANT_SECRET_ENV_BYTES: u64 = 128 * 1024 * 1024;

/// The same for all tenants. Every server keeps them in memory.
pub const ALL_SECRET_ENV_BYTES: u64 = 512 * 1024 * 1024;

/// Bytes of the paths of a task's `output_paths` together.
pub const OUTPUT_PATHS_BYTES: usize = 512 * 1024;

/// Restarts after which a task cannot requeue itself.
pub const RESTARTS: u32 = 10_000;

/// Secrets that 1 entry encrypts with another key.
pub const REENCRYPTED_SECRETS: usize = 256;

/// Encrypted bytes of these secrets. The last one may exceed it.
pub const REENCRYPTED_BYTES: usize = 1024 * 1024;

/// Secrets that a task gets.
pub const TASK_SECRETS: usize = 64;

/// Jobs that a job may wait for.
pub const AFTER_JOBS: usize = 256;

/// Groups of tasks that an entry releases or cancels at most after the end of a job that others wait for.
pub const RELEASED_GROUPS: usize = 1_024;

/// Schedules of a tenant.
pub const TENANT_SCHEDULES: usize = 1_000;

/// Bytes of the stored job of a schedule.
pub const SCHEDULE_BYTES: usize = 1024 * 1024;

/// Bytes of the stored jobs of all schedules of a tenant.
pub const TENANT_SCHEDULE_BYTES: usize = 32 * 1024 * 1024;

/// Bytes of the stored jobs of all schedules. Every server keeps them in memory.
pub const ALL_SCHEDULE_BYTES: u64 = 256 * 1024 * 1024;

/// Bytes of a cron expression, and of the name of a time zone.
pub const CRON_BYTES: usize = 256;

/// Stored outcomes of a schedule's latest runs.
pub const SCHEDULE_RUNS: usize = 20;

/// Unfinished runs of a schedule that are known as such. More can exist only if they may overlap.
pub const SCHEDULE_UNFINISHED: usize = 64;

/// Bytes of a webhook's URL.
pub const WEBHOOK_URL_BYTES: usize = 2_048;

/// Bytes of the description of a job.
pub const DESCRIPTION_BYTES: usize = 64 * 1024;

/// Bytes of the name of a host (RFC 1035).
pub const HOST_BYTES: usize = 253;

/// Webhooks of a tenant that wait for their delivery to one host. Further ones are dropped.
pub const HOST_WEBHOOKS: usize = 5_000;

/// The same for all hosts together.
pub const TENANT_WEBHOOKS: usize = 20_000;

/// The same for all tenants together.
pub const WEBHOOKS: usize = 200_000;

/// Outcomes of webhooks that are stored for a tenant. The earliest ones are removed.
pub const TENANT_WEBHOOK_OUTCOMES: usize = 1_000;

/// Results of webhooks that 1 entry records.
pub const WEBHOOK_RESULTS: usize = 256;

/// Bytes of the reason why a webhook failed.
pub const WEBHOOK_ERROR_BYTES: usize = 256;

/// Groups of refused requests that 1 entry records.
pub const REFUSALS: usize = 1_024;

/// Length of each text of a requester in an audit record, in bytes. Longer ones are cut off.
pub const AUDIT_TEXT_BYTES: usize = 256;

/// Bytes of the issuer and of the subject of a login.
pub const LOGIN_TEXT_BYTES: usize = 1_024;

/// The longest validity of an ID token whose nonce is stored: 31 days, in milliseconds.
pub const LOGIN_MS: u64 = 31 * 24 * 3_600 * 1_000;

/// Stored nonces of answered challenges and of logins.
pub const USED_NONCES: usize = 65_536;

/// The time for which a used nonce is stored, in milliseconds: 10 times the validity of a challenge.
pub const NONCE_KEPT_MS: u64 = 10 * 60 * 1_000;

/// Expired tokens and nonces that an entry removes at most.
pub const IDENTITIES_SWEPT: usize = 256;

/// Samples in the series of an attempt.
pub const SERIES_SAMPLES: usize = 64;

/// Series in one message of a worker.
pub const SERIES_PER_MESSAGE: usize = 256;

/// The longest time that one reading of a GPU stands for, in milliseconds.
pub const GPU_READING_GAP_MS: u64 = 45_000;

/// A GPU with a lower load than this, in percent, counts as idle.
pub const IDLE_GPU_PERCENT: u64 = 5;

/// The lease of a worker, and so the shortest tolerance of an attempt for lost contact, in milliseconds.
pub const LEASE_MS: u64 = 3_000;

/// The longest tolerance for lost contact that grows with the age of an attempt: 10 minutes, in milliseconds.
pub const GROWN_TOLERANCE_MS: u64 = 10 * 60 * 1_000;

/// The longest fixed tolerance for lost contact: 30 days, in milliseconds.
pub const DISCONNECT_MS: u64 = TIMEOUT_MS;

/// The longest time between `SIGTERM` and `SIGKILL` at the end of a tolerance, in milliseconds.
pub const DISCONNECT_GRACE_MS: u64 = 30_000;

/// The longest lease of a worker's incarnation after the next one has registered, in milliseconds.
pub const FORMER_LEASE_MS: u64 = 5_000;

/// Job and task numbers that are skipped when a cluster continues without a part of its log.
pub const NUMBERS_SKIPPED: u64 = 1_000_000_000;

/// A tenant's weight in thousandths.
pub const WEIGHT_MILLI: u32 = 1 << 20;

/// The shortest half-life of service, in milliseconds. Each half-life that ends changes a row of every tenant.
pub const MIN_HALF_LIFE_MS: u64 = 60_000;

/// The longest half-life of service: 365 days, in milliseconds.
pub const HALF_LIFE_MS: u64 = 365 * 24 * 3_600 * 1_000;

/// The most memory that a task gets from its tenant's quota if it names none: 1 GiB. It fits on nearly every worker.
pub const QUOTA_PART_BYTES: u64 = 1 << 30;

/// Price lists of a cluster.
pub const PRICE_LISTS: usize = 1_000;

/// Prices in a list.
pub const PRICES: usize = 64;

/// The highest price, in millionths of its currency: a billion.
pub const PRICE_MICROS: u64 = 1_000_000_000_000_000;

/// Bytes of the name of a currency.
pub const CURRENCY_BYTES: usize = 16;

/// Directories of its worker that a task may name.
pub const MOUNTS: usize = 16;

/// Bytes of the name of a worker's directory.
pub const MOUNT_NAME_BYTES: usize = 32;

/// Archives that a task sees unpacked.
pub const TREES: usize = 16;

/// Bytes of an absolute path that a task chooses.
pub const PLACE_BYTES: usize = 1_024;

/// Attempts that one worker may hold, started or not.
pub const WORKER_SLOTS: u32 = 16_384;

/// Task options that a worker may announce.
pub const WORKER_OPTIONS: usize = 1_024;

/// The time between `SIGTERM` and `SIGKILL` for a task that names none, in milliseconds.
pub const DEFAULT_STOP_GRACE_MS: u64 = 2_000;

/// The longest time between `SIGTERM` and `SIGKILL` for an attempt: 10 minutes, in milliseconds.
pub const STOP_GRACE_MS: u64 = 10 * 60 * 1_000;

/// The lowest cap on a task's CPU time, in thousandths of a core. The kernel grants no less in a period.
pub const MIN_CPU_CAP_MILLICORES: u64 = 10;

/// The lowest cap on a task's memory, in bytes. A shell starts with it.
pub const MIN_MEMORY_CAP_BYTES: u64 = 4 * 1024 * 1024;

/// The lowest cap on open files. A program with shared libraries starts with it.
pub const MIN_OPEN_FILES: u64 = 16;

/// The highest cap on the processes of a task: the kernel's maximum of pids.
pub const PROCESSES: u64 = 1 << 22;

/// The highest cap on the open files of a process: the kernel's default maximum.
pub const OPEN_FILES: u64 = 1 << 20;

/// The longest quarantine of a worker: a week, in milliseconds.
pub const QUARANTINE_MS: u64 = 7 * 24 * 3_600 * 1_000;

/// The longest time after which a worker's quarantines are forgotten: 365 days, in milliseconds.
pub const QUARANTINE_FORGET_MS: u64 = 365 * 24 * 3_600 * 1_000;

/// The largest step of a server's clock, in milliseconds. A jump of a clock moves deadlines no further. Below feature
/// level 27 it also limits the step of cluster time between two entries.
pub const TIME_STEP_MS: u64 = 10_000;

/// The largest step of cluster time between two entries: 365 days, in milliseconds.
pub const QUIET_PERIOD_MS: u64 = 365 * 24 * 3_600 * 1_000;

/// The waiting time that makes up for 1 level of priority, in cluster milliseconds. A task of the lowest priority
/// precedes every task that is submitted 255 such steps later.
pub const AGEING_STEP_MS: u64 = 60_000;

/// The time after an attempt's timeout at which the cluster asks its worker to end it, and the interval between
/// repeated requests, in milliseconds.
pub const TIMEOUT_GRACE_MS: u64 = 30_000;

/// Back-off after a failure: first wait, in milliseconds; it doubles each time.
pub const BACKOFF_FIRST_MS: u64 = 100;

/// Back-off after a failure: longest wait, in milliseconds.
pub const BACKOFF_LONGEST_MS: u64 = 30_000;

/// Members of a gang.
pub const GANG_MEMBERS: u32 = 1_024;

/// Partitions that an operator defines.
pub const PARTITIONS: usize = 256;

/// Alternative sets of labels of a task or a partition.
pub const LABEL_ALTERNATIVES: usize = 64;

/// Tasks that wait for the room of preempted attempts at the same time.
pub const CLAIMS: usize = 512;

/// The time for which a claim outlasts the grace of its victims, in milliseconds. Their output and their states are
/// stored meanwhile.
pub const CLAIM_SLACK_MS: u64 = 30_000;

/// The smallest part of a GPU that a task can ask for, in thousandths.
pub const MIN_CARD_MILLI: u16 = 10;

/// Deadlines that an entry handles at most, so that the cost of an entry is bounded.
pub const EXPIRIES_PER_ENTRY: usize = 4_096;

const _: () = assert!(ENTRY_BYTES > SUBMISSION_BYTES && ENTRY_BYTES > REPORT_BYTES);

const _: () = assert!(REPORT_ATTEMPTS <= PLAN_TASKS as usize);

const _: () = assert!(RATE_BURST_TASKS >= ARRAY_TASKS as u64);

const _: () = assert!(QUARANTINE_MS <= QUARANTINE_FORGET_MS);

const _: () = assert!(MIN_HALF_LIFE_MS < HALF_LIFE_MS);

const _: () = assert!(SCHEDULE_BYTES <= SUBMISSION_BYTES && SCHEDULE_BYTES < TENANT_SCHEDULE_BYTES);

const _: () = assert!(WEBHOOK_RESULTS < TENANT_WEBHOOK_OUTCOMES);

const _: () = assert!(BACKOFF_FIRST_MS < BACKOFF_LONGEST_MS);

const _: () = assert!(GANG_MEMBERS as usize <= PLAN_PLACEMENTS);
