//! The tasks that wait only for a worker, and the number of new machines that they would fill.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::room::Room;
use crate::fair_share::TaskKind;
use crate::model::{
    DEVICE_MILLI, GPU_MEMORY_LABEL, GPU_MODEL_LABEL, PARTITION_LABEL, Resources, TaskId, TaskSpec,
    label_value, multiplied, times_fitting,
};
use crate::state::State;
use crate::tenants::is_permitted;
use crate::workers::{Applicant, Partition, Restriction};

/// The most groups of waiting tasks that are counted, divided among the tenants. Each tenant gets at least
/// [`GROUPS_OF_A_TENANT`].
const GROUPS_COUNTED: usize = 16_384;
const GROUPS_OF_A_TENANT: usize = 16;

/// The most kinds of demand.
const KINDS: usize = 1_024;

/// A new machine takes about this long to start. Shorter tasks are assumed to run one after another within this time,
/// so that a burst of them does not start a machine each.
const START_MS: u64 = 60_000;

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
        let applicant = state.applicant(group)?;
        let owners = state.permitted_owners(applicant.tenant).to_vec();
        let spec = state.spec(group)?.clone();
        Some(Demand { applicant, partition: state.partition_of(&spec).cloned(), spec, owners, tasks: 1 })
    }
}

/// The tasks that wait for a worker, as far as quotas and the limits of their jobs would let them start.
pub fn demand(state: &State) -> Vec<Demand> {
    let (mut kinds, mut room) = (BTreeMap::new(), Room::new(state));
    let counted = (GROUPS_COUNTED / state.ready.len().max(1)).max(GROUPS_OF_A_TENANT);
    for (tenant, waiting) in &state.ready {
        let Some(mut quota) = state.tenants.get(tenant).map(|row| state.quota_room(*tenant, row)) else {
            continue;
        };
        for key in waiting.iter().take(counted) {
            let (Some(spec), Some(group), Some(mut applicant)) =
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
            applicant.needs_ms = applicant.needs_ms.div_ceil(1_000).saturating_mul(1_000);
            let kind = (applicant, members, TaskKind::of(spec, None));
            if kinds.len() < KINDS || kinds.contains_key(&kind) {
                let owners = state.permitted_owners(*tenant);
                kinds
                    .entry(kind)
                    .or_insert_with(|| Demand {
                        applicant,
                        spec: spec.clone(),
                        owners: owners.to_vec(),
                        partition: state.partition_of(spec).cloned(),
                        tasks: 0,
                    })
                    .tasks += u64::from(count);
            }
        }
    }
    kinds.into_values().collect()
}

/// Describes the workers that a pool of machines starts. They are assumed to meet any requirement that is not
/// described here.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Shape {
    pub cpu_millicores: u64,
    pub memory_bytes: u64,
    /// The number of devices of each kind.
    pub devices: BTreeMap<String, u32>,
    /// Sorted by key.
    pub labels: Vec<(String, String)>,
    /// The tasks that such a worker accepts. The deadline is relative to the worker's start.
    pub restriction: Restriction,
    pub owner: Option<String>,
}

/// The room of a machine that does not exist yet.
#[derive(Clone)]
struct Machine<'a> {
    free: Resources,
    device_milli: BTreeMap<&'a str, u64>,
}

