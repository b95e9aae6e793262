//! Reservations of workers for tasks that need more room than 1 ending attempt leaves. Without them smaller tasks
//! would take every part as it becomes free.
//!
//! Reservations are not stored. Each plan derives them from the state, in the same order of tenants and tasks as
//! placements.

use crate::capacity_index::FreeCapacity;
use crate::constraint::Devices;
use crate::ids::{TaskId, WorkerId};
use crate::rows::LiveTask;
use crate::service::expected_us;
use crate::spec::{Resources, TaskSpec};
use crate::state::State;

/// Attempts of a worker that are checked at most for a reservation.
const OCCUPANTS: usize = 1_024;

/// A worker that is reserved for a large task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Reservation {
    /// The time at which enough attempts are expected to have ended, in cluster milliseconds.
    pub(super) starts_ms: u64,
    /// The room that remains beside the large task at that time.
    spare: Resources,
    /// The devices that remain beside it, of the kinds that it needs.
    spare_devices: Vec<Devices>,
}

/// The number of devices of a kind that a task needs.
fn devices_of(spec: &TaskSpec, name: &str) -> u32 {
    spec.devices.iter().find(|kind| kind.name == name).map_or(0, |kind| kind.count)
}

/// Whether a task needs more devices than any 1 attempt of a worker holds. Free ones do not count, because smaller tasks
/// would take them meanwhile.
pub(super) fn needs_devices_of_several(state: &State, worker: WorkerId, spec: &TaskSpec) -> bool {
    if spec.devices.iter().map(|kind| u64::from(kind.count)).sum::<u64>() < 2 {
        return false;
    }
    let frees_enough =
        |ending: &TaskSpec| spec.devices.iter().all(|kind| devices_of(ending, &kind.name) >= kind.count);
    let occupants = state.occupants.get(&worker).into_iter().flatten().take(OCCUPANTS);
    !occupants
        .filter_map(|task| state.specs.get(&state.live.get(task)?.group))
        .any(|ending| frees_enough(ending))
}

/// The free resources of which a task finds enough. Smaller tasks would take the others before an attempt adds to them.
pub(super) fn sufficient(free: &Resources, needed: &Resources) -> Resources {
    let enough = |free: u64, needed: u64| if free >= needed { free } else { 0 };
    Resources {
        cpu_millicores: enough(free.cpu_millicores, needed.cpu_millicores),
        memory_bytes: enough(free.memory_bytes, needed.memory_bytes),
        disk_bytes: enough(free.disk_bytes, needed.disk_bytes),
    }
}

/// The time at which an attempt is expected to end, in cluster milliseconds. It may have passed.
fn expected_end_ms(state: &State, live: &LiveTask) -> Option<u64> {
    let job = state.groups.get(&live.group)?.job;
    let since_ms = live.clock.map_or(state.meta.time_ms, |clock| clock.started_ms);
    Some(since_ms.saturating_add(expected_us(&state.job_service(job)) / 1_000))
}

/// Whether a task of `group` fits into a worker's free room after the end of an attempt that is not very late. A very late
/// one may run for hours, and the free room would idle beside it.
pub(super) fn is_last_end_in_sight(
    state: &State,
    seat: &FreeCapacity,
    spec: &TaskSpec,
    group: TaskId,
) -> bool {
    let now_ms = state.meta.time_ms;
    // The limit grows with the wait, so that a stream of late attempts cannot starve the task.
    let most_late_ms =
        state.groups.get(&group).map_or(0, |group| now_ms.saturating_sub(group.queued_at_ms) / 2);
    let occupants = state.occupants.get(&seat.worker).into_iter().flatten().take(OCCUPANTS);
    occupants.filter_map(|task| state.live.get(task)).any(|live| {
        let leaves_enough = |ending: &Resources| spec.resources.fits(&seat.free.saturating_add(ending));
        state.specs.get(&live.group).is_some_and(|ending| leaves_enough(&ending.resources))
            && expected_end_ms(state, live)
                .is_some_and(|end_ms| now_ms.saturating_sub(end_ms) <= most_late_ms)
    })
}

impl Reservation {
    /// Reserves a worker for a task that does not fit there yet. `None` if the worker holds more than [`OCCUPANTS`]
    /// attempts.
    pub(super) fn of(state: &State, worker: WorkerId, spec: &TaskSpec) -> Option<Reservation> {
        let row = state.workers.get(&worker)?;
        let occupants = state.occupants.get(&worker)?;
        if occupants.len() > OCCUPANTS {
            return None;
        }
        let now_ms = state.meta.time_ms;
        // Both include the large task.
        let mut charged = spec.resources;
        let mut devices = spec.devices.clone();
        let mut ends = Vec::with_capacity(occupants.len());
        for task in occupants {
            let live = state.live.get(task)?;
            let occupant = state.specs.get(&live.group)?;
            let ends_ms = expected_end_ms(state, live)?;
            charged = charged.saturating_add(&occupant.resources);
            for kind in &mut devices {
                kind.count = kind.count.saturating_add(devices_of(occupant, &kind.name));
            }
            ends.push((ends_ms.max(now_ms), *task, occupant));
        }
        ends.sort_unstable_by_key(|(ends_ms, task, _)| (*ends_ms, *task));
        let beside = |used: &Devices| {
            let all = row.devices.iter().find(|kind| kind.name == used.name)?.count;
            Some(Devices { name: used.name.clone(), count: all.checked_sub(used.count)? })
        };
        for (starts_ms, _, occupant) in ends {
            charged = charged.saturating_sub(&occupant.resources);
            for kind in &mut devices {
                kind.count = kind.count.saturating_sub(devices_of(occupant, &kind.name));
            }
            if charged.fits(&row.capacity)
                && let Some(spare_devices) = devices.iter().map(beside).collect()
            {
                return Some(Reservation {
                    starts_ms,
                    spare: row.capacity.saturating_sub(&charged),
                    spare_devices,
                });
            }
        }
        None
    }

    /// Whether a smaller task may still be placed here. It must end in time, or leave enough room for the large one. An
    /// equal time is too late: each attempt that has just begun would admit the next one of its length, for ever.
    pub(super) fn admits(&self, spec: &TaskSpec, ends_ms: u64) -> bool {
        ends_ms < self.starts_ms
            || (spec.resources.fits(&self.spare)
                && self.spare_devices.iter().all(|spare| devices_of(spec, &spare.name) <= spare.count))
    }

    /// Notes that a smaller task was placed here.
    pub(super) fn took(&mut self, spec: &TaskSpec, ends_ms: u64) {
        if ends_ms >= self.starts_ms {
            self.spare = self.spare.saturating_sub(&spec.resources);
            for spare in &mut self.spare_devices {
                spare.count = spare.count.saturating_sub(devices_of(spec, &spare.name));
            }
        }
    }
}
