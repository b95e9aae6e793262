//! Failed tasks of a job, grouped by their cause: the outcome, and either Grey's reason or the program's last line.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::join_all;
use grey_api::outcome::failure;
use grey_api::{EndedTask, EndedTasksRequest, JobStatus, StreamName, TaskResult, calls};
use grey_io::escapes::plain;

use crate::session::{Failure, Session};
use crate::text::{capitalised, count, cut, last_lines};

/// Failed tasks that are compared.
const MAX_COMPARED: usize = 200;
/// Further requests for the first failed task. Each searches for up to 500 ms.
const FURTHER_SEARCHES: usize = 8;
/// Output streams that are not part of a result, because they are long, and are read for their end.
const MAX_READ: usize = 24;
/// Bytes that are read from their end.
const END_BYTES: u64 = 4_096;
/// Groups that a page shows.
const MAX_GROUPS: usize = 6;
/// Tasks that a group names.
const TASKS_NAMED: usize = 6;
/// Different last lines that a group shows.
const LINES_SHOWN: usize = 5;
/// Letters of a headline that a program wrote, and of one from Grey, which ends with its remedy.
const LINE_LETTERS: usize = 200;
const REASON_LETTERS: usize = 1_000;
const EXCERPT_LINES: usize = 12;
const EXCERPT_BYTES: usize = 2_000;

/// The causes of a job's failures.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    pub(crate) groups: Vec<FailureGroup>,
    /// The number of compared tasks, if there are more.
    pub(crate) compared: Option<usize>,
    /// The number of further causes.
    pub(crate) others: usize,
}

/// Tasks that failed for the same cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FailureGroup {
    pub(crate) outcome: String,
    /// The last lines of their output, each with its number of tasks, the most frequent first. They differ in numbers.
    lines: Vec<(String, usize)>,
    /// The end of the first task's standard error.
    pub(crate) excerpt: String,
    /// The further notes about the first task, such as files that it has dropped.
    pub(crate) note: String,
    /// Whether any of the tasks wrote output, which may be deleted or not read.
    pub(crate) has_written: bool,
    /// The first tasks.
    pub(crate) tasks: Vec<String>,
    pub(crate) count: usize,
}

impl FailureGroup {
    /// The last line of their output, with `…` for each number that differs.
    pub(crate) fn line(&self) -> String {
        let lines: Vec<Vec<&[u8]>> = self.lines.iter().map(|(line, _)| runs(line)).collect();
        let parts = lines.first().into_iter().flatten().enumerate().map(|(place, part)| {
            let is_equal = lines.iter().all(|line| line.get(place) == Some(part));
            let is_number = part.iter().all(u8::is_ascii_digit);
            if is_equal || !is_number { String::from_utf8_lossy(part) } else { "…".into() }
        });
        parts.collect()
    }

    /// The most frequent last lines with their counts, if they differ. A number can be the cause, such as 404 or 503.
    pub(crate) fn different_lines(&self) -> Vec<String> {
        let shown = self.lines.iter().take(if self.lines.len() > 1 { LINES_SHOWN } else { 0 });
        let shown = shown.map(|(line, tasks)| format!("{}: {line}", count(*tasks as u64, "task")));
        let others = self.lines.len().saturating_sub(LINES_SHOWN) as u64;
        shown.chain((others > 0).then(|| format!("and {}", count(others, "other line")))).collect()
    }

    pub(crate) fn counted(&self) -> String {
        count(self.count as u64, "task")
    }

    pub(crate) fn others(&self) -> usize {
        self.count.saturating_sub(self.tasks.len())
    }
}

/// How an attempt failed, in the words of `grey task status`.
pub(crate) fn outcome(result: &TaskResult) -> String {
    capitalised(&failure(&result.outcome, result.exit_code))
}

/// The numbers of a line, and the texts between them.
fn runs(line: &str) -> Vec<&[u8]> {
    line.as_bytes().chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit()).collect()
}

/// The last line that says something, without the numbers by which equal errors differ.
fn cause(text: &str, most_letters: usize) -> (String, String) {
    let line = text.lines().rev().map(str::trim).find(|line| !line.is_empty()).unwrap_or_default();
    let mut general = String::new();
    for letter in line.chars().take(most_letters) {
        let letter = if letter.is_ascii_digit() { '0' } else { letter };
        if letter != '0' || !general.ends_with('0') {
            general.push(letter);
        }
    }
    (cut(line, most_letters), general)
}

fn decoded(content: Option<&String>) -> String {
    let bytes = content.and_then(|text| STANDARD.decode(text).ok()).unwrap_or_default();
    plain(&String::from_utf8_lossy(&bytes))
}

