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
        ("words of the command", count(limits::COMMAND_WORDS)),
        ("variables", count(limits::ENVIRONMENT_VARIABLES)),
        ("size of the command, and of all variables", size(limits::COMMAND_BYTES)),
        ("input files that are listed one by one", count(limits::INPUT_FILES)),
        ("larger directories among the inputs", count(limits::INPUT_DIRECTORIES)),
        (
            "files of such a directory, of a project, and of the outputs",
            count(grey_directory::MAX_FILES as usize),
        ),
        (
            "files from other tasks; small outputs among them may have 256 MiB together",
            count(grey_directory::MAX_FILES as usize),
        ),
        ("output patterns", count(limits::OUTPUT_PATTERNS)),
        ("`output_paths` together", size(limits::OUTPUT_PATHS_BYTES as u64)),
        ("output files that are listed one by one", count(limits::OUTPUT_FILES)),
        ("`output_limit`", size(limits::OUTPUT_LIMIT_BYTES)),
        ("a *small output*, which is stored in the task's record", size(limits::INLINE_OUTPUT_BYTES)),
        ("`timeout`", time(limits::TIMEOUT_MS)),
        ("`stop_grace`", time(limits::STOP_GRACE_MS)),
        ("`disconnect`", time(limits::DISCONNECT_MS)),
        ("tolerance for lost contact without `disconnect`", time(limits::GROWN_TOLERANCE_MS)),
        ("grace at the end of a tolerance", time(limits::DISCONNECT_GRACE_MS)),
        ("members of a gang", count(limits::GANG_MEMBERS)),
        ("workers that a task or a partition names", count(limits::WORKERS)),
        ("alternative sets of labels", count(limits::LABEL_ALTERNATIVES)),
        ("partitions of a cluster", count(limits::PARTITIONS)),
        ("smallest part of a card, in thousandths", count(limits::MIN_CARD_MILLI)),
        ("samples that an attempt keeps", count(limits::SERIES_SAMPLES)),
        ("secrets", count(limits::TASK_SECRETS)),
        ("size of `secret_env`", size(limits::SECRET_ENV_BYTES)),
        ("restarts, after which it cannot requeue itself", count(limits::RESTARTS)),
        ("`mounts`, also of a worker", count(limits::MOUNTS)),
        ("`trees`", count(limits::TREES)),
        ("`environment_layers`", count(limits::ENVIRONMENT_LAYERS)),
        ("layers of an image from a registry", count(limits::IMAGE_LAYERS)),
        ("path of a mount or a tree", size(limits::PLACE_BYTES)),
        ("lowest cap on memory", size(limits::MIN_MEMORY_CAP_BYTES)),
        ("lowest cap on processors, in thousandths of a core", count(limits::MIN_CPU_CAP_MILLICORES)),
        ("lowest cap on open files", count(limits::MIN_OPEN_FILES)),
        ("re-executions of one verification", count(limits::REEXECUTIONS)),
    ]
}

fn jobs() -> Vec<Row> {
    vec![
        (
            "tasks, including those of arrays; as many again may follow item by item",
            count(limits::ARRAY_TASKS),
        ),
        ("tasks that are listed one by one; an array counts once", count(limits::BATCH_TASKS)),
        ("size of the job, with `defaults` copied into each listed task", size(limits::SUBMISSION_BYTES)),
        ("size of its request in JSON, and of any other request", size(grey_api::MAX_REQUEST_BYTES)),
        ("list of an array's items", size(limits::ITEMS_BYTES)),
        ("columns of a table or a grid", count(limits::ITEM_COLUMNS)),
        ("stages: runs of tasks with the same name and dependencies", count(limits::STAGES)),
        ("dependencies of all stages together", count(limits::STAGE_LINKS)),
        ("jobs that it waits for", count(limits::AFTER_JOBS)),
        ("labels, also of a worker, whose mounts count as labels", count(limits::LABELS)),
        ("a name, and a label's key or value", size(limits::NAME_BYTES)),
        ("an idempotency key", size(limits::KEY_BYTES)),
        ("URL of a webhook", size(limits::WEBHOOK_URL_BYTES)),
        ("size of a schedule's job, without its inputs", size(limits::SCHEDULE_BYTES)),
    ]
}

