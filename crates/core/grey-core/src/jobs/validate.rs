//! Limits of submissions. The server checks them before it proposes, and `apply` checks them again.

use super::after_jobs::check_after_jobs;
use super::submission::{GroupSubmission, Submit, check_flow};
use crate::model::{
    DEVICE_MILLI, DUE_VARIABLE, Devices, ExecutorKind, GPU, GpuNeeds, JobWebhook, OfferedInput, Rejection,
    SandboxLevel, TaskMounts, TaskOptions, TaskSpec, TaskTree, TimeoutWarning, check_amount, check_devices,
    check_labels, check_places, check_size, check_trees, limits, refuse,
};

/// Variables that mark a task of an array or of a scheduled run. A submission may set them if its task was taken from
/// there.
const TAKEN_VARIABLES: [&str; 3] = [grey_variables::INDEX, grey_variables::ITEM, DUE_VARIABLE];

fn at_most(field: &str, size: usize, limit: usize) -> Result<(), Rejection> {
    if size > limit { refuse(field, "is too long", limit as u64) } else { Ok(()) }
}

fn no_nul(field: &str, text: &str) -> Result<(), Rejection> {
    if text.contains('\0') { refuse(field, "contains a NUL byte", 0) } else { Ok(()) }
}

/// Checks all limits of a submission and returns the number of its tasks.
pub fn submission(body: &Submit) -> Result<u32, Rejection> {
    at_most("name", body.name.len(), limits::NAME_BYTES)?;
    at_most("submitter", body.submitter.len(), limits::NAME_BYTES)?;
    check_labels("labels", &body.labels)?;
    if let Some(key) = &body.key {
        at_most("idempotency_key", key.key.len(), limits::KEY_BYTES)?;
        if key.key.is_empty() {
            return refuse("idempotency_key", "is empty", 1);
        }
    }
    if body.groups.is_empty() {
        return refuse("tasks", "are missing", 1);
    }
    at_most("tasks", body.groups.len(), limits::BATCH_TASKS)?;
    let (mut total, mut following) = (0u32, 0u32);
    for (number, submitted) in body.groups.iter().enumerate() {
        // The items of an array count once, however many arrays follow it.
        if submitted.spec.follows_by_item() {
            group(submitted).map_err(|rejection| within(number, rejection))?;
            following = following.saturating_add(submitted.count);
            continue;
        }
        total = group(submitted)
            .and_then(|()| match total.checked_add(submitted.count) {
                Some(total) if total <= limits::ARRAY_TASKS => Ok(total),
                _ if total == 0 => refuse("count", "makes too many tasks", u64::from(limits::ARRAY_TASKS)),
                _ => refuse(
                    "count",
                    "makes too many tasks together with the earlier ones of the job",
                    u64::from(limits::ARRAY_TASKS),
                ),
            })
            .map_err(|rejection| within(number, rejection))?;
    }
    let avoids = body.groups.iter().any(|group| group.spec.options.avoided_nodes.is_some());
    if avoids && body.groups.len() > limits::REEXECUTIONS {
        return refuse("tasks", "that avoid nodes are too many", limits::REEXECUTIONS as u64);
    }
    if body.groups.iter().skip(1).any(|group| group.spec.job_settings().webhook.is_some()) {
        return refuse("notify", "can only be set on the first group of tasks", 0);
    }
    let webhook = body.groups.first().and_then(|group| group.spec.job_settings().webhook);
    webhook.map_or(Ok(()), JobWebhook::check)?;
    let mut descriptions = body.groups.iter().filter_map(|group| group.spec.job_settings().description);
    if descriptions.any(|description| description.len() > limits::DESCRIPTION_BYTES) {
        return refuse("description", "is too long", limits::DESCRIPTION_BYTES as u64);
    }
    check_flow(&body.flow, &body.groups)?;
    check_after_jobs(&body.groups)?;
    check_gangs(body)?;
    match total.checked_add(following) {
        Some(all) if u64::from(all) <= limits::TENANT_QUEUED_TASKS => Ok(all),
        _ => refuse(
            "tasks",
            "are too many, together with those that follow others item by item",
            limits::TENANT_QUEUED_TASKS,
        ),
    }
}

