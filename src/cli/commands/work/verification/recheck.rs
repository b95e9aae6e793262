//! `grey task signed` and `grey task recheck`: the results of a worker that has lost its trust.

use std::time::Duration;

use grey_api::{Call, Client, SignedResult, SignedResultList, VerifyTasksRequest, calls, queries};
use grey_client::connection::retry::get_patiently;
use grey_client::error::{ANSWER_IS_NO, Error, INTERRUPTED, REFUSED};
use grey_client::system::interrupts;
use grey_client::{NoticeKind, Reporter, harmless};
use serde::Serialize;

use crate::cli::keys::SHOWN_DIGITS;
use crate::cli::output::Output;
use crate::cli::output::paging::{self, Page};

/// The pause while the tenant has no room for more verifications.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The least time between 2 searches of the same page.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Refused tasks whose reasons are printed.
const REFUSALS_SHOWN: u64 = 5;

const RECHECK_EXAMPLES: &str = "\
Examples:
  grey task recheck                  the results of all blocked workers
  grey task recheck worker4 --all

Exits with 0 if every result was reproduced, 1 if one was contradicted, and 3 if some remain unchecked. Results that have
a verdict are skipped, so the same command continues after an interrupt.";

#[derive(clap::Args)]
struct Signer {
    /// Name or identity of the worker [default: all blocked workers]
    worker: Option<String>,
    /// Only results of this tenant [default: all that your token may see]
    #[arg(long)]
    tenant: Option<String>,
}

/// Arguments of `grey task signed`.
#[derive(clap::Args)]
pub struct SignedArguments {
    #[command(flatten)]
    signer: Signer,
    /// Maximum number of results; 0 for all [default: 100 in a table, else all]
    #[arg(long)]
    limit: Option<u64>,
}

/// Arguments of `grey task recheck`.
#[derive(clap::Args)]
#[command(after_help = RECHECK_EXAMPLES)]
pub struct RecheckArguments {
    #[command(flatten)]
    signer: Signer,
    /// Also run tasks without `reproducible`, `verify` or `cache`, which repeats their side effects
    #[arg(long)]
    all: bool,
    /// Also check results that were reproduced before
    #[arg(long)]
    again: bool,
    /// Number of re-executions of each task, each on a worker of another owner
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=8), value_name = "COUNT")]
    workers: u32,
    /// Return once all checks are requested
    #[arg(long)]
    no_wait: bool,
}

impl Signer {
    fn results(&self) -> Call<SignedResultList, queries::SignedResults> {
        calls::list_signed_results().worker(self.worker.as_deref()).tenant(self.tenant.as_deref())
    }

    fn page(&self, cursor: Option<&str>) -> Call<SignedResultList, queries::SignedResults> {
        self.results().limit(VerifyTasksRequest::MAX_TASKS as u64).cursor(cursor)
    }

    /// Names the blocked workers. It also fails at once for a wrong address, which later requests would wait for.
    async fn announce(&self, client: &Client, output: &Output) -> Result<(), Error> {
        let names: Vec<String> = client.call(self.results().limit(1)).await?.workers.into_values().collect();
        match self.worker {
            Some(_) => {}
            None if names.is_empty() => output.note("no worker is blocked"),
            None => output.note(&format!("blocked workers: {}", harmless(&names.join(", ")))),
        }
        Ok(())
    }
}

/// The task whose open verification will give a result its verdict.
fn awaited(result: &SignedResult) -> Option<&str> {
    result.verified_task.as_deref().filter(|_| result.verdict.is_none())
}

impl Page for SignedResultList {
    type Item = SignedResult;
    type Query = queries::SignedResults;
    fn request(list: Call<Self, Self::Query>, limit: u64, next: Option<&str>) -> Call<Self, Self::Query> {
        list.limit(limit).cursor(next)
    }
    fn parts(&mut self) -> (&mut Vec<SignedResult>, &mut Option<String>) {
        (&mut self.results, &mut self.next)
    }
    fn header(_wide: bool) -> Vec<&'static str> {
        vec!["TASK", "JOB", "TENANT", "WORKER", "EXIT", "HIT OF", "VERDICT"]
    }
    fn rows(items: &[SignedResult], _wide: bool) -> Vec<Vec<String>> {
        let row = |result: &SignedResult| {
            let open = if awaited(result).is_some() { "in progress" } else { "unchecked" };
            vec![
                result.task.clone(),
                result.job.clone(),
                harmless(&result.tenant),
                result
                    .node
                    .as_deref()
                    .map_or_else(|| result.worker.chars().take(SHOWN_DIGITS).collect(), harmless),
                result.exit_code.to_string(),
                result.cached_from.clone().unwrap_or_default(),
                harmless(result.verdict.as_deref().unwrap_or(open)),
            ]
        };
        items.iter().map(row).collect()
    }
}

/// Runs `grey task signed`.
pub async fn signed(client: &Client, arguments: &SignedArguments, output: &Output) -> Result<u8, Error> {
    arguments.signer.announce(client, output).await?;
    if paging::print(client, arguments.signer.results(), output.row_limit(arguments.limit, 100), output)
        .await?
        .is_some()
    {
        output.note("there may be more: --limit 0 shows all");
    }
    Ok(0)
}

/// The outcome of `grey task recheck`.
#[derive(Default, Serialize)]
struct Rechecked {
    requested: u64,
    refused: u64,
    /// Results that only `--all` checks.
    skipped: u64,
    /// Absent with `--no-wait`.
    #[serde(flatten)]
    verdicts: Option<Verdicts>,
}

