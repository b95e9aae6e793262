//! The local cluster's background process.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use grey_client::error::{ANSWER_IS_NO, Error, REFUSED};
use grey_client::system::create_private_directory;
use grey_client::units;
use grey_exec::Submitters;
use grey_hosting::{LocalOptions, Ready, run_local, run_server, run_worker};
use grey_machine::addresses::AddressRange;
use grey_node::config::Retained;
use grey_node::config::{
    Configuration, Intake, LogConfig, LogFormat, MountConfig, Retention, WebhookHost, WebhookHosts,
};
use grey_node::error::NodeError;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

use super::node_config::{self, ServerArguments, wrong};
use super::shell_limits;
use crate::cli::start::StartReport;

/// Time without requests and tasks after which the background process ends.
const IDLE_EXIT: Duration = Duration::from_secs(15 * 60);
/// The executable of a task's launcher: this binary, even after its file was replaced.
pub const LAUNCHER: &str = "/proc/self/exe";

/// Arguments of the background process.
#[derive(clap::Args)]
pub struct LocalArguments {
    /// End after this time without requests and tasks, in milliseconds
    #[arg(long)]
    idle_exit_ms: Option<u64>,
    #[command(flatten)]
    worker: WorkerArguments,
    #[command(flatten)]
    intake: IntakeArguments,
    #[command(flatten)]
    retention: RetentionArguments,
    #[command(flatten)]
    webhooks: WebhookArguments,
}

/// Retention periods of a local cluster.
#[derive(clap::Args)]
pub struct RetentionArguments {
    /// How long to keep large logs after their job finishes [default: 30d]
    #[arg(long, env = "GREY_RETAIN_LOGS", value_parser = units::retention_ms, value_name = "TIME", help_heading = "Retention")]
    retain_logs: Option<u64>,
    /// How long to keep large output files [default: 30d]
    #[arg(long, env = "GREY_RETAIN_RESULTS", value_parser = units::retention_ms, value_name = "TIME", help_heading = "Retention")]
    retain_results: Option<u64>,
    /// How long to keep records, small outputs and proofs [default: 90d]
    #[arg(long, env = "GREY_RETAIN_HISTORY", value_parser = units::retention_ms, value_name = "TIME", help_heading = "Retention")]
    retain_history: Option<u64>,
    /// How long to keep unused inputs, at least 24h [default: 7d]
    #[arg(long, env = "GREY_RETAIN_INPUTS", value_parser = units::retention_ms, value_name = "TIME", help_heading = "Retention")]
    retain_inputs: Option<u64>,
    /// How long to keep audit records [default: 400d]
    #[arg(long, env = "GREY_RETAIN_AUDIT", value_parser = units::retention_ms, value_name = "TIME", help_heading = "Retention")]
    retain_audit: Option<u64>,
}

impl RetentionArguments {
    pub fn given(&self) -> Vec<Retained> {
        let times = [
            (Retained::Logs, self.retain_logs),
            (Retained::Results, self.retain_results),
            (Retained::History, self.retain_history),
            (Retained::Inputs, self.retain_inputs),
            (Retained::Audit, self.retain_audit),
        ];
        times.into_iter().filter_map(|(retained, time_ms)| time_ms.map(|_| retained)).collect()
    }

    /// The given periods, and defaults for the rest.
    pub fn retention(&self) -> Retention {
        let usual = Retention::default();
        Retention {
            logs_ms: self.retain_logs.unwrap_or(usual.logs_ms),
            results_ms: self.retain_results.unwrap_or(usual.results_ms),
            history_ms: self.retain_history.unwrap_or(usual.history_ms),
            inputs_ms: self.retain_inputs.unwrap_or(usual.inputs_ms),
            audit_ms: self.retain_audit.unwrap_or(usual.audit_ms),
        }
    }
}

