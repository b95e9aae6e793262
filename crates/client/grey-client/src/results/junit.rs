//! JUnit report of a job's results, for build servers.

use std::collections::{HashMap, HashSet};
use std::fmt::Write;
use std::path::Path;

use grey_api::items::label;
use grey_api::{Client, ClientError, ErrorCode, StreamName, TaskStatus, calls};

use super::task_results::every_task;
use crate::connection::names::Selection;
use crate::error::Error;
use crate::files::atomic_file::write_whole;
use crate::outcome::failure;

/// The most characters of a command that names a task.
const MAX_COMMAND: usize = 80;
/// How much of each stream of a failed task the report has, in bytes.
const END_BYTES: u64 = 4_096;
/// The most failed tasks whose output the report has.
const MAX_WITH_OUTPUT: usize = 1_000;

/// Fetches the results of a job's tasks, and writes the report.
pub async fn write(client: &Client, selection: &Selection, path: &Path) -> Result<(), Error> {
    let job = &selection.job;
    let status = client.call(calls::get_job(job)).await?;
    let (mut cases, mut with_output) = (Vec::new(), 0);
    every_task(client, job, None, async |task| {
        if !selection.has(&task) {
            return Ok(());
        }
        let (mut stdout, mut stderr) = (String::new(), String::new());
        if task.state == "failed" && with_output < MAX_WITH_OUTPUT {
            with_output += 1;
            stdout = end_of(client, &task, StreamName::Stdout).await?;
            stderr = end_of(client, &task, StreamName::Stderr).await?;
        }
        cases.push(Case { task, stdout, stderr });
        Ok(())
    })
    .await?;
    // A build server compares the cases of several runs by their names, and the number of a job is new every time.
    let name = if status.name.is_empty() { "grey" } else { &status.name };
    write_whole(path, report(name, &cases).as_bytes())
}

/// The last lines that a task wrote to a stream, or a message that they have expired or were deleted.
pub(super) async fn end_of(client: &Client, task: &TaskStatus, stream: StreamName) -> Result<String, Error> {
    let Some(result) = task.last_result() else { return Ok(String::new()) };
    let size_bytes =
        if stream == StreamName::Stdout { result.stdout.size_bytes } else { result.stderr.size_bytes };
    if size_bytes == 0 {
        return Ok(String::new());
    }
    let offset = size_bytes.saturating_sub(END_BYTES);
    let end = calls::get_task_logs(&task.id).stream(stream).attempt(result.attempt).offset(offset);
    let text = match client.call(end).await {
        Err(ClientError::Refused(problem)) if problem.code == ErrorCode::NotRetained => {
            return Ok(problem.detail);
        }
        bytes => String::from_utf8_lossy(&bytes?).into_owned(),
    };
    // The first line is cut.
    Ok(match text.split_once('\n') {
        Some((_, rest)) if offset > 0 && !rest.is_empty() => rest.to_owned(),
        _ => text,
    })
}

/// Writes the report of a file that has no tasks.
pub fn write_empty(path: &Path) -> Result<(), Error> {
    write_whole(path, report("no job", &[]).as_bytes())
}

/// A task, and the end of its output if it failed.
struct Case {
    task: TaskStatus,
    stdout: String,
    stderr: String,
}

/// The tasks of one name.
#[derive(Default)]
struct Alike {
    tasks: usize,
    indexes: HashSet<u32>,
    named: usize,
}

/// A name for each task that is the same in every run: its own, with its item or else its index. Tasks that these do not
/// tell apart get their position.
fn names(cases: &[Case]) -> Vec<String> {
    let plain = |Case { task, .. }: &Case| {
        let name = match task.name.as_str() {
            "" => task.command.join(" ").chars().take(MAX_COMMAND).collect(),
            name => name.to_owned(),
        };
        name + &task.item.as_deref().map(|item| format!(" [{}]", label(item))).unwrap_or_default()
    };
    let mut alike: HashMap<String, Alike> = HashMap::new();
    for case in cases {
        let alike = alike.entry(plain(case)).or_default();
        alike.tasks += 1;
        alike.indexes.extend(case.task.index);
    }
    let named = cases.iter().map(|case| {
        let name = plain(case);
        match (alike.get_mut(&name), case.task.index.filter(|_| case.task.item.is_none())) {
            (Some(alike), Some(index)) if alike.indexes.len() == alike.tasks => format!("{name} [{index}]"),
            (Some(Alike { tasks: 2.., named, .. }), _) => {
                *named += 1;
                format!("{name} [{}]", *named - 1)
            }
            _ => name,
        }
    });
    named.collect()
}

fn seconds(duration_us: u64) -> String {
    format!("{}.{:06}", duration_us / 1_000_000, duration_us % 1_000_000)
}

