//! Commands that are too long for the log. Their arguments are the task's standard input, whose digest is in its proof
//! and in its cache key.

use std::sync::Arc;

use grey_agent::Execution;
use grey_api::TaskRequest;
use grey_node::error::GatherError;

/// Linux also counts a pointer for each argument.
const MAX_WORDS: usize = TaskRequest::MAX_XARGS_BYTES as usize / size_of::<u64>();
// A command that the executor cannot take would count as a fault of the worker.
const _: () = assert!(MAX_WORDS + grey_core::limits::COMMAND_WORDS <= grey_exec::MAX_COMMAND_WORDS);

/// Replaces `@xargs COMMAND` by the command with its further arguments, and leaves it an empty standard input.
pub(crate) async fn expand(execution: &mut Execution) -> Result<(), GatherError> {
    let is_wanted = matches!(&execution.spec.command[..], [first, _, ..] if first == TaskRequest::XARGS);
    let Some(path) = execution.stdin.take_if(|_| is_wanted) else { return Ok(()) };
    let refused = |reason: &str| {
        GatherError::Refused(format!("the standard input of `{}` {reason}", TaskRequest::XARGS))
    };
    if execution.spec.stdin.is_some_and(|blob| blob.size_bytes > TaskRequest::MAX_XARGS_BYTES) {
        return Err(refused(&format!(
            "has more than {} bytes; pass a file instead",
            TaskRequest::MAX_XARGS_BYTES
        )));
    }
    let bytes = tokio::fs::read(path)
        .await
        .map_err(|error| GatherError::Absent(format!("the arguments cannot be read: {error}")))?;
    let text = String::from_utf8(bytes).map_err(|_| refused("is not UTF-8"))?;
    if text.split_terminator('\0').nth(MAX_WORDS).is_some() {
        return Err(refused(&format!("has more than {MAX_WORDS} arguments; pass a file instead")));
    }
    let command = &mut Arc::make_mut(&mut execution.spec).command;
    command.remove(0);
    command.extend(text.split_terminator('\0').map(str::to_owned));
    Ok(())
}