/// Labels and devices of a local cluster's worker.
#[derive(clap::Args)]
pub struct WorkerArguments {
    /// Label of the worker for task constraints; may be repeated
    #[arg(long = "label", env = "GREY_WORKER_LABELS", value_delimiter = ',', value_parser = units::label, value_name = "KEY=VALUE", help_heading = "Resources for tasks")]
    labels: Vec<(String, String)>,
    /// Devices of the worker, such as gpu=2, or `auto` to detect the GPUs; may be repeated
    #[arg(long = "device", env = "GREY_WORKER_DEVICES", value_delimiter = ',', value_parser = units::offered_devices, value_name = "KIND=COUNT", help_heading = "Resources for tasks")]
    devices: Vec<units::OfferedDevices>,
    /// Directory that tasks may mount, such as data=/data, or data=/data:rw to let them write; may be repeated
    #[arg(long = "mount", env = "GREY_WORKER_MOUNTS", value_delimiter = ',', value_parser = units::declared_mount, value_name = "NAME=PATH[:rw]", help_heading = "Resources for tasks")]
    mounts: Vec<units::Mount>,
    /// Private addresses that tasks with the network `internet` may reach, such as 10.1.0.0/16; may be repeated
    #[arg(
        long,
        env = "GREY_WORKER_NETWORK_ALLOW",
        value_delimiter = ',',
        value_name = "RANGE",
        help_heading = "Resources for tasks"
    )]
    network_allow: Vec<AddressRange>,
    /// Directory with CDI files, which name the device nodes and driver files of devices; may be repeated [default:
    /// /etc/cdi and /var/run/cdi]
    #[arg(
        long = "cdi-dir",
        env = "GREY_CDI_DIRS",
        value_delimiter = ',',
        value_name = "DIRECTORY",
        help_heading = "Resources for tasks"
    )]
    cdi_dirs: Vec<PathBuf>,
    /// Queue tasks that the worker cannot run without a warning, also for commands that wait for them
    #[arg(long, env = "GREY_QUEUE_UNPLACEABLE", value_parser = clap::builder::FalseyValueParser::new(), help_heading = "Resources for tasks")]
    pub queue_unplaceable: bool,
    /// Trust all submitters: the tasks of tokens are not separated, and can read and write whatever you can
    #[arg(long, env = "GREY_TRUSTED_SUBMITTERS", value_parser = clap::builder::BoolishValueParser::new(), help_heading = "Resources for tasks")]
    trusted_submitters: bool,
}

impl WorkerArguments {
    pub fn labels(&self) -> BTreeMap<String, String> {
        self.labels.iter().cloned().collect()
    }

    /// The trust in submitters, which is `otherwise` without the flag.
    pub fn submitters(&self, otherwise: Submitters) -> Submitters {
        if self.trusted_submitters { Submitters::Trusted } else { otherwise }
    }

    pub fn network_allow(&self) -> Vec<AddressRange> {
        self.network_allow.clone()
    }

    pub fn devices(&self) -> BTreeMap<String, u32> {
        self.devices.iter().filter_map(|(kind, count)| Some((kind.clone(), (*count)?))).collect()
    }

    pub fn finds_cards(&self) -> bool {
        self.devices.iter().any(|(_, count)| count.is_none())
    }

    pub fn cdi_dirs(&self) -> Vec<PathBuf> {
        self.cdi_dirs.clone()
    }

    /// The directories that tasks may name.
    ///
    /// # Errors
    /// All problems with them.
    pub fn mounts(&self, data_dir: &Path) -> Result<Vec<MountConfig>, Error> {
        let mut configuration = Configuration::default();
        for mount in &self.mounts {
            let table = |key| ["worker", "mounts", &mount.name, key];
            configuration.set(&table("path"), mount.path.as_deref().unwrap_or_default());
            configuration.set(&table("writable"), mount.writable);
        }
        configuration.mounts(data_dir).map_err(|error| wrong("--mount", &error))
    }
}

/// Submission limits of a local cluster.
#[derive(clap::Args)]
pub struct IntakeArguments {
    /// Sustained submission rate of a tenant, in tasks per second
    #[arg(long = "submit-rate", env = "GREY_SUBMIT_RATE", value_name = "TASKS", help_heading = "Tenants")]
    tasks_per_second: Option<u64>,
    /// Maximum burst of a tenant, in tasks; larger submissions are refused
    #[arg(long = "submit-burst", env = "GREY_SUBMIT_BURST", value_name = "TASKS", help_heading = "Tenants")]
    burst_tasks: Option<u64>,
    /// Maximum submissions in flight; more are refused
    #[arg(long = "max-in-flight", alias = "under-way", env = node_config::in_flight_variable(), value_name = "COUNT", help_heading = "Tenants")]
    proposals: Option<u64>,
}

impl IntakeArguments {
    pub fn intake(&self) -> Intake {
        let IntakeArguments { tasks_per_second, burst_tasks, proposals } = *self;
        Intake { tasks_per_second, burst_tasks, proposals }
    }
}

