//! `grey job verdicts`, and the warnings of other commands about contradicted results.

use std::time::Duration;

use grey_api::{Call, Client, Contradiction, ContradictionList, JobStatus, VerdictCounts, calls, queries};
use grey_client::connection::retry::get_patiently;
use grey_client::error::{ANSWER_IS_NO, Error, REFUSED};
use grey_client::{NoticeKind, Reporter, harmless};

use crate::cli::output::Output;
use crate::cli::output::paging::{self, Page};

/// Contradicted results of a job that get a warning each.
const WARNINGS_SHOWN: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments of `grey job verdicts`.
#[derive(clap::Args)]
pub struct VerdictsArguments {
    /// The job [default: your latest job]
    pub job: Option<String>,
    /// Wait for the job and for its requested verifications
    #[arg(long)]
    wait: bool,
    /// Maximum number of listed results; 0 for all [default: 100 in a table, else all]
    #[arg(long)]
    limit: Option<u64>,
}

impl Page for ContradictionList {
    type Item = Contradiction;
    type Query = queries::Contradictions;
    fn request(list: Call<Self, Self::Query>, limit: u64, next: Option<&str>) -> Call<Self, Self::Query> {
        list.limit(limit).from(next)
    }
    fn parts(&mut self) -> (&mut Vec<Contradiction>, &mut Option<String>) {
        (&mut self.contradictions, &mut self.next)
    }
    fn header(_wide: bool) -> Vec<&'static str> {
        vec!["TASK", "CONTRADICTION"]
    }
    fn rows(items: &[Contradiction], _wide: bool) -> Vec<Vec<String>> {
        items.iter().map(|found| vec![found.task.clone(), harmless(&found.detail)]).collect()
    }
}

fn counted(verdicts: &VerdictCounts) -> String {
    let counts = [
        (verdicts.reproduced, "reproduced"),
        (verdicts.not_reproducible, "not reproducible"),
        (verdicts.inconclusive, "inconclusive"),
        (verdicts.pending, "without a verdict so far"),
    ];
    let counts = counts.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}"));
    format!("verified tasks: {}", counts.collect::<Vec<_>>().join(", "))
}

/// The verified tasks of a job by verdict, as a line; empty without any.
pub fn line(status: &JobStatus) -> String {
    status.verification.iter().map(|verdicts| counted(verdicts) + "\n").collect()
}

/// The first contradicted results of a job.
async fn first_of_job(client: &Client, job: &JobStatus, most: usize) -> Result<Vec<Contradiction>, Error> {
    let (mut found, mut next) = (Vec::new(), Some("t0".to_owned()));
    while let Some(from) = next.filter(|_| found.len() < most) {
        let list = calls::list_contradictions(&job.id).from(from.as_str()).limit((most - found.len()) as u64);
        let page = client.call(list).await?;
        found.extend(page.contradictions);
        next = page.next;
    }
    Ok(found)
}

/// Prints warnings, also with `--quiet`, and returns whether a result was contradicted. The command that has asked goes on
/// without an answer.
fn warn(job: &str, found: Result<Vec<Contradiction>, Error>, output: &Output) -> bool {
    let found = found.unwrap_or_else(|error| {
        // An expired job has an error of its own.
        if error.code != Some(grey_api::ErrorCode::NotRetained.name()) {
            output.notify(
                NoticeKind::WeakEvidence,
                &format!("warning: contradictions were not looked up: {}", harmless(&error.message)),
            );
        }
        Vec::new()
    });
    for one in found.iter().take(WARNINGS_SHOWN) {
        output.notify(NoticeKind::WeakEvidence, &format!("warning: {}: {}", one.task, harmless(&one.detail)));
    }
    if found.len() > WARNINGS_SHOWN {
        output.notify(
            NoticeKind::WeakEvidence,
            &format!("more results were contradicted; `grey job verdicts {job}` lists them"),
        );
    }
    !found.is_empty()
}

/// Warns of the contradicted results of a job. Returns the least exit status of a command that delivers its results.
pub async fn warn_of_job(client: &Client, job: &JobStatus, output: &Output) -> u8 {
    if warn(&job.id, first_of_job(client, job, WARNINGS_SHOWN + 1).await, output) { ANSWER_IS_NO } else { 0 }
}

/// Warns if the result of a task was contradicted.
pub async fn warn_of_task(client: &Client, job: &str, task: &str, output: &Output) {
    let page = client.call(calls::list_contradictions(job).from(task).last(task)).await;
    warn(job, page.map(|page| page.contradictions).map_err(Error::from), output);
}

/// `ANSWER_IS_NO` means a contradiction for commands with verdicts, so no error may have that status.
pub fn as_refusal(error: Error) -> Error {
    if error.exit_status == ANSWER_IS_NO { Error { exit_status: REFUSED, ..error } } else { error }
}

/// Runs `grey job verdicts`. It waits by the job's counts, so its requests do not grow with the job.
pub async fn of_job(
    client: &Client,
    job: &str,
    arguments: &VerdictsArguments,
    output: &Output,
) -> Result<u8, Error> {
    let is_open =
        |status: &JobStatus| !status.ended || status.verification.is_some_and(|counts| counts.pending > 0);
    let summary = |status: &JobStatus| {
        status.verification.as_ref().map_or("no verdicts are counted for this job".to_owned(), counted)
    };
    let mut status = client.call(calls::get_job(job)).await?;
    while arguments.wait && is_open(&status) {
        output.progress(&status.verification.as_ref().map_or("waiting for the job".to_owned(), counted));
        tokio::time::sleep(POLL_INTERVAL).await;
        status = get_patiently(client, calls::get_job(job), output).await?;
    }
    let is_contradicted = !first_of_job(client, &status, 1).await?.is_empty();
    if !output.is_for_programs() {
        output.line(&summary(&status))?;
    }
    if status.counts.cancelled > 0 {
        output.note(&format!("{} task(s) were cancelled, and have no verdict", status.counts.cancelled));
    }
    if (is_contradicted || output.is_for_programs())
        && paging::print(
            client,
            calls::list_contradictions(job),
            output.row_limit(arguments.limit, 100),
            output,
        )
        .await?
        .is_some()
    {
        output.note("there may be more: --limit 0 shows all");
    }
    Ok(match status.verification {
        _ if is_contradicted => ANSWER_IS_NO,
        Some(counts) if counts.inconclusive == 0 && status.counts.cancelled == 0 && !is_open(&status) => 0,
        _ => REFUSED,
    })
}