/// All results of the workers, also those that had a verdict before.
#[derive(Default, Serialize)]
struct Verdicts {
    reproduced: u64,
    not_reproducible: u64,
    inconclusive: u64,
    unchecked: u64,
}

impl Rechecked {
    fn text(&self) -> String {
        let verdicts = self.verdicts.iter().map(|Verdicts { reproduced, not_reproducible, inconclusive, unchecked }| {
            format!(
                "results: {reproduced} reproduced, {not_reproducible} not reproducible, {inconclusive} inconclusive, \
                 {unchecked} unchecked\n"
            )
        });
        format!(
            "checks: {} requested, {} refused\n{}",
            self.requested,
            self.refused,
            verdicts.collect::<String>()
        )
    }

    fn exit_status(&self) -> u8 {
        match &self.verdicts {
            Some(verdicts) if verdicts.not_reproducible > 0 => ANSWER_IS_NO,
            Some(verdicts) if verdicts.inconclusive + verdicts.unchecked > 0 => REFUSED,
            _ if self.refused + self.skipped > 0 => REFUSED,
            _ => 0,
        }
    }
}

/// Requests the verifications page by page, as the tenant gets room for them.
async fn request_all(
    client: &Client,
    arguments: &RecheckArguments,
    output: &Output,
) -> Result<Rechecked, Error> {
    let is_due = |result: &SignedResult| match result.verdict.as_deref() {
        None => result.verified_task.is_none(),
        Some("reproduced") => arguments.again,
        Some(verdict) => verdict == "inconclusive",
    };
    let (mut done, mut cursor) = (Rechecked::default(), None::<String>);
    loop {
        let page = get_patiently(client, arguments.signer.page(cursor.as_deref()), output).await?;
        let (due, skipped): (Vec<_>, Vec<_>) =
            page.results.into_iter().filter(is_due).partition(|result| result.repeatable || arguments.all);
        done.skipped += skipped.len() as u64;
        let mut tasks: Vec<String> = due.into_iter().map(|result| result.task).collect();
        while !tasks.is_empty() {
            let request = VerifyTasksRequest { tasks, workers: arguments.workers };
            let answer = get_patiently(client, calls::verify_tasks(&request), output).await?;
            done.requested += answer.requested;
            for (task, reason) in &answer.refused {
                done.refused += 1;
                if done.refused <= REFUSALS_SHOWN {
                    output.notify(
                        NoticeKind::WeakEvidence,
                        &harmless(&format!("{task} cannot be checked: {reason}")),
                    );
                }
            }
            tasks = answer.deferred;
            if tasks.len() == request.tasks.len() {
                output.progress(&format!("{} check(s) requested; waiting for room for more", done.requested));
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
        output.progress(&format!("{} check(s) requested", done.requested));
        cursor = page.next;
        if cursor.is_none() {
            return Ok(done);
        }
    }
}

/// Counts the verdicts, and stays on each page until it has all of its own.
async fn await_verdicts(client: &Client, signer: &Signer, output: &Output) -> Result<Verdicts, Error> {
    let (mut verdicts, mut counted, mut cursor) = (Verdicts::default(), 0, None::<String>);
    loop {
        let page = get_patiently(client, signer.page(cursor.as_deref()), output).await?;
        // The last one was requested last, so the others rarely outlast it.
        if let Some(task) = page.results.iter().rev().find_map(awaited) {
            output.progress(&format!("{counted} result(s) counted; waiting for the verdict of {task}"));
            tokio::time::sleep(POLL_INTERVAL).await;
            // The next search tells the outcome, also that of a task that has expired meanwhile.
            drop(client.call(calls::get_task_verification(task).wait_ms(30_000)).await);
            continue;
        }
        for result in &page.results {
            *match result.verdict.as_deref() {
                Some("reproduced") => &mut verdicts.reproduced,
                Some("not-reproducible") => &mut verdicts.not_reproducible,
                Some(_) => &mut verdicts.inconclusive,
                None => &mut verdicts.unchecked,
            } += 1;
        }
        counted += page.results.len();
        cursor = page.next;
        if cursor.is_none() {
            return Ok(verdicts);
        }
    }
}

/// Runs `grey task recheck`.
pub async fn recheck(client: &Client, arguments: &RecheckArguments, output: &Output) -> Result<u8, Error> {
    output.must_not_be_names()?;
    let mut interrupts = interrupts()?;
    let checking = async {
        arguments.signer.announce(client, output).await?;
        let mut done = request_all(client, arguments, output).await?;
        if !arguments.no_wait {
            done.verdicts = Some(await_verdicts(client, &arguments.signer, output).await?);
        }
        Ok::<_, Error>(done)
    };
    let done = tokio::select! {
        done = checking => done.map_err(super::verdicts::as_refusal)?,
        _ = interrupts.recv() => {
            output.note("the requested checks continue; the same command requests the rest");
            return Ok(INTERRUPTED);
        }
    };
    output.result(&done, || done.text())?;
    if done.skipped > 0 {
        output.notify(NoticeKind::WeakEvidence, &format!(
            "{} task(s) have no `reproducible`, `verify` or `cache`; --all runs them again, with their side effects",
            done.skipped
        ));
    }
    if arguments.no_wait || done.exit_status() != 0 {
        let worker = arguments.signer.worker.iter().map(|worker| format!(" {}", harmless(worker)));
        output.note(&format!("`grey task signed{}` shows each verdict", worker.collect::<String>()));
    }
    Ok(done.exit_status())
}