/// Webhooks of a local cluster.
#[derive(clap::Args)]
pub struct WebhookArguments {
    /// Host that may receive webhooks, such as ci.example, or http://127.0.0.1:8080 without TLS; may be repeated
    #[arg(
        long = "webhook-allow",
        env = "GREY_WEBHOOK_ALLOW",
        value_delimiter = ',',
        value_name = "HOST",
        help_heading = "Tenants"
    )]
    allow: Vec<WebhookHost>,
}

impl WebhookArguments {
    pub fn hosts(&self) -> WebhookHosts {
        WebhookHosts(self.allow.clone())
    }
}

/// Writes structured logs to stderr.
pub fn log_to_stderr(default_level: &str) {
    let given = std::env::var("GREY_LOG").ok().filter(|level| !level.is_empty());
    start_log(given.as_deref().unwrap_or(default_level), default_level, LogFormat::Text);
}

fn tell(report: &StartReport) {
    let line = serde_json::to_string(report).unwrap_or_default();
    // Ignore a closed pipe: the command that started the cluster may be gone, and others use the cluster.
    let mut stdout = std::io::stdout().lock();
    drop(writeln!(stdout, "{line}").and_then(|()| stdout.flush()));
}

/// Configures the log of a server or a worker.
fn log_as(log: &LogConfig) {
    start_log(&log.level, "info", log.format);
}

/// The filter of a text such as `warn, grey_node=debug`.
fn log_filter(text: &str) -> Option<EnvFilter> {
    let parts: Vec<&str> = text.split(',').map(str::trim).filter(|part| !part.is_empty()).collect();
    // The library takes any other word for the name of a module, and then logs nothing.
    let is_valid = |part: &&str| {
        part.contains(['=', '[']) || part.starts_with("grey") || part.parse::<LevelFilter>().is_ok()
    };
    let directives: Vec<String> = parts.iter().flat_map(|part| in_each_crate(part)).collect();
    EnvFilter::try_new(directives.join(",")).ok().filter(|_| parts.iter().all(is_valid))
}

/// A directive for `grey_node` means the whole node, whichever crate has the module.
fn in_each_crate(directive: &str) -> Vec<String> {
    const PLACES: [(&str, &str); 5] = [
        ("", "grey_hosting"),
        ("", "grey_server"),
        ("::http", "grey_http"),
        ("::server", "grey_server::threads"),
        ("::worker", "grey_worker"),
    ];
    let mut directives = vec![directive.to_owned()];
    if let Some(rest) = directive.strip_prefix("grey_node") {
        for (module, place) in PLACES {
            let below = if rest.starts_with("::") { rest.strip_prefix(module) } else { Some(rest) };
            directives.extend(below.map(|below| format!("{place}{below}")));
        }
    }
    directives
}

fn start_log(level: &str, default_level: &str, format: LogFormat) {
    let filter = log_filter(level);
    let is_invalid = filter.is_none();
    let filter = filter.unwrap_or_else(|| EnvFilter::new(default_level));
    // The subscriber would report a failed write to stderr, and panic if that is a file on a full disk.
    let subscriber = tracing_subscriber::fmt().log_internal_errors(false);
    let subscriber = subscriber.with_env_filter(filter).with_writer(std::io::stderr);
    // A second subscriber would be refused; the first one stays.
    match format {
        LogFormat::Text => drop(subscriber.with_ansi(false).try_init()),
        LogFormat::Json => drop(subscriber.json().try_init()),
    }
    if is_invalid {
        tracing::warn!(
            level,
            "the log level is invalid, so `{default_level}` applies; write one such as `info,grey_node=debug`"
        );
    }
}

fn make_directory(directory: &Path) -> Result<(), Error> {
    create_private_directory(directory).map_err(|error| Error::io("make", directory.display(), &error))
}

fn ended(outcome: Result<(), NodeError>) -> Result<u8, Error> {
    match outcome {
        Ok(()) => {
            tracing::info!("ended");
            Ok(0)
        }
        Err(error) => {
            let exit_status = match error {
                NodeError::NotAdmitted { .. }
                | NodeError::Removed { .. }
                | NodeError::Superseded { .. }
                | NodeError::Diverged { .. } => REFUSED,
                _ => ANSWER_IS_NO,
            };
            Err(Error { exit_status, ..Error::failed(error.to_string()) })
        }
    }
}

/// Like `ended`, but a node with a JSON log writes the error to its log, unless the filter would drop it.
fn ended_as_logged(outcome: Result<(), NodeError>, log: &LogConfig) -> Result<u8, Error> {
    match (ended(outcome), log.format) {
        (Err(error), LogFormat::Json) if tracing::enabled!(tracing::Level::ERROR) => {
            tracing::error!(error = %error.message, "ended");
            Ok(error.exit_status)
        }
        (outcome, _) => outcome,
    }
}

