//! An index of the workers' free capacity, updated with their rows. So the cost of a plan depends on its placements
//! and not on the size of the cluster.

use core::cmp::Reverse;
use std::collections::BTreeSet;

use super::rows::{Presence, Worker};
use crate::model::{Resources, WorkerId, limits};

/// The free capacity of a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FreeCapacity {
    pub(crate) worker: WorkerId,
    pub(crate) free: Resources,
    pub(crate) capacity: Resources,
    /// Resources of the attempts that the worker holds. They can exceed its capacity.
    pub(crate) charged: Resources,
    pub(crate) slots_free: u32,
}

impl FreeCapacity {
    pub(crate) fn of(worker: WorkerId, row: &Worker) -> FreeCapacity {
        let slots_free = row.usable_slots().saturating_sub(row.held);
        let (capacity, charged) = (row.capacity, Resources::default());
        let mut seat = FreeCapacity { worker, free: capacity, capacity, charged, slots_free };
        seat.charge(&row.charged);
        seat
    }

    /// Takes resources.
    pub(crate) fn charge(&mut self, more: &Resources) {
        self.charged = self.charged.saturating_add(more);
        self.free = self.capacity.saturating_sub(&self.charged);
    }

    /// Returns resources.
    pub(crate) fn discharge(&mut self, less: &Resources) {
        self.charged = self.charged.saturating_sub(less);
        self.free = self.capacity.saturating_sub(&self.charged);
    }

    /// The most charged dimension of the worker, in [`FULL`]ths of its capacity, rounded up. Above `FULL`, some of its
    /// attempts wait for others.
    pub(crate) fn load(&self) -> u32 {
        let part = |charged: u64, capacity: u64| match charged {
            0 => 0,
            _ => (u128::from(charged) * u128::from(FULL)).div_ceil(u128::from(capacity).max(1)),
        };
        let (charged, capacity) = (&self.charged, &self.capacity);
        let load = part(charged.cpu_millicores, capacity.cpu_millicores)
            .max(part(charged.memory_bytes, capacity.memory_bytes))
            .max(part(charged.disk_bytes, capacity.disk_bytes));
        u32::try_from(load).unwrap_or(u32::MAX)
    }
}

/// The load of a worker whose charges equal its capacity.
pub(crate) const FULL: u32 = 1_024;

/// Order of the search for the least loaded worker.
pub(crate) type ByLoad = (u32, WorkerId);

/// Order of the search for the tightest fit.
pub(crate) type ByRoom = (u64, u64, WorkerId);

/// Order of the search for the most free slots.
pub(crate) type BySlots = (Reverse<u32>, WorkerId);

/// Workers with a free slot, in each order, and workers with attempts that wait for others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CapacityIndex {
    pub(crate) by_free_resources: BTreeSet<ByRoom>,
    pub(crate) by_slots: BTreeSet<BySlots>,
    pub(crate) by_load: BTreeSet<ByLoad>,
    /// Workers with a load above [`FULL`], the least loaded first. They need no free slot.
    pub(crate) overfull: BTreeSet<ByLoad>,
}

impl CapacityIndex {
    pub(crate) const EMPTY: CapacityIndex = CapacityIndex {
        by_free_resources: BTreeSet::new(),
        by_slots: BTreeSet::new(),
        by_load: BTreeSet::new(),
        overfull: BTreeSet::new(),
    };

    pub(crate) fn set(&mut self, seat: &FreeCapacity, present: bool) {
        let load = (seat.load(), seat.worker);
        if load.0 > FULL {
            if present {
                self.overfull.insert(load);
            } else {
                self.overfull.remove(&load);
            }
        }
        if seat.slots_free == 0 {
            return;
        }
        let room = (seat.free.cpu_millicores, seat.free.memory_bytes, seat.worker);
        let slots = (Reverse(seat.slots_free), seat.worker);
        if present {
            self.by_free_resources.insert(room);
            self.by_slots.insert(slots);
            self.by_load.insert(load);
        } else {
            self.by_free_resources.remove(&room);
            self.by_slots.remove(&slots);
            self.by_load.remove(&load);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_slots.is_empty()
    }
}

/// The total of all workers' cpu, memory and slots. Wide enough for any number of workers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Totals([u128; 3]);

impl Totals {
    fn parts(row: &Worker) -> [u128; 3] {
        if row.presence == Presence::Lost {
            return [0; 3];
        }
        [row.capacity.cpu_millicores.into(), row.capacity.memory_bytes.into(), row.slots.into()]
    }

    pub(crate) fn set(&mut self, row: &Worker, present: bool) {
        for (total, part) in self.0.iter_mut().zip(Totals::parts(row)) {
            *total = if present { total.saturating_add(part) } else { total.saturating_sub(part) };
        }
    }

    /// The totals as divisors: never zero, and small enough for products with weights.
    pub(crate) fn divisors(&self) -> [u64; 3] {
        self.0.map(|total| u64::try_from(total).unwrap_or(u64::MAX).clamp(1, limits::RESOURCE_TOTAL))
    }
}
