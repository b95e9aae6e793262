//! Errors at the start of an executor.

use std::io;
use std::path::{Path, PathBuf};

/// Why an executor cannot start. The failure of an attempt is a `Finished` event instead.
#[derive(Debug, thiserror::Error)]
pub enum ExecError {
    /// The worker has never been idle under 0.5.0, so its attempts still have the shim of a release before it.
    #[error(
        "{attempts} tasks still run here under a shim from before Grey 0.5.0, and this version cannot adopt them. Start \
         this worker with 0.5.0 again, drain it, and then upgrade it"
    )]
    OutdatedShim {
        /// The number of attempts that the shim holds.
        attempts: usize,
    },
    /// The kernel is too old, or a seccomp filter hides these calls.
    #[error(
        "tasks cannot run on this machine, because its kernel or its seccomp filter lacks the system call(s) {}; Linux \
         5.9 and RHEL 8.9 have them",
        names.join(", ")
    )]
    MissingCalls { names: Vec<&'static str> },
    /// The directory for attempts cannot be created, read or cleaned.
    #[error("the work directory {path} cannot be used: {source}; its files must belong to the user of Grey")]
    WorkDirectory {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Another executor uses the directory for attempts.
    #[error("the work directory {path} is in use by another worker")]
    WorkDirectoryInUse { path: PathBuf },
    /// The launcher does not answer as a launcher of this version does.
    #[error("{path} cannot launch tasks: {reason}")]
    Launcher {
        /// The binary that was to be re-executed.
        path: PathBuf,
        reason: String,
    },
    /// The socket of the shim belongs to another user.
    #[error(
        "this user may not open {path}; if the worker ran as another user before, give the data directory back with `chown -R`"
    )]
    ForeignSocket { path: PathBuf },
    #[error("no thread can be started for tasks")]
    Thread {
        #[source]
        source: io::Error,
    },
    /// An option is out of range.
    #[error("{field} is {value}, and must be {expected}")]
    Options { field: &'static str, value: u64, expected: &'static str },
}

impl ExecError {
    /// The reason why no shim answers.
    pub(crate) fn of_launch(launcher: &Path, socket: Option<&Path>, error: &io::Error) -> ExecError {
        match socket.filter(|socket| error.kind() == io::ErrorKind::PermissionDenied && socket.exists()) {
            Some(socket) => ExecError::ForeignSocket { path: socket.to_owned() },
            None => ExecError::Launcher {
                path: launcher.to_owned(),
                reason: format!(
                    "it does not start, or does not call `run_if_requested` before everything else: {error}"
                ),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denied_launch_names_the_socket_only_if_one_was_left() {
        let directory = tempfile::tempdir().unwrap();
        let (socket, denied) = (directory.path().join("shim.sock"), io::ErrorKind::PermissionDenied.into());
        let message = || ExecError::of_launch(Path::new("grey"), Some(&socket), &denied).to_string();
        assert!(message().starts_with("grey cannot launch tasks"), "{}", message());
        std::fs::write(&socket, "").unwrap();
        assert!(message().contains("shim.sock; if the worker ran as another user"), "{}", message());
    }
}
