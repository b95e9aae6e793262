//! The variables that a job gets from its submitter, and those that describe it.

use std::collections::BTreeMap;

use grey_sbatch::{JobOptions, Memory, Shape};

use crate::inside::{is_default_limit, restore_startup_file};
use crate::plan::{EXPORT_PREFIX, INTERFACE_VARIABLES};
use crate::text::variable;

/// Variables of Grey that only say where the cluster is.
const LOCATIONS: [&str; 5] = [
    grey_variables::DATA,
    grey_variables::ADDR,
    grey_variables::CA,
    grey_variables::CONTEXT,
    grey_variables::TENANT,
];
/// Variables that a login would set. A job that runs as its submitter has them from its worker.
const OF_LOGIN: [&str; 4] = ["HOME", "USER", "LOGNAME", "SHELL"];
/// Options that a job finds as they are written, each with the end of its variable's name.
const REPEATED: [(&str, &str); 11] = [
    ("gpus", "GPUS"),
    ("gpus-per-node", "GPUS_PER_NODE"),
    ("gpus-per-task", "GPUS_PER_TASK"),
    ("gpu-bind", "GPU_BIND"),
    ("gpu-freq", "GPU_FREQ"),
    ("ntasks-per-gpu", "NTASKS_PER_GPU"),
    ("ntasks-per-core", "NTASKS_PER_CORE"),
    ("ntasks-per-socket", "NTASKS_PER_SOCKET"),
    ("threads-per-core", "THREADS_PER_CORE"),
    ("hint", "HINT"),
    ("dependency", "JOB_DEPENDENCY"),
];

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

/// The value of `--export`, unless it is the default.
fn selection(options: &JobOptions) -> Option<&str> {
    options.text("export").filter(|list| !list.eq_ignore_ascii_case("ALL"))
}

/// Whether a script gets the variables of a login beneath the exported ones.
pub(super) fn logs_in(options: &JobOptions) -> bool {
    options.has("get-user-env") || selection(options).is_some_and(|list| !list.eq_ignore_ascii_case("NIL"))
}

/// Whether a variable describes the job from which this one is submitted.
fn is_of_outer_job(name: &str, value: &str) -> bool {
    let is_interface = |(known, prefix): &(&str, &str)| {
        *known == name
            && variable(grey_variables::GANG_INTERFACE).is_some_and(|own| value == format!("{prefix}{own}"))
    };
    name.starts_with("SLURM")
        || name.starts_with("PMI_")
        || name == "TMPDIR"
        || is_default_limit(name, value)
        || INTERFACE_VARIABLES.iter().any(is_interface)
}

/// The secret variables of a job: the exported ones, without credentials and without those of a surrounding job.
pub(super) fn secret_env(
    options: &JobOptions,
    token: Option<&str>,
    is_mapped: bool,
    is_batch: bool,
) -> BTreeMap<String, String> {
    // Snakemake deletes the variables of Slurm when it runs as a job.
    let is_nested = variable("SLURM_JOB_ID").or_else(|| variable(grey_variables::TASK)).is_some();
    let mut variables = exported(options.text("export"), |name| {
        (!is_mapped && OF_LOGIN.contains(&name)) || LOCATIONS.contains(&name) || name.starts_with("SLURM_")
    });
    variables.retain(|name, value| !(is_nested && is_of_outer_job(name, value)));
    restore_startup_file(&mut variables);
    // The default of `srun --export`. It may have values, so it is as secret as they are.
    if let Some(list) = selection(options).filter(|_| is_batch) {
        variables.entry("SLURM_EXPORT_ENV".to_owned()).or_insert_with(|| list.to_owned());
    }
    variables.retain(|name, value| {
        let is_of_grey = name.starts_with("GREY_") && !LOCATIONS.contains(&name.as_str());
        let names_gpus = matches!(name.strip_suffix("_VISIBLE_DEVICES"), Some("CUDA" | "ROCR" | "HIP"));
        !is_of_grey && !names_gpus && token.is_none_or(|token| !value.contains(token))
    });
    variables.into_iter().map(|(name, value)| (format!("{EXPORT_PREFIX}{name}"), value)).collect()
}

/// The variables that Slurm sets only for the options that were given.
pub(super) fn of_options(options: &JobOptions, shape: &Shape) -> Vec<(&'static str, String)> {
    let tasks = options.stated_tasks(shape.nodes);
    let counts = [
        ("NTASKS", tasks),
        ("NPROCS", tasks),
        ("NTASKS_PER_NODE", options.tasks_per_node),
        ("CPUS_PER_TASK", options.cpus_per_task),
        ("SHARDS_ON_NODE", options.shards),
        ("NTASKS_PER_CORE", (options.text("hint") == Some("multithread")).then_some(u16::MAX.into())),
        ("CPUS_PER_GPU", options.cpus_per_gpu),
        ("THREADS_PER_CORE", options.text("hint").filter(|hint| *hint != "multithread").map(|_| 1)),
    ];
    let mut all: Vec<_> =
        counts.into_iter().filter_map(|(name, count)| Some((name, count?.to_string()))).collect();
    all.extend(REPEATED.iter().filter_map(|(option, name)| Some((*name, options.text(option)?.to_owned()))));
    all.extend(options.memory.and_then(|memory| match memory {
        Memory::PerNode(0) => None,
        Memory::PerNode(size) => Some(("MEM_PER_NODE", size.to_string())),
        Memory::PerCpu(size) => Some(("MEM_PER_CPU", size.to_string())),
        Memory::PerGpu(size) => Some(("MEM_PER_GPU", size.to_string())),
    }));
    all.extend(options.appends.map(|appends| ("OPEN_MODE", if appends { "a" } else { "t" }.to_owned())));
    if let Some(distribution) = options.text("distribution") {
        let parts = distribution.splitn(2, '=').map(str::to_ascii_lowercase);
        all.extend(["DISTRIBUTION", "DIST_PLANESIZE"].into_iter().zip(parts));
    }
    all
}