fn tenants() -> Vec<Row> {
    vec![
        ("tasks that wait or run", count(limits::TENANT_QUEUED_TASKS)),
        ("idempotency keys", count(limits::TENANT_KEYS)),
        ("life of an idempotency key after its job", time(limits::KEY_RETENTION_MS)),
        ("tokens", count(limits::TENANT_TOKENS)),
        ("owners that it permits", count(limits::TENANT_OWNERS)),
        ("chosen Unix users, including former ones", count(limits::TENANT_USERS)),
        ("aliases", count(limits::TENANT_ALIASES)),
        ("further tenants of one of its people", count(limits::PERSON_TENANTS)),
        ("secrets", count(limits::TENANT_SECRETS)),
        ("size of one secret", size(limits::SECRET_BYTES)),
        ("size of all its secrets", size(limits::TENANT_SECRET_BYTES)),
        ("size of the different `secret_env` of its live jobs", size(limits::TENANT_SECRET_ENV_BYTES)),
        ("schedules", count(limits::TENANT_SCHEDULES)),
        ("size of all its schedules", size(limits::TENANT_SCHEDULE_BYTES)),
        ("verified tasks whose records are kept", count(limits::TENANT_VERIFICATIONS)),
        ("webhooks that wait for one host; further ones are dropped", count(limits::HOST_WEBHOOKS)),
        ("webhooks that wait for all hosts", count(limits::TENANT_WEBHOOKS)),
        ("weight", count(limits::WEIGHT_MILLI)),
    ]
}

fn cluster() -> Vec<Row> {
    vec![
        ("servers", count(limits::SERVERS)),
        ("workers, including lost ones", count(limits::WORKERS)),
        ("kinds of devices of a worker", count(limits::DEVICE_KINDS)),
        ("devices of one kind of a worker", count(limits::DEVICES)),
        ("price lists", count(limits::PRICE_LISTS)),
        ("tenants", count(limits::TENANTS)),
        ("tokens", count(limits::TOKENS)),
        ("validity of a token", time(limits::TOKEN_MS)),
        ("unused join tokens", count(limits::JOIN_TOKENS)),
        ("validity of a join token", time(limits::JOIN_TOKEN_MS)),
        ("validity of a token for many workers", time(limits::WORKER_TOKEN_MS)),
        ("tenants that such a token names", count(limits::WORKER_TOKEN_TENANTS)),
        ("name of an owner of workers", size(limits::OWNER_BYTES)),
        ("certificates of the present nodes", count(limits::CERTIFICATES)),
        ("tasks that wait for the room of their victims", count(limits::CLAIMS)),
        ("size of all secrets", size(limits::ALL_SECRET_BYTES)),
        ("size of the different `secret_env` of all live jobs", size(limits::ALL_SECRET_ENV_BYTES)),
        ("size of all schedules", size(limits::ALL_SCHEDULE_BYTES)),
        ("jobs with deleted content whose records are kept", count(limits::DELETED_JOBS)),
        (
            "inputs that count once for all jobs of their tenant; half of them may be below 256 KiB",
            count(limits::INPUTS),
        ),
        ("of those, for one tenant", count(limits::TENANT_INPUTS)),
        ("of those, from the directories and lists of one job", count(limits::LISTED_BLOBS)),
        ("shortest retention of inputs", time(limits::MIN_INPUT_RETENTION_MS)),
        ("shortest half-life", time(limits::MIN_HALF_LIFE_MS)),
        ("longest half-life", time(limits::HALF_LIFE_MS)),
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
