//! The owner and the labels that a worker gets from its join token.

use std::collections::BTreeMap;

use super::partitions::partition_in;
use super::register::RegisterWorker;
use super::rows::Worker;
use crate::jobs::Phase;
use crate::model::{
    ADDRESS_LABEL, Ability, AttemptId, Effect, TaskId, TenantId, WorkerId, certified_tier, is_mount_label,
};
use crate::state::{Stop, Transaction, not_admitted};

/// The key under which a worker's row has its owner, because the row's encoding cannot grow. No version accepts an empty key
/// from a worker, a token or a task, and it sorts first.
const OWNER_KEY: &str = "";

impl Worker {
    pub fn owner(&self) -> Option<&str> {
        self.labels
            .first()
            .filter(|label| label.0 == OWNER_KEY && partition_in(label).is_none())
            .map(|(_, owner)| owner.as_str())
    }

    /// Its labels without the entries of its owner and its partitions.
    pub fn listed_labels(&self) -> impl Iterator<Item = &(String, String)> {
        self.labels.iter().filter(|(key, _)| key != OWNER_KEY)
    }
}

impl Transaction<'_> {
    /// Applies the terms of its token to the labels that a worker has announced.
    pub(crate) fn fix_labels(&mut self, worker: WorkerId) {
        let Some(row) = self.rows.workers.get_mut(&worker) else { return };
        let Some(terms) = self.rows.base.origin_of(&row.node).map(|origin| &origin.terms) else { return };
        // The address and the mounts only travel as labels. They describe the machine, as its capacity does.
        let is_own =
            |key: &str| terms.added.exact_labels.is_none() || key == ADDRESS_LABEL || is_mount_label(key);
        row.labels.retain(|(key, _)| is_own(key) && terms.labels.iter().all(|(fixed, _)| fixed != key));
        row.labels.extend(terms.labels.iter().cloned());
        row.labels.extend(terms.added.owner.clone().map(|owner| (OWNER_KEY.to_owned(), owner)));
        row.labels.sort();
    }

    /// Refuses a worker whose statements would not match its certificate, before it runs tasks in vain.
    pub(crate) fn check_signs_owner(&self, body: &RegisterWorker) -> Result<(), Stop> {
        let state = self.rows.base;
        let envelope = || state.certificate(&body.certificate).map(|(_, bytes)| bytes);
        if state.owner_of(&body.node).is_some()
            && !body.abilities.has(Ability::SignOwner)
            && certified_tier(envelope()).owner().is_some()
        {
            return not_admitted(
                "the worker has an owner, which its version of Grey cannot sign; upgrade the worker",
            );
        }
        Ok(())
    }

    /// Revokes a tenant's unstarted attempts on the workers of other owners, and ends its claims there.
    pub(crate) fn withdraw_from_others(
        &mut self,
        tenant: TenantId,
        is_permitted: impl Fn(Option<&str>) -> bool,
    ) {
        let state = self.rows.base;
        let is_other = |worker: &WorkerId| !is_permitted(state.workers.get(worker).and_then(Worker::owner));
        let tenant_of = |group: TaskId| Some(state.jobs.get(&state.groups.get(&group)?.job)?.info.tenant);
        let mut revoked = BTreeMap::<WorkerId, Vec<AttemptId>>::new();
        for (task, live) in state.live.iter().filter(|(_, live)| tenant_of(live.group) == Some(tenant)) {
            if let Phase::Assigned { worker } = live.phase
                && is_other(&worker)
            {
                revoked.entry(worker).or_default().push(AttemptId { task: *task, epoch: live.epoch });
            } else if state.claims.get(task).is_some_and(|claim| claim.workers.iter().any(is_other)) {
                self.drop_claim(*task);
                self.rows.live.get_mut(task).into_iter().for_each(|live| live.phase = Phase::Ready);
            }
        }
        self.effects
            .extend(revoked.into_iter().map(|(worker, attempts)| Effect::Revoke { worker, attempts }));
    }
}
