//! Exclusions take effect. A suspended tenant submits nothing, and is refused only while it is suspended. A cordoned,
//! leaving or blocked worker gets no new work, and no result of a blocked worker is accepted.

use std::collections::BTreeSet;

use grey_core::{Effect, EventKind, HistoryRecord, NodeStanding, Rejection, TenantId, Tier};

use super::Checker;
use crate::fact::Fact;

#[derive(Default)]
pub struct Exclusion {
    /// Tenants with a refusal in the log.
    refused: BTreeSet<TenantId>,
}

impl Checker for Exclusion {
    fn promise(&self) -> &'static str {
        "who-is-shut-out-rests"
    }

    fn observe(&mut self, _at_us: u64, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::Applied { index, first: true, state, applied, placed, .. } => {
                // Several entries may be applied at once. The state is that after the last one.
                let exact = state.applied_index() == *index;
                let is_suspended =
                    |tenant: &TenantId| state.tenants().get(tenant).is_some_and(|row| row.suspended);
                if let Err(Rejection::TenantSuspended(tenant)) = &applied.answer {
                    self.refused.insert(*tenant);
                    if exact && !is_suspended(tenant) {
                        return Err(format!("tenant {tenant} was refused at {index} and is not suspended"));
                    }
                }
                for effect in &applied.effects {
                    if let Effect::Event(event) = effect
                        && event.kind == EventKind::Submitted
                        && exact
                        && let Some(job) = state.jobs().get(&event.job)
                        && is_suspended(&job.info.tenant)
                    {
                        let tenant = job.info.tenant;
                        return Err(format!(
                            "{} was submitted by tenant {tenant}, which is suspended",
                            event.job
                        ));
                    }
                    if let Effect::History(HistoryRecord::Report(record)) = effect
                        && exact
                        && state.node(&record.node).is_some_and(|row| row.standing == NodeStanding::Blocked)
                    {
                        let node = record.node;
                        return Err(format!("a report of {node}, which is blocked, was accepted at {index}"));
                    }
                }
                for one in *placed {
                    let worker = state.workers().get(&one.worker);
                    if worker.is_some_and(|row| row.cordoned || row.tier == Tier::Blocked) {
                        let attempt = one.attempt;
                        return Err(format!(
                            "{}/{} was given to {}, which is cordoned or shut out",
                            attempt.task, attempt.epoch, one.worker
                        ));
                    }
                }
                Ok(())
            }
            Fact::Refused { tenant } if !self.refused.contains(tenant) => {
                Err(format!("a client of tenant {tenant} was refused, and no log says so"))
            }
            _ => Ok(()),
        }
    }
}
