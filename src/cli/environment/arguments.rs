//! The flags for defaults and environments that are no keys of a task, and the search for the defaults.

use std::fs::Metadata;
use std::path::Path;

use grey_taskfile::{DEFAULTS_FILE, ENVIRONMENT_SUBJECT, FlaggedTask, ProjectDefaults};

use crate::cli::error::CliError;
use crate::cli::files::local_inputs::is_set;
use crate::cli::output::{Output, harmless};

#[derive(clap::Args, Default)]
pub struct DefaultsArgument {
    /// Ignore the project's grey-project.toml [env: GREY_NO_DEFAULTS=1]
    #[arg(long, help_heading = ENVIRONMENT_SUBJECT)]
    pub no_defaults: bool,
}

#[derive(clap::Args, Default)]
pub struct ProjectArguments {
    /// Rebuild the environment, and resolve unpinned requirements again
    #[arg(long, help_heading = ENVIRONMENT_SUBJECT)]
    pub(super) refresh_environment: bool,
    /// Network for building the environment [default: `internet` at the isolation level `full`, else the worker's]
    #[arg(long, value_name = "NETWORK", value_parser = ["none", "internet", "host"], help_heading = ENVIRONMENT_SUBJECT)]
    pub(super) environment_network: Option<String>,
    /// Variable for building the environment, such as CFLAGS=-O3; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = variable, help_heading = ENVIRONMENT_SUBJECT)]
    pub(super) build_env: Vec<(String, String)>,
    #[command(flatten)]
    pub defaults: DefaultsArgument,
}

fn variable(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE, as in CFLAGS=-O3")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl ProjectArguments {
    /// The flags of a task on top of the defaults for the current directory.
    pub fn flags(&self, own: &FlaggedTask, output: &Output) -> Result<FlaggedTask, CliError> {
        Ok(own.clone().with_defaults(self.defaults.find(Path::new("."), output)?))
    }
}

/// The directory of a task file. For `-`, it is the current one.
pub fn directory_of(task_file: &Path) -> &Path {
    task_file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

impl DefaultsArgument {
    /// The defaults in a directory, or in the nearest one above it.
    pub fn find(&self, start: &Path, output: &Output) -> Result<Option<ProjectDefaults>, CliError> {
        if self.no_defaults || is_set("GREY_NO_DEFAULTS") {
            return Ok(None);
        }
        // A command without files also works in a directory that was removed.
        let Ok(real) = start.canonicalize() else { return Ok(None) };
        let found =
            real.ancestors().find_map(|root| Some((root, root.join(DEFAULTS_FILE).symlink_metadata().ok()?)));
        let Some((root, facts)) = found else { return Ok(None) };
        let file = harmless(&root.join(DEFAULTS_FILE).display().to_string());
        if !is_trusted(&facts, [root, &real]) {
            output.line_on_stderr(&format!("{file} is ignored, because it belongs to another user"));
            return Ok(None);
        }
        let read = match facts.is_file() {
            true => ProjectDefaults::read(root, start).map_err(CliError::from),
            false => Err(CliError::usage(format!("{file} must be a regular file, and no symlink"))),
        };
        read.map(Some).map_err(|error| error.hint("--no-defaults ignores this file"))
    }
}

/// Anybody can put a file into `/tmp`, which would send all that lies there. So another user's file counts only within
/// that user's own directories, as in a checkout that a container has mounted.
#[cfg(unix)]
fn is_trusted(file: &Metadata, directories: [&Path; 2]) -> bool {
    use std::os::unix::fs::MetadataExt;
    file.uid() == rustix::process::geteuid().as_raw()
        || directories
            .iter()
            .all(|directory| directory.metadata().is_ok_and(|facts| facts.uid() == file.uid()))
}

/// The standard library tells no owners here, so only the top of a drive, which all users share, is refused.
#[cfg(not(unix))]
fn is_trusted(_file: &Metadata, [root, _]: [&Path; 2]) -> bool {
    root.parent().is_some()
}
