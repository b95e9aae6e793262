//! `--dependency=singleton`: a job waits for the earlier ones of its name and user.

use grey_api::{ErrorCode, JobCreated, JobRequest, calls};
use grey_request::limits;
use ring::digest::{SHA256, digest};

use crate::cluster::Cluster;
use crate::error::{Result, SlurmError, refuse};
use crate::inside::random_key;
use crate::plan::Labels;
use crate::queue::Selection;
use crate::text::note;

/// The most submissions that may overtake one.
const MAX_TRIES: u32 = 10_000;

/// Submissions at the same moment do not see each other. They derive their idempotency key from the newest job of the
/// name, so the cluster accepts only 1 successor of each job, and the others look again.
pub(super) fn submit(cluster: &Cluster, request: &JobRequest) -> Result<JobCreated> {
    let user = request.labels.get(Labels::USER).cloned().unwrap_or_default();
    let label = format!("{}={user}", Labels::USER);
    let hash = digest(&SHA256, format!("{user}\n{}", request.name).as_bytes());
    let chain = hash.as_ref().iter().fold(0u128, |all, byte| (all << 8) | u128::from(*byte));
    let live = Selection { users: vec![user], names: vec![request.name.clone()], ..Selection::default() };
    let (mut previous, mut round) = (None, 0);
    for _ in 0..MAX_TRIES {
        let named = calls::list_jobs().limit(1).label(label.as_str()).name(request.name.as_str());
        let newest = cluster.call(named.tenant(request.tenant.as_deref()))?.jobs.pop();
        let newest = newest.map(|job| job.id).unwrap_or_default();
        // A key can outlast the record of its job.
        round = if previous.replace(newest.clone()).as_ref() == Some(&newest) { round + 1 } else { 0 };
        let jobs = live.jobs(cluster)?.into_iter().rev().map(|(job, _)| job);
        let (earlier, others): (Vec<_>, Vec<_>) =
            jobs.partition(|job| Some(&job.status.tenant) == request.tenant.as_ref());
        let mut request = request.clone();
        // In a longer chain, the newest ones wait for the others.
        let room = limits::AFTER_JOBS
            .saturating_sub(request.after.len() + request.after_failure.len() + request.after_any.len());
        request.after_any.extend(earlier.iter().take(room).map(|job| job.status.id.clone()));
        // An equal body would count as a repetition of the other submission.
        request.labels.insert("slurm.singleton".to_owned(), random_key()?);
        match cluster.call(
            calls::submit_job(&request, Some(&format!("singleton-{chain:x}-{newest}-{round}")))
                .refuse_unplaceable(true),
        ) {
            Err(SlurmError::Cluster(error))
                if error.problem().is_some_and(|problem| problem.code == ErrorCode::IdempotencyConflict) => {}
            created => {
                if let Some(other) = others.first() {
                    note(&format!(
                        "warning: singleton applies only within an account, so the job does not wait for job {}",
                        other.id
                    ));
                }
                return created;
            }
        }
    }
    refuse(format!("{MAX_TRIES} other jobs of this name came first; submit fewer singletons at once"))
}
