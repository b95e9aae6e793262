//! The tokens from which jobs with `api_access` have their right.
//!
//! Such a token stays in the state after its expiry, for as long as one of its jobs is live. So a job outlasts a login,
//! and the revocation of the token still ends the right of all its jobs.

use std::collections::{BTreeMap, BTreeSet};

use grey_proof::Digest;

use crate::model::{AttemptId, JobId, RunAs, TaskSpec, TenantId};
use crate::state::{State, Stop, Transaction, refuse};
use crate::table::RowIndex;

/// The grantor that stands for the owner of a local cluster, who has no token.
pub const OWNER_GRANTOR: Digest = Digest::ZERO;

/// The number of live jobs of each grantor.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct GrantedJobs(BTreeMap<Digest, u64>);

impl RowIndex<JobId, Digest> for GrantedJobs {
    fn set(&mut self, _: &JobId, grantor: &Digest, present: bool) {
        let count = self.0.entry(*grantor).or_default();
        *count = if present { count.saturating_add(1) } else { count.saturating_sub(1) };
        if *count == 0 {
            self.0.remove(grantor);
        }
    }
}

/// The source and the bounds of an attempt's right.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessGrant {
    /// The id of the submitter's token, which may have been revoked, or [`OWNER_GRANTOR`].
    pub grantor: Digest,
    pub tenant: TenantId,
    pub run_as: Option<RunAs>,
}

impl State {
    /// The right of an attempt with `api_access`, while this node holds the attempt. A cancelled attempt keeps it until
    /// it has stopped, so that it can cancel the jobs that it has submitted.
    pub fn grant_of(&self, attempt: AttemptId, node: &Digest) -> Option<AccessGrant> {
        let live = self.live.get(&attempt.task).filter(|live| live.epoch == attempt.epoch)?;
        self.workers.get(&live.phase.worker()?).filter(|worker| worker.node == *node)?;
        let work = Some(self.spec(live.group)?.work()).filter(|work| work.api_access)?;
        let job = self.groups.get(&live.group)?.job;
        let (grantor, tenant) = (*self.grantors.get(&job)?, self.jobs.get(&job)?.info.tenant);
        Some(AccessGrant { grantor, tenant, run_as: work.run_as.cloned() })
    }

    /// Whether a live job has its right from this token.
    pub(crate) fn is_grantor(&self, token: &Digest) -> bool {
        self.grantors.index.0.contains_key(token)
    }

    /// Exactly the live jobs with `api_access` have a grantor.
    pub(crate) fn check_grants(&self) -> Result<(), String> {
        let asking = self.specs.iter().filter(|(_, spec)| spec.options.api_access.is_some());
        let jobs: BTreeSet<JobId> =
            asking.filter_map(|(first, _)| Some(self.groups.get(first)?.job)).collect();
        match self.grantors.keys().eq(&jobs) {
            true => Ok(()),
            false => Err("the grantors are not those of the live jobs with access to the API".to_owned()),
        }
    }
}

impl Transaction<'_> {
    /// Moves the grantor of a new job out of its specifications, so that no copy of them inherits the right.
    pub(crate) fn hold_grant<'a>(
        &mut self,
        job: JobId,
        specs: impl Iterator<Item = &'a mut TaskSpec>,
    ) -> Result<(), Stop> {
        for spec in specs.filter(|spec| spec.options.api_access.is_some()) {
            let Some(grantor) = spec.options.grantor.take() else {
                return refuse(
                    "api_access",
                    "needs a submitter, so it cannot be used in schedules or verifications",
                    0,
                );
            };
            self.rows.grantors.insert(job, *grantor);
        }
        Ok(())
    }

    pub(crate) fn release_grant(&mut self, job: JobId) {
        if self.rows.grantors.get(&job).is_some() {
            self.rows.grantors.remove(&job);
        }
    }
}