/// The stream that has a task's last words, and its size, if it is too long to be part of the result. Many programs write
/// their errors to standard output.
fn long_stream(task: &EndedTask) -> Option<(StreamName, u64)> {
    let (result, content) = (task.result.as_ref()?, task.content.as_ref()?);
    let stderr = content.stderr.as_ref();
    if stderr.is_none() && result.stderr.size_bytes > 0 {
        return Some((StreamName::Stderr, result.stderr.size_bytes));
    }
    let is_long = content.stdout.is_none() && result.stdout.size_bytes > 0;
    (is_long && decoded(stderr).trim().is_empty()).then_some((StreamName::Stdout, result.stdout.size_bytes))
}

/// The end of a task's output; `None` if it cannot be read.
async fn end_of(session: &Session, task: &EndedTask) -> Option<String> {
    let content = task.content.as_ref()?;
    let Some((stream, size_bytes)) = long_stream(task) else {
        let text = decoded(content.stderr.as_ref());
        return Some(if text.trim().is_empty() { decoded(content.stdout.as_ref()) } else { text });
    };
    let end = calls::get_task_logs(&task.id).stream(stream).offset(size_bytes.saturating_sub(END_BYTES));
    let bytes = session.call(end).await.ok()?;
    Some(plain(&String::from_utf8_lossy(&bytes)))
}

/// Groups tasks with the ends of their output, the largest group first.
fn grouped(tasks: &[(EndedTask, String)]) -> Vec<FailureGroup> {
    let mut groups: Vec<(String, FailureGroup)> = Vec::new();
    for (task, text) in tasks {
        let outcome = task.result.as_ref().map_or_else(|| "No result".to_owned(), outcome);
        // Unless the program itself has failed, its last line is unrelated, and Grey knows the cause.
        let own_failure = task.result.as_ref().filter(|result| result.has_exited_with_error());
        let (line, general) = match own_failure {
            Some(_) => cause(text, LINE_LETTERS),
            None => cause(task.reason.as_deref().unwrap_or_default(), REASON_LETTERS),
        };
        let key = format!("{outcome}\n{general}");
        let has_written = task
            .result
            .as_ref()
            .is_some_and(|result| result.stdout.size_bytes > 0 || result.stderr.size_bytes > 0);
        if let Some((_, group)) = groups.iter_mut().find(|(known, _)| *known == key) {
            group.has_written |= has_written;
            group.count += 1;
            match group.lines.iter_mut().find(|(known, _)| *known == line) {
                Some((_, tasks)) => *tasks += 1,
                None => group.lines.push((line, 1)),
            }
            if group.tasks.len() < TASKS_NAMED {
                group.tasks.push(task.id.clone());
            }
            continue;
        }
        let excerpt = last_lines(text, EXCERPT_LINES, EXCERPT_BYTES);
        let note = own_failure.map(|result| result.message.clone()).unwrap_or_default();
        let tasks = vec![task.id.clone()];
        let lines = vec![(line, 1)];
        groups.push((key, FailureGroup { outcome, lines, excerpt, note, has_written, tasks, count: 1 }));
    }
    let mut groups: Vec<FailureGroup> = groups.into_iter().map(|(_, group)| group).collect();
    for group in &mut groups {
        group.lines.sort_by_key(|(_, tasks)| core::cmp::Reverse(*tasks));
    }
    groups.sort_by_key(|group| core::cmp::Reverse(group.count));
    groups
}

/// Why tasks of a job failed.
pub(crate) async fn of_job(session: &Session, job: &JobStatus) -> Result<Failures, Failure> {
    if job.counts.failed == 0 {
        return Ok(Failures::default());
    }
    let failed = calls::list_job_tasks(&job.id).state("failed").limit(MAX_COMPARED as u64);
    let mut list = session.call(failed.clone()).await?;
    // The search of one request can end before the first failure of a large job.
    for _ in 0..FURTHER_SEARCHES {
        let Some(next) = list.next.as_ref().filter(|_| list.tasks.is_empty()) else { break };
        list = session.call(failed.clone().from(next.as_str())).await?;
    }
    let tasks: Vec<String> = list.tasks.into_iter().map(|task| task.id).collect();
    if tasks.is_empty() {
        return Ok(Failures::default());
    }
    let request = EndedTasksRequest { tasks, with_content: true };
    let found = session.call(calls::list_ended_tasks(&request)).await?;
    // A task whose output is not read would seem to have another cause.
    let (mut ended, mut reads) = (found.ended, 0);
    ended.retain(|task| {
        let needs_read = long_stream(task).is_some();
        reads += usize::from(needs_read);
        !needs_read || reads <= MAX_READ
    });
    let ends = join_all(ended.iter().map(|task| end_of(session, task))).await;
    let tasks: Vec<(EndedTask, String)> =
        ended.into_iter().zip(ends.into_iter().map(Option::unwrap_or_default)).collect();
    let mut groups = grouped(&tasks);
    let others = groups.len().saturating_sub(MAX_GROUPS);
    groups.truncate(MAX_GROUPS);
    let compared = Some(tasks.len()).filter(|compared| (*compared as u64) < job.counts.failed);
    Ok(Failures { groups, compared, others })
}