/// Refuses a gang whose members would not all wait for the same, or could not run at the same time.
fn check_gangs(body: &Submit) -> Result<(), Rejection> {
    let mut has_items = body
        .flow
        .stages
        .iter()
        .flat_map(|stage| core::iter::repeat_n(stage.items.is_some(), stage.groups as usize));
    for (number, GroupSubmission { spec, count }) in body.groups.iter().enumerate() {
        let (has_items, options) = (has_items.next().unwrap_or(false), &*spec.options);
        let Some(members) = options.gang else { continue };
        let excluded = [
            ("items", has_items || spec.follows_by_item()),
            ("`cache`", options.cache.is_some()),
            ("`verify`", options.reexecutions.is_some() || options.avoided_nodes.is_some()),
            ("a fraction of a GPU", options.card_part.is_some()),
        ];
        let checked = if members > limits::GANG_MEMBERS {
            refuse("gang", "has too many members", limits::GANG_MEMBERS.into())
        } else if let Some((what, _)) = excluded.into_iter().find(|(_, is_used)| *is_used) {
            refuse("gang", &format!("cannot be combined with {what}"), 0)
        } else if members != *count || options.array_part.is_some() {
            refuse("gang", "runs only with all its members; run its job again", members.into())
        } else if let Some(parallel) = body.flow.parallel.filter(|parallel| *parallel < members) {
            refuse("gang", "has more members than `parallel` lets run at once", parallel.into())
        } else {
            Ok(())
        };
        checked.map_err(|rejection| within(number, rejection))?;
    }
    Ok(())
}

/// Checks the requirements of a task for its GPUs.
fn cards(spec: &TaskSpec) -> Result<(), Rejection> {
    let GpuNeeds { part, model, memory_bytes } = spec.needs().gpu;
    let count = spec.devices.iter().find(|kind| kind.name == GPU).map_or(0, |kind| kind.count);
    at_most("gpu_model", model.map_or(0, str::len), limits::NAME_BYTES)?;
    if model.is_some_and(|model| !model.contains(char::is_alphanumeric)) {
        return refuse("gpu_model", "names no model; write a word of its name, such as a100", 0);
    }
    if count == 0 && (model.is_some() || memory_bytes.is_some()) {
        return refuse(
            "gpu_milli",
            "is missing, but the task asks for a GPU model or GPU memory; say how many GPUs it needs",
            0,
        );
    }
    let parts = u64::from(limits::MIN_CARD_MILLI)..DEVICE_MILLI;
    if part.is_some_and(|part| count != 1 || !parts.contains(&part.milli.into())) {
        return refuse(
            "gpu_milli",
            "must be a whole number of GPUs, or a fraction of one GPU of at least 0.01",
            0,
        );
    }
    Ok(())
}

fn within(number: usize, rejection: Rejection) -> Rejection {
    match rejection {
        Rejection::OutOfBounds { field, problem, limit } => {
            Rejection::OutOfBounds { field: format!("tasks[{number}].{field}"), problem, limit }
        }
        other => other,
    }
}

fn group(submitted: &GroupSubmission) -> Result<(), Rejection> {
    if submitted.count == 0 {
        return refuse("count", "is zero", 1);
    }
    if submitted.count > 1 && submitted.spec.options.avoided_nodes.is_some() {
        return refuse("count", "is above 1, and the task avoids nodes", 1);
    }
    if submitted.spec.options.array_part.as_ref().is_some_and(|part| !part.is_valid(submitted.count)) {
        return refuse(
            "count",
            "does not match the indexes of a part of an array",
            u64::from(limits::ARRAY_TASKS),
        );
    }
    spec(&submitted.spec)
}

fn sorted_and_unique(field: &str, pairs: &[(String, String)]) -> Result<(), Rejection> {
    let ascending = pairs.windows(2).all(|pair| matches!(pair, [left, right] if left.0 < right.0));
    if ascending { Ok(()) } else { refuse(field, "names a key twice or is not sorted", 0) }
}

