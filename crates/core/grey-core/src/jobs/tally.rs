//! Tallies. The cluster cannot see the work that a task gets over its channel, so the submitter counts it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::cancel::Target;
use crate::model::{Answer, JobId, Rejection, TenantId, WorkTally, check_size, limits, refuse};
use crate::state::{Stop, Transaction};

const MAX_PARTS: usize = 16;
const MAX_UNIT_BYTES: usize = 32;

/// Replaces the tally of a live job. No rule of the state reads it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetTally {
    /// The tenant that must own the job.
    pub tenant: TenantId,
    pub job: JobId,
    pub tally: WorkTally,
}

impl SetTally {
    /// Checks the sizes, so that a server can keep a large tally out of the log.
    ///
    /// # Errors
    /// The field that exceeds its limit.
    pub fn check(&self) -> Result<(), Rejection> {
        let WorkTally { unit, parts, spare_tasks: _ } = &self.tally;
        check_size("unit", unit.len(), MAX_UNIT_BYTES)?;
        if parts.len() > MAX_PARTS {
            return refuse("parts", "are too many; combine the smallest ones", MAX_PARTS as u64);
        }
        if parts.iter().any(|(name, ..)| name.len() > limits::NAME_BYTES) {
            return refuse("parts", "have a name that is too long", limits::NAME_BYTES as u64);
        }
        Ok(())
    }
}

impl Transaction<'_> {
    pub(crate) fn set_tally(&mut self, body: SetTally) -> Result<Answer, Stop> {
        body.check()?;
        let (_, row, tasks) = self.target(body.tenant, Target::Job(body.job))?;
        // Any other task has work of its own, so its cancel must never look like a success.
        let has_channel =
            |first| self.rows.specs.get(&first).is_some_and(|spec| spec.options.channel.is_some());
        if body.tally.spare_tasks > 0 && !self.group_ids(&row).into_iter().all(has_channel) {
            return Ok(refuse("spare_tasks", "must be 0 unless all tasks of the job have `channel`", 0)?);
        }
        let spec = self.rows.specs.get_mut(&tasks.first).ok_or(Stop::Bug("a job without a specification"))?;
        Arc::make_mut(spec).options.tally = Some(Box::new(body.tally));
        Ok(Answer::Done)
    }
}
