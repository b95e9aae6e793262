//! Generates the page of limits from the constants that enforce them.

use std::fmt::Debug;

use grey_core::limits;
use grey_testkit::manual::assert_generated;

type Row = (&'static str, String);

fn count(number: impl TryInto<u64, Error: Debug>) -> String {
    match number.try_into().unwrap() {
        small @ 0..1_000 => small.to_string(),
        large => format!("{},{:03}", count(large / 1_000), large % 1_000),
    }
}

/// An amount in the first of the units that divides it.
fn in_unit(amount: u64, units: &[(u64, &str)]) -> String {
    let (factor, unit) = units.iter().find(|(factor, _)| amount.is_multiple_of(*factor)).unwrap();
    format!("{} {unit}", count(amount / factor))
}

fn size(bytes: impl TryInto<u64, Error: Debug>) -> String {
    let units = [(1 << 40, "TiB"), (1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB"), (1, "bytes")];
    in_unit(bytes.try_into().unwrap(), &units)
}

fn time(time_ms: u64) -> String {
    in_unit(time_ms, &[(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s"), (1, "ms")])
}

fn tasks() -> Vec<Row> {
    vec![
        ("words in the command, including the program", count(limits::COMMAND_WORDS)),
        ("environment variables", count(limits::ENVIRONMENT_VARIABLES)),
        (
            "size of the command; the same again for all environment variables together",
            size(limits::COMMAND_BYTES),
        ),
        ("input files that are listed one by one", count(limits::INPUT_FILES)),
        ("input directories that are too large to list file by file", count(limits::INPUT_DIRECTORIES)),
        (
            "files in one such directory, in a project, or in the outputs",
            count(grey_directory::MAX_FILES as usize),
        ),
        (
            "files from other tasks; small outputs among them may have 256 MiB together",
            count(grey_directory::MAX_FILES as usize),
        ),
        ("output patterns", count(limits::OUTPUT_PATTERNS)),
        ("total length of the paths in `output_paths`", size(limits::OUTPUT_PATHS_BYTES as u64)),
        ("output files that are listed one by one", count(limits::OUTPUT_FILES)),
        ("`output_limit`", size(limits::OUTPUT_LIMIT_BYTES)),
        ("a *small output*, which is stored in the task's record", size(limits::INLINE_OUTPUT_BYTES)),
        ("`timeout`", time(limits::TIMEOUT_MS)),
        ("`stop_grace`", time(limits::STOP_GRACE_MS)),
        ("`disconnect`", time(limits::DISCONNECT_MS)),
        (
            "time that a task without `disconnect` keeps running after its worker loses contact",
            time(limits::GROWN_TOLERANCE_MS),
        ),
        (
            "time between `SIGTERM` and `SIGKILL` when a task is stopped for lost contact",
            time(limits::DISCONNECT_GRACE_MS),
        ),
        ("members of a gang", count(limits::GANG_MEMBERS)),
        ("workers that a task or a partition names", count(limits::WORKERS)),
        ("alternative sets of labels", count(limits::LABEL_ALTERNATIVES)),
        ("partitions of a cluster", count(limits::PARTITIONS)),
        ("smallest fraction of a GPU, in thousandths", count(limits::MIN_CARD_MILLI)),
        ("samples of resource usage that are kept for an attempt", count(limits::SERIES_SAMPLES)),
        ("secrets", count(limits::TASK_SECRETS)),
        ("size of `secret_env`", size(limits::SECRET_ENV_BYTES)),
        ("restarts after which a task cannot requeue itself", count(limits::RESTARTS)),
        ("`mounts` of a task or a worker", count(limits::MOUNTS)),
        ("`trees`", count(limits::TREES)),
        ("`environment_layers`", count(limits::ENVIRONMENT_LAYERS)),
        ("layers of an image from a registry", count(limits::IMAGE_LAYERS)),
        ("path of a mount or a tree", size(limits::PLACE_BYTES)),
        ("lowest cap on memory", size(limits::MIN_MEMORY_CAP_BYTES)),
        ("lowest cap on CPU, in thousandths of a core", count(limits::MIN_CPU_CAP_MILLICORES)),
        ("lowest cap on open files", count(limits::MIN_OPEN_FILES)),
        ("re-executions of one verification", count(limits::REEXECUTIONS)),
    ]
}

fn jobs() -> Vec<Row> {
    vec![
        (
            "tasks, including those in arrays; stages that follow an array item by item may add as many again",
            count(limits::ARRAY_TASKS),
        ),
        ("tasks that are listed one by one; an array counts once", count(limits::BATCH_TASKS)),
        ("size of the job, with `defaults` copied into each listed task", size(limits::SUBMISSION_BYTES)),
        ("size of its request in JSON, and of any other request", size(grey_api::MAX_REQUEST_BYTES)),
        ("list of an array's items", size(limits::ITEMS_BYTES)),
        ("columns of a table or a grid", count(limits::ITEM_COLUMNS)),
        ("stages (consecutive tasks with the same name and dependencies)", count(limits::STAGES)),
        ("dependencies of all stages together", count(limits::STAGE_LINKS)),
        ("jobs that it waits for", count(limits::AFTER_JOBS)),
        ("labels of a job or a worker; a worker's mounts count as labels", count(limits::LABELS)),
        ("a name, and a label's key or value", size(limits::NAME_BYTES)),
        ("an idempotency key", size(limits::KEY_BYTES)),
        ("URL of a webhook", size(limits::WEBHOOK_URL_BYTES)),
        (
            "the flags of a command as a task file, if the job is to be published",
            size(limits::DESCRIPTION_BYTES),
        ),
        ("a file of metrics", size(grey_api::metrics::MAX_FILE_BYTES)),
        ("files of metrics of one task", count(grey_api::metrics::MAX_FILES)),
        ("metrics of one task", count(grey_api::metrics::MAX_METRICS)),
        ("rows of a table of runs", count(grey_api::comparison::MAX_ROWS)),
        ("its rows times its columns", count(grey_api::comparison::MAX_CELLS)),
        ("size of a schedule's job, without its inputs", size(limits::SCHEDULE_BYTES)),
    ]
}

fn tenants() -> Vec<Row> {
    vec![
        ("tasks that wait or run", count(limits::TENANT_QUEUED_TASKS)),
        ("idempotency keys", count(limits::TENANT_KEYS)),
        ("time that an idempotency key is kept after its job finishes", time(limits::KEY_RETENTION_MS)),
        ("tokens", count(limits::TENANT_TOKENS)),
        ("owners whose workers it allows", count(limits::TENANT_OWNERS)),
        ("Unix users that an operator has chosen for it, including former ones", count(limits::TENANT_USERS)),
        ("aliases", count(limits::TENANT_ALIASES)),
        ("other tenants that one person can be a member of", count(limits::PERSON_TENANTS)),
        ("secrets", count(limits::TENANT_SECRETS)),
        ("size of one secret", size(limits::SECRET_BYTES)),
        ("size of all its secrets", size(limits::TENANT_SECRET_BYTES)),
        (
            "total size of `secret_env` in its unfinished jobs; identical sets count once",
            size(limits::TENANT_SECRET_ENV_BYTES),
        ),
        ("versions of all its data sets", count(limits::TENANT_DATA_VERSIONS)),
        ("name of a data set", size(limits::DATA_NAME_BYTES)),
        ("schedules", count(limits::TENANT_SCHEDULES)),
        ("size of all its schedules", size(limits::TENANT_SCHEDULE_BYTES)),
        ("verifications in progress", count(limits::TENANT_VERIFICATIONS)),
        ("jobs with verified tasks whose records are still kept", count(limits::TENANT_VERIFIED_JOBS)),
        ("webhooks waiting for delivery to one host; any more are dropped", count(limits::HOST_WEBHOOKS)),
        ("webhooks waiting for delivery in total", count(limits::TENANT_WEBHOOKS)),
        ("weight", count(limits::WEIGHT_MILLI)),
    ]
}

fn cluster() -> Vec<Row> {
    vec![
        ("servers", count(limits::SERVERS)),
        ("workers, including lost ones", count(limits::WORKERS)),
        ("kinds of devices on one worker", count(limits::DEVICE_KINDS)),
        ("devices of one kind on one worker", count(limits::DEVICES)),
        ("price lists", count(limits::PRICE_LISTS)),
        ("tenants", count(limits::TENANTS)),
        ("tokens", count(limits::TOKENS)),
        ("validity of a token", time(limits::TOKEN_MS)),
        ("unused join tokens", count(limits::JOIN_TOKENS)),
        ("validity of a join token", time(limits::JOIN_TOKEN_MS)),
        ("validity of a token for many workers", time(limits::WORKER_TOKEN_MS)),
        ("tenants that such a token names", count(limits::WORKER_TOKEN_TENANTS)),
        ("name of an owner of workers", size(limits::OWNER_BYTES)),
        ("certificates of the current nodes", count(limits::CERTIFICATES)),
        ("tasks that have preempted others and are waiting for them to stop", count(limits::CLAIMS)),
        ("size of all secrets", size(limits::ALL_SECRET_BYTES)),
        (
            "total size of `secret_env` in all unfinished jobs; identical sets count once",
            size(limits::ALL_SECRET_ENV_BYTES),
        ),
        ("size of all schedules", size(limits::ALL_SCHEDULE_BYTES)),
        (
            "inputs that count only once towards a storage quota, however many jobs use them; half may be below 256 KiB",
            count(limits::INPUTS),
        ),
        ("such inputs of one tenant", count(limits::TENANT_INPUTS)),
        ("such inputs from the directories and item lists of one job", count(limits::LISTED_BLOBS)),
        ("such blobs of one version of a data set", count(limits::DATA_BLOBS)),
        ("such blobs of all versions of a tenant's data sets", count(limits::TENANT_DATA_BLOBS)),
        ("such blobs of all versions of all data sets", count(limits::ALL_DATA_BLOBS)),
        ("versions of all data sets", count(limits::ALL_DATA_VERSIONS)),
        ("shortest retention of inputs", time(limits::MIN_INPUT_RETENTION_MS)),
        ("shortest half-life of fair share", time(limits::MIN_HALF_LIFE_MS)),
        ("longest half-life of fair share", time(limits::HALF_LIFE_MS)),
        ("size of the trust policy", size(limits::TRUST_POLICY_BYTES)),
        ("a frame of `grey task exec`", size(grey_api::EXEC_FRAME_BYTES)),
    ]
}

#[test]
fn limits_page_has_the_limits_of_the_code() {
    let mut lines = Vec::new();
    for (heading, rows) in
        [("Tasks", tasks()), ("Jobs", jobs()), ("Tenants", tenants()), ("Cluster", cluster())]
    {
        lines.push(format!("\n## {heading}\n\n| subject | limit |\n|---|---|"));
        lines.extend(rows.iter().map(|(subject, limit)| format!("| {subject} | {limit} |")));
    }
    assert_generated("docs/reference/limits.md", &lines.join("\n"));
}