/// One test case per task: failed, skipped if the task was cancelled or has not ended, or passed.
fn report(job: &str, cases: &[Case]) -> String {
    let count = |state: &str| cases.iter().filter(|case| case.task.state == state).count();
    let skipped = cases.len() - count("completed") - count("failed");
    let total_us =
        cases.iter().filter_map(|case| case.task.last_result()).map(|result| result.duration_us).sum();
    let mut text = String::from("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n");
    // Writing to a `String` does not fail.
    let _ = writeln!(
        text,
        "<testsuite name=\"{}\" tests=\"{}\" failures=\"{}\" errors=\"0\" skipped=\"{skipped}\" time=\"{}\">",
        escaped(job),
        cases.len(),
        count("failed"),
        seconds(total_us),
    );
    for (Case { task, stdout, stderr }, name) in cases.iter().zip(names(cases)) {
        let time = task.last_result().map_or(0, |result| result.duration_us);
        let _ = write!(
            text,
            "  <testcase name=\"{}\" classname=\"{}\" time=\"{}\"",
            escaped(&name),
            escaped(job),
            seconds(time)
        );
        let reason = escaped(task.reason.as_deref().unwrap_or_default());
        let _ = match (task.state.as_str(), task.last_result()) {
            ("completed", _) => writeln!(text, "/>"),
            ("failed", result) => {
                let (kind, message) = result.map_or(("lost", "lost its worker".to_owned()), |result| {
                    (result.outcome.as_str(), failure(&result.outcome, result.exit_code))
                });
                let (kind, message) = (escaped(kind), escaped(&message));
                let item = task.item.as_ref().map(|item| format!(" ({})", escaped(item))).unwrap_or_default();
                let _ = write!(
                    text,
                    "><failure type=\"{kind}\" message=\"{message}\">{}{item}: {reason}</failure>",
                    task.id
                );
                for (element, output) in [("system-out", stdout), ("system-err", stderr)] {
                    if !output.is_empty() {
                        let _ = write!(text, "<{element}>{}</{element}>", escaped(output));
                    }
                }
                writeln!(text, "</testcase>")
            }
            (state, _) => {
                let colon = if reason.is_empty() { "" } else { ": " };
                writeln!(text, "><skipped message=\"{}{colon}{reason}\"/></testcase>", escaped(state))
            }
        };
    }
    text.push_str("</testsuite>\n");
    text
}

/// Escapes text for XML. Characters that XML 1.0 forbids become a replacement character.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\n' | '\t' => escaped.push(letter),
            letter if letter.is_control() || matches!(letter, '\u{fffe}' | '\u{ffff}') => {
                escaped.push('\u{fffd}');
            }
            letter => escaped.push(letter),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn junit_report_has_one_case_per_task_and_escapes_text() {
        let task = |id: &str, state: &str, reason: Option<&str>| {
            let task = TaskStatus {
                id: id.to_owned(),
                job: "j1".to_owned(),
                name: if id == "t4" { String::new() } else { "a<b".to_owned() },
                index: None,
                tenant: "default".to_owned(),
                state: state.to_owned(),
                reason: reason.map(str::to_owned),
                attempt: 1,
                worker: None,
                node: None,
                command: vec!["make".to_owned(), "test".to_owned()],
                user: None,
                filled_command: None,
                result: None,
                kept: None,
                awaits_files: false,
                stopping: false,
                verification: None,
                cancellation: None,
                resources: None,
                running_ms: None,
                item: None,
                tolerance_ms: None,
                dropped_checkpoint: None,
                disconnected: None,
                usage: None,
            };
            let stderr = if state == "failed" { "line 1\n<2>".to_owned() } else { String::new() };
            Case { task, stdout: String::new(), stderr }
        };
        let tasks = [
            task("t1", "completed", None),
            task("t2", "failed", Some("</failure>\u{1b}&")),
            task("t3", "cancelled", Some("it waited")),
            task("t4", "completed", None),
        ];
        let text = report("build", &tasks);
        assert!(text.contains("tests=\"4\" failures=\"1\" errors=\"0\" skipped=\"1\""), "{text}");
        assert!(text.contains("name=\"a&lt;b [0]\" classname=\"build\" time=\"0.000000\"/>"), "{text}");
        assert!(text.contains("&lt;/failure&gt;\u{fffd}&amp;</failure>"), "{text}");
        assert!(text.contains("<system-err>line 1\n&lt;2&gt;</system-err>"), "{text}");
        assert!(text.contains("name=\"make test\""), "{text}");
        assert!(text.contains("<skipped message=\"cancelled: it waited\"/>"), "{text}");
        assert_eq!(text.matches("<testcase").count(), 4);
    }
}
