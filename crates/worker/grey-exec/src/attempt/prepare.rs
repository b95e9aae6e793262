//! Creates the plan of an attempt for its guard.

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use grey_agent::Execution;
use grey_core::{Rendezvous, TaskSpec};
use grey_files::PROJECT_MARK;

use super::distributed;
use crate::directory::{AttemptDirectory, HOME, OUT, REQUEUE, SECRETS, STATE, TEMPORARY, WORK};
use crate::os::fence::Fence;
use crate::output::places::{has_own_home, patterns};
use crate::protocol::plan::{Plan, PlannedSecret, Supervision};
use grey_machine::distribution::SEARCH_PATH;

/// The time that background processes get to finish the outputs of a task.
const WRITER_TIMEOUT_MS: u64 = 60_000;

/// Variables that size the thread pools of joblib, Go and Rayon.
const POOL_SIZES: [&str; 3] = ["LOKY_MAX_CPU_COUNT", "GOMAXPROCS", "RAYON_NUM_THREADS"];
const OPENMP_THREADS: &str = "OMP_NUM_THREADS";
/// Variables of numeric libraries. They would override the task's own [`OPENMP_THREADS`], which these libraries also read.
const NUMERIC_POOL_SIZES: [&str; 3] = ["OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS", "BLIS_NUM_THREADS"];
/// The variable that marks an action of a build. Its client lists the variables on which its result may depend.
const BUILD_ACTION: &str = "REMOTE_ACTION_DIGEST";

pub(crate) fn plan(
    fence: Fence,
    execution: &Execution,
    directory: &AttemptDirectory,
    stable_path: Option<PathBuf>,
) -> Result<Plan, String> {
    let spec = &execution.spec;
    let absolute = |path: &Path| {
        std::path::absolute(path).map_err(|error| format!("{} has no absolute path: {error}", path.display()))
    };
    Ok(Plan {
        fence,
        probe: false,
        directory: directory.path.clone(),
        stdin: execution.stdin.as_deref().map(absolute).transpose()?,
        command: spec.command.iter().map(|word| word.clone().into_bytes()).collect(),
        environment: environment(
            execution,
            &directory.path,
            stable_path.as_deref().unwrap_or(&directory.path),
        ),
        supervision: None,
        absent_files: Vec::new(),
        offered_input: spec.options.offered_input,
        stable_path,
        is_watched: false,
        has_channel: false,
        has_own_network: false,
        own_files: Vec::new(),
        separation: None,
        allotment: None,
        login: None,
        layers: crate::environment::on_machine(execution),
        workdir: spec.options.workdir.as_ref().map(Into::into),
        secrets: secrets(execution)?,
        resource_caps: None,
        confinement: None,
        network: None,
    })
}

/// The things that a guard needs to know about the other processes of a task.
pub(super) fn supervision(spec: &TaskSpec) -> Supervision {
    let mut outputs = Vec::from_iter(patterns(spec).into_iter().map(str::to_owned));
    for path in spec.options.output_paths.iter().flatten() {
        outputs.push(if path == "." { "**".to_owned() } else { grey_io::pattern::escape(path) });
    }
    Supervision {
        outputs,
        writer_timeout_ms: spec.timeout_ms.min(WRITER_TIMEOUT_MS),
        // Grey's own runner of batch scripts passes the warning on by Slurm's rules.
        warns_only_main: spec.options.own_binary.is_some(),
    }
}

/// The files with secrets.
fn secrets(execution: &Execution) -> Result<Vec<PlannedSecret>, String> {
    let files = execution.secrets.files.iter().map(|(name, value)| {
        let mut parts = Path::new(name).components();
        match (parts.next(), parts.next()) {
            (Some(Component::Normal(_)), None) => {
                Ok(PlannedSecret { name: name.clone(), value: value.clone() })
            }
            _ => Err(format!("the secret `{name}` cannot be a file")),
        }
    });
    files.collect()
}

/// The variables that tell a task its size.
fn size(spec: &TaskSpec) -> Vec<(&'static str, u64)> {
    let cpus = spec.resources.cpu_millicores.div_ceil(1_000).max(1);
    let mut variables =
        vec![(grey_variables::CPUS, cpus), (grey_variables::MEMORY_BYTES, spec.resources.memory_bytes)];
    if spec.options.sized_pools.is_some() {
        variables.extend(POOL_SIZES.map(|name| (name, cpus)));
        if spec.environment.iter().all(|(name, _)| name != OPENMP_THREADS) {
            let threads = (cpus / distributed::processes(spec, cpus)).max(1);
            variables.push((OPENMP_THREADS, threads));
            variables.extend(NUMERIC_POOL_SIZES.map(|name| (name, threads)));
        }
    }
    variables
}

