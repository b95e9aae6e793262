//! Refusals of a server name fields of the API. Users of the command line know them as options.

use std::ffi::OsString;

use clap::Command;
use grey_client::error::Error;

/// The ends of fields' names, and their units.
const UNITS: [(&str, &str); 4] = [
    ("_ms", "milliseconds"),
    ("_bytes", "bytes"),
    ("_millicores", "thousandths of a CPU core"),
    ("_milli", "thousandths"),
];

/// Names the option of a field with a unit in the message, if the called subcommand has one.
fn option_of_field(command: &Command, arguments: &[OsString], message: &str) -> Option<String> {
    let all = command.clone().try_get_matches_from(arguments).ok()?;
    let (mut called, mut matches) = (command, &all);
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

/// Whether a server does not know a route, a parameter, a field or an isolation level that this program has written.
fn is_of_earlier_version(message: &str) -> bool {
    let is_field = message.starts_with("the ") && message.contains("cannot be read: unknown field");
    let is_sandbox = message.ends_with("is none of none, process-group, pid-namespace");
    is_field
        || is_sandbox
        || ["there is no such endpoint", "this endpoint does not support this method"].contains(&message)
        || message.contains("` is not a parameter of ")
}

/// Explains a server's refusal in the terms of the command line.
pub fn explain(mut error: Error, command: &Command, arguments: &[OsString]) -> Error {
    if error.code.is_some() && is_of_earlier_version(&error.message) {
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
        for (message, expected) in [
            ("the job cannot be read: unknown field `stop_grace_ms`, expected one of `name`", true),
            ("there is no such endpoint", true),
            ("this endpoint does not support this method", true),
            ("`full` is none of none, process-group, pid-namespace", true),
            ("`ful` is none of none, process-group, pid-namespace, limits, full", false),
            ("line 1 cannot be read: unknown field `comand`", false),
        ] {
            assert_eq!(is_of_earlier_version(message), expected, "{message}");
        }
    }
}
