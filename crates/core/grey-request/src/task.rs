//! One task of a request becomes a specification.

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;

use grey_api::{ConstraintsRequest, DirectoryRequest, InputRequest, Problem, TaskRequest};
use grey_core::{
    Architecture, BlobReference, Constraints, DirectoryReference, DownloadCache, ExecutorKind,
    InputDirectory, InputFile, OfferedInput, Placeholders, ReadCheck, Resources, Retries, SandboxLevel,
    TaskDefaults, TaskLimits, TaskNetwork, TaskOptions, TaskSecrets, TaskSpec, Tier, TimeOrder,
    TimeoutWarning, amount, limits,
};
use grey_proof::Digest;

use crate::devices::devices;
use crate::parse::{named, refuse, value};
use crate::stages::continued_source;
use crate::{placement, surroundings};

/// A tenant's settings for its tasks.
pub struct TenantSettings<'a> {
    /// The tenant's name.
    pub tenant: &'a str,
    /// Values for the fields that a task leaves unset.
    pub defaults: &'a TaskDefaults,
    pub least_isolation: SandboxLevel,
}

impl<'a> TenantSettings<'a> {
    /// Settings that demand no isolation.
    pub fn free(defaults: &'a TaskDefaults) -> TenantSettings<'a> {
        TenantSettings { tenant: "", defaults, least_isolation: SandboxLevel::None }
    }
}

/// The least defaults that any tenant can have.
pub(crate) const MIN_DEFAULTS: TaskDefaults = TaskDefaults {
    resources: Resources { cpu_millicores: 0, memory_bytes: 0, disk_bytes: 0 },
    timeout_ms: 1,
    output_limit_bytes: 1,
    priority: 0,
};

pub(crate) fn placeholders(request: &TaskRequest) -> Option<Placeholders> {
    let placeholders = Placeholders { columns: request.columns.clone(), paths: request.placeholders };
    (placeholders != Placeholders::default()).then_some(placeholders)
}

/// An input of a task whose data the key of the result cache cannot cover, if it has one.
pub fn uncovered_input(request: &TaskRequest) -> Option<&'static str> {
    spec(request.clone(), &TenantSettings::free(&MIN_DEFAULTS)).ok()?.work().uncovered_input()
}

fn unknown(field: &str, given: &str, what: &str) -> Problem {
    let shown: String = given.chars().take(64).collect();
    refuse(field, format!("`{shown}` is not {what}"))
}

/// Sets the options of the result cache. `policy` is that of the request.
pub(crate) fn use_cache(spec: &mut TaskSpec, policy: Option<&str>) -> Result<(), Problem> {
    let is_cached = match policy {
        None | Some("off") => false,
        Some("on" | "strict") => spec.work().uncovered_input().is_none(),
        Some("always" | "refresh") => true,
        Some(other) => {
            return Err(unknown("cache", other, "a policy; use `on`, `off`, `always` or `refresh`"));
        }
    };
    if is_cached
        && spec.executor == ExecutorKind::Process
        && spec.options.channel.or(spec.options.api_access).is_none()
    {
        spec.options.cache = Some(());
        spec.options.refresh = (policy == Some("refresh")).then_some(());
        spec.options.read_check = Some(match policy {
            Some("always") => ReadCheck::Off,
            // It replaces a result of `always`, and a watched build would not be stored.
            Some("refresh") if spec.builds_environment() => ReadCheck::Off,
            _ => ReadCheck::On,
        });
    }
    Ok(())
}

fn reference(field: &str, digest: &str, size_bytes: u64) -> Result<BlobReference, Problem> {
    Ok(BlobReference { digest: value(field, digest)?, size_bytes })
}

/// The file that a request names.
pub fn input(request: InputRequest) -> Result<InputFile, Problem> {
    let blob = reference("inputs", &request.digest, request.size_bytes)?;
    Ok(InputFile { path: request.path, blob, executable: request.executable })
}

/// The directory that a request names.
pub fn directory(request: DirectoryRequest) -> Result<InputDirectory, Problem> {
    let index = reference("directories", &request.index_digest, request.index_size_bytes)?;
    let BlobReference { digest, size_bytes } = reference("directories", &request.digest, request.size_bytes)?;
    let content = DirectoryReference { digest, files: request.files, size_bytes, index };
    Ok(InputDirectory { path: request.path, content })
}

