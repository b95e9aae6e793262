//! Short forms of frequent commands: `grey logs t1` means `grey task logs t1`.

use std::ffi::{OsStr, OsString};

use clap::Command;
use grey_client::connection::names::kind_of_id;

use super::command_line::{option_before_value, subcommand_place};

/// Short forms that a task or a job follows.
pub const VERBS: [&str; 11] =
    ["logs", "status", "result", "proof", "wait", "cancel", "timeout", "explain", "rerun", "stop", "kill"];

/// The first of the words after a verb that is neither an option nor the value of one.
fn subject<'a>(root: &Command, verb: &str, words: &'a [OsString]) -> Option<&'a OsStr> {
    let long = ["job", "task"].map(|noun| root.find_subcommand(noun)?.find_subcommand(verb));
    let mut words = words.iter();
    loop {
        let word = words.next()?;
        if !word.as_encoded_bytes().starts_with(b"-") {
            return Some(word);
        }
        if long
            .into_iter()
            .flatten()
            .chain([root])
            .any(|command| option_before_value(command, word).is_some())
        {
            words.next();
        }
    }
}

/// Whether a verb is about a `task` or a `job`.
fn noun(verb: &str, subject: Option<&OsStr>) -> Option<&'static str> {
    let name = match subject {
        Some(name) => name.to_str().filter(|name| name.parse::<u64>().is_err())?,
        None if ["logs", "status", "result", "proof", "wait", "explain"].contains(&verb) => "",
        None => return None,
    };
    kind_of_id(name).or(Some(match (verb, name.matches('/').count()) {
        ("explain", _) => "task",
        ("rerun", _) | (_, 0) | ("logs" | "status" | "result", 1) => "job",
        _ => "task",
    }))
}

/// The long form of a command line of `command` whose subcommand `unknown` does not exist; `None` if it is no short form.
pub fn expanded(command: &Command, arguments: &[OsString], unknown: &str) -> Option<Vec<OsString>> {
    let place = subcommand_place(command, arguments)?;
    if arguments.get(place..)? == ["help", unknown] {
        let mut with_flag = arguments.get(..place)?.to_vec();
        with_flag.extend([unknown.into(), "--help".into()]);
        return expanded(command, &with_flag, unknown);
    }
    // The unknown word may be below a subcommand that exists.
    arguments.get(place).filter(|word| *word == unknown)?;
    let (before, rest) = (arguments.get(..place)?, arguments.get(place + 1..)?);
    let mut noun = noun(unknown, subject(command, unknown, rest));
    // Help needs no task or job.
    if rest == ["-h"] || rest == ["--help"] {
        noun = noun.or(Some("job"));
    }
    let long = match (unknown, noun) {
        ("ps", _) => ["task", "list"],
        ("version", _) if rest.is_empty() => {
            return Some(before.iter().cloned().chain(["--version".into()]).collect());
        }
        ("jobs", _) => ["job", "list"],
        ("compare" | "publish", _) => ["job", unknown],
        ("logs" | "status" | "result" | "proof" | "wait" | "cancel" | "timeout", Some(noun)) => {
            [noun, unknown]
        }
        ("explain", Some("task")) => ["task", "explain"],
        ("rerun", Some("job")) => ["job", "rerun"],
        ("stop" | "kill", Some(noun)) => [noun, "cancel"],
        _ => return None,
    };
    Some(before.iter().cloned().chain(long.map(OsString::from)).chain(rest.iter().cloned()).collect())
}

/// The replacement for a subcommand that does not exist, if it is a habit from other tools.
pub fn advice(unknown: &str, arguments: &[OsString]) -> Option<String> {
    // `grey status 12` lacks the letter of the identifier.
    let is_number = |word: &&str| word.bytes().all(|byte| byte.is_ascii_digit()) && !word.is_empty();
    let number = arguments.iter().filter_map(|word| word.to_str()).find(is_number).unwrap_or("1");
    Some(match unknown {
        "stop" | "kill" => {
            format!(
                "`grey {unknown} t{number}` and `grey {unknown} j{number}` cancel a task or job; `grey down` stops the local cluster"
            )
        }
        "logs" | "status" | "result" | "proof" | "wait" | "cancel" | "timeout" => {
            format!("name a task or a job: `grey {unknown} t{number}`, `grey {unknown} j{number}`")
        }
        "explain" => format!("name a task: `grey explain t{number}`"),
        "rerun" => format!("name a job: `grey rerun j{number}`"),
        "list" | "ls" => "`grey job list`, `grey task list`, `grey node list`".to_owned(),
        "start" | "up" => {
            "the local cluster starts by itself with the first task: `grey run echo hello`".to_owned()
        }
        "exec" => "`grey task exec TASK COMMAND` inside a task, `grey run COMMAND` as a new one".to_owned(),
        "start-task" => "`grey run COMMAND`".to_owned(),
        "remove" | "delete" | "rm" if arguments.windows(2).any(|words| words == ["tenant", unknown]) => {
            "tenants cannot be removed; `grey tenant suspend NAME` refuses their new jobs".to_owned()
        }
        "info" => "`grey cluster status`, `grey doctor`".to_owned(),
        _ => return None,
    })
}

