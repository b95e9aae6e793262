//! Work stealing below [`crate::SERVICE_LEVEL`]: idle workers take attempts that wait on overfull ones.

use std::collections::BTreeMap;

use crate::jobs::Phase;
use crate::model::{AttemptId, Devices, TaskSpec, WorkerId};
use crate::state::State;
use crate::workers::{FreeCapacity, Worker};

impl State {
    pub(crate) fn old_steal(&self, budget: u32) -> BTreeMap<WorkerId, Vec<AttemptId>> {
        let mut asked: BTreeMap<WorkerId, Vec<AttemptId>> = BTreeMap::new();
        if !self.old_plan(1).placements.is_empty() {
            return asked;
        }
        let mut idle: Vec<(WorkerId, Worker)> = self
            .workers
            .iter()
            .map(|(id, row)| (row, FreeCapacity::of(*id, row)))
            .filter(|(row, seat)| {
                seat.slots_free > 0 && seat.free.cpu_millicores > 0 && row.held < row.started_at_once()
            })
            .map(|(row, seat)| (seat.worker, row.clone()))
            .collect();
        if idle.is_empty() {
            return asked;
        }
        // These workers hold attempts that they cannot have started.
        let overfull = self.workers.iter().filter(|(_, worker)| worker.is_overfull() && !worker.cordoned);
        let mut holders: BTreeMap<WorkerId, Worker> =
            overfull.map(|(id, worker)| (*id, worker.clone())).collect();
        if holders.is_empty() {
            return asked;
        }
        let mut left = budget;
        // The latest attempts are the least likely to have started.
        for (task, live) in self.live.iter().rev() {
            let Phase::Assigned { worker } = live.phase else { continue };
            let (Some(holder), Some(spec)) = (holders.get_mut(&worker), self.specs.get(&live.group)) else {
                continue;
            };
            if left == 0 {
                break;
            }
            if !holder.is_relieved_of(spec) {
                continue;
            }
            let taker = idle.iter_mut().find(|(id, taker)| {
                taker.usable_slots() > taker.held
                    && taker.held < taker.started_at_once()
                    && taker.could_start(spec)
                    && self.executor_room(*id, spec.executor) == u32::MAX
            });
            let Some((_, taker)) = taker else { continue };
            if holder.release(spec).is_none() || taker.charge(spec, 1).is_none() {
                continue;
            }
            left -= 1;
            asked.entry(worker).or_default().push(AttemptId { task: *task, epoch: live.epoch });
        }
        asked
    }
}

impl Worker {
    /// Whether the attempts that the worker holds need more than it has, so that some wait for others.
    fn is_overcharged(&self) -> bool {
        !self.charged.fits(&self.capacity)
            || self.devices.iter().any(|kind| kind.charged > u64::from(kind.count))
    }

    /// Whether some attempts wait on the worker for others. It lacks resources, or it holds more than the slots that
    /// it asks for. The latter happens when long attempts follow a run of short ones.
    fn is_overfull(&self) -> bool {
        self.is_overcharged() || self.held > self.slots
    }

    /// Whether the worker would be less overfull without a task. Revoking any other task is useless, because the
    /// planner would assign it to the worker again.
    fn is_relieved_of(&self, spec: &TaskSpec) -> bool {
        let (charged, capacity, needed) = (&self.charged, &self.capacity, &spec.resources);
        let over = |charged: u64, capacity: u64, needed: u64| charged > capacity && needed > 0;
        let over_devices = |needed: &Devices| {
            let kind = self.devices.iter().find(|kind| kind.name == needed.name);
            kind.is_some_and(|kind| over(kind.charged, kind.count.into(), needed.count.into()))
        };
        self.held > self.slots
            || over(charged.cpu_millicores, capacity.cpu_millicores, needed.cpu_millicores)
            || over(charged.memory_bytes, capacity.memory_bytes, needed.memory_bytes)
            || over(charged.disk_bytes, capacity.disk_bytes, needed.disk_bytes)
            || spec.devices.iter().any(over_devices)
    }

    /// The number of attempts that the worker starts at once, from its slots. It asks for at least twice as many.
    fn started_at_once(&self) -> u32 {
        self.slots.div_ceil(2)
    }
}
