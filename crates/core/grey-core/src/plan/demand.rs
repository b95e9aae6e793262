//! The tasks that wait only for a worker.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::room::Room;
use crate::fair_share::TaskKind;
use crate::model::{TaskId, TaskSpec, TenantId};
use crate::state::State;
use crate::workers::{Applicant, Partition};

/// The most groups of waiting tasks that are counted, divided among the tenants. Each tenant gets at least
/// [`GROUPS_OF_A_TENANT`].
const GROUPS_COUNTED: usize = 16_384;
const GROUPS_OF_A_TENANT: usize = 16;

/// The most kinds of demand.
const KINDS: usize = 1_024;

/// Waiting tasks of a tenant that have the same requirements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Demand {
    /// The tasks as a restricted worker sees them. The time that they need is rounded up to whole seconds.
    pub applicant: Applicant,
    /// The specification of one of the tasks.
    pub spec: Arc<TaskSpec>,
    /// The owners whose workers the tenant permits, sorted. Empty if it permits all.
    pub owners: Vec<String>,
    /// The definition of their partition.
    pub partition: Option<Arc<Partition>>,
    pub tasks: u64,
}

impl Demand {
    /// The demand of 1 task of a group.
    pub fn of_one(state: &State, group: TaskId) -> Option<Demand> {
        Some(Demand::of(state, state.applicant(group)?, state.spec(group)?.clone()))
    }

    /// The demand of 1 task that is not submitted yet.
    pub fn of_new(state: &State, tenant: TenantId, spec: Arc<TaskSpec>) -> Option<Demand> {
        Some(Demand::of(state, state.applicant_of(tenant, &spec, None)?, spec))
    }

    fn of(state: &State, applicant: Applicant, spec: Arc<TaskSpec>) -> Demand {
        let owners = state.permitted_owners(applicant.tenant).to_vec();
        Demand { applicant, partition: state.partition_of(&spec).cloned(), spec, owners, tasks: 1 }
    }
}

/// The demand so far, by the requirements of its tasks.
#[derive(Default)]
struct Kinds(BTreeMap<(Applicant, u32, TaskKind), Demand>);

impl Kinds {
    fn add(&mut self, state: &State, mut applicant: Applicant, spec: &Arc<TaskSpec>, tasks: u32) {
        applicant.needs_ms = applicant.needs_ms.div_ceil(1_000).saturating_mul(1_000);
        let kind = (applicant, spec.members(), TaskKind::of(spec, None));
        if self.0.len() < KINDS || self.0.contains_key(&kind) {
            let new = || Demand { tasks: 0, ..Demand::of(state, applicant, spec.clone()) };
            self.0.entry(kind).or_insert_with(new).tasks += u64::from(tasks);
        }
    }

    /// A prefetched task can wait behind a long one for hours, and moves as soon as another worker has room.
    fn add_prefetched(&mut self, state: &State) {
        let attempts = state.seats.overfull.iter().flat_map(|(_, worker)| state.prefetched_on(*worker));
        for attempt in attempts.take(GROUPS_COUNTED) {
            if let Some(live) = state.live.get(&attempt.task)
                && let Some(spec) = state.spec(live.group)
                && let Some(applicant) = state.applicant(live.group)
            {
                self.add(state, applicant, spec, 1);
            }
        }
    }
}

/// The tasks that wait for a worker, as far as quotas and the limits of their jobs would let them start.
pub fn demand(state: &State) -> Vec<Demand> {
    let mut kinds = Kinds::default();
    kinds.add_prefetched(state);
    let mut room = Room::new(state);
    let counted = (GROUPS_COUNTED / state.ready.len().max(1)).max(GROUPS_OF_A_TENANT);
    for (tenant, waiting) in &state.ready {
        let Some(mut quota) = state.tenants.get(tenant).map(|row| state.quota_room(*tenant, row)) else {
            continue;
        };
        for key in waiting.iter().take(counted) {
            let (Some(spec), Some(group), Some(applicant)) =
                (state.spec(key.group), state.groups.get(&key.group), state.applicant(key.group))
            else {
                continue;
            };
            let members = spec.members();
            let waiting =
                if state.live.contains_key(&key.task) { members.into() } else { group.pending.count() };
            let allowed = quota.times(spec).min(room.room_of_job(key.group).unwrap_or(u32::MAX));
            let count = u32::try_from(waiting).unwrap_or(u32::MAX).min(allowed);
            if count < members || state.waits_for_secrets_key(spec) {
                continue;
            }
            quota.take(spec, room.take_of_job(key.group, count));
            kinds.add(state, applicant, spec, count);
        }
    }
    kinds.0.into_values().collect()
}
