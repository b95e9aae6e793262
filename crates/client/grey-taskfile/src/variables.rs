//! The variables of a shell, as a task sees them.

use grey_api::TaskRequest;
pub use grey_variables::shell::{Meaning, is_credential, is_neutral, meaning};

/// Whether a worker sets this variable for a task, so that neither a shell nor a file may replace it.
pub fn is_assigned(task: &TaskRequest, name: &str) -> bool {
    grey_variables::shell::is_assigned(name, task.cpu_millicores.is_some(), task.gang.is_some())
}
