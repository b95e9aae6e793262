//! The first step of every plan. Tasks that have preempted others get their room and quota before any tenant has a
//! turn, so that no other task can take the room that their victims release.

use std::collections::BTreeMap;

use super::room::Run;
use super::service_share::Planner;
use crate::fair_share::ReadyKey;
use crate::model::{Placement, TaskId, TaskRange, TenantId, limits};
use crate::preemption::Claim;
use crate::quotas::QuotaRoom;

impl<'a> Planner<'a> {
    /// Places each task whose claimed room is free by now, and sets the room aside for those that still wait. Returns
    /// the quota that their tenants have left.
    pub(super) fn place_claims(&mut self) -> BTreeMap<TenantId, QuotaRoom<'a>> {
        let mut quotas = BTreeMap::new();
        for (task, claim) in &self.room.state.claims {
            self.place_claim(*task, claim, &mut quotas);
        }
        self.room.claimed.extend(self.room.state.claims.values().flat_map(|claim| &claim.workers));
        quotas
    }

    fn place_claim(
        &mut self,
        task: TaskId,
        claim: &Claim,
        quotas: &mut BTreeMap<TenantId, QuotaRoom<'a>>,
    ) -> Option<()> {
        let state = self.room.state;
        let group = state.live.get(&task)?.group;
        let run = Run::next_of(state, &ReadyKey { rank: 0, task, group }, state.spec(group)?)??;
        let (spec, members, tenant) = (run.spec, run.spec.members(), state.jobs.get(&run.job)?.info.tenant);
        let row = state.tenants.get(&tenant)?;
        let quota = quotas.entry(tenant).or_insert_with(|| state.quota_room(tenant, row));
        let mut is_free = quota.times(spec) >= members
            && self.room.room_of_job(group).is_none_or(|room| room >= members)
            && state.keeps_gang_rules(spec, claim.workers.iter().copied())
            && !state.waits_for_secrets_key(spec)
            && self.placements.len() + claim.workers.len() <= limits::PLAN_PLACEMENTS;
        quota.take(spec, members);
        self.room.take_of_job(group, members);
        let expected_us = self.expected_us(&run, spec.timeout_ms);
        for worker in &claim.workers {
            let seat = self.room.suitable(spec, *worker).filter(|_| state.may_run(*worker, tenant, spec));
            is_free &= seat.is_some_and(|seat| self.room.fits_now(spec, &seat));
            if let Some(mut seat) = seat {
                self.take(&mut seat, (spec, expected_us), 1)?;
                self.room.settle();
            }
        }
        if is_free {
            let members =
                TaskRange { first: task, count: members }.tasks().map(TaskRange::single).zip(&claim.workers);
            self.placements.extend(members.map(|(tasks, worker)| Placement {
                worker: *worker,
                tasks,
                epoch: run.epoch,
            }));
        }
        Some(())
    }
}
