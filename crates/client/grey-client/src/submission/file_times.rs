//! Warns of programs that decide by the times of files, if these do not travel to a task.

use grey_api::TaskRequest;

use crate::{NoticeKind, Reporter};

/// Each program, with the short and the long option that make it build everything.
const PROGRAMS: [(&str, char, &str); 3] =
    [("make", 'B', "--always-make"), ("gmake", 'B', "--always-make"), ("snakemake", 'F', "--forceall")];

/// The first of these programs that a command or its shell line starts without that option.
fn trusting_times(command: &[String]) -> Option<(&'static str, char)> {
    let script = command.iter().skip_while(|word| !["-c", "-ec", "-lc"].contains(&word.as_str())).nth(1);
    let line = script.cloned().unwrap_or_else(|| command.join(" "));
    line.split(['\n', ';', '&', '|', '(']).find_map(|simple| {
        let mut words = simple.split_whitespace();
        let program = words.next()?.rsplit('/').next()?;
        let (name, short, long) = PROGRAMS.into_iter().find(|(name, ..)| *name == program)?;
        let is_short = |word: &str| word.starts_with('-') && !word.starts_with("--") && word.contains(short);
        (!words.any(|word| word == long || is_short(word))).then_some((name, short))
    })
}

pub(super) fn warn_of_file_times(tasks: &[TaskRequest], reporter: &dyn Reporter) {
    let mut with_files = tasks
        .iter()
        .filter(|task| task.input_times.is_none() && (!task.directories.is_empty() || task.inputs.len() > 1));
    if let Some((name, option)) = with_files.find_map(|task| trusting_times(&task.command)) {
        reporter.notify(
            NoticeKind::InputsDiffer,
            &format!(
                "all inputs get the same time, so `{name}` treats any target that you send as up to date; \
             `{name} -{option}` builds everything"
            ),
        );
    }
}
