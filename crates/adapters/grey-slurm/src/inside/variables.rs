//! The environment of a script, and the part of it that differs between nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use grey_sbatch::values::host_list;

use crate::plan::{EXPORT_PREFIX, INTERFACE_VARIABLES, JobPlan, POSITION_VARIABLE};
use crate::queue::number;
use crate::text::variable;

pub(super) type Variables = BTreeMap<String, String>;

const CARDS: &str = "CUDA_VISIBLE_DEVICES";
/// Variables that Grey gives every task. Those that name a rank would mislead programs of Slurm.
pub(super) const DEFAULTS: [&str; 10] = [
    "PATH",
    "HOME",
    "USER",
    "LOGNAME",
    "SHELL",
    "TMPDIR",
    "LANG",
    "TRACEPARENT",
    INTERFACE_VARIABLES[0].0,
    INTERFACE_VARIABLES[1].0,
];

/// Variables by which the worker limits threads. The numeric libraries also read the first, so it is the only one of theirs,
/// and a script's own `export OMP_NUM_THREADS` still counts.
const THREAD_LIMITS: [&str; 4] = ["OMP_NUM_THREADS", "LOKY_MAX_CPU_COUNT", "GOMAXPROCS", "RAYON_NUM_THREADS"];
/// The limits that a job has by default, as `NAME=VALUE` between spaces. They tell these from a script's own.
const DEFAULT_LIMITS: &str = grey_variables::THREAD_LIMITS;

/// Gives the variables that limit threads the value `cpus`, except those that the user has set.
pub(super) fn limit_threads(variables: &mut Variables, cpus: u32) {
    let defaults = variables.remove(DEFAULT_LIMITS);
    let mut own = Vec::new();
    for name in THREAD_LIMITS {
        let is_default = match (&defaults, variables.get(name)) {
            (Some(defaults), Some(value)) => defaults.split(' ').any(|one| one == format!("{name}={value}")),
            (defaults, value) => defaults.is_none() && value.is_none(),
        };
        if is_default {
            variables.insert(name.to_owned(), cpus.to_string());
            own.push(format!("{name}={cpus}"));
        }
    }
    variables.insert(DEFAULT_LIMITS.to_owned(), own.join(" "));
}

/// Whether a variable of this process has a value that its job has only by default.
pub(crate) fn is_default_limit(name: &str, value: &str) -> bool {
    variable(DEFAULT_LIMITS).is_some_and(|all| all.split(' ').any(|one| one == format!("{name}={value}")))
}

pub(super) fn count(name: &str) -> Option<u32> {
    // A number of GPUs may follow their model.
    variable(name)?.rsplit(':').next()?.parse().ok()
}

fn is_of_node(name: &str) -> bool {
    name.starts_with("GREY_") || name.ends_with("_VISIBLE_DEVICES") || name == "CUDA_DEVICE_ORDER"
}

/// A number for each node, such as `2(x3),1`.
pub(super) fn per_node(numbers: impl Iterator<Item = u32>) -> String {
    let numbers: Vec<u32> = numbers.collect();
    let runs = numbers.chunk_by(u32::eq).filter_map(|run| match run.len() {
        1 => run.first().map(u32::to_string),
        times => run.first().map(|number| format!("{number}(x{times})")),
    });
    runs.collect::<Vec<_>>().join(",")
}

/// Sets `SLURM_*` variables. A value may have several names, between spaces.
pub(super) fn set<const N: usize>(variables: &mut Variables, values: [(&str, &dyn ToString); N]) {
    for (names, value) in values {
        variables.extend(names.split(' ').map(|name| (format!("SLURM_{name}"), value.to_string())));
    }
}

