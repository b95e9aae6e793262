//! Refusals of a server name fields of the API. Users of the command line know them as options.

use std::ffi::OsString;

use clap::Command;
use grey_api::{ErrorCode, Problem, Reason};
use grey_client::error::Error;

/// The ends of fields' names, and their units.
const UNITS: [(&str, &str); 4] = [
    ("_ms", "milliseconds"),
    ("_bytes", "bytes"),
    ("_millicores", "thousandths of a CPU core"),
    ("_milli", "thousandths"),
];

/// Names the option of a field with a unit in the message, if the called subcommand has one.
fn option_of_field(mut command: Command, arguments: &[OsString], message: &str) -> Option<String> {
    // Parsing adds the arguments of the called subcommand to the definition.
    let all = command.try_get_matches_from_mut(arguments).ok()?;
    let mut called = &command;
    let mut matches = &all;
    while let Some((name, below)) = matches.subcommand() {
        (called, matches) = (called.find_subcommand(name)?, below);
    }
    message.split('`').skip(1).step_by(2).find_map(|field| {
        let (name, unit) = UNITS.iter().find_map(|(end, unit)| Some((field.strip_suffix(end)?, unit)))?;
        let option = name.replace('_', "-");
        let exists = called.get_arguments().any(|argument| argument.get_long() == Some(&option));
        exists.then(|| format!("`{field}` is the option --{option}, in {unit}"))
    })
}

/// Whether a server does not know a route, a parameter or a field that this program has written.
fn is_of_earlier_version(problem: &Problem) -> bool {
    match problem.reason {
        // The user has written the lines of a stream.
        Some(Reason::UnknownField) => problem.line.is_none(),
        Some(Reason::UnknownEndpoint | Reason::UnknownParameter) => true,
        _ => problem.code == ErrorCode::MethodNotAllowed,
    }
}

/// Explains a server's refusal in the terms of the command line.
pub fn explain(mut error: Error, command: Command, arguments: &[OsString]) -> Error {
    if error.refusal.as_deref().is_some_and(is_of_earlier_version) {
        return error.hint(
            "the cluster runs an earlier version than this command: upgrade its servers, or stop a local cluster with \
             `grey down`",
        );
    }
    if error.code.is_some() && error.hint.is_none() {
        error.hint = option_of_field(command, arguments, &error.message);
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_of_an_earlier_version_are_told_from_wrong_input() {
        let invalid = || Problem::new(ErrorCode::InvalidRequest, "");
        for (problem, expected) in [
            (invalid().reason(Reason::UnknownField), true),
            (Problem::new(ErrorCode::NotFound, "").reason(Reason::UnknownEndpoint), true),
            (Problem::new(ErrorCode::MethodNotAllowed, ""), true),
            (invalid(), false),
            (invalid().reason(Reason::UnknownField).line(1), false),
        ] {
            assert_eq!(is_of_earlier_version(&problem), expected, "{problem:?}");
        }
    }
}
