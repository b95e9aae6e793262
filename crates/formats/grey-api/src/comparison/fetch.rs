//! Reads the runs of jobs from a cluster.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use super::{MAX_ROWS, TableError};
use crate::reruns::{JobSet, merged, number_of};
use crate::{Client, JobStatus, Run, RunsRequest, TaskStatus, calls};

impl Borrow<TaskStatus> for Run {
    fn borrow(&self) -> &TaskStatus {
        &self.task
    }
}

/// Joins the jobs of a listing with those of their reruns that it has, oldest first. It needs no request.
pub fn sets_of(jobs: &[JobStatus]) -> Vec<JobSet> {
    let mut sets = BTreeMap::<u64, BTreeSet<u64>>::new();
    for job in jobs {
        let whole = job.partial_rerun_of.as_ref().unwrap_or(&job.id);
        sets.entry(number_of(whole)).or_default().insert(number_of(&job.id));
    }
    let set = |numbers: BTreeSet<u64>| JobSet {
        jobs: numbers.into_iter().map(|number| format!("j{number}")).collect(),
        expired: None,
    };
    sets.into_values().map(set).collect()
}

/// The runs of each set, each from the latest job that has run it. `metrics` has the patterns of further files.
///
/// # Errors
/// A request fails, or there are too many tasks.
pub async fn runs_of(
    client: &Client,
    sets: &[JobSet],
    metrics: &[String],
) -> Result<Vec<Vec<Run>>, TableError> {
    let mut uses = BTreeMap::<&String, usize>::new();
    for job in sets.iter().flat_map(|set| &set.jobs) {
        *uses.entry(job).or_default() += 1;
    }
    let jobs = Vec::from_iter(uses.keys().map(|job| (*job).clone()));
    let mut by_job = BTreeMap::<String, Vec<Run>>::new();
    let mut count = 0;
    for part in jobs.chunks(RunsRequest::MAX_JOBS) {
        let mut request = RunsRequest { jobs: part.to_vec(), metrics: metrics.to_vec(), cursor: None };
        loop {
            let page = client.call(calls::list_runs(&request)).await?;
            count += page.runs.len();
            if count > MAX_ROWS {
                return Err(TableError::TooManyRows);
            }
            for run in page.runs {
                by_job.entry(run.task.job.clone()).or_default().push(run);
            }
            request.cursor = page.next;
            if request.cursor.is_none() {
                break;
            }
        }
    }
    let mut all = Vec::new();
    for set in sets {
        let mut runs = Vec::new();
        for job in &set.jobs {
            // Several sets have one job if the user names some of its stages.
            let is_shared = uses.get(job).is_some_and(|uses| *uses > 1);
            let own = if is_shared { by_job.get(job).cloned() } else { by_job.remove(job) };
            runs = merged(runs, own.unwrap_or_default());
        }
        all.push(runs);
    }
    Ok(all)
}
