//! The machines of an autoscaler that the waiting tasks would fill, and the part of each that they would use.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::demand::Demand;
use crate::model::{
    DEVICE_MILLI, GPU_MEMORY_LABEL, GPU_MODEL_LABEL, PARTITION_LABEL, Resources, TaskSpec, label_value,
    multiplied, times_fitting,
};
use crate::tenants::is_permitted;
use crate::workers::{Restriction, Worker};

/// A new machine takes about this long to start. Shorter tasks are assumed to run one after another within this time,
/// so that a burst of them does not start a machine each.
const START_MS: u64 = 60_000;

/// Describes the worker of a machine. It is assumed to meet any requirement that is not described here.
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
    /// Whether only a task with devices is a reason to have the machine. Others can fill its gaps.
    pub is_for_devices: bool,
    /// The most machines that its pool requests as one, if they wait in a queue. Single ones would start too far apart
    /// for a gang.
    pub most_together: Option<u32>,
    /// A recent worker of the same pool. It tells the isolation levels, the mounts and the GPU model, among others.
    pub sample: Option<Arc<Worker>>,
}

/// The machines that a pool can give to waiting tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PoolOffer {
    /// Its largest machine.
    pub shape: Shape,
    /// Those that are idle or starting.
    pub machines: Vec<Shape>,
    /// The most machines, including those.
    pub available: u32,
}

/// The resources that tasks would use on a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MachineSize {
    pub cpu_millicores: u64,
    pub memory_bytes: u64,
    pub devices: BTreeMap<String, u32>,
}

/// The machines of a pool that the waiting tasks need.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PoolPlan {
    /// For each of [`PoolOffer::machines`], whether a task would use it.
    pub is_needed: Vec<bool>,
    pub new: Vec<MachineSize>,
    /// For each gang, the number of new machines that must start together. They come first, and are equal.
    pub together: Vec<u32>,
}

impl PoolPlan {
    /// The number of all machines that the tasks need.
    pub fn machines(&self) -> usize {
        self.is_needed.iter().filter(|is_needed| **is_needed).count() + self.new.len()
    }
}

/// The room of a machine.
#[derive(Clone)]
struct Machine<'a> {
    shape: &'a Shape,
    free: Resources,
    device_milli: BTreeMap<&'a str, u64>,
    has_tasks: bool,
}

