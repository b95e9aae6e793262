//! The runs of the latest jobs that pass some filters, as the command line and the web page choose them.

use std::collections::BTreeSet;

use super::{TableError, runs_of, sets_of};
use crate::{Call, Client, JobList, Run, VERIFIES_LABEL, queries};

/// The number of recent jobs without a limit.
pub const RECENT_JOBS: u64 = 100;
const PAGE_JOBS: u64 = 1_000;

/// The runs of recent jobs.
pub struct RecentRuns {
    /// The runs, oldest job first.
    pub runs: Vec<Run>,
    /// Whether older jobs beyond the limit may match, too.
    pub has_more_jobs: bool,
    /// The number of cache hits that are left out, because they repeat other runs.
    pub repeats: usize,
}

impl RecentRuns {
    /// The runs of the latest `limit` jobs of a listing, or of all for 0. `listing` has neither `before` nor `limit`, and
    /// `metrics` has the patterns of further files.
    ///
    /// # Errors
    /// A request fails, or there are too many tasks.
    pub async fn of(
        client: &Client,
        listing: &Call<JobList, queries::Jobs>,
        before: Option<&str>,
        limit: u64,
        metrics: &[String],
    ) -> Result<RecentRuns, TableError> {
        let limit = if limit == 0 { u64::MAX } else { limit };
        let mut jobs = Vec::new();
        let mut next = before.map(str::to_owned);
        loop {
            let left = limit.saturating_sub(jobs.len() as u64);
            let page =
                client.call(listing.clone().before(next.as_deref()).limit(left.min(PAGE_JOBS))).await?;
            // The re-executions that the cluster has submitted are no experiments.
            jobs.extend(page.jobs.into_iter().filter(|job| !job.labels.contains_key(VERIFIES_LABEL)));
            next = page.next;
            if next.is_none() || jobs.len() as u64 >= limit {
                break;
            }
        }
        let mut runs = Vec::from_iter(runs_of(client, &sets_of(&jobs), metrics).await?.into_iter().flatten());
        // A refined sweep would show its old rows twice, and an average over seeds would count them twice.
        let count = runs.len();
        let mut origins = BTreeSet::new();
        runs.retain(|run| {
            let origin = run.task.last_result().and_then(|result| result.cached_from.as_ref());
            origins.insert(origin.unwrap_or(&run.task.id).clone())
        });
        Ok(RecentRuns { has_more_jobs: next.is_some(), repeats: count - runs.len(), runs })
    }
}
