//! `grey task verify`: runs an ended task again on other workers, and compares the results.

use std::io::{self, IsTerminal};

use grey_api::{Client, TaskVerification, VerifyRequest, calls};
use grey_client::connection::retry::get_patiently;
use grey_client::error::{ANSWER_IS_NO, Error, INTERRUPTED, REFUSED};
use grey_client::system::interrupts;
use grey_client::{Reporter, harmless};

use super::verification::verdicts::{as_refusal, warn_of_task};
use crate::cli::output::{Output, table};

/// Arguments of `grey task verify`.
#[derive(clap::Args)]
pub struct VerifyTaskArguments {
    /// The task, which must have finished
    pub task: String,
    /// Number of re-executions, each on a worker of another owner
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=8), value_name = "COUNT")]
    workers: u32,
    /// Wait for the verdict; exits with 0 if the result was reproduced, 1 if it is not reproducible, and 3 if the
    /// verification is inconclusive [default on a terminal]
    #[arg(long)]
    wait: bool,
    /// Return immediately, even on a terminal
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
}

/// A verification in one line, for the status of its task.
pub fn summary(verification: &TaskVerification) -> String {
    let verdict = verification.verdict.as_deref().unwrap_or("in progress");
    let ended = verification.results.len().saturating_sub(1);
    let mut text = format!("{verdict}, {ended} of {} re-execution(s) have a result", verification.workers);
    if verification.sampled {
        text.push_str(", drawn as a sample");
    }
    if let Some(reason) = &verification.reason {
        text.push_str(&format!(": {reason}"));
    }
    harmless(&text)
}

fn text(verification: &TaskVerification) -> String {
    format!("{}: {}\n{}", verification.task, summary(verification), results(verification))
}

/// The compared results as a table. A hash that differs from the first one is marked, and so is an outvoted one.
pub fn results(verification: &TaskVerification) -> String {
    let first = verification.results.first().map(|result| result.result_hash.as_str());
    let row = |result: &grey_api::VerifiedResult| {
        let differs = if Some(result.result_hash.as_str()) == first { "" } else { "  differs" };
        let outvoted = if verification.outvoted.as_ref() == Some(&result.worker) { "  outvoted" } else { "" };
        vec![
            result.task.clone(),
            result.attempt.to_string(),
            result.node.as_deref().map_or_else(|| result.worker.chars().take(12).collect(), harmless),
            harmless(result.owner.as_deref().unwrap_or_default()),
            result.outcome.clone(),
            result.exit_code.to_string(),
            format!("{}{differs}{outvoted}", result.result_hash),
        ]
    };
    let header = ["TASK", "ATTEMPT", "WORKER", "OWNER", "OUTCOME", "EXIT", "RESULT HASH"];
    let rows: Vec<Vec<String>> = verification.results.iter().map(row).collect();
    table(&header, &rows)
}

/// The exit status of a verdict.
fn exit_status(verification: &TaskVerification) -> u8 {
    match verification.verdict.as_deref() {
        None | Some("reproduced") => 0,
        Some("not-reproducible") => ANSWER_IS_NO,
        Some(_) => REFUSED,
    }
}

fn advise(verification: &TaskVerification, output: &Output) {
    if let Some(worker) = &verification.outvoted {
        let worker = harmless(worker);
        output.note(&format!(
            "the other owners agree against 1 worker; `grey task signed {worker}` lists its results"
        ));
    } else if verification.verdict.as_deref() == Some("not-reproducible") {
        output.note(
            "different results do not prove that a worker is at fault: times, random numbers and the task's own number differ, too, and so \
             can changed secrets and the output files of workers of different versions. \
             `grey task proof TASK --attempt N` writes the proof of each result",
        );
        if verification.results.len() <= verification.workers as usize {
            let task = &verification.task;
            output.note(&format!(
                "further owners may still outvote a worker; `grey task status {task}` shows that"
            ));
        }
    }
}

/// Requests a verification, and waits for its verdict if that is asked for.
pub async fn verify(
    client: &Client,
    task: &str,
    arguments: &VerifyTaskArguments,
    output: &Output,
) -> Result<u8, Error> {
    let request = VerifyRequest { workers: arguments.workers };
    let requested = client.call(calls::verify_task(task, &request)).await;
    let requested = requested.map_err(|error| as_refusal(error.into()))?;
    if u64::from(requested.workers) != u64::from(arguments.workers) {
        let workers = requested.workers;
        output.note(&format!(
            "a verification with {workers} worker(s) is in progress already, and no other one begins"
        ));
    }
    let waits = arguments.wait || (!arguments.no_wait && io::stdout().is_terminal());
    let found = if waits { verdict(client, task, output).await? } else { Some(requested) };
    let Some(found) = found else {
        output.note(&format!("the verification continues: `grey task status {task}` shows its verdict"));
        return Ok(INTERRUPTED);
    };
    output.result(&found, || text(&found))?;
    if !waits {
        // After the verdict, `verify --wait` would begin another verification.
        output.note(&format!("next: grey task status {task}"));
        return Ok(0);
    }
    advise(&found, output);
    // A later agreement does not undo a contradiction.
    if exit_status(&found) != ANSWER_IS_NO
        && let Ok(status) = client.call(calls::get_task(task)).await
    {
        warn_of_task(client, &status.job, task, output).await;
    }
    Ok(exit_status(&found))
}

/// Waits for a verdict. `None` after an interrupt, which leaves the verification alone.
async fn verdict(client: &Client, task: &str, output: &Output) -> Result<Option<TaskVerification>, Error> {
    let mut interrupts = interrupts()?;
    loop {
        output.progress(&format!("{task}: waiting for its re-execution"));
        tokio::select! {
            found = get_patiently(client, calls::get_task_verification(task).wait_ms(30_000), output) => {
                let found = found?;
                if found.verdict.is_some() {
                    output.progress("");
                    return Ok(Some(found));
                }
            }
            _ = interrupts.recv() => {
                output.progress("");
                return Ok(None);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use grey_api::VerifiedResult;

    use super::*;

    fn verification(verdict: Option<&str>, hashes: &[&str]) -> TaskVerification {
        let result = |(number, hash): (u32, &&str)| VerifiedResult {
            task: format!("t{number}"),
            attempt: 1,
            worker: "ab".repeat(32),
            node: None,
            owner: None,
            outcome: "exited".to_owned(),
            exit_code: 0,
            result_hash: (*hash).to_owned(),
        };
        TaskVerification {
            task: "t1".to_owned(),
            workers: 2,
            verdict: verdict.map(str::to_owned),
            reason: None,
            sampled: false,
            outvoted: None,
            job: Some("j2".to_owned()),
            results: (1..).zip(hashes).map(result).collect(),
        }
    }

    #[test]
    fn verification_text_marks_results_that_differ_from_the_first() {
        let shown = text(&verification(Some("not-reproducible"), &["aa", "bb", "aa"]));
        assert!(shown.starts_with("t1: not-reproducible, 2 of 2 re-execution(s) have a result\n"), "{shown}");
        let marked: Vec<&str> = shown.lines().filter(|line| line.contains("differs")).collect();
        assert!(matches!(marked[..], [line] if line.starts_with("t2")), "{shown}");
    }

    #[test]
    fn exit_status_tells_verdicts_apart() {
        let status = |verdict| exit_status(&verification(Some(verdict), &["aa"]));
        assert_eq!(["reproduced", "not-reproducible", "inconclusive"].map(status), [0, 1, 3]);
    }
}