fn constraints(request: Option<ConstraintsRequest>) -> Result<Constraints, Problem> {
    let mut request = request.unwrap_or_default();
    let unset = Constraints::default();
    Ok(Constraints {
        labels: placement::labels(&mut request)?,
        tier: named("constraints.tier", request.tier, &Tier::ASKED_FOR, Tier::name)?.unwrap_or(unset.tier),
        sandbox: named("constraints.sandbox", request.sandbox, &SandboxLevel::ALL, SandboxLevel::name)?
            .unwrap_or(unset.sandbox),
    })
}

/// The caps of a task at the level `limits`: the amounts that its author wrote. An amount of 0 reserves nothing, and
/// caps nothing.
fn caps(request: &TaskRequest) -> TaskLimits {
    let written = |amount: Option<u64>| amount.filter(|amount| *amount > 0);
    TaskLimits {
        cpu_millicores: written(request.cpu_millicores),
        memory_bytes: written(request.memory_bytes),
        disk_bytes: written(request.disk_bytes),
        processes: request.processes,
        open_files: request.open_files,
    }
}

/// The secrets of a task. A name that is given twice counts once.
fn secrets(variables: Vec<String>, files: Vec<String>) -> Option<TaskSecrets> {
    let sorted = |names: Vec<String>| names.into_iter().collect::<BTreeSet<_>>().into_iter().collect();
    let secrets = TaskSecrets { variables: sorted(variables), files: sorted(files) };
    (secrets != TaskSecrets::default()).then_some(secrets)
}

/// Checks the secret variables of a task. Their id is a stand-in until a server encrypts them.
fn secret_env(request: &TaskRequest) -> Result<Option<Digest>, Problem> {
    let mut size_bytes = 0;
    for (name, value) in &request.secret_env {
        size_bytes += name.len() + value.len();
        let problem = if name.is_empty() || name.contains(['=', '\0']) || value.contains('\0') {
            "has an empty name, a `=` in a name, or a NUL byte".to_owned()
        } else if name.starts_with("GREY_") {
            "sets a GREY_ variable, which Grey sets itself".to_owned()
        } else if request.env.contains_key(name) || request.secrets.contains(name) {
            format!("must not set `{name}`, which `env` or `secrets` sets as well")
        } else if size_bytes > limits::SECRET_ENV_BYTES {
            format!(
                "has more than {}; leave some variables out",
                amount::size(limits::SECRET_ENV_BYTES as u64)
            )
        } else {
            continue;
        };
        return Err(refuse("secret_env", format!("`secret_env` {problem}")));
    }
    Ok((size_bytes > 0).then_some(Digest([0; 32])))
}

/// Turns the field `commit` into a variable, so that the proof covers it.
fn add_commit(request: &mut TaskRequest) -> Result<(), Problem> {
    if request.env.contains_key(grey_variables::COMMIT) {
        return Err(refuse("env", "`env` sets a GREY_ variable, which Grey sets itself".to_owned()));
    }
    if let Some(commit) = request.commit.take() {
        request.env.insert(grey_variables::COMMIT.to_owned(), commit);
    }
    Ok(())
}

fn warning(request: &TaskRequest) -> Result<Option<TimeoutWarning>, Problem> {
    let signal =
        named("warn_signal", request.warn_signal.clone(), &TimeoutWarning::SIGNALS, |(name, _)| name)?;
    Ok((signal.is_some() || request.warn_before_ms.is_some()).then(|| TimeoutWarning {
        signal: signal.map_or(TimeoutWarning::DEFAULT.signal, |(_, number)| number),
        before_ms: request.warn_before_ms.unwrap_or(TimeoutWarning::DEFAULT.before_ms),
    }))
}