/// The variables that tell a member of a gang its place, also under the names of `torchrun` and `torch.distributed`.
fn place_in_gang(Rendezvous { hosts, port }: &Rendezvous, rank: u32) -> Vec<(&'static str, Vec<u8>)> {
    let values: [(&[&str], String); 5] = [
        (&[grey_variables::RANK, "PET_NODE_RANK", "NODE_RANK", "RANK"], rank.to_string()),
        (&[grey_variables::GANG_SIZE, "PET_NNODES", "WORLD_SIZE"], hosts.len().to_string()),
        (&[grey_variables::GANG_HOSTS], hosts.join(",")),
        (&[grey_variables::GANG_PORT, "PET_MASTER_PORT", "MASTER_PORT"], port.to_string()),
        (&["PET_MASTER_ADDR", "MASTER_ADDR"], hosts.first().cloned().unwrap_or_default()),
    ];
    values
        .iter()
        .flat_map(|(names, value)| names.iter().map(|name| (*name, value.clone().into_bytes())))
        .collect()
}

/// A value with the directory of the inputs in place of each [`PROJECT_MARK`] that begins a path.
fn with_project(value: &str, project: &[u8]) -> Vec<u8> {
    let mut paths = Vec::new();
    for path in value.split(':') {
        paths.push(match path.strip_prefix(PROJECT_MARK) {
            Some(rest) if rest.is_empty() || rest.starts_with('/') => [project, rest.as_bytes()].concat(),
            _ => path.as_bytes().to_vec(),
        });
    }
    paths.join(&b':')
}

/// The value of `GREY_INDEX` in a task without an index. A program would take an unset variable for 0, but it fails on
/// this text, as does the arithmetic of a shell.
const NO_INDEX: &str = "no index here: write index = true in each, or leave out --by-item";

/// Environment variables in rising precedence: Grey's defaults, the task's own, and those that only Grey may set.
/// `directory` is the path by which the task knows the attempt's directory. Secrets are mounted only at the real one.
fn environment(execution: &Execution, real_directory: &Path, directory: &Path) -> Vec<Vec<u8>> {
    let below = |name: &str| directory.join(name).as_os_str().as_bytes().to_vec();
    let mut variables: BTreeMap<&str, Vec<u8>> = BTreeMap::from([
        ("PATH", SEARCH_PATH.as_bytes().to_vec()),
        ("HOME", below(if has_own_home(&execution.spec) { HOME } else { WORK })),
        ("TMPDIR", below(TEMPORARY)),
        ("LANG", b"C.UTF-8".to_vec()),
        // A task that was taken from an array keeps the position that it had there.
        (grey_variables::INDEX, execution.index.to_string().into_bytes()),
    ]);
    variables.extend(
        size(&execution.spec).into_iter().map(|(name, amount)| (name, amount.to_string().into_bytes())),
    );
    if execution.spec.environment.iter().all(|(name, _)| name != BUILD_ACTION) {
        // Python buffers its output to a pipe, and loses the buffer when it is stopped.
        variables.insert("PYTHONUNBUFFERED", b"1".to_vec());
    }
    // Git would otherwise work on a repository around the worker's directory, such as that of a user's dotfiles.
    variables.insert("GIT_CEILING_DIRECTORIES", directory.as_os_str().as_bytes().to_vec());
    if let Some(rendezvous) = execution.spec.attempt_facts().rendezvous {
        variables.extend(place_in_gang(rendezvous, execution.index));
        variables.extend(distributed::variables(&execution.spec, rendezvous, execution.index));
    }
    for (name, value) in &execution.spec.environment {
        variables.insert(name, with_project(value, &below(WORK)));
    }
    if execution.spec.options.no_index.is_some() {
        variables.insert(grey_variables::INDEX, NO_INDEX.as_bytes().to_vec());
    }
    for (name, value) in &execution.secrets.variables {
        variables.insert(name, value.clone());
    }
    crate::environment::add_variables(&execution.surroundings.layers, &below(WORK), &mut variables);
    if execution.spec.options.api_access.is_some() {
        let context = real_directory.join(SECRETS).join(grey_agent::CONTEXT_FILE);
        variables.insert(grey_variables::TASK_CONTEXT, context.as_os_str().as_bytes().to_vec());
    }
    if !execution.secrets.files.is_empty() {
        variables
            .insert(grey_variables::SECRETS, real_directory.join(SECRETS).as_os_str().as_bytes().to_vec());
    }
    variables.extend(execution.spec.options.resume.map(|()| (grey_variables::STATE, below(STATE))));
    variables.extend(execution.spec.options.workdir.as_ref().map(|_| (grey_variables::INPUTS, below(WORK))));
    let facts = execution.spec.attempt_facts();
    variables.extend(facts.worker_name.map(|name| (grey_variables::WORKER, name.as_bytes().to_vec())));
    variables
        .extend(facts.gang_names.map(|names| (grey_variables::GANG_NAMES, names.join(",").into_bytes())));
    if execution.spec.options.requeue.is_some() {
        let restarts = execution.spec.attempt_facts().restarts.unwrap_or(0).to_string();
        variables.extend([
            (grey_variables::REQUEUE, below(REQUEUE)),
            (grey_variables::RESTARTS, restarts.into_bytes()),
        ]);
    }
    variables.extend([
        (grey_variables::TASK, execution.attempt.task.to_string().into_bytes()),
        (grey_variables::JOB, execution.job.clone().into_bytes()),
        (grey_variables::ATTEMPT, execution.attempt.epoch.0.to_string().into_bytes()),
        (grey_variables::OUT, below(OUT)),
    ]);
    variables.into_iter().map(|(name, value)| [name.as_bytes(), b"=", value.as_slice()].concat()).collect()
}