/// The most characters of a command line that advice repeats.
const MAX_SHOWN_CHARS: usize = 200;

/// The replacement for an unknown argument, if it is a habit from other tools.
pub fn argument_advice(command: &Command, arguments: &[OsString], unknown: &str) -> Option<String> {
    let place = subcommand_place(command, arguments)?;
    let option = unknown.split('=').next().unwrap_or_default();
    Some(match (arguments.get(place)?.to_str()?, option) {
        ("submit", word) if [".toml", ".yaml", ".yml", ".json"].iter().any(|end| word.ends_with(end)) => {
            "`grey submit` takes one task file; submit each file by itself".to_owned()
        }
        ("submit", word) if !word.starts_with('-') => {
            let words = arguments.get(place + 1..)?.iter().filter(|word| *word != "--");
            let words: Vec<_> = words.map(|word| word.to_string_lossy()).collect();
            let line: String = words.join(" ").chars().take(MAX_SHOWN_CHARS).collect();
            format!("`grey submit` takes one task file; for one command: grey run {line}")
        }
        ("run", "--array" | "--jobs" | "--count") => "`--each n=1..100` runs a command for each value of {n}".to_owned(),
        ("submit", "--each") => "`each = { grid = { lr = [0.1, 0.01] } }` in a task makes it a sweep".to_owned(),
        ("submit", "--array" | "--parallel" | "--jobs" | "--count") => {
            "`count`, `each` and `parallel` of a task file make and limit arrays: grey submit job.yaml"
                .to_owned()
        }
        ("run", "--gpus" | "--gres") => "`--gpu 1` reserves a GPU".to_owned(),
        ("run", "--time" | "--time-limit" | "--walltime") => "`--timeout 2h` limits the run time".to_owned(),
        ("run", "--rm") => "leave it out: the files of a task are removed when it finishes".to_owned(),
        ("run", "--background") => "`--detach` prints the task's id and returns".to_owned(),
        ("run", "-i" | "--tty") => "`-it` gives the program a terminal, and `--stdin -` sends standard input".to_owned(),
        ("run", "--workdir" | "--cwd" | "--chdir") => {
            "each task has a working directory of its own, into which `--in FILE` copies files".to_owned()
        }
        ("run", "-v" | "--volume" | "--bind") => {
            "`--in FILE` copies files, and `--mount NAME` shows a directory of the worker".to_owned()
        }
        ("schedule", word) if !word.starts_with('-') && arguments.get(place + 1)? == "create" => {
            "a command follows `--`: grey schedule create NAME --cron @daily -- echo hello".to_owned()
        }
        ("job", "--results" | "--junit") => {
            format!("`grey job result JOB {option} PATH` writes them once the job has finished")
        }
        ("verify", word) if !word.starts_with('-') => {
            "`grey verify` takes 1 file; `grey job proof JOB --bundle FILE` writes one with all proofs of a job"
                .to_owned()
        }
        ("token", "--expires" | "--ttl" | "--expiration" | "--lifetime") => {
            "`--valid 30d` sets the lifetime".to_owned()
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_form_becomes_command_of_named_task_or_job() {
        let command = crate::cli::usage::arguments::Arguments::definition();
        for (short, long) in [
            ("ps", Some("task list")),
            ("ps --state failed", Some("task list --state failed")),
            ("jobs", Some("job list")),
            ("version", Some("--version")),
            ("logs t1", Some("task logs t1")),
            ("logs --follow j12", Some("job logs --follow j12")),
            ("--json status j3", Some("--json job status j3")),
            ("stop t4", Some("task cancel t4")),
            ("rerun j1", Some("job rerun j1")),
            ("explain j1", None),
            ("logs", Some("job logs")),
            ("logs -o json samples/clean", Some("job logs -o json samples/clean")),
            ("logs --attempt 1 samples/clean/a", Some("task logs --attempt 1 samples/clean/a")),
            ("stop samples/clean", Some("task cancel samples/clean")),
            ("status 12", None),
            ("rerun", None),
            ("job explain t1", None),
            ("stop", None),
            ("stop -h", Some("job cancel -h")),
            ("help stop", Some("job cancel --help")),
            ("help ps", Some("task list --help")),
            ("help explain", Some("task explain --help")),
            ("--context logs logs t1", Some("--context logs task logs t1")),
            ("--context=logs logs t1", Some("--context=logs task logs t1")),
            ("-q -o json logs t1", Some("-q -o json task logs t1")),
            ("-qojson logs t1", Some("-qojson task logs t1")),
            ("-qo json logs t1", Some("-qo json task logs t1")),
        ] {
            let arguments: Vec<OsString> =
                std::iter::once("grey").chain(short.split(' ')).map(OsString::from).collect();
            let unknown = ["ps", "jobs", "version", "logs", "status", "stop", "rerun", "explain"];
            let unknown = unknown.into_iter().find(|word| short.split(' ').any(|given| given == *word));
            let found = expanded(&command, &arguments, unknown.unwrap());
            let found = found.map(|found| found.join(OsStr::new(" ")));
            assert_eq!(found, long.map(|long| OsString::from(format!("grey {long}"))), "{short}");
        }
    }
}