/// The options that only a process has: its isolation, and what it sees of its worker.
fn process_options(
    request: &mut TaskRequest,
    sandbox: SandboxLevel,
    settings: &TenantSettings<'_>,
) -> Result<TaskOptions, Problem> {
    let limits = caps(request);
    let mounts = surroundings::mounts(take(&mut request.mounts), settings.tenant)?;
    let trees = surroundings::trees(take(&mut request.trees), request.image.take())?;
    let image_layers = surroundings::layers("image_layers", &request.image_layers)?;
    let architecture = named("architecture", request.architecture.take(), &Architecture::NAMES, |name| name)?;
    let network = named("network", request.network.take(), &TaskNetwork::ALL, TaskNetwork::name)?;
    // Only the level `full` can keep a task from the network of its worker, and enforce the settings of directories.
    let own = match network {
        Some(TaskNetwork::None | TaskNetwork::Internet) => SandboxLevel::Full,
        Some(TaskNetwork::Host) | None if mounts.is_some() || trees.is_some() => SandboxLevel::Full,
        Some(TaskNetwork::Host) | None => SandboxLevel::None,
    };
    let least = sandbox.max(settings.least_isolation).max(own);
    let has_limits = least >= SandboxLevel::Limits || limits.processes.or(limits.open_files).is_some();
    Ok(TaskOptions {
        limits: has_limits.then_some(limits),
        full_isolation: (least >= SandboxLevel::Full).then_some(()),
        mounts,
        trees,
        image_layers,
        environment_layers: surroundings::layers("environment_layers", &request.environment_layers)?,
        architecture: architecture.map(Architecture::named),
        internet: (network == Some(TaskNetwork::Internet)).then_some(()),
        host_network: (network == Some(TaskNetwork::Host)).then_some(()),
        sized_pools: limits.cpu_millicores.map(drop),
        resume: request.resume.then_some(()),
        no_entering: (request.enter == Some(false)).then_some(()),
        channel: request.channel.then_some(()),
        api_access: request.api_access.then_some(()),
        ..shell_options(request)?
    })
}

/// Whether the result of a task is reused or compared, so that it must depend only on what its proof covers.
pub fn must_be_repeatable(request: &TaskRequest) -> bool {
    request.cache.as_deref().is_some_and(|policy| policy != "off")
        || request.verify.is_some()
        || request.reproducible
}

/// The options with which a task sees and leaves its files as a command in a shell does.
fn shell_options(request: &TaskRequest) -> Result<TaskOptions, Problem> {
    let is_free = !must_be_repeatable(request);
    let is_compared = request.verify.is_some() || request.reproducible;
    let mut time_order = None;
    if let Some(order) = &request.time_order
        && !is_free
        && !is_compared
    {
        let digest = value("time_order", &order.digest)?;
        time_order = Some(Box::new(TimeOrder { digest, may_matter: order.has_build_file }));
    }
    let times = if is_free || time_order.is_some() { request.input_times.as_ref() } else { None };
    let paths = |list: &[String]| (!list.is_empty()).then(|| Arc::from(list));
    let purges = request.purge_download_cache;
    let is_best_effort =
        request.best_effort_outputs && request.outputs.is_empty() && !request.optional_outputs.is_empty();
    Ok(TaskOptions {
        input_times: times
            .map(|times| reference("input_times", &times.digest, times.size_bytes))
            .transpose()?
            .map(Box::new),
        download_cache: (purges || (request.download_cache && is_free))
            .then(|| Box::new(DownloadCache { owner: None, purges })),
        time_order,
        private_inputs: paths(&request.private_inputs),
        absent_files: paths(&request.absent_files),
        output_directories: request.output_directories.then_some(()),
        offered_input: request.offered_input.map(|offered| match offered {
            grey_api::OfferedInput::Streamed => OfferedInput::Streamed,
            grey_api::OfferedInput::Withheld => OfferedInput::Withheld,
        }),
        list_changes: request.list_changes.then_some(()),
        best_effort_outputs: is_best_effort.then_some(()),
        ..TaskOptions::default()
    })
}

/// Sets the options of an array.
fn array_options(request: &TaskRequest, options: TaskOptions) -> TaskOptions {
    // Tasks without items differ only in their index.
    let has_item = request.first_item.is_some() || request.items.is_some() || request.items_from.is_some();
    let placeholders = placeholders(request);
    TaskOptions {
        placeholders_everywhere: (request.placeholders_everywhere && placeholders.is_some()).then_some(()),
        placeholders,
        no_index: (request.no_index && has_item).then_some(()),
        allow_empty: (request.allow_empty && request.items_from.is_some()).then_some(()),
        keep_going: continued_source(request).map(drop),
        ..options
    }
}