/// Checks all limits of one specification.
pub fn spec(spec: &TaskSpec) -> Result<(), Rejection> {
    at_most("name", spec.name.len(), limits::NAME_BYTES)?;
    command(spec)?;
    environment(spec)?;
    at_most("outputs", spec.outputs.len(), limits::OUTPUT_PATTERNS)?;
    for pattern in &spec.outputs {
        relative_path("outputs", pattern)?;
    }
    let optional = spec.options.optional_outputs.as_deref().unwrap_or_default();
    at_most("optional_outputs", optional.len(), limits::OUTPUT_PATTERNS)?;
    for pattern in optional {
        relative_path("optional_outputs", pattern)?;
    }
    output_paths(spec)?;
    let directories = spec.options.directories.as_deref().unwrap_or_default();
    at_most("directories", directories.len(), limits::INPUT_DIRECTORIES)?;
    for directory in directories.iter().filter(|directory| !directory.is_project()) {
        relative_path("directories", &directory.path)?;
    }
    at_most("inputs", spec.inputs.len(), limits::INPUT_FILES)?;
    for input in &spec.inputs {
        relative_path("inputs", &input.path)?;
    }
    distinct_places(spec)?;
    let resources = &spec.resources;
    for (field, amount) in [
        ("cpu_millicores", resources.cpu_millicores),
        ("memory_bytes", resources.memory_bytes),
        ("disk_bytes", resources.disk_bytes),
    ] {
        if amount > limits::RESOURCE_TOTAL {
            return refuse(field, "is too large", limits::RESOURCE_TOTAL);
        }
    }
    check_devices(&spec.devices)?;
    cards(spec)?;
    check_labels("constraints.labels", &spec.constraints.labels)?;
    spec.options.placement.iter().try_for_each(|rules| rules.check(spec.options.gang))?;
    check_amount("timeout_ms", spec.timeout_ms, "is too long", limits::TIMEOUT_MS)?;
    if spec.output_limit_bytes > limits::OUTPUT_LIMIT_BYTES {
        return refuse("output_limit_bytes", "is too large", limits::OUTPUT_LIMIT_BYTES);
    }
    optional_times(spec)?;
    if let Some(count) = spec.options.reexecutions {
        check_amount("verify", count.into(), "asks for too many re-executions", limits::REEXECUTIONS as u64)?;
    }
    if let Some(other) = spec.options.reproducible.and_then(|()| spec.unfit_for_samples()) {
        return refuse("reproducible", &format!("cannot be combined with {other}; remove one of them"), 0);
    }
    if let Some(nodes) = &spec.options.avoided_nodes {
        at_most("avoided_nodes", nodes.len(), limits::REEXECUTIONS)?;
        if !nodes.is_sorted_by(|left, right| left < right) {
            return refuse("avoided_nodes", "name a node twice or are not sorted", 0);
        }
    }
    if spec.constraints.sandbox >= SandboxLevel::Limits {
        return refuse("constraints.sandbox", "is above `pid-namespace`, which needs the option `limits`", 0);
    }
    if spec.options.full_isolation.is_some() && spec.options.limits.is_none() {
        return refuse("full_isolation", "needs the option `limits`", 0);
    }
    let columns = spec.options.placeholders.iter().flat_map(|placeholders| &placeholders.columns);
    at_most("columns", columns.clone().count(), limits::ITEM_COLUMNS)?;
    columns.clone().try_for_each(|name| at_most("columns", name.len(), limits::NAME_BYTES))?;
    if spec.options.cached_tasks.is_some() {
        return refuse("cache", "has a result, which only the cluster may set", 0);
    }
    if spec.is_of_one_attempt() || spec.options.gang_end.is_some() || has_note(&spec.options) {
        return refuse("options", "have a value that only the cluster sets", 0);
    }
    if spec.options.at_most_once.is_some() && (spec.retries.failure, spec.retries.infrastructure) != (0, 0) {
        return refuse("at_most_once", "cannot be combined with `retries`; leave one out", 0);
    }
    if spec.options.api_access.is_some()
        && (spec.options.cache.is_some() || spec.options.reexecutions.is_some())
    {
        return refuse("api_access", "cannot be combined with `verify` or the cache; leave one out", 0);
    }
    if spec.options.channel.is_some() && (spec.stdin.is_some() || spec.options.cache.is_some()) {
        return refuse("channel", "cannot be combined with `stdin` or the cache; leave one out", 0);
    }
    if spec.options.offered_input.is_some() && (spec.stdin.is_some() || spec.options.channel.is_some()) {
        return refuse("offered_input", "cannot be combined with `stdin` or `channel`; leave one out", 0);
    }
    spec.check_secrets()?;
    unproved_inputs(&spec.options)?;
    start_and_stop(&spec.options)?;
    surroundings(spec)?;
    if spec.options.internet.is_some() && spec.options.full_isolation.is_none() {
        return refuse("network", "is `internet`, which needs the isolation level `full`", 0);
    }
    if spec.options.internet.is_some() && spec.options.host_network.is_some() {
        return refuse("network", "is both `internet` and `host`", 0);
    }
    spec.options.limits.map_or(Ok(()), |caps| caps.check())
}

