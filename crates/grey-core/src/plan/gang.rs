//! Workers for the members of a gang. A gang holds nothing until all members fit, so 2 gangs cannot block each other.

use std::collections::{BTreeMap, BTreeSet};

use super::reservation::{Reservation, Timeline};
use super::room::Run;
use super::service_share::Planner;
use crate::model::{
    JobId, Placement, SITE_LABEL, TaskId, TaskRange, TaskSpec, WorkerId, label_value, limits, times_fitting,
};
use crate::state::State;
use crate::workers::FreeCapacity;

/// Workers and attempts that a plan checks for all gangs together. Further gangs wait for the next plans.
const MAX_CHECKED: usize = 2 * limits::WORKERS;

/// The workers that are compared for the reservation of a gang, beyond 1 for each member.
const FURTHER_WORKERS: usize = 32;

/// A value of [`SITE_LABEL`]. The workers without that label are a site, too.
pub(super) type Site<'a> = Option<&'a str>;

/// Workers of 1 site on which members could start at once.
#[derive(Default)]
pub(super) struct Seats {
    /// Each with its number of members.
    pub(super) workers: Vec<(FreeCapacity, u32)>,
    pub(super) members: u32,
}

impl State {
    /// The site of a worker, as far as it matters to a task.
    pub(super) fn site_for(&self, spec: &TaskSpec, worker: WorkerId) -> Site<'_> {
        spec.options.gang?;
        label_value(&self.workers.get(&worker)?.labels, SITE_LABEL)
    }

    /// The most members of a gang that fit at 1 site of these suitable workers, when they are empty.
    pub fn most_members_together(&self, spec: &TaskSpec, workers: impl Iterator<Item = WorkerId>) -> u32 {
        let mut sites = BTreeMap::<Site<'_>, u32>::new();
        for worker in workers {
            let sum = sites.entry(self.site_for(spec, worker)).or_default();
            *sum = sum.saturating_add(self.workers.get(&worker).map_or(0, |row| row.most_members(spec)));
            if *sum >= spec.members() {
                return spec.members();
            }
        }
        sites.into_values().max().unwrap_or(0)
    }
}

impl<'a> Planner<'a> {
    /// The free room for a task, or for members of its gang. The search ends when a site has room for all of them.
    pub(super) fn seats_for(&mut self, spec: &TaskSpec) -> BTreeMap<Site<'a>, Seats> {
        let state = self.room.state;
        self.room.settle();
        let (room, from) = (&self.room, (spec.resources.cpu_millicores, 0, WorkerId(0)));
        let unchanged =
            room.of_state().by_free_resources.range(from..).filter(|key| !room.moved.contains_key(&key.2));
        let mut sites = BTreeMap::<Site<'a>, Seats>::new();
        for (.., worker) in room.seats.by_free_resources.range(from..).chain(unchanged) {
            if self.checked_for_gangs >= MAX_CHECKED {
                break;
            }
            self.checked_for_gangs += 1;
            let Some(seat) = room.suitable(spec, *worker).filter(|seat| room.fits_now(spec, seat)) else {
                continue;
            };
            let seats = sites.entry(state.site_for(spec, *worker)).or_default();
            let left = spec.members() - seats.members;
            // A reservation admits 1 task at a time.
            let admitted = if room.reserved.contains_key(worker) { 1 } else { seat.slots_free };
            let limits =
                [left, admitted, room.times_devices_free(spec, *worker), room.probes_left(spec, *worker)];
            let count = limits.into_iter().fold(times_fitting(&spec.resources, &seat.free), u32::min);
            seats.members += count;
            seats.workers.push((seat, count));
            if count == left {
                break;
            }
        }
        sites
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
        let (mut timelines, mut sites) = (BTreeMap::new(), BTreeMap::<Site<'a>, (usize, Vec<_>)>::new());
        for (_, worker) in &state.seats.by_load {
            if self.checked_for_gangs >= MAX_CHECKED {
                break;
            }
            self.checked_for_gangs += 1;
            // The state does not include the placements of this plan yet. The next plan checks these workers again.
            let is_free = !self.room.reserved.contains_key(worker) && !self.placed.contains_key(worker);
            let seat = is_free.then(|| self.room.suitable_to_wait(spec, *worker)).flatten();
            if let Some(timeline) = seat.and_then(|_| Timeline::of(state, *worker, group)) {
                self.checked_for_gangs += timeline.attempts();
                let (compared, openings) = sites.entry(state.site_for(spec, *worker)).or_default();
                openings.extend(timeline.openings(spec).into_iter().map(|at_ms| (at_ms, *worker)));
                timelines.insert(*worker, timeline);
                *compared += 1;
                if *compared >= members + FURTHER_WORKERS {
                    break;
                }
            }
        }
        sites.values_mut().for_each(|(_, openings)| openings.sort_unstable());
        let whole = sites.values().filter_map(|(_, openings)| openings.get(..members));
        let first = whole.min_by_key(|first| first.last().copied())?;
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