pub(crate) fn spec(mut request: TaskRequest, settings: &TenantSettings<'_>) -> Result<TaskSpec, Problem> {
    let defaults = settings.defaults;
    let executor = match request.executor.as_deref() {
        None | Some("process") => ExecutorKind::Process,
        Some("noop") => ExecutorKind::Noop,
        Some(other) => return Err(unknown("executor", other, "an executor; use `process` or `noop`")),
    };
    let (secret_env, warning) = (secret_env(&request)?, warning(&request)?);
    add_commit(&mut request)?;
    let own_binary = request.command.first().filter(|program| *program == TaskRequest::OWN_BINARY).map(drop);
    let (devices, card_part) = devices(&request)?;
    let cpu_millicores = request.cpu_millicores.unwrap_or(defaults.resources.cpu_millicores);
    let rules = |wanted| placement::rules(wanted, request.gang.is_some(), cpu_millicores);
    let placement = request.constraints.as_ref().and_then(rules);
    let mut constraints = constraints(request.constraints.take())?;
    let of_process = process_options(&mut request, constraints.sandbox, settings)?;
    // A `noop` task runs no process, so it sees nothing, and needs no resources unless the request names some.
    let (of_executor, unset) = match executor {
        ExecutorKind::Process => (of_process, defaults.resources),
        ExecutorKind::Noop => (TaskOptions::default(), Resources::default()),
    };
    let others = array_options(&request, of_executor);
    // The options state what the levels `limits` and `full` add.
    constraints.sandbox = constraints.sandbox.min(SandboxLevel::PidNamespace);
    let reexecutions = match request.verify.as_deref() {
        None => None,
        Some("always") => Some(1),
        Some(other) => return Err(unknown("verify", other, "a policy; use `always`, or leave it out")),
    };
    let directories = request.directories.into_iter().map(directory).collect::<Result<Vec<_>, Problem>>()?;
    let has_outputs = !request.outputs.is_empty()
        || !request.optional_outputs.is_empty()
        || !request.output_paths.is_empty();
    let output_paths: BTreeSet<String> = request.output_paths.into_iter().collect();
    let options = TaskOptions {
        stop_grace_ms: request.stop_grace_ms,
        disconnect_ms: request.disconnect_ms,
        expected_ms: request.expected_ms,
        directories: Some(directories).filter(|directories| !directories.is_empty()),
        optional_outputs: Some(request.optional_outputs).filter(|patterns| !patterns.is_empty()),
        large_outputs: has_outputs.then_some(()),
        inputs_in_place: request
            .inputs_from
            .iter()
            .any(|input| input.path == grey_core::IN_PLACE)
            .then_some(()),
        keep_on_cancel: (request.keep_on_cancel && has_outputs).then_some(()),
        secrets: secrets(request.secrets, request.secret_files),
        reexecutions,
        reproducible: request.reproducible.then_some(()),
        output_paths: (!output_paths.is_empty()).then(|| output_paths.into_iter().collect()),
        gang: request.gang,
        placement,
        non_preemptible: (request.preemptible == Some(false)).then_some(()),
        preempts: request.preempt.then_some(()),
        at_most_once: request.at_most_once.then_some(()),
        card_part,
        gpu_model: request.gpu_model,
        gpu_memory_bytes: request.gpu_memory_bytes,
        workdir: request.workdir,
        warning,
        requeue: request.requeue.then_some(()),
        secret_env,
        own_binary,
        ..others
    };
    let usual_retries =
        if request.at_most_once { Retries { failure: 0, infrastructure: 0 } } else { Retries::default() };
    let mut spec = TaskSpec {
        name: request.name.unwrap_or_default(),
        executor,
        command: request.command,
        environment: request.env.into_iter().collect(),
        stdin: request.stdin.map(|stdin| reference("stdin", &stdin.digest, stdin.size_bytes)).transpose()?,
        inputs: request.inputs.into_iter().map(input).collect::<Result<Vec<_>, Problem>>()?,
        outputs: request.outputs,
        resources: Resources {
            cpu_millicores: request.cpu_millicores.unwrap_or(unset.cpu_millicores),
            memory_bytes: request.memory_bytes.unwrap_or(unset.memory_bytes),
            disk_bytes: request.disk_bytes.unwrap_or(unset.disk_bytes),
        },
        devices,
        constraints,
        priority: request.priority.unwrap_or(defaults.priority),
        retries: request.retries.map_or(usual_retries, |retries| Retries {
            failure: retries.failure,
            infrastructure: retries.infrastructure,
        }),
        timeout_ms: request.timeout_ms.unwrap_or(defaults.timeout_ms),
        output_limit_bytes: request.output_limit_bytes.unwrap_or(defaults.output_limit_bytes),
        options: options.into(),
    };
    use_cache(&mut spec, request.cache.as_deref())?;
    Ok(spec)
}