#[cfg(test)]
mod tests {
    use grey_api::ContentStatus;

    use super::*;

    fn failed(id: &str, exit_code: u8, text: &str) -> (EndedTask, String) {
        let content = ContentStatus { size_bytes: 0, digest: String::new() };
        let result = TaskResult {
            cached_from: None,
            undeclared_reads: None,
            not_cached: None,
            has_changes: None,
            private_outputs: Vec::new(),
            stdin_read_bytes: None,
            entered: None,
            architecture: None,
            task: id.to_owned(),
            job: "j1".to_owned(),
            attempt: 1,
            outcome: "exited".to_owned(),
            exit_code,
            message: String::new(),
            notes: Vec::new(),
            sandbox: String::new(),
            node: None,
            worker: String::new(),
            started_at_ms: 0,
            duration_us: 0,
            cpu_time_us: 0,
            peak_memory_bytes: 0,
            gpu: None,
            stdout: content.clone(),
            stderr: content,
            files: Vec::new(),
            directory: None,
        };
        let task = EndedTask {
            id: id.to_owned(),
            job: "j1".to_owned(),
            state: "failed".to_owned(),
            reason: None,
            result: Some(result),
            content: None,
        };
        (task, text.to_owned())
    }

    #[test]
    fn failure_with_deleted_output_has_written() {
        let (mut deleted, silent) = (failed("t1", 1, ""), failed("t2", 2, ""));
        deleted.0.result.as_mut().unwrap().stderr.size_bytes = 5;
        assert_eq!(
            grouped(&[deleted, silent]).iter().map(|group| group.has_written).collect::<Vec<_>>(),
            [true, false]
        );
    }

    #[test]
    fn headline_is_the_reason_of_grey_unless_the_program_has_failed() {
        let mut refused = failed("t1", 125, "UserWarning: old option\n");
        refused.0.result.as_mut().unwrap().outcome = "output_refused".to_owned();
        refused.0.reason = Some("`model.pkl` is missing".to_owned());
        let mut silent = failed("t2", 1, "");
        silent.0.result.as_mut().unwrap().message = "new files were dropped".to_owned();
        let groups = grouped(&[refused, silent]);
        assert_eq!([groups[0].line(), groups[1].line()], ["`model.pkl` is missing", ""]);
        assert_eq!(groups[0].excerpt, "UserWarning: old option");
        assert_eq!(groups[1].note, "new files were dropped");
    }

    #[test]
    fn failures_with_equal_last_line_are_one_group() {
        let groups = grouped(&[
            failed("t1", 1, "cannot open part-17.csv"),
            failed("t2", 2, "out of disk\n"),
            failed("t3", 1, "trace\ncannot open part-204.csv\n\n"),
            failed("t4", 3, "cannot open part-1.csv"),
        ]);
        let found =
            groups.iter().map(|group| format!("{}, {}: {}", group.outcome, group.count, group.line()));
        assert_eq!(
            found.collect::<Vec<_>>(),
            [
                "Exit code 1, 2: cannot open part-….csv",
                "Exit code 2, 1: out of disk",
                "Exit code 3, 1: cannot open part-1.csv",
            ]
        );
        assert_eq!(groups[0].tasks, ["t1", "t3"]);
        assert!(groups[1].different_lines().is_empty());
    }

    #[test]
    fn group_shows_the_numbers_in_which_its_lines_differ() {
        let tasks = [404, 503, 503, 1, 2, 3, 4].map(|code| failed("t1", 22, &format!("é (22) error {code}")));
        let group = grouped(&tasks).remove(0);
        assert_eq!(group.line(), "é (22) error …");
        let lines = group.different_lines();
        assert_eq!(lines[..2], ["2 tasks: é (22) error 503", "1 task: é (22) error 404"]);
        assert_eq!(lines[5..], ["and 1 other line"]);
    }
}
