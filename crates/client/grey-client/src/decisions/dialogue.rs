//! Puts all questions on one screen, and reads the answers from the terminal.

use std::fs::File;
use std::io::{BufRead, BufReader, IsTerminal};

use grey_files::{Cause, is_env_file};
use grey_io::shell::shell_word;

use super::{Answer, Question, Subject};
use crate::error::{Error, REFUSED};
use crate::units::shown_size;
use crate::{NoticeKind, Reporter, harmless};

/// The most paths that a line names.
const MAX_NAMED: usize = 4;
const TERMINAL: &str = if cfg!(windows) { "CONIN$" } else { "/dev/tty" };

fn line(question: &Question) -> String {
    let names = question.names();
    let mut what = names.iter().take(MAX_NAMED).map(String::as_str).collect::<Vec<_>>().join(", ");
    if names.len() > MAX_NAMED {
        what.push_str(&format!(" and {} more", names.len() - MAX_NAMED));
    }
    let why = match &question.subject {
        Subject::Variable { place, .. } => {
            format!("a credential that {place} mentions; it would travel as a secret")
        }
        Subject::Setup { line, lock: Some(lock) } => {
            format!("`{line}` would install the packages of {lock} once")
        }
        Subject::Setup { line, lock: None } => {
            format!("the project asks to run `{line}` on a worker, with your rights")
        }
        Subject::Environment { prefix } => {
            format!("a copy of {}, because no file of the project names its packages", prefix.display())
        }
        Subject::Files { cause: Cause::Link(target), .. } => format!("a symlink to {}", target.display()),
        Subject::Files { cause: Cause::Secret, .. }
            if is_env_file(what.rsplit('/').next().unwrap_or(&what)) =>
        {
            "untracked; --env-file passes its values as secrets".to_owned()
        }
        Subject::Files { cause: Cause::Secret, .. } => "untracked, and it has a key or a password".to_owned(),
        Subject::Files { cause: Cause::Ignored(rule), .. } => {
            let size = question.size_bytes().map_or_else(|| "very many files".to_owned(), shown_size);
            format!("{size}; Git ignores `{rule}`")
        }
    };
    harmless(&format!("{what} ({why})"))
}

/// A numbered line for each question, with its answer.
pub fn screen(questions: &[Question], answers: &[Answer]) -> String {
    let mut text = String::new();
    for (number, (question, answer)) in (1..).zip(questions.iter().zip(answers)) {
        text.push_str(&format!("\n{number:>4}  {:<8}  {}", answer.word(), line(question)));
    }
    text
}

/// The command that records these answers about one project.
pub fn settling_command(questions: &[Question], answers: &[Answer]) -> String {
    let mut command = "grey init".to_owned();
    let here = std::env::current_dir().and_then(|here| here.canonicalize()).unwrap_or_default();
    if let Some(first) = questions.first().filter(|first| first.project != here) {
        command.push_str(&format!(" {}", shell_word(&first.project.to_string_lossy())));
    }
    for (question, answer) in questions.iter().zip(answers) {
        command.push_str(&format!(" --{}={}", answer.word(), shell_word(&question.name())));
    }
    harmless(&command)
}

/// The refusal of a command whose questions nobody can answer.
pub fn unanswered(questions: &[Question], proposed: &[Answer]) -> Error {
    let message = format!("tasks get these only if you say so:{}", screen(questions, proposed));
    let mut hint = format!("to record these answers: {}", settling_command(questions, proposed));
    if !questions.iter().any(|question| matches!(question.subject, Subject::Setup { lock: None, .. })) {
        hint.push_str(
            "\n  or decide for one command, with --ignored send or --ignored leave, or GREY_IGNORED",
        );
    }
    Error { exit_status: REFUSED, ..Error::failed(message) }.hint(hint)
}

/// The answers after a line such as `2 send 3 leave`, or `None` if it has another form.
fn changed(questions: &[Question], answers: &[Answer], line: &str) -> Option<Vec<Answer>> {
    let mut answers = answers.to_vec();
    let mut words = line.split([' ', '\t', ',']).filter(|word| !word.is_empty());
    while let Some(number) = words.next() {
        let position = number.parse::<usize>().ok()?.checked_sub(1)?;
        let answer = Answer::of_word(&words.next()?.to_lowercase())?;
        if answer == Answer::InPlace && !questions.get(position)?.is_about_link() {
            return None;
        }
        *answers.get_mut(position)? = answer;
    }
    Some(answers)
}

/// Lets the user accept or change the proposed answers. `None` if nobody can answer.
pub fn ask(questions: &[Question], proposed: &[Answer], reporter: &dyn Reporter) -> Option<Vec<Answer>> {
    if !std::io::stderr().is_terminal() {
        return None;
    }
    let terminal: Box<dyn BufRead> = if std::io::stdin().is_terminal() {
        Box::new(std::io::stdin().lock())
    } else {
        // Standard input has the data of the task.
        Box::new(BufReader::new(File::open(TERMINAL).ok()?))
    };
    let links =
        if questions.iter().any(Question::is_about_link) { ", or `in-place` for a symlink" } else { "" };
    let how = format!(
        "press Enter to accept, or change answers by their numbers, as in `1 send` or `1 leave`{links}"
    );
    let text = format!("tasks get these only if you say so:{}\n{how}", screen(questions, proposed));
    reporter.notify(NoticeKind::Prompt, &text);
    for line in terminal.lines() {
        match changed(questions, proposed, line.ok()?.trim()) {
            Some(answers) => return Some(answers),
            None => reporter.notify(NoticeKind::Prompt, &how),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_takes_pairs_of_a_number_and_an_answer() {
        let subject = Subject::Variable { name: "KEY".to_owned(), place: String::new() };
        let questions = vec![Question { project: ".".into(), subject }; 2];
        let after = |line| changed(&questions, &[Answer::Leave; 2], line);
        assert_eq!(after(""), Some(vec![Answer::Leave; 2]));
        assert_eq!(after("2 Send, 1 leave"), Some(vec![Answer::Leave, Answer::Send]));
        for line in ["y", "2", "0 send", "3 send", "1 in-place"] {
            assert_eq!(after(line), None, "{line}");
        }
    }
}
