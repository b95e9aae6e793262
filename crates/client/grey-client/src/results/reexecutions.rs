//! Finds the tasks that have reproduced the results of a bundle, and warns of results that none has.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::stream::{self, StreamExt};
use grey_api::{Client, calls};
use grey_proof::Proof;

use super::producer::if_known;
use crate::error::Error;
use crate::{NoticeKind, Reporter, harmless};

const CONCURRENT_REQUESTS: usize = 8;
/// The most verifications that are asked for and pending, before the search ends. An array can have a million.
const MAX_PENDING: u64 = 1_000;

/// The verifications of the proofs in a bundle.
#[derive(Default)]
pub(super) struct Reexecutions {
    found: BTreeSet<u64>,
    /// The tasks that proofs without a verdict name, by their jobs. It may be pending, or from before an upgrade.
    unjudged: BTreeMap<u64, BTreeSet<u64>>,
    /// The tasks that the other proofs name, likewise.
    judged: BTreeMap<u64, BTreeSet<u64>>,
    /// For each verdict that has reproduced nothing, its first task and their number. `None` stands for pending ones.
    others: BTreeMap<Option<String>, (u64, u64)>,
    contradicted: BTreeSet<u64>,
}

impl Reexecutions {
    pub(super) fn note(&mut self, task: u64, proof: &Proof) {
        let (claims, verdicts, checks) = (proof.claims(), proof.verdicts(), proof.reproductions().checks);
        if verdicts.iter().any(|verdict| verdict.record.is_contradiction()) {
            self.contradicted.insert(task);
        } else if !checks.is_empty() {
            self.found.extend(checks.iter().map(|check| check.task));
        } else if let Some(last) = verdicts.last() {
            self.others.entry(Some(last.record.verdict.clone())).or_insert((task, 0)).1 += 1;
        }
        let tasks = if verdicts.is_empty() { &mut self.unjudged } else { &mut self.judged };
        tasks.entry(claims.job_id).or_default().insert(claims.task_id);
    }

    /// Asks for the verifications of a job's tasks whose proofs have no verdict.
    async fn ask(&mut self, client: &Client, job: u64, tasks: BTreeSet<u64>) -> Result<(), Error> {
        let status = if_known(client.call(calls::get_job(&format!("j{job}"))).await)?;
        let counts = status.and_then(|status| status.verification).unwrap_or_default();
        let concluded: usize = [counts.reproduced, counts.not_reproducible, counts.inconclusive]
            .map(|count| count as usize)
            .iter()
            .sum();
        if counts.pending == 0 && concluded <= self.judged.get(&job).map_or(0, BTreeSet::len) {
            return Ok(());
        }
        let ask = |task: u64| async move {
            (task, client.call(calls::get_task_verification(&format!("t{task}"))).await)
        };
        let mut answers = stream::iter(tasks).map(ask).buffered(CONCURRENT_REQUESTS);
        while let Some((task, answer)) = answers.next().await {
            let Some(verification) = if_known(answer)? else { continue };
            if verification.verdict.as_deref() == Some("reproduced") {
                let checks = verification.results.iter().skip(1);
                self.found
                    .extend(checks.filter_map(|check| check.task.strip_prefix('t')?.parse::<u64>().ok()));
            } else {
                self.others.entry(verification.verdict).or_insert((task, 0)).1 += 1;
            }
            if self.others.get(&None).is_some_and(|(_, pending)| *pending >= MAX_PENDING) {
                break;
            }
        }
        Ok(())
    }

    /// The first number and the length of each run of re-executions.
    pub(super) async fn find(
        mut self,
        client: &Client,
        reporter: &dyn Reporter,
    ) -> Result<Vec<(u64, u64)>, Error> {
        for (job, tasks) in core::mem::take(&mut self.unjudged) {
            self.ask(client, job, tasks).await?;
        }
        self.warn(reporter);
        let mut runs: Vec<(u64, u64)> = Vec::new();
        for task in self.found {
            match runs.last_mut() {
                Some((first, count)) if *first + *count == task => *count += 1,
                _ => runs.push((task, 1)),
            }
        }
        Ok(runs)
    }

    fn warn(&self, reporter: &dyn Reporter) {
        if let Some(first) = self.contradicted.first() {
            let count = self.contradicted.len();
            reporter.notify(NoticeKind::WeakEvidence, &format!(
                "warning: re-executions have contradicted {count} result(s), such as that of t{first}, so the bundle will not verify"
            ));
        }
        for (verdict, (first, count)) in &self.others {
            let state = match verdict {
                Some(verdict) => format!("their verdict is `{}`", harmless(verdict)),
                None => "they are pending; export again after `grey job verdicts JOB --wait`".to_owned(),
            };
            let more = if verdict.is_none() && *count >= MAX_PENDING { " or more" } else { "" };
            reporter.notify(NoticeKind::WeakEvidence, &format!(
                "warning: the bundle lacks the re-executions of {count}{more} task(s), such as t{first}: {state}"
            ));
        }
    }
}
