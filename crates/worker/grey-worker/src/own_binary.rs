//! Tasks that get the worker's own binary: as their program, or as the client for their access to the API.

use std::sync::Arc;

use grey_agent::{Execution, ShownFile};
use grey_node::error::GatherError;

/// The path of the binary at the isolation level `full`.
const PLACE: &str = "/run/grey/grey";

/// Puts the binary's path into `GREY_BIN`, and into the command if it is the program.
pub(crate) fn provide(execution: &mut Execution) -> Result<(), GatherError> {
    let is_program = execution.spec.options.own_binary.is_some();
    if !is_program && execution.spec.options.api_access.is_none() {
        return Ok(());
    }
    let found = std::env::current_exe()
        .map_err(|error| GatherError::Absent(format!("the binary of the worker cannot be found: {error}")))?;
    // An upgrade replaces the file before the worker restarts.
    let mut path = found.to_string_lossy().trim_end_matches(" (deleted)").to_owned();
    if execution.spec.options.full_isolation.is_some() {
        let source = core::mem::replace(&mut path, PLACE.to_owned());
        execution.surroundings.files.push(ShownFile { source: source.into(), place: PLACE.into() });
    } else if execution.spec.options.run_as.is_some() || execution.spec.options.separated.is_some() {
        // It may lie in a directory that the task cannot see, such as the worker's home.
        execution.surroundings.files.push(ShownFile { source: (&path).into(), place: (&path).into() });
    }
    let spec = Arc::make_mut(&mut execution.spec);
    if let Some(program) = spec.command.first_mut().filter(|_| is_program) {
        program.clone_from(&path);
    }
    spec.environment.push((grey_variables::BIN.to_owned(), path));
    Ok(())
}
