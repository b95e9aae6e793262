//! The end of a run: the task's files, its summary and its proof.

use grey_api::{Address, Client, TaskRequest, TaskResult, TaskStatus, calls};
use grey_client::connection::stop_signals::is_stopping;
use grey_client::error::{Error, INTERRUPTED, RUN_FAILED};
use grey_client::outcome::summarise;
use grey_client::results::destination::with_way_to_results;
use grey_client::results::task_results::{count_of_files, save_kept_files, save_outputs, save_proof};
use grey_client::submission::advice::{advice, unsent_stdin};
use grey_client::system::has_unread_input;
use grey_client::{NoticeKind, Progress, Reporter, environment, harmless};

use super::record::Wishes;
use crate::cli::output::Output;
use crate::cli::output::live_output::LiveOutput;

/// The most earlier attempts of a task with `resume` whose messages are printed.
const MAX_EARLIER_ATTEMPTS: u32 = 5;

/// Fetches all that a finished task has left, and returns the exit status. Only the submitting command knows `asked`.
pub async fn end(
    client: &Client,
    status: &TaskStatus,
    wishes: &Wishes,
    asked: Option<&TaskRequest>,
    live: &mut LiveOutput<'_>,
    output: &Output,
) -> Result<u8, Error> {
    let is_cancelled = status.state == "cancelled";
    // The first member of a gang may have succeeded although its gang has failed.
    let is_final = |result: &&TaskResult| status.state == "completed" || result.exit_code != 0;
    let result = status.last_result().filter(|_| !is_cancelled).filter(is_final);
    let has_files = result.or(status.kept.as_deref()).is_some_and(|result| count_of_files(result) > 0);
    if let Some(result) = result {
        live.complete(result).await?;
    }
    if asked.is_none() && wishes.results.is_none() && (has_files || status.awaits_files) {
        output.notify(
            NoticeKind::ResultIncomplete,
            &format!("its files are not fetched; `grey attach {} --results DIR` does that", status.id),
        );
    }
    if let Some(result) = result {
        return finish(wishes, asked, client, result, output).await;
    }
    if let Some(results) = wishes.results.as_ref().filter(|_| is_cancelled) {
        let saved = save_kept_files(client, status.clone(), results, output).await;
        saved.map_err(|error| with_way_to_results(error, &status.job))?;
    }
    Ok(without_result(wishes, status, output))
}

/// Says why a task has no result, and returns the exit status.
fn without_result(wishes: &Wishes, status: &TaskStatus, output: &Output) -> u8 {
    let why = status.reason.as_ref().map(|reason| format!(": {}", harmless(reason))).unwrap_or_default();
    let end = format!("{} {}{why}", status.id, status.state);
    // After a signal, the user knows the reason.
    if is_stopping() {
        output.note(&end)
    } else {
        output.notify(NoticeKind::TaskDisturbed, &end)
    }
    if wishes.view.is_buffered && status.attempt > 0 {
        output.note(&format!("`grey task logs {}` has its output so far", status.id));
    }
    if wishes.proof.is_some() {
        output.note("there is no proof: the cluster accepted no result of the task");
    }
    if status.state == "cancelled" { INTERRUPTED } else { RUN_FAILED }
}

/// Prints the messages of earlier attempts, which say so if a checkpoint was not handed on.
async fn note_earlier_attempts(client: &Client, last: &TaskResult, output: &Output) {
    let mut said = vec![String::new(), last.message.clone()];
    for attempt in last.attempt.saturating_sub(MAX_EARLIER_ATTEMPTS).max(1)..last.attempt {
        // A lost attempt has no result.
        let Ok(earlier) = client.call(calls::get_task_result(&last.task).attempt(attempt)).await else {
            continue;
        };
        if !said.contains(&earlier.message) {
            output.note(&format!("attempt {attempt}: {}", harmless(&earlier.message)));
            said.push(earlier.message);
        }
    }
}

async fn finish(
    wishes: &Wishes,
    asked: Option<&TaskRequest>,
    client: &Client,
    result: &TaskResult,
    output: &Output,
) -> Result<u8, Error> {
    if output.is_for_programs() {
        output.result(result, String::new)?;
    }
    // A failure here must not cost the summary and the proof.
    let mut saved = Ok(());
    if let Some(results) = &wishes.results {
        let count = count_of_files(result);
        let fetching = output.during("fetching the output files", save_outputs(client, result, results));
        saved = fetching.await.map(|()| output.note(&format!("{count} output file(s) in {results}")));
        saved = results.finish(saved, output);
    } else if asked.is_some() && count_of_files(result) > 0 {
        output.note(&format!("`grey task result {} --results DIR` fetches its files", result.task));
    }
    if wishes.view.resumes {
        note_earlier_attempts(client, result, output).await;
    }
    summarise(result, output);
    if let Some(asked) = asked {
        advise(client, asked, result, output).await;
    }
    if let Some(path) = &wishes.proof {
        let root = save_proof(client, &result.task, None, path).await?;
        output.note(&format!("proof {}, signed under a {root} root", path.display()));
        let root = match client.address() {
            Address::Http { .. } | Address::Https { .. } => {
                "grey cluster root > root.json; grey verify --root root.json"
            }
            _ => "grey verify",
        };
        output.note(&format!("next: {root} {}", path.display()));
    } else if result.exit_code == 0 && result.entered != Some(true) {
        output.note(&format!("next: grey task proof {} --out proof.json", result.task));
    }
    saved.map(|()| result.exit_code).map_err(|error| with_way_to_results(error, &result.job))
}

async fn advise(client: &Client, asked: &TaskRequest, result: &TaskResult, output: &Output) {
    let is_assignment = |word: &&String| word.contains('=') && !word.contains(' ');
    if let Some(word) = asked.command.first().filter(is_assignment).filter(|_| result.exit_code == 127) {
        return output.note(&format!("to set a variable, write `-e {}` before the program", harmless(word)));
    }
    if let Some(advice) =
        advice(&asked.command, &asked.inputs, result).filter(|_| asked.directories.is_empty())
    {
        output.note(&harmless(&advice));
    }
    if asked.stdin.is_none()
        && let Some(advice) = unsent_stdin(&asked.command, &asked.inputs).filter(|_| has_unread_input())
    {
        output.notify(NoticeKind::InputsDiffer, &format!("warning: {advice}"));
    }
    environment::advise(client, asked, result, output).await;
}
