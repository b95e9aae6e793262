//! Workers for the members of a gang. A gang holds nothing until all members fit, so 2 gangs cannot block each other.

use std::collections::{BTreeMap, BTreeSet};

use super::reservation::{Reservation, Timeline};
use super::room::Run;
use super::service_share::Planner;
use crate::model::{JobId, Placement, TaskId, TaskRange, TaskSpec, WorkerId, limits, times_fitting};
use crate::workers::{FreeCapacity, Roster, Site};

/// Workers and attempts that a plan checks for all gangs together. Further gangs wait for the next plans.
const MAX_CHECKED: usize = 2 * limits::WORKERS;

/// How many more workers than a gang has members are compared for its reservation.
const FURTHER_WORKERS: usize = 32;

/// Workers of 1 site on which members could start at once.
pub(super) struct Seats<'a> {
    /// Each worker, with the number of members that fit on it.
    pub(super) workers: Vec<(FreeCapacity, u32)>,
    /// Tracks the members that still need a worker.
    pub(super) roster: Roster<'a>,
}

impl<'a> Seats<'a> {
    pub(super) fn none(spec: &'a TaskSpec) -> Seats<'a> {
        Seats { workers: Vec::new(), roster: Roster::of(spec) }
    }
}

/// The workers of 1 site that are compared for a reservation.
struct Compared<'a> {
    workers: usize,
    /// The time at which each further member fits on a worker.
    openings: Vec<(u64, WorkerId)>,
    /// The members that would not fit even on the empty workers.
    roster: Roster<'a>,
}

impl<'a> Planner<'a> {
    /// The free room for a task, or for members of its gang. The search ends when a site has room for all of them.
    pub(super) fn seats_for(&mut self, spec: &'a TaskSpec) -> BTreeMap<Site<'a>, Seats<'a>> {
        let state = self.room.state;
        self.room.settle();
        let (room, from) = (&self.room, (spec.resources.cpu_millicores, 0, WorkerId(0)));
        let unchanged =
            room.of_state().by_free_resources.range(from..).filter(|key| !room.moved.contains_key(&key.2));
        let mut sites = BTreeMap::<Site<'a>, Seats<'a>>::new();
        for (.., worker) in room.seats.by_free_resources.range(from..).chain(unchanged) {
            if self.checked_for_gangs >= MAX_CHECKED {
                break;
            }
            self.checked_for_gangs += 1;
            let Some(seat) = room.suitable(spec, *worker).filter(|seat| room.fits_now(spec, seat)) else {
                continue;
            };
            let Some(row) = state.workers.get(worker) else { continue };
            let seats = sites.entry(row.site_for(spec)).or_insert_with(|| Seats::none(spec));
            // A reservation checks backfill one task at a time, so a reserved worker gets only one member.
            let admitted = if room.reserved.contains_key(worker) { 1 } else { seat.slots_free };
            let limits = [admitted, room.times_devices_free(spec, *worker), room.probes_left(spec, *worker)];
            let count = limits.into_iter().fold(times_fitting(&spec.resources, &seat.free), u32::min);
            let count = seats.roster.seat(&row.name, count);
            seats.workers.extend((count > 0).then_some((seat, count)));
            if seats.roster.missing() == 0 {
                break;
            }
        }
        sites
    }

    /// Places all members, if the plan has room for that many placements.
    pub(super) fn place_gang(
        &mut self,
        run: &Run<'a>,
        mut seats: Vec<(FreeCapacity, u32)>,
        expected_us: u64,
    ) -> Option<()> {
        let members = TaskRange { first: run.group, count: run.spec.members() };
        if self.placements.len() + members.count as usize > limits::PLAN_PLACEMENTS {
            return None;
        }
        self.room.take_of_job(run.group, members.count);
        self.room.state.rank_workers(run.spec, &mut seats, |(seat, _)| seat.worker);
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
        spec: &'a TaskSpec,
    ) -> Option<Vec<(WorkerId, Reservation)>> {
        let (state, enough) = (self.room.state, spec.members() as usize + FURTHER_WORKERS);
        let (mut timelines, mut sites) = (BTreeMap::new(), BTreeMap::<Site<'a>, Compared<'a>>::new());
        for (_, worker) in &state.seats.by_load {
            if self.checked_for_gangs >= MAX_CHECKED {
                break;
            }
            self.checked_for_gangs += 1;
            // The state does not include the placements of this plan yet. The next plan checks these workers again.
            let is_free = !self.room.reserved.contains_key(worker) && !self.placed.contains_key(worker);
            let seat = is_free.then(|| self.room.suitable_to_wait(spec, *worker)).flatten();
            let Some(row) = seat.and_then(|_| state.workers.get(worker)) else { continue };
            let empty = || Compared { workers: 0, openings: Vec::new(), roster: Roster::of(spec) };
            let site = sites.entry(row.site_for(spec)).or_insert_with(empty);
            // Even with enough workers to compare, keep adding those that the gang cannot start without, however busy
            // they are.
            if (site.workers < enough || site.roster.allowed(&row.name) > 0)
                && let Some(timeline) = Timeline::of(state, *worker, group)
            {
                self.checked_for_gangs += timeline.attempts();
                site.openings.extend(timeline.openings(spec).into_iter().map(|at_ms| (at_ms, *worker)));
                site.roster.seat(&row.name, row.most_members(spec));
                site.workers += 1;
                timelines.insert(*worker, timeline);
                if site.workers >= enough && site.roster.missing() == 0 {
                    break;
                }
            }
        }
        let whole = sites.into_values().filter_map(|Compared { mut openings, .. }| {
            let mut roster = Roster::of(spec);
            openings.sort_unstable();
            openings.retain(|(_, worker)| {
                roster.missing() > 0 && roster.seat(state.name_of_worker(*worker), 1) == 1
            });
            (roster.missing() == 0).then_some(openings)
        });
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