impl<'a> Machine<'a> {
    fn of(shape: &'a Shape) -> Machine<'a> {
        let Shape { cpu_millicores, memory_bytes, .. } = *shape;
        let devices =
            shape.devices.iter().map(|(name, count)| (name.as_str(), u64::from(*count) * DEVICE_MILLI));
        Machine {
            free: Resources { cpu_millicores, memory_bytes, disk_bytes: u64::MAX },
            device_milli: devices.collect(),
        }
    }

    fn room_for(&self, spec: &TaskSpec) -> u64 {
        let by_resources =
            if spec.resources.fits(&self.free) { times_fitting(&spec.resources, &self.free) } else { 0 };
        let by_devices = spec.devices.iter().map(|kind| {
            self.device_milli
                .get(kind.name.as_str())
                .map_or(0, |free| free / spec.device_milli(&kind.name).max(1))
        });
        by_devices.fold(by_resources.into(), u64::min)
    }

    /// Takes as many of these tasks as fit, and returns their number.
    fn take(&mut self, spec: &TaskSpec, tasks: u64) -> u64 {
        let count = self.room_for(spec).min(tasks);
        let total = u32::try_from(count).ok().and_then(|count| multiplied(&spec.resources, count));
        self.free = self.free.saturating_sub(&total.unwrap_or(self.free));
        for (name, free) in &mut self.device_milli {
            *free = free.saturating_sub(spec.device_milli(name).saturating_mul(count));
        }
        count
    }
}

impl Shape {
    /// Whether a new worker could run a task.
    pub fn takes(&self, Demand { spec, applicant, owners, partition, .. }: &Demand) -> bool {
        let is_in_partition =
            partition.as_ref().is_some_and(|partition| partition.selects(None, &self.labels));
        let has = |label: &(String, String)| {
            self.labels.binary_search(label).is_ok() || (label.0 == PARTITION_LABEL && is_in_partition)
        };
        let is_described = |key| label_value(&self.labels, key).is_some();
        Machine::of(self).room_for(spec) > 0
            && spec.constraints.labels.iter().all(has)
            && spec.options.placement.as_ref().is_none_or(|rules| {
                !rules.needs_named_workers(spec.members())
                    && rules.accepts(None, &self.labels, self.cpu_millicores)
            })
            && (!is_described(GPU_MODEL_LABEL) || spec.needs().gpu.accepts_model(&self.labels))
            && (!is_described(GPU_MEMORY_LABEL) || spec.needs().gpu.accepts_memory(&self.labels))
            && self.restriction.excludes(*applicant, 0).is_none()
            && is_permitted(owners, self.owner.as_deref())
    }
}

/// How many machines each pool needs to meet the demand, up to the pool's maximum. Tasks go to earlier pools first.
pub fn machines_for(demand: &[Demand], pools: &[(Shape, u32)]) -> Vec<u32> {
    let at_once = |kind: &Demand| match kind.applicant.needs_ms {
        needs_ms @ 1..START_MS => {
            kind.tasks.saturating_mul(needs_ms).div_ceil(START_MS).max(kind.spec.members().into())
        }
        _ => kind.tasks,
    };
    let mut left: Vec<(&Demand, u64)> = demand.iter().map(|kind| (kind, at_once(kind))).collect();
    // Large tasks are packed first, so that small ones can fill the gaps.
    left.sort_by_key(|(Demand { spec, .. }, _)| core::cmp::Reverse((spec.devices.len(), spec.resources)));
    let fill = |(shape, most): &(Shape, u32)| {
        let (empty, mut machines) = (Machine::of(shape), Vec::<Machine<'_>>::new());
        for (kind, tasks) in &mut left {
            let spec = &kind.spec;
            let members = u64::from(spec.members());
            // The most members on 1 machine: of each gang, and of all gangs together.
            let (of_each, of_all) = match &spec.options.placement {
                Some(rules) if rules.distinct => (1, (*tasks / members.max(1)).max(1)),
                _ => (empty.room_for(spec), u64::MAX),
            };
            let can_hold_gang = of_each.saturating_mul((*most).into()) >= members;
            if !can_hold_gang || !shape.takes(kind) {
                continue;
            }
            for place in 0..*most as usize {
                if *tasks == 0 {
                    break;
                }
                if place == machines.len() {
                    machines.push(empty.clone());
                }
                *tasks -= machines.get_mut(place).map_or(0, |machine| machine.take(spec, of_all.min(*tasks)));
            }
        }
        u32::try_from(machines.len()).unwrap_or(*most)
    };
    pools.iter().map(fill).collect()
}
