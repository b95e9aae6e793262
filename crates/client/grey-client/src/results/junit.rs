//! JUnit report of a job's results, for build servers.

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::time::Duration;

use grey_api::items::label;
use grey_api::{Client, ClientError, ErrorCode, StreamName, TaskStatus, calls};
use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};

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
    every_task(client, selection, None, async |task| {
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
    write_whole(path, report(name, &cases)?.as_bytes())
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
    write_whole(path, report("no job", &[])?.as_bytes())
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

/// Prepares a text for the library, which would drop its tabs, and pass on 2 characters that XML forbids.
fn printable(text: &str) -> String {
    text.replace('\t', "    ").replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}")
}

/// Failed, skipped if the task was cancelled or has not finished, or passed.
fn status_of(task: &TaskStatus) -> TestCaseStatus {
    let reason = task.reason.as_deref().unwrap_or_default();
    match task.state.as_str() {
        "completed" => TestCaseStatus::success(),
        "failed" => {
            let mut status = TestCaseStatus::non_success(NonSuccessKind::Failure);
            match task.last_result() {
                Some(result) => {
                    status.set_type(&result.outcome).set_message(failure(&result.outcome, result.exit_code))
                }
                None => status.set_type("lost").set_message("lost its worker"),
            };
            let item = task.item.as_ref().map(|item| format!(" ({item})")).unwrap_or_default();
            status.set_description(printable(&format!("{}{item}: {reason}", task.id)));
            status
        }
        state => {
            let colon = if reason.is_empty() { "" } else { ": " };
            let mut status = TestCaseStatus::skipped();
            status.set_message(printable(&format!("{state}{colon}{reason}")));
            status
        }
    }
}

/// One test case per task.
fn report(job: &str, cases: &[Case]) -> Result<String, Error> {
    let job = printable(job);
    let mut suite = TestSuite::new(&job);
    let mut total = Duration::ZERO;
    for (Case { task, stdout, stderr }, name) in cases.iter().zip(names(cases)) {
        let time = Duration::from_micros(task.last_result().map_or(0, |result| result.duration_us));
        total = total.saturating_add(time);
        let mut case = TestCase::new(printable(&name), status_of(task));
        case.set_classname(&job).set_time(time);
        if !stdout.is_empty() {
            case.set_system_out(printable(stdout));
        }
        if !stderr.is_empty() {
            case.set_system_err(printable(stderr));
        }
        suite.add_test_case(case);
    }
    suite.set_time(total);
    let mut report = Report::new(&job);
    report.add_test_suite(suite);
    report.to_string().map_err(|error| Error::failed(format!("cannot create the JUnit report: {error}")))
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
                gpu: None,
            };
            let stderr = if state == "failed" { "line\t1\n<2>".to_owned() } else { String::new() };
            Case { task, stdout: String::new(), stderr }
        };
        let tasks = [
            task("t1", "completed", None),
            task("t2", "failed", Some("</failure>\u{1b}[31m\0\u{ffff}&")),
            task("t3", "cancelled", Some("it waited")),
            task("t4", "completed", None),
        ];
        let text = report("build", &tasks).unwrap();
        assert!(text.contains("tests=\"4\" skipped=\"1\" errors=\"0\" failures=\"1\""), "{text}");
        assert!(text.contains("name=\"a&lt;b [0]\" classname=\"build\" time=\"0.000\""), "{text}");
        assert!(text.contains("&lt;/failure&gt;\u{fffd}&amp;</failure>"), "{text}");
        assert!(text.contains("<system-err>line    1\n&lt;2&gt;</system-err>"), "{text}");
        assert!(text.contains("name=\"make test\""), "{text}");
        assert!(text.contains("<skipped message=\"cancelled: it waited\"/>"), "{text}");
        assert_eq!(text.matches("<testcase").count(), 4);
    }
}
