//! Finds the variables and options in a bundle whose values look like credentials.

use std::collections::BTreeSet;

use grey_taskfile::variables::is_credential;

use super::chain::Chain;

/// The names of the options in a command that seem to have a credential.
fn of_command(command: &[String]) -> Vec<&str> {
    let mut found = Vec::new();
    let mut words = command.iter().flat_map(|word| word.split_whitespace()).peekable();
    while let Some(word) = words.next() {
        let (name, value) = match word.split_once('=') {
            Some(pair) => pair,
            None if word.starts_with("--") => {
                (word, words.next_if(|next| !next.starts_with('-')).unwrap_or_default())
            }
            None => ("", word),
        };
        let name = name.trim_start_matches('-');
        // `--pad-token 0` and `--key {key}` are parameters.
        let is_plain = value.is_empty() || value.parse::<f64>().is_ok() || value.contains(['{', '$']);
        if !is_plain && is_credential(&name.replace(['-', '.'], "_"), value) {
            found.push(if name.is_empty() { "command" } else { name });
        }
    }
    found
}

/// Their names. A credential among the other words of a command has the name `command`.
pub(super) fn names(chain: &Chain) -> BTreeSet<&str> {
    let mut found = BTreeSet::new();
    // The tasks of an array have one command.
    let mut commands = BTreeSet::new();
    for program in chain.tasks.values().filter_map(|task| task.program()) {
        if commands.insert(&program.command) {
            found.extend(of_command(&program.command));
        }
        for (name, value) in &program.environment {
            // This one only stands for the secrets, and has none of their values.
            if name != grey_variables::SECRET_ENV && is_credential(name, value) {
                found.insert(name.as_str());
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_has_a_credential_by_the_name_of_an_option_or_by_a_value() {
        for (command, expected) in [
            ("train --api-key hush --password=hush --lr 1", "api-key password"),
            ("curl https://ada:hush@host/data", "command"),
            ("train db.password=hush", "db.password"),
            ("train --pad-token 0 --key {key} --max-tokens many --auth --fast", ""),
        ] {
            assert_eq!(of_command(&[command.to_owned()]).join(" "), expected);
        }
    }
}
