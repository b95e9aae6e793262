//! Workers for the members of a gang. A gang holds nothing until all members fit, so 2 gangs cannot block each other.

use std::collections::{BTreeMap, BTreeSet};

use super::reservation::{Reservation, Timeline};
use super::room::Run;
use super::service_share::Planner;
use crate::model::{JobId, Placement, TaskId, TaskRange, TaskSpec, WorkerId, limits, times_fitting};
use crate::workers::FreeCapacity;

/// Workers and attempts that a plan checks for all gangs together. Further gangs wait for the next plans.
const MAX_CHECKED: usize = 2 * limits::WORKERS;

/// The workers that are compared for the reservation of a gang, beyond 1 for each member.
const FURTHER_WORKERS: usize = 32;

impl<'a> Planner<'a> {
    /// Workers on which a task, or members of its gang, could start at once, each with their number. The members are
    /// fewer than the gang has if it does not fit.
    pub(super) fn seats_for(&mut self, spec: &TaskSpec) -> Vec<(FreeCapacity, u32)> {
        self.room.settle();
        let (room, from) = (&self.room, (spec.resources.cpu_millicores, 0, WorkerId(0)));
        let unchanged =
            room.of_state().by_free_resources.range(from..).filter(|key| !room.moved.contains_key(&key.2));
        let (mut seats, mut left) = (Vec::new(), spec.members());
        for (.., worker) in room.seats.by_free_resources.range(from..).chain(unchanged) {
            if left == 0 || self.checked_for_gangs >= MAX_CHECKED {
                break;
            }
            self.checked_for_gangs += 1;
            let Some(seat) = room.suitable(spec, *worker).filter(|seat| room.fits_now(spec, seat)) else {
                continue;
            };
            // A reservation admits 1 task at a time.
            let admitted = if room.reserved.contains_key(worker) { 1 } else { seat.slots_free };
            let limits =
                [left, admitted, room.times_devices_free(spec, *worker), room.probes_left(spec, *worker)];
            let count = limits.into_iter().fold(times_fitting(&spec.resources, &seat.free), u32::min);
            left -= count;
            seats.push((seat, count));
        }
        seats
    }

    /// Places all members, if the plan has room for that many placements.
    pub(super) fn place_gang(
        &mut self,
        run: &Run<'a>,
        seats: Vec<(FreeCapacity, u32)>,
        expected_us: u64,
    ) -> Option<()> {
        let members = TaskRange { first: run.group, count: run.spec.members() };
        if self.placements.len() + members.count as usize > limits::PLAN_PLACEMENTS {
            return None;
        }
        self.room.take_of_job(run.group, members.count);
        let mut tasks = members.tasks().map(TaskRange::single);
        for (mut seat, count) in seats {
            self.take(&mut seat, (run.spec, expected_us), count)?;
            let placement = |tasks| Placement { worker: seat.worker, tasks, epoch: run.epoch };
            self.placements.extend(tasks.by_ref().take(count as usize).map(placement));
        }
        Some(())
    }

    /// The workers on which all members are expected to fit first, among the least loaded ones.
    pub(super) fn reserve_for_gang(
        &mut self,
        group: TaskId,
        spec: &TaskSpec,
    ) -> Option<Vec<(WorkerId, Reservation)>> {
        let (state, members) = (self.room.state, spec.members() as usize);
        let (mut timelines, mut openings) = (BTreeMap::new(), Vec::new());
        for (_, worker) in &state.seats.by_load {
            if timelines.len() >= members + FURTHER_WORKERS || self.checked_for_gangs >= MAX_CHECKED {
                break;
            }
            self.checked_for_gangs += 1;
            // The state does not include the placements of this plan yet. The next plan checks these workers again.
            let is_free = !self.room.reserved.contains_key(worker) && !self.placed.contains_key(worker);
            let seat = is_free.then(|| self.room.suitable_to_wait(spec, *worker)).flatten();
            if let Some(timeline) = seat.and_then(|_| Timeline::of(state, *worker, group)) {
                self.checked_for_gangs += timeline.attempts();
                openings.extend(timeline.openings(spec).into_iter().map(|at_ms| (at_ms, *worker)));
                timelines.insert(*worker, timeline);
            }
        }
        openings.sort_unstable();
        let first = openings.get(..members)?;
        let mut counts = BTreeMap::<WorkerId, u32>::new();
        first.iter().for_each(|(_, worker)| *counts.entry(*worker).or_default() += 1);
        let (starts_ms, _) = *first.last()?;
        let late = first.iter().filter_map(|(at_ms, worker)| Some(timelines.get(worker)?.late_until(*at_ms)));
        let late: Vec<JobId> = late.flatten().collect::<BTreeSet<_>>().into_iter().collect();
        let reserve = |(worker, count)| {
            Some((worker, timelines.get(&worker)?.reservation(spec, count, starts_ms, &late)))
        };
        counts.into_iter().map(reserve).collect()
    }
}