fn optional_times(spec: &TaskSpec) -> Result<(), Rejection> {
    for (field, time_ms, most_ms) in [
        ("stop_grace_ms", spec.options.stop_grace_ms, limits::STOP_GRACE_MS),
        ("expected_ms", spec.options.expected_ms, limits::TIMEOUT_MS),
        ("disconnect_ms", spec.options.disconnect_ms, limits::DISCONNECT_MS),
    ] {
        if time_ms > Some(most_ms) {
            return refuse(field, "is too long", most_ms);
        }
    }
    Ok(())
}

/// Whether the options have a fact that the cluster notes about a task.
fn has_note(options: &TaskOptions) -> bool {
    options.was_empty.or(options.retimed).is_some()
        || options.entered.is_some()
        || options.worker_name.is_some()
        || options.tally.is_some()
        || options.cancellations.is_some()
        || options.user.is_some()
}

/// Checks the inputs that have no digest in a proof.
fn unproved_inputs(options: &TaskOptions) -> Result<(), Rejection> {
    if options.input_times.as_ref().is_some_and(|times| times.size_bytes > limits::FILE_LIST_BYTES) {
        return refuse("input_times", "is too large", limits::FILE_LIST_BYTES);
    }
    for (field, paths) in
        [("private_inputs", &options.private_inputs), ("absent_files", &options.absent_files)]
    {
        at_most(
            field,
            limits::path_list_bytes(paths.as_deref().unwrap_or_default()),
            limits::PATH_LIST_BYTES,
        )?;
    }
    let is_cached = options.cache.is_some();
    let is_compared = options.reproducible.is_some() || options.reexecutions.is_some();
    let is_streamed = options.offered_input == Some(OfferedInput::Streamed);
    let field =
        if options.input_times.is_some() && (is_compared || (is_cached && options.time_order.is_none())) {
            "input_times"
        } else if options.download_cache.is_some() && (is_cached || is_compared) {
            "download_cache"
        } else if is_streamed && (is_cached || is_compared) {
            "offered_input"
        } else {
            return Ok(());
        };
    refuse(field, "cannot be combined with the cache, `verify` or `reproducible`", 0)
}

fn output_paths(spec: &TaskSpec) -> Result<(), Rejection> {
    let Some(paths) = &spec.options.output_paths else { return Ok(()) };
    at_most("output_paths", paths.iter().map(String::len).sum(), limits::OUTPUT_PATHS_BYTES)?;
    if !spec.outputs.is_empty() || spec.options.optional_outputs.is_some() {
        return refuse("output_paths", "cannot be combined with patterns of outputs", 0);
    }
    if !paths.is_sorted_by(|left, right| left < right) {
        return refuse("output_paths", "name a path twice or are not sorted", 0);
    }
    paths.iter().filter(|path| *path != ".").try_for_each(|path| relative_path("output_paths", path))
}

/// Checks the options for the start of a program and for its end.
fn start_and_stop(options: &TaskOptions) -> Result<(), Rejection> {
    match options.workdir.as_deref() {
        None | Some(".") => {}
        Some(path) if path.starts_with('/') => {
            no_nul("workdir", path)?;
            at_most("workdir", path.len(), limits::PLACE_BYTES)?;
        }
        Some(path) => relative_path("workdir", path)?,
    }
    if let Some(TimeoutWarning { signal, before_ms }) = options.warning {
        if TimeoutWarning::SIGNALS.iter().all(|(_, known)| *known != signal) {
            return refuse("warn_signal", "is not a signal that tasks can choose", 0);
        }
        check_amount("warn_before_ms", before_ms, "is too long", limits::TIMEOUT_MS)?;
    }
    match options.secret_env {
        None if options.sealed_env.is_some() => refuse("secret_env", "has values without an id", 0),
        Some(_) if options.reexecutions.is_some() => refuse(
            "secret_env",
            "is deleted when its job finishes, so `verify` could not use it; use `secrets`",
            0,
        ),
        _ => Ok(()),
    }
}

