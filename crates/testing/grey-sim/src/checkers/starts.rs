//! Attempts start in the order of share and priority. Placements follow that order (`fair-and-nobody-starves`), so
//! starts do too, as long as the delay between the two is limited:
//!
//! - An attempt that waits on its worker for more than 3 s is passed by at most 16 attempts of 100 ms or more that
//!   start after its assignment and end before its start, or by as many as fit there if these are more. The count begins
//!   again with each leader and each session of the worker, because revocations reach it only within a session.
//! - Under one leader, no worker without attempts stays idle for 10 s while tasks that it could run have waited for 1
//!   s. Time during which plans are as large as they may be does not count: tasks then wait for the next plan.
//!
//! Both are checked during the run, on the first tasks of each tenant's queue.

use std::collections::BTreeMap;

use grey_core::{Answer, AttemptId, Epoch, Presence, Resources, State, Worker, WorkerId};
use grey_proof::Digest;

use super::Checker;
use super::held_quotas::is_limited;
use crate::fact::Fact;

/// Maximum number of long attempts that start on a worker between the assignment and the start of a waiting one. One is
/// prefetched, or more if their duration was estimated wrongly: the estimate is the mean of their job.
const PASSED: usize = 16;
/// Minimum wait that counts, in microseconds. The estimate for many short attempts may be wrong by this much.
const MIN_WAIT_US: u64 = 3_000_000;
/// Minimum duration of a long attempt, in microseconds. Workers prefetch as many short ones as end in half of it.
const MIN_LONG_ATTEMPT_US: u64 = 100_000;
/// Maximum time for which a worker is idle while a task waits for it, in milliseconds: several plans in a row, on slow
/// disks and links.
const IDLE_MS: u64 = 10_000;
/// Minimum wait of such a task, in milliseconds. Until then it waits for the next plan, and not for an idle worker.
const PLAN_MS: u64 = 1_000;
/// Upper limit of the time between two checks, in milliseconds. The cluster's time jumps when a leader returns after a
/// while.
const LEAP_MS: u64 = 1_000;
/// Queues are checked at 1 of this many indexes.
const CHECKED_INDEX_RATIO: u64 = 8;
/// Number of waiting groups and tasks that are checked for each tenant.
const HEADS: usize = 64;

#[derive(Default)]
pub struct Starts {
    /// The most tasks that a plan places.
    planned_tasks: u64,
    /// Whether the last plan was that large.
    is_plan_full: bool,
    /// Time at which the worker received each attempt, or of the last change of the leader.
    given: BTreeMap<AttemptId, u64>,
    /// Time of each worker's last registration.
    registered: BTreeMap<Digest, u64>,
    /// Start and resources of each running attempt.
    running: BTreeMap<(Digest, AttemptId), (u64, Resources)>,
    /// Start, end and resources of the long attempts of each worker, in the order in which they ended.
    ended: BTreeMap<Digest, Vec<(u64, u64, Resources)>>,
    /// For each idle worker, the time in milliseconds for which tasks have waited that it could run, and the sequence
    /// number of its last report.
    idle: BTreeMap<WorkerId, (u64, u64)>,
    /// For each task, the time in milliseconds since its last attempt for which an idle worker could have run it.
    waiting: BTreeMap<AttemptId, u64>,
    /// The cluster's time at the last check.
    looked_ms: u64,
    term: u64,
}

/// Whether a worker holds nothing and may get any task that fits it.
fn idles(state: &State) -> impl Fn(&(&grey_core::WorkerId, &Worker)) -> bool + '_ {
    |(id, row)| {
        row.presence == Presence::Present
            && row.held == 0
            && !row.is_suspect()
            && row.usable_slots() > 0
            && state.breakers(**id).is_none()
    }
}

impl Starts {
    /// A checker of servers whose plans place at most so many tasks.
    pub fn new(planned_tasks: u32) -> Starts {
        Starts { planned_tasks: planned_tasks.into(), ..Starts::default() }
    }

    fn start(
        &mut self,
        at_us: u64,
        worker: Digest,
        attempt: AttemptId,
        capacity: &Resources,
    ) -> Result<(), String> {
        let Some(given_us) = self.given.remove(&attempt) else { return Ok(()) };
        let given_us = given_us.max(self.registered.get(&worker).copied().unwrap_or(0));
        let ended = self.ended.get(&worker).into_iter().flatten().rev();
        let since = ended.take_while(|(_, ended_us, _)| *ended_us >= given_us);
        let passing = since.filter(|(started_us, ..)| *started_us >= given_us);
        let passed = passing.clone().count();
        let fit = passing.map(|(.., needs)| needs.cpu_millicores).sum::<u64>() <= capacity.cpu_millicores;
        // Attempts that fit together were not prefetched. A real worker runs them at once, a simulated one at most 6.
        if at_us - given_us > MIN_WAIT_US && passed > PASSED && !fit {
            return Err(format!(
                "{attempt:?} waited on its worker while {passed} others started there and ended"
            ));
        }
        Ok(())
    }

