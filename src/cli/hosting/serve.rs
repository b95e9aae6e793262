//! The local cluster's background process.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use grey_client::error::{ANSWER_IS_NO, Error, REFUSED};
use grey_client::system::create_private_directory;
use grey_exec::Submitters;
use grey_hosting::{LocalOptions, Ready, run_local, run_server, run_worker};
use grey_node::config::{LogConfig, LogFormat};
use grey_node::error::NodeError;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

use super::node_config::{LAUNCHER, LocalSettings, ServerArguments, WorkerArguments};
use super::node_flags::Background;
use super::shell_limits;
use crate::cli::start::StartReport;

/// Time without requests and tasks after which the background process ends.
const IDLE_EXIT: Duration = Duration::from_secs(15 * 60);

/// Arguments of the background process.
#[derive(clap::Args)]
pub struct LocalArguments {
    /// End after this time without requests and tasks, in milliseconds
    #[arg(long)]
    idle_exit_ms: Option<u64>,
    #[command(flatten)]
    settings: LocalSettings<Background>,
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
    grey_deploy::attend_login_node(&config.data_dir, config.listen.port())?;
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
pub fn worker(arguments: &WorkerArguments, data_dir: Option<&Path>) -> Result<u8, Error> {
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
    // The process outlives the shell that started it, so that shell's trace settings must not apply.
    let options = match arguments.settings.options(&data_dir, Submitters::Untrusted, |_| None) {
        Ok(options) => options,
        Err(error) => {
            tell(&StartReport::Failed(error.message));
            return 1;
        }
    };
    let idle_exit = arguments.idle_exit_ms.map_or(IDLE_EXIT, Duration::from_millis);
    let options = LocalOptions { idle_exit: Some(idle_exit), ..options };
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
