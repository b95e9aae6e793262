//! The variables that a job gets from its submitter, and those that describe it.

use std::collections::BTreeMap;

use grey_sbatch::{Gpus, JobOptions, Memory, Shape};

use crate::plan::EXPORT_PREFIX;
use crate::text::variable;

/// Variables of Grey that only say where the cluster is.
const LOCATIONS: [&str; 5] = ["GREY_DATA", "GREY_ADDR", "GREY_CA", "GREY_CONTEXT", "GREY_TENANT"];
/// Variables that a login would set.
const OF_LOGIN: [&str; 3] = ["HOME", "USER", "LOGNAME"];

/// The variables of this process that a value of `--export` selects or sets. Those that `stays` accepts are always kept.
pub(crate) fn exported(export: Option<&str>, stays: impl Fn(&str) -> bool) -> BTreeMap<String, String> {
    let mut open = None;
    let entries = export.unwrap_or("ALL").split(|letter| {
        open = match (open, letter) {
            (None, '"' | '\'') => Some(letter),
            _ => open.filter(|quote| *quote != letter),
        };
        letter == ',' && open.is_none()
    });
    let entries: Vec<&str> = entries.collect();
    let has_all = entries.iter().any(|entry| entry.eq_ignore_ascii_case("ALL"));
    let selected = std::env::vars_os().filter_map(|(name, value)| {
        let name = name
            .into_string()
            .ok()
            .filter(|name| has_all || stays(name) || entries.contains(&name.as_str()))?;
        let value = value
            .into_string()
            .map_err(|_| crate::text::note(&format!("{name} is not exported: it is not UTF-8")));
        Some((name, value.ok()?))
    });
    let unquoted = |text: &str| {
        ['"', '\'']
            .iter()
            .find_map(|quote| text.strip_prefix(*quote)?.strip_suffix(*quote))
            .unwrap_or(text)
            .to_owned()
    };
    let set = entries.iter().filter_map(|entry| {
        unquoted(entry).split_once('=').map(|(name, value)| (name.to_owned(), unquoted(value)))
    });
    selected.chain(set).collect()
}

/// The secret variables of a job: the exported ones, without credentials and without those of a surrounding job.
pub(super) fn secret_env(options: &JobOptions, token: Option<&str>) -> BTreeMap<String, String> {
    let is_nested = variable("SLURM_JOB_ID").is_some();
    let mut variables =
        exported(options.text("export"), |name| OF_LOGIN.contains(&name) || LOCATIONS.contains(&name));
    variables.retain(|name, value| {
        let is_of_grey = name.starts_with("GREY_") && !LOCATIONS.contains(&name.as_str());
        let is_of_job = is_nested && (name.starts_with("SLURM") || name == "TMPDIR");
        !is_of_grey
            && !is_of_job
            && name != "CUDA_VISIBLE_DEVICES"
            && token.is_none_or(|token| !value.contains(token))
    });
    variables.into_iter().map(|(name, value)| (format!("{EXPORT_PREFIX}{name}"), value)).collect()
}

/// The variables that Slurm sets only for the options that were given.
pub(super) fn of_options(
    options: &JobOptions,
    shape: &Shape,
) -> impl Iterator<Item = (&'static str, String)> {
    let tasks = options.tasks.or(options.tasks_per_node).map(|_| shape.tasks);
    let counts = [
        ("NTASKS", tasks),
        ("NPROCS", tasks),
        ("NTASKS_PER_NODE", options.tasks_per_node),
        ("CPUS_PER_TASK", options.cpus_per_task),
        ("CPUS_PER_GPU", options.cpus_per_gpu),
    ];
    let gpus = options.gpus.map(|gpus| match gpus {
        Gpus::PerJob(count) => ("GPUS", Some(count)),
        Gpus::PerNode(count) => ("GPUS_PER_NODE", Some(count)),
        Gpus::PerTask(count) => ("GPUS_PER_TASK", Some(count)),
    });
    let memory = options.memory.map(|memory| match memory {
        Memory::PerNode(size) => ("MEM_PER_NODE", shape.memory_mib.unwrap_or(size).to_string()),
        Memory::PerCpu(size) => ("MEM_PER_CPU", size.to_string()),
        Memory::PerGpu(size) => ("MEM_PER_GPU", size.to_string()),
    });
    let appends = (options.appends == Some(true)).then(|| ("OPEN_MODE", "a".to_owned()));
    counts
        .into_iter()
        .chain(gpus)
        .filter_map(|(name, count)| Some((name, count?.to_string())))
        .chain(memory)
        .chain(appends)
}