    fn look(&mut self, state: &State) -> Result<(), String> {
        let idle: Vec<(&WorkerId, &Worker)> = state.workers().iter().filter(idles(state)).collect();
        let mut wanted = BTreeMap::new();
        let mut waiting = BTreeMap::new();
        // The cluster's time stands still while there is no leader.
        let now_ms = state.meta().time_ms;
        let passed_ms = now_ms.saturating_sub(self.looked_ms).min(LEAP_MS);
        let passed_ms = if self.is_plan_full { 0 } else { passed_ms };
        self.looked_ms = now_ms;
        let lines = if idle.is_empty() { None } else { Some(state.ready()) };
        // A tenant may wait for its own quota while workers are idle.
        let lines = lines.into_iter().flatten().filter(|(tenant, _)| !is_limited(state, **tenant));
        for key in lines.flat_map(|(_, line)| line.iter().take(HEADS)) {
            let Some(spec) = state.spec(key.group) else { continue };
            let flow = state.groups().get(&key.group).and_then(|group| state.flow(group.job));
            let is_limited = flow.is_some_and(|flow| flow.parallel.is_some());
            // A gang may need more workers than are idle.
            if is_limited || spec.options.gang.is_some() {
                continue;
            }
            let mut suited = idle.iter().filter(|(_, row)| row.suits(spec)).peekable();
            if suited.peek().is_none() {
                continue;
            }
            // The wait of a task that ran since the last check starts again.
            let epoch = state.live().get(&key.task).map_or(Epoch(0), |live| live.epoch);
            let last = AttemptId { task: key.task, epoch };
            let waited_ms = self.waiting.get(&last).map_or(0, |waited_ms| waited_ms + passed_ms);
            waiting.insert(last, waited_ms);
            if waited_ms < PLAN_MS {
                continue;
            }
            for (worker, row) in suited {
                let before = self.idle.get(worker).filter(|(_, report)| *report == row.last_sequence);
                let idle_ms = before.map_or(0, |(idle_ms, _)| idle_ms + passed_ms);
                if idle_ms > IDLE_MS {
                    return Err(format!("{} waits, and {worker} could run it and holds nothing", key.task));
                }
                wanted.insert(**worker, (idle_ms, row.last_sequence));
            }
        }
        self.waiting = waiting;
        self.idle = wanted;
        Ok(())
    }
}

impl Checker for Starts {
    fn promise(&self) -> &'static str {
        "starts-in-turn"
    }

    fn observe(&mut self, at_us: u64, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::Applied { first: true, term, index, state, applied, .. } => {
                if let Ok(Answer::Planned { placed, stale }) = applied.answer {
                    self.is_plan_full = placed + stale >= self.planned_tasks;
                }
                if let Ok(Answer::Registered { worker, .. }) = &applied.answer {
                    self.registered.extend(state.workers().get(worker).map(|row| (row.node, at_us)));
                }
                if *term != self.term {
                    self.term = *term;
                    self.idle.clear();
                    self.waiting.clear();
                    self.given.values_mut().for_each(|since_us| *since_us = at_us);
                }
                if state.applied_index() == *index && index.is_multiple_of(CHECKED_INDEX_RATIO) {
                    self.look(state)?;
                }
                Ok(())
            }
            Fact::Given { tasks, epoch } => {
                let attempts = tasks.tasks().map(|task| AttemptId { task, epoch: *epoch });
                self.given.extend(attempts.map(|attempt| (attempt, at_us)));
                Ok(())
            }
            Fact::Started { worker, attempt, needs, capacity } => {
                self.running.insert((*worker, *attempt), (at_us, *needs));
                self.start(at_us, *worker, *attempt, capacity)
            }
            Fact::Stopped { worker, attempt, .. } => {
                let started = self.running.remove(&(*worker, *attempt));
                if let Some((started_us, needs)) =
                    started.filter(|(since_us, _)| at_us - since_us >= MIN_LONG_ATTEMPT_US)
                {
                    self.ended.entry(*worker).or_default().push((started_us, at_us, needs));
                }
                Ok(())
            }
            Fact::WorkerDied { worker } => {
                self.running.retain(|(other, _), _| other != worker);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
