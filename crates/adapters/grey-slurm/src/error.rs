//! Errors of the commands.

use std::fmt::Display;

use grey_api::ClientError;
use grey_sbatch::OptionError;

/// The reason why a command fails. Each line is a problem.
#[derive(Debug, thiserror::Error)]
pub enum SlurmError {
    #[error(transparent)]
    Option(#[from] OptionError),
    #[error("{0}{hint}", hint = hint(.0))]
    Cluster(#[from] ClientError),
    #[error("cannot {action}: {source}")]
    Io { action: String, source: std::io::Error },
    /// Clients look for these words.
    #[error("Invalid job id specified: {0}")]
    UnknownJob(String),
    /// A step is larger than its job.
    #[error("{0}")]
    TooLarge(String),
    #[error("{0}")]
    Refused(String),
}

fn hint(error: &ClientError) -> String {
    error
        .problem()
        .and_then(|problem| problem.hint.as_ref())
        .map(|hint| format!("; {hint}"))
        .unwrap_or_default()
}

pub(crate) type Result<T> = std::result::Result<T, SlurmError>;

pub(crate) fn io(verb: &str, object: impl Display) -> impl FnOnce(std::io::Error) -> SlurmError {
    move |source| SlurmError::Io { action: format!("{verb} {object}"), source }
}

pub(crate) fn refuse<T>(reason: impl Into<String>) -> Result<T> {
    Err(SlurmError::Refused(reason.into()))
}

/// Fails with all of the problems, if there are any.
pub(crate) fn without(problems: &[impl Display]) -> Result<()> {
    let lines: Vec<String> = problems.iter().map(ToString::to_string).collect();
    if lines.is_empty() { Ok(()) } else { refuse(lines.join("\n")) }
}
