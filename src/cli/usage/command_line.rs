//! The words of an unfinished or abbreviated command line: options, their values, and subcommands.

use std::ffi::{OsStr, OsString};

use clap::{Arg, Command};

use super::completions::Live;
use super::short_forms::VERBS;

/// The options that choose a cluster.
const OF_CLUSTER: [&str; 3] = ["data-dir", "addr", "context"];

/// The option whose value is the next argument.
pub fn option_before_value<'a>(command: &'a Command, argument: &OsStr) -> Option<&'a Arg> {
    let text = argument.to_str()?;
    let mut options = command.get_arguments().filter(|option| option.get_action().takes_values());
    if let Some(name) = text.strip_prefix("--") {
        return options.find(|option| option.get_long() == Some(name));
    }
    // The first letter with a value takes the remaining text as its value, if there is any.
    let letters: Vec<char> = text.strip_prefix('-')?.chars().collect();
    let place = |option: &Arg| letters.iter().position(|letter| Some(*letter) == option.get_short());
    let (place, option) =
        options.filter_map(|option| Some((place(option)?, option))).min_by_key(|(place, _)| *place)?;
    (place + 1 == letters.len()).then_some(option)
}

/// The place of the subcommand: the first argument that is neither an option nor the value of one.
pub fn subcommand_place(command: &Command, arguments: &[OsString]) -> Option<usize> {
    let mut is_value = false;
    let mut places = arguments.iter().enumerate().skip(1);
    let place = places.find(|(_, argument)| {
        let takes_next = !is_value && option_before_value(command, argument).is_some();
        let was_value = core::mem::replace(&mut is_value, takes_next);
        !was_value && !argument.as_encoded_bytes().starts_with(b"-")
    });
    place.map(|(place, _)| place)
}

/// The next word of an unfinished command line.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Next {
    /// The names that can stand there; `None` if the shell has to complete something else.
    pub names: Option<Live>,
    /// The options before it that choose a cluster, with their values.
    pub cluster: Vec<OsString>,
}

/// Finds out what comes after `words`, which begin with the program's name.
pub fn next(root: &Command, words: &[OsString]) -> Next {
    let (mut command, mut above, mut is_short_form, mut positionals) = (root, "", false, 0);
    let (mut cluster, mut option) = (Vec::new(), None::<&Arg>);
    for word in words.iter().skip(1) {
        // Bash takes `--context=production` for three words.
        if option.is_some() && word == "=" {
            continue;
        }
        if let Some(option) = option.take() {
            if let Some(name) = option.get_long().filter(|name| OF_CLUSTER.contains(name)) {
                cluster.extend([format!("--{name}").into(), word.clone()]);
            }
            continue;
        }
        option = option_before_value(command, word).or_else(|| option_before_value(root, word));
        if word.as_encoded_bytes().starts_with(b"-") {
            let name = word.to_str().and_then(|word| word.strip_prefix("--")?.split_once('='));
            if name.is_some_and(|(name, _)| OF_CLUSTER.contains(&name)) {
                cluster.push(word.clone());
            }
        } else if let Some(found) = command.find_subcommand(word) {
            (above, command) = (command.get_name(), found);
        } else if !is_short_form && core::ptr::eq(command, root) && VERBS.iter().any(|verb| word == verb) {
            is_short_form = true;
        } else {
            positionals += 1;
        }
    }
    let named = option.or_else(|| command.get_positionals().nth(positionals));
    let names = match named.map(|argument| argument.get_id().as_str()) {
        Some("context") => Some(Live::Contexts),
        Some("name") if above == "context" && command.get_name() != "add" => Some(Live::Contexts),
        Some("job" | "jobs" | "after" | "after_any" | "after_failure") => Some(Live::Jobs),
        Some("schedule") => Some(Live::Schedules),
        Some("task") => Some(Live::Tasks),
        None if is_short_form && positionals == 0 => Some(Live::Ids),
        _ => None,
    };
    Next { names, cluster }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_word_is_name_of_expected_kind() {
        let command = crate::cli::usage::arguments::Arguments::definition();
        for (line, names, cluster) in [
            ("grey", None, ""),
            ("grey task", None, ""),
            ("grey task logs", Some(Live::Tasks), ""),
            ("grey task logs t1", None, ""),
            ("grey task logs --attempt", None, ""),
            ("grey task logs --attempt 1", Some(Live::Tasks), ""),
            ("grey task list --job", Some(Live::Jobs), ""),
            ("grey job wait", Some(Live::Jobs), ""),
            ("grey job delete", Some(Live::Jobs), ""),
            ("grey run --after", Some(Live::Jobs), ""),
            ("grey schedule show", Some(Live::Schedules), ""),
            ("grey job list --schedule", Some(Live::Schedules), ""),
            ("grey schedule create", None, ""),
            ("grey logs", Some(Live::Ids), ""),
            ("grey logs t1", None, ""),
            ("grey --context", Some(Live::Contexts), ""),
            ("grey --context logs logs", Some(Live::Ids), "--context logs"),
            ("grey --context = b job wait", Some(Live::Jobs), "--context b"),
            ("grey --context=b -q job wait", Some(Live::Jobs), "--context=b"),
            ("grey job wait --data-dir d", Some(Live::Jobs), "--data-dir d"),
            ("grey context use", Some(Live::Contexts), ""),
            ("grey context add", None, ""),
            ("grey run sh", None, ""),
            ("grey node drain", None, ""),
        ] {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            let cluster: Vec<OsString> = cluster.split_whitespace().map(OsString::from).collect();
            assert_eq!(next(&command, &words), Next { names, cluster }, "{line}");
        }
    }
}