/// Checks the directories that a task sees beside its own.
fn surroundings(spec: &TaskSpec) -> Result<(), Rejection> {
    let TaskOptions { mounts, trees, full_isolation, .. } = &*spec.options;
    mounts.as_ref().map_or(Ok(()), TaskMounts::check)?;
    trees.as_deref().map_or(Ok(()), check_trees)?;
    if let Some(layers) = &spec.options.image_layers {
        at_most("image_layers", layers.len(), limits::IMAGE_LAYERS)?;
        if !trees.iter().flatten().any(TaskTree::is_root) {
            return refuse("image_layers", "need an `image`", 0);
        }
    }
    if let Some(layers) = &spec.options.environment_layers {
        check_size("environment_layers", layers.len(), limits::ENVIRONMENT_LAYERS)?;
    }
    let field = match (mounts, trees) {
        (None, None) => return Ok(()),
        (Some(_), _) => "mounts",
        (None, Some(_)) => "trees",
    };
    if full_isolation.is_none() {
        return refuse(field, "need the option `full_isolation`", 0);
    }
    let trees = trees.iter().flatten().filter(|tree| !tree.is_root()).map(|tree| tree.place.as_str());
    check_places(field, &mounts.iter().flat_map(TaskMounts::places).chain(trees).collect::<Vec<_>>())
}

/// Refuses inputs with the same path, and a file whose path another input needs as a directory.
fn distinct_places(spec: &TaskSpec) -> Result<(), Rejection> {
    let mut paths: Vec<Vec<&str>> = spec.inputs.iter().map(|input| input.path.split('/').collect()).collect();
    // In this order a path precedes the paths below it.
    paths.sort_unstable();
    match paths.array_windows::<2>().find(|[left, right]| right.starts_with(left)) {
        None => Ok(()),
        Some([left, right]) if left == right => {
            refuse("inputs", &format!("name `{}` twice; give one of them another name", left.join("/")), 0)
        }
        Some([left, right]) => {
            let (file, below) = (left.join("/"), right.join("/"));
            refuse("inputs", &format!("name the file `{file}`, and `{below}` needs a directory there"), 0)
        }
    }
}

fn command(spec: &TaskSpec) -> Result<(), Rejection> {
    let program_is_missing = spec.command.first().is_none_or(String::is_empty);
    // An image can name the program.
    let has_image = spec.command.is_empty() && spec.options.trees.iter().flatten().any(TaskTree::is_root);
    if spec.executor == ExecutorKind::Process && program_is_missing && !has_image {
        return refuse("command", "names no program", 0);
    }
    at_most("command", spec.command.len(), limits::COMMAND_WORDS)?;
    at_most("command", spec.command.iter().map(String::len).sum(), limits::COMMAND_BYTES)?;
    spec.command.iter().try_for_each(|word| no_nul("command", word))
}

fn environment(spec: &TaskSpec) -> Result<(), Rejection> {
    at_most("env", spec.environment.len(), limits::ENVIRONMENT_VARIABLES)?;
    let size = spec.environment.iter().map(|(name, value)| name.len() + value.len()).sum();
    at_most("env", size, limits::COMMAND_BYTES)?;
    for (name, value) in &spec.environment {
        no_nul("env", name)?;
        no_nul("env", value)?;
        if name.is_empty() || name.contains('=') {
            return refuse("env", "has a name that is empty or contains `=`", 0);
        }
        // Servers propose the commit only from level 38 on.
        let is_allowed = TAKEN_VARIABLES.contains(&name.as_str()) || name == grey_variables::COMMIT;
        if name.starts_with("GREY_") && !is_allowed {
            return refuse("env", "sets a GREY_ variable, which Grey sets itself", 0);
        }
    }
    sorted_and_unique("env", &spec.environment)
}

/// Checks the labels and devices of a worker, as its registration does.
pub fn worker(labels: &[(String, String)], devices: &[Devices]) -> Result<(), Rejection> {
    check_labels("labels", labels)?;
    check_devices(devices)
}

/// Checks the path of an input file.
pub fn input_path(path: &str) -> Result<(), Rejection> {
    relative_path("inputs", path)
}

pub(crate) fn relative_path(field: &str, path: &str) -> Result<(), Rejection> {
    no_nul(field, path)?;
    at_most(field, path.len(), 1_024)?;
    let leaves = path.split('/').any(|part| part == ".." || part == "." || part.is_empty());
    if leaves { refuse(field, "must be a relative path without empty, `.` or `..` parts", 0) } else { Ok(()) }
}
