//! Decides which attempts may get the directories and the inputs that earlier ones have left.
//!
//! A stamp shows only the changes so far. A task can pass an open file or directory to another process, which writes through
//! it while the next task runs.

use std::sync::Arc;

use grey_agent::Execution;

/// The name of the attempts that may get each other's files: those of one person in one tenant, as one Unix user. An attempt
/// without a person gets new files. Servers name none if a task needs that, or if they do not know its person.
pub(crate) fn directory_owner(execution: &Execution) -> Option<Arc<str>> {
    let options = &execution.spec.options;
    let person = options.person.as_ref()?;
    let user = options.run_as.as_ref().map(|user| user.uid.to_string()).unwrap_or_default();
    Some(format!("{}:{person}:{user}", execution.tenant).into())
}