/// Runs a server of a cluster until it ends.
pub fn server(arguments: &ServerArguments, data_dir: Option<&Path>) -> Result<u8, Error> {
    let config = arguments.config(data_dir)?;
    log_as(&config.log);
    make_directory(&config.data_dir)?;
    let outcome = run_server(
        &config,
        super::content::access(&config)?,
        Box::new(|ready| {
            tracing::info!(cluster = %ready.cluster, server = ready.server, listen = %ready.listen, advertise = ready.advertise, "ready");
        }),
    );
    ended_as_logged(outcome, &config.log)
}

/// Runs a worker of a cluster until it ends.
pub fn worker(arguments: &node_config::WorkerArguments, data_dir: Option<&Path>) -> Result<u8, Error> {
    let config = arguments.config(data_dir)?;
    log_as(&config.log);
    make_directory(&config.data_dir)?;
    let outcome = run_worker(
        &config,
        PathBuf::from(LAUNCHER),
        Box::new(|ready| {
            tracing::info!(cluster = %ready.cluster, node = %ready.node, sandbox = ready.sandbox, highest_sandbox = ready.highest_sandbox, "ready");
        }),
    );
    ended_as_logged(outcome, &config.log)
}

/// Runs the local cluster until it is stopped or idle for too long.
pub fn local(arguments: &LocalArguments, data_dir: PathBuf) -> u8 {
    log_to_stderr("info");
    shell_limits::lift();
    let mounts = match arguments.worker.mounts(&data_dir) {
        Ok(mounts) => mounts,
        Err(error) => {
            tell(&StartReport::Failed(error.message));
            return 1;
        }
    };
    let options = LocalOptions {
        data_dir,
        launcher: PathBuf::from(LAUNCHER),
        listen: None,
        metrics_listen: None,
        // The process outlives the shell that started it, so that shell's trace settings must not apply.
        traces: None,
        labels: arguments.worker.labels(),
        devices: arguments.worker.devices(),
        finds_cards: arguments.worker.finds_cards(),
        queues_unplaceable: arguments.worker.queue_unplaceable,
        mounts,
        network_allow: arguments.worker.network_allow(),
        submitters: arguments.worker.submitters(Submitters::Untrusted),
        cdi_dirs: arguments.worker.cdi_dirs(),
        retention: arguments.retention.retention(),
        given_retention: arguments.retention.given(),
        intake: arguments.intake.intake(),
        webhooks: arguments.webhooks.hosts(),
        idle_exit: Some(arguments.idle_exit_ms.map_or(IDLE_EXIT, Duration::from_millis)),
    };
    let mut ready = false;
    let outcome = run_local(
        &options,
        Box::new(|_: &Ready| {
            ready = true;
            tracing::info!(data_dir = %options.data_dir.display(), "ready");
            tell(&StartReport::Ready);
        }),
    );
    match outcome {
        Ok(()) => {
            tracing::info!("ended");
            0
        }
        Err(NodeError::Store(grey_store_error @ grey_disk::StoreError::Locked { .. })) => {
            tracing::info!(reason = %grey_store_error, "another process uses the data directory");
            tell(&StartReport::Locked);
            1
        }
        Err(error) => {
            tracing::error!(%error, "local cluster ended");
            if !ready {
                tell(&StartReport::Failed(error.to_string()));
            }
            1
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_filter_may_have_spaces_and_no_unknown_level() {
        assert_eq!(log_filter("warn, grey_exec=debug").unwrap().to_string(), "grey_exec=debug,warn");
        assert!(["warning", "warn,grey_node=verbose"].map(log_filter).iter().all(Option::is_none));
    }

    #[test]
    fn log_filter_for_the_node_covers_its_crates() {
        let has = |text: &str, directive: &str| {
            log_filter(text).unwrap().to_string().split(',').any(|one| one == directive)
        };
        for name in ["node", "server", "worker", "http", "hosting"] {
            assert!(has("warn,grey_node=debug", &format!("grey_{name}=debug")), "{name}");
        }
        assert!(has("grey_node::worker::thread=trace", "grey_worker::thread=trace"));
        assert!(has("grey_node::leader=trace", "grey_server::leader=trace"));
        assert!(!has("grey_node::leader=trace", "grey_worker=trace"));
    }
}