impl<'a> Machine<'a> {
    fn of(shape: &'a Shape) -> Machine<'a> {
        let Shape { cpu_millicores, memory_bytes, .. } = *shape;
        let devices =
            shape.devices.iter().map(|(name, count)| (name.as_str(), u64::from(*count) * DEVICE_MILLI));
        Machine {
            shape,
            free: Resources { cpu_millicores, memory_bytes, disk_bytes: u64::MAX },
            device_milli: devices.collect(),
            has_tasks: false,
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
        if !self.has_tasks && !self.shape.is_worth_starting(spec) {
            return 0;
        }
        let count = self.room_for(spec).min(tasks);
        let total = u32::try_from(count).ok().and_then(|count| multiplied(&spec.resources, count));
        self.free = self.free.saturating_sub(&total.unwrap_or(self.free));
        for (name, free) in &mut self.device_milli {
            *free = free.saturating_sub(spec.device_milli(name).saturating_mul(count));
        }
        self.has_tasks |= count > 0;
        count
    }

    fn used(&self) -> MachineSize {
        let mut devices = BTreeMap::new();
        for (name, count) in &self.shape.devices {
            let free = self.device_milli.get(name.as_str()).map_or(0, |milli| milli / DEVICE_MILLI);
            let used = count.saturating_sub(u32::try_from(free).unwrap_or(u32::MAX));
            if used > 0 {
                devices.insert(name.clone(), used);
            }
        }
        MachineSize {
            cpu_millicores: self.shape.cpu_millicores.saturating_sub(self.free.cpu_millicores),
            memory_bytes: self.shape.memory_bytes.saturating_sub(self.free.memory_bytes),
            devices,
        }
    }
}

impl Shape {
    /// Whether such a machine is started for a task.
    pub fn takes(&self, demand: &Demand) -> bool {
        self.is_worth_starting(&demand.spec) && self.could_run(demand)
    }

    /// The members of one gang that such a machine takes.
    fn members_of_each(&self, spec: &TaskSpec) -> u64 {
        Machine::of(self).room_for(spec).min(if is_distinct(spec) { 1 } else { u64::MAX })
    }

    fn machines_for_a_gang(&self, spec: &TaskSpec) -> u64 {
        u64::from(spec.members()).div_ceil(self.members_of_each(spec).max(1))
    }

    fn is_worth_starting(&self, spec: &TaskSpec) -> bool {
        !self.is_for_devices || !spec.devices.is_empty()
    }

    fn could_run(&self, Demand { spec, applicant, owners, partition, .. }: &Demand) -> bool {
        let is_in_partition =
            partition.as_ref().is_some_and(|partition| partition.selects(None, &self.labels));
        let has = |label: &(String, String)| {
            self.labels.binary_search(label).is_ok() || (label.0 == PARTITION_LABEL && is_in_partition)
        };
        let is_described = |key| label_value(&self.labels, key).is_some();
        Machine::of(self).room_for(spec) > 0
            && self.most_together.is_none_or(|most| self.machines_for_a_gang(spec) <= most.into())
            && spec.constraints.labels.iter().all(has)
            && spec.options.placement.as_ref().is_none_or(|rules| {
                !rules.needs_named_workers(spec.members())
                    && rules.accepts(None, &self.labels, self.cpu_millicores)
            })
            && (!is_described(GPU_MODEL_LABEL) || spec.needs().gpu.accepts_model(&self.labels))
            && (!is_described(GPU_MEMORY_LABEL) || spec.needs().gpu.accepts_memory(&self.labels))
            && self.restriction.excludes(*applicant, 0).is_none()
            && is_permitted(owners, self.owner.as_deref())
            && self.sample_suits(spec)
    }

    /// Whether the sample meets those needs of a task that do not depend on its CPUs, its memory, its name or its labels.
    fn sample_suits(&self, spec: &TaskSpec) -> bool {
        let Some(sample) = &self.sample else { return true };
        let mut rest = spec.clone();
        rest.devices.clear();
        rest.constraints.labels.clear();
        rest.options.placement = None;
        rest.options.avoided_nodes = None;
        // A worker without GPUs says nothing about those of its pool.
        if label_value(&sample.labels, GPU_MODEL_LABEL).is_none() {
            rest.options.gpu_model = None;
            rest.options.gpu_memory_bytes = None;
        }
        sample.is_of_kind(&rest) && spec.resources.disk_bytes <= sample.capacity.disk_bytes
    }
}

/// The tasks of a kind that have no machine yet.
#[derive(Clone)]
struct Unplaced<'a> {
    kind: &'a Demand,
    tasks: u64,
    /// The most of them on 1 machine.
    most_together: u64,
}

impl<'a> Unplaced<'a> {
    fn of(kind: &'a Demand) -> Unplaced<'a> {
        let members = u64::from(kind.spec.members()).max(1);
        let tasks = match kind.applicant.needs_ms {
            needs_ms @ 1..START_MS => kind.tasks.saturating_mul(needs_ms).div_ceil(START_MS).max(members),
            _ => kind.tasks,
        };
        let most_together = if is_distinct(&kind.spec) { (tasks / members).max(1) } else { u64::MAX };
        Unplaced { kind, tasks, most_together }
    }

    /// Whether the machines of a pool could run a whole gang of this kind.
    fn fits(&self, pool: &PoolOffer) -> bool {
        let spec = &self.kind.spec;
        pool.shape.members_of_each(spec).saturating_mul(pool.available.into()) >= spec.members().into()
    }

    /// Whether the new machines of such a gang are requested as one.
    fn starts_together(&self, pool: &PoolOffer) -> bool {
        pool.shape.most_together.is_some() && pool.shape.machines_for_a_gang(&self.kind.spec) > 1
    }

    fn place_on_all(&mut self, machines: &mut [Machine<'_>]) {
        for machine in machines {
            if self.tasks > 0 && machine.room_for(&self.kind.spec) > 0 && machine.shape.could_run(self.kind) {
                self.place_on(machine);
            }
        }
    }

    fn place_on(&mut self, machine: &mut Machine<'_>) {
        self.tasks -= machine.take(&self.kind.spec, self.most_together.min(self.tasks));
    }
}

fn is_distinct(spec: &TaskSpec) -> bool {
    spec.options.placement.as_ref().is_some_and(|rules| rules.distinct)
}

/// Places tasks on the machines that a pool has, and returns for each whether it got any.
fn fill_existing(pool: &PoolOffer, unplaced: &mut [Unplaced<'_>]) -> Vec<bool> {
    let mut machines = Vec::from_iter(pool.machines.iter().map(Machine::of));
    for kind in unplaced.iter_mut().filter(|kind| kind.fits(pool)) {
        let mut later = 0;
        if pool.shape.most_together.is_some() {
            // A part of a gang would keep its machines idle while the rest waits in the queue.
            let mut trial = kind.clone();
            trial.place_on_all(&mut machines.clone());
            later = trial.tasks + (kind.tasks - trial.tasks) % u64::from(kind.kind.spec.members()).max(1);
        }
        kind.tasks -= later;
        kind.place_on_all(&mut machines);
        kind.tasks += later;
    }
    machines.iter().map(|machine| machine.has_tasks).collect()
}

/// Gives new machines of their own to the gangs that need several of a pool at once.
fn add_gangs(pool: &PoolOffer, plan: &mut PoolPlan, unplaced: &mut [Unplaced<'_>]) {
    for kind in unplaced.iter_mut().filter(|kind| kind.starts_together(pool) && pool.shape.takes(kind.kind)) {
        let members = u64::from(kind.kind.spec.members());
        let count = u32::try_from(pool.shape.machines_for_a_gang(&kind.kind.spec)).unwrap_or(u32::MAX);
        let mut machine = Machine::of(&pool.shape);
        machine.take(&kind.kind.spec, members.div_ceil(count.into()));
        while kind.tasks >= members && plan.machines() + count as usize <= pool.available as usize {
            kind.tasks -= members;
            plan.new.extend(core::iter::repeat_n(machine.used(), count as usize));
            plan.together.push(count);
        }
    }
}

/// Places tasks on at most `most` new machines of a pool.
fn fill_new(pool: &PoolOffer, most: usize, unplaced: &mut [Unplaced<'_>]) -> Vec<MachineSize> {
    let mut machines = Vec::new();
    for kind in unplaced {
        if kind.tasks == 0
            || !kind.fits(pool)
            || kind.starts_together(pool)
            || !pool.shape.could_run(kind.kind)
        {
            continue;
        }
        for machine in &mut machines {
            kind.place_on(machine);
        }
        while kind.tasks > 0 && machines.len() < most && pool.shape.is_worth_starting(&kind.kind.spec) {
            let mut machine = Machine::of(&pool.shape);
            kind.place_on(&mut machine);
            machines.push(machine);
        }
    }
    machines.iter().map(Machine::used).collect()
}

/// The machines that each pool needs to meet the demand. Tasks go to the machines that exist, and then to new ones of
/// earlier pools. Otherwise a pool that fails again and again would cost a later one its place in a queue each time.
pub fn plan_machines(demand: &[Demand], pools: &[PoolOffer]) -> Vec<PoolPlan> {
    let mut unplaced = Vec::from_iter(demand.iter().map(Unplaced::of));
    // Large tasks are packed first, so that small ones can fill the gaps.
    unplaced.sort_by_key(|one| core::cmp::Reverse((one.kind.spec.devices.len(), one.kind.spec.resources)));
    let mut plans = Vec::new();
    for pool in pools {
        plans.push(PoolPlan { is_needed: fill_existing(pool, &mut unplaced), ..PoolPlan::default() });
    }
    for (pool, plan) in pools.iter().zip(&mut plans) {
        add_gangs(pool, plan, &mut unplaced);
        let most = (pool.available as usize).saturating_sub(plan.machines());
        plan.new.extend(fill_new(pool, most, &mut unplaced));
    }
    plans
}