/// The variables of the job on the node at `rank`, from those of its task.
pub(super) fn of_job(plan: &JobPlan, rank: u32, names: &[String]) -> Variables {
    let own = || {
        std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
    };
    let exported =
        own().filter_map(|(name, value)| Some((name.strip_prefix(EXPORT_PREFIX)?.to_owned(), value)));
    let mut variables: Variables = own().filter(|(name, _)| DEFAULTS.contains(&name.as_str())).collect();
    // MPICH's `mpirun` hands the first node's variables to all ranks, and a task's own directory exists only there.
    if plan.shape.nodes > 1 {
        variables.insert("TMPDIR".to_owned(), "/tmp".to_owned());
    }
    variables.extend(exported.filter(|(name, value)| name != "TMPDIR" || Path::new(value).is_dir()));
    // The submitter's way to the cluster has no token here, and would win over the job's own.
    if variable(grey_api::TASK_CONTEXT).is_some() {
        variables.retain(|name, _| !name.starts_with("GREY_") || name == grey_variables::CA);
    }
    variables.extend(own().filter(|(name, _)| {
        !name.starts_with(EXPORT_PREFIX) && (is_of_node(name) || name.starts_with("SLURM_"))
    }));
    variables.insert("PWD".to_owned(), plan.workdir.clone());
    let name = names.get(rank as usize).cloned().unwrap_or_default();
    variables.insert("SLURMD_NODENAME".to_owned(), name.clone());
    if plan.is_batch() {
        variables
            .extend([("HOSTNAME".to_owned(), name.clone()), ("ENVIRONMENT".to_owned(), "BATCH".to_owned())]);
    }
    // Open MPI names its shared memory after the host, so the ranks of 2 nodes there would overwrite each other's.
    if variable(grey_variables::GANG_NAMES)
        .is_some_and(|all| BTreeSet::from_iter(all.split(',')).len() < names.len())
    {
        variables.entry("OMPI_MCA_btl".to_owned()).or_insert_with(|| "self,tcp".to_owned());
    }
    let (each, has_tasks) = (count("SLURM_NTASKS_PER_NODE"), count("SLURM_NTASKS").is_some());
    // `mpirun` starts as many ranks. Without a number of tasks, Slurm counts those for which the job has CPUs.
    let tasks_on = |node| match each {
        Some(each) => each,
        None if has_tasks => plan.shape.tasks_on(node),
        None => plan.cpus_on(node) / plan.shape.cpus_per_task.max(1),
    };
    let (id, shape) =
        (number(&variable(grey_variables::TASK).unwrap_or_default()).saturating_sub(rank.into()), plan.shape);
    set(
        &mut variables,
        [
            ("JOB_ID JOBID", &id),
            ("CLUSTER_NAME", &"grey"),
            ("JOB_NODELIST NODELIST", &host_list(names)),
            ("JOB_UID", &rustix::process::getuid().as_raw()),
            ("JOB_GID", &rustix::process::getgid().as_raw()),
            ("NODE_ALIASES", &"(null)"),
            ("TOPOLOGY_ADDR", &name),
            ("TOPOLOGY_ADDR_PATTERN", &"node"),
            ("JOB_NUM_NODES NNODES", &shape.nodes),
            ("NODEID PROCID LOCALID GTIDS PRIO_PROCESS", &0),
            ("CPUS_ON_NODE", &plan.cpus_on(rank)),
            ("JOB_CPUS_PER_NODE", &per_node((0..shape.nodes).map(|node| plan.cpus_on(node)))),
            ("TASKS_PER_NODE", &per_node((0..shape.nodes).map(tasks_on))),
        ],
    );
    limit_threads(&mut variables, plan.cpus_on(rank));
    if let Some(cards) = variable(grey_variables::DEVICE_GPU) {
        set(&mut variables, [("JOB_GPUS", &cards), ("GPUS_ON_NODE", &shape.gpus)]);
    }
    if let Some(restarts @ 1..) = count(grey_variables::RESTARTS) {
        set(&mut variables, [("RESTART_COUNT", &restarts)]);
    }
    if let Some(array) = &plan.array
        && let (Some(lowest), Some(highest)) = (array.parts().first(), array.parts().last())
    {
        let position = count(POSITION_VARIABLE).or_else(|| count(grey_variables::INDEX)).unwrap_or(0);
        set(
            &mut variables,
            [
                ("ARRAY_JOB_ID", &id.saturating_sub(u64::from(position) * u64::from(shape.nodes))),
                ("ARRAY_TASK_ID", &array.index(position).unwrap_or(0)),
                ("ARRAY_TASK_COUNT", &array.count()),
                ("ARRAY_TASK_MIN", &lowest.0),
                ("ARRAY_TASK_MAX", &highest.1),
                ("ARRAY_TASK_STEP", &if lowest == highest { lowest.2 } else { 1 }),
            ],
        );
    }
    variables
}

/// Moves the variables of a task to the node that has `own`, and shows it only the GPUs at the positions `cards`.
pub(super) fn move_to_node(variables: &mut Variables, own: &Variables, cards: Option<&[u32]>) {
    let attempt =
        |variables: &Variables| Some(variables.get(grey_variables::OUT)?.rsplit_once('/')?.0.to_owned());
    if let Some((there, here)) = attempt(variables).zip(attempt(own)).filter(|(there, here)| there != here) {
        variables.values_mut().for_each(|value| *value = value.replace(&there, &here));
        for (name, prefix) in INTERFACE_VARIABLES {
            let default =
                |of: &Variables| Some(format!("{prefix}{}", of.get(grey_variables::GANG_INTERFACE)?));
            if default(variables).is_some_and(|value| variables.get(name) == Some(&value)) {
                variables.remove(name);
                variables.extend(default(own).map(|value| (name.to_owned(), value)));
            }
        }
        variables.extend(
            own.iter()
                .filter(|(name, _)| is_of_node(name) && *name != DEFAULT_LIMITS)
                .map(|(name, value)| (name.clone(), value.clone())),
        );
    }
    if let Some(name) = variables.get("SLURMD_NODENAME").cloned() {
        set(variables, [("TOPOLOGY_ADDR", &name)]);
    }
    if let Some((cards, all)) = cards.zip(own.get(CARDS)) {
        let shown: Vec<&str> =
            cards.iter().filter_map(|position| all.split(',').nth(*position as usize)).collect();
        variables.insert(CARDS.to_owned(), shown.join(","));
    }
}
