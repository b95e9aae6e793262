//! Jobs that a submission waits for. The state has live jobs only, so the results of others come from their records.

use std::collections::BTreeMap;

use grey_api::{ErrorCode, Problem, Subject};
use grey_core::{JobId, Submit, TenantId};

use crate::auth;
use crate::node::StoredWork;
use crate::problems::unreadable;

/// How often a submission is tried if jobs that it waits for end at the same time.
pub(crate) const MAX_TRIES: usize = 8;

/// The field of a submission that names the jobs.
const FIELD: &str = "after";

/// Whether a submission was refused only because a job that it waits for has just ended.
pub(crate) fn has_just_ended(problem: &Problem) -> bool {
    problem.code == ErrorCode::Conflict && problem.field.as_deref() == Some(FIELD)
}

/// Adds the results of ended jobs. Refuses jobs of other tenants in the same way as jobs that do not exist.
pub(crate) async fn add_results(
    stored: &StoredWork,
    tenant: TenantId,
    submission: &mut Submit,
) -> Result<(), Problem> {
    let first = submission.groups.first_mut();
    let Some(after) = first.and_then(|group| group.spec.options.after_jobs.as_mut()) else { return Ok(()) };
    let jobs: Vec<JobId> = after.iter().map(|after| after.job).collect();
    let read = move |state: &grey_core::State| {
        let live = jobs.iter().filter_map(|job| Some((*job, state.jobs().get(job)?.info.tenant)));
        live.collect::<BTreeMap<JobId, TenantId>>()
    };
    let live = stored.live.control.read_with_history(read).await?;
    if live.len() < after.len() {
        stored.live.control.wait_for_missing_history().await?;
    }
    for after in after {
        let owner = match live.get(&after.job) {
            Some(owner) => Some((*owner, None)),
            None => {
                let record = stored.records.job(after.job).map_err(|error| unreadable(&error))?;
                let horizon_ms = stored.records.horizons().history_ms;
                record.filter(|record| record.ended_at_ms > horizon_ms).map(|record| {
                    let succeeded = record.counts.completed == record.counts.total();
                    (record.info.tenant, Some(succeeded))
                })
            }
        };
        match owner.filter(|(owner, _)| *owner == tenant) {
            Some((_, ended)) => after.ended = ended,
            None => {
                let problem = auth::not_there(Subject::Job, &after.job.to_string());
                return Err(problem.field(FIELD));
            }
        }
    }
    Ok(())
}
