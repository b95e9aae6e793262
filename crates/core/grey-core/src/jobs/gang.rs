//! The life of a gang. The attempts that were assigned together are a *generation*. Its first setback interrupts the
//! other members, and the gang goes on as 1 task would once all of them have ended.
//!
//! Only the first member of a waiting gang is in its tenant's queue.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::rows::{LiveTask, Phase};
use super::transitions::{End, PENDING, Setback, held_count};
use crate::model::{
    ADDRESS_LABEL, GangEnd, InterruptionCause, Outcome, Rendezvous, TaskId, TaskRange, WorkerId, label_value,
};
use crate::state::{State, Stop, Transaction};

/// The ports of gangs. They lie below those that Linux gives to outgoing connections.
const PORTS: core::ops::Range<u16> = 20_000..30_000;

/// The attempts of a gang, until all of them have ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generation {
    pub rendezvous: Rendezvous,
    /// The members whose attempt has ended. A lost one has no outcome.
    ended: BTreeMap<TaskId, Option<Outcome>>,
    /// The setback that counts, and its member.
    setback: Option<(Setback, TaskId)>,
    /// The end of the longest back-off among the members, in cluster milliseconds.
    not_before_ms: Option<u64>,
}

impl Generation {
    /// The number of members whose attempt has not ended.
    pub fn held(&self) -> usize {
        self.rendezvous.hosts.len().saturating_sub(self.ended.len())
    }

    /// The member whose attempt has ended without success, if there is one.
    pub fn broken_by(&self) -> Option<TaskId> {
        self.setback.map(|(_, member)| member)
    }
}

impl State {
    /// The present generation of the gang with this first member.
    pub fn generation(&self, group: TaskId) -> Option<&Generation> {
        self.gangs.get(&group)
    }

    /// No gang runs in part.
    pub(crate) fn check_gangs(&self) -> Result<(), String> {
        let is_gang = |group: &TaskId| self.specs.get(group).is_some_and(|spec| spec.options.gang.is_some());
        let mut waiting =
            self.live.values().filter(|live| live.phase == Phase::InGang).map(|live| &live.group);
        if let Some(group) =
            waiting.find(|group| !is_gang(group)).or(self.gangs.keys().find(|group| !is_gang(group)))
        {
            return Err(format!("the group at {group} acts as a gang and is none"));
        }
        for (first, group) in self.groups.iter().filter(|(first, _)| is_gang(first)) {
            let members: Vec<(&TaskId, &LiveTask)> = self.live.range(*first..group.tasks.end()).collect();
            let is_whole = members.len() == group.tasks.count as usize
                && members.array_windows::<2>().all(|[(_, one), (_, next)]| one.epoch == next.epoch);
            let is_sound = match self.gangs.get(first) {
                Some(generation) => {
                    let is_in_place = |(task, live): &(&TaskId, &LiveTask)| match live.phase {
                        Phase::Assigned { .. } | Phase::Running { .. } => {
                            !generation.ended.contains_key(task)
                                && (generation.setback.is_none() || self.interruptions.contains_key(task))
                        }
                        phase => phase == Phase::InGang && generation.ended.contains_key(task),
                    };
                    is_whole && generation.held() > 0 && members.iter().all(is_in_place)
                }
                None if members.iter().all(|(_, live)| matches!(live.phase, Phase::Stopping { .. })) => {
                    [0, group.tasks.count.into()].contains(&group.pending.count())
                }
                None => {
                    let waits = |(task, live): &(&TaskId, &LiveTask)| {
                        live.phase.worker().is_none() && (live.phase == Phase::InGang) == (*task != first)
                    };
                    is_whole && members.iter().all(waits)
                }
            };
            if !is_sound {
                return Err(format!("the gang at {first} runs or waits in part"));
            }
        }
        Ok(())
    }
}

impl Transaction<'_> {
    pub(crate) fn is_gang(&self, group: TaskId) -> bool {
        self.rows.specs.get(&group).is_some_and(|spec| spec.options.gang.is_some())
    }

    /// Begins a generation whose members are about to be assigned to these workers, by rank.
    pub(crate) fn begin_generation(
        &mut self,
        group: TaskId,
        workers: impl Iterator<Item = WorkerId> + Clone,
    ) {
        if !self.old_rules().lacks_worker_names() {
            let names = workers
                .clone()
                .filter_map(|worker| Some(self.rows.workers.get(&worker)?.name.clone()))
                .collect();
            self.rows.gang_names.insert(group, names);
        }
        let address = |worker: WorkerId| {
            let row = self.rows.workers.get(&worker)?;
            Some(label_value(&row.labels, ADDRESS_LABEL).unwrap_or(&row.name).to_owned())
        };
        let hosts = workers.map(|worker| address(worker).unwrap_or_default()).collect();
        // Gangs of the same entry begin at different ports, and so do the generations of a gang: the old port may linger.
        let taken: BTreeSet<u16> = self.rows.base.gangs.values().map(|other| other.rendezvous.port).collect();
        let skipped = (self.index.wrapping_mul(7).wrapping_add(group.0) % PORTS.len() as u64) as usize;
        let mut ports = PORTS.cycle().skip(skipped).take(PORTS.len());
        let port = ports.find(|port| !taken.contains(port)).unwrap_or(PORTS.start);
        let rendezvous = Rendezvous { hosts, port };
        let generation =
            Generation { rendezvous, ended: BTreeMap::new(), setback: None, not_before_ms: None };
        self.rows.gangs.insert(group, generation);
    }

    pub(crate) fn forget_generation(&mut self, group: TaskId) {
        self.rows.gangs.remove(&group);
        if self.rows.gang_names.contains(&group) {
            self.rows.gang_names.remove(&group);
        }
    }

    /// Handles the end of a member's attempt, as [`Transaction::after_attempt`] does for other tasks.
    pub(crate) fn end_member(
        &mut self,
        task: TaskId,
        live: &LiveTask,
        outcome: Option<Outcome>,
        setback: Option<(Setback, Phase)>,
    ) -> Result<(), Stop> {
        let group = live.group;
        self.wait_again(task, group, held_count(live.phase), |live| live.phase = Phase::InGang)?;
        // A member that was only interrupted for another one changes nothing.
        let is_consequence = outcome == Some(Outcome::Interrupted)
            && self
                .rows
                .interruptions
                .get(&task)
                .is_some_and(|order| matches!(order.cause, InterruptionCause::Gang(_)));
        let generation =
            self.rows.gangs.get_mut(&group).ok_or(Stop::Bug("a member without its generation"))?;
        generation.ended.insert(task, outcome);
        let was_whole = generation.setback.is_none();
        if let Some((setback, waiting)) = setback.filter(|_| was_whole || !is_consequence) {
            if generation.setback.is_none_or(|(earlier, _)| earlier < setback) {
                generation.setback = Some((setback, task));
            }
            if let Phase::Backoff { until_ms } = waiting {
                generation.not_before_ms = generation.not_before_ms.max(Some(until_ms));
            }
        }
        let (held, members) = (generation.held(), self.group_row(group)?.tasks);
        match setback {
            _ if held == 0 => self.end_generation(members),
            Some((setback, _)) if was_whole => members.tasks().try_for_each(|member| {
                self.interrupt(member, InterruptionCause::Gang(task), setback != Setback::Failed).map(drop)
            }),
            _ => Ok(()),
        }
    }

    /// Completes a gang, fails it, or returns it to the queue.
    fn end_generation(&mut self, members: TaskRange) -> Result<(), Stop> {
        let group = members.first;
        let generation =
            self.rows.gangs.get(&group).cloned().ok_or(Stop::Bug("a gang without its generation"))?;
        self.forget_generation(group);
        let (job, _) = self.job_and_tenant(group)?;
        let first = self.rows.live.get(&group).ok_or(Stop::Bug("a live task disappeared"))?;
        let spec = self.rows.specs.get(&group).ok_or(Stop::Bug("a group without its specification"))?;
        let retried = generation.setback.filter(|(setback, _)| setback.allows_retry(first, spec.retries));
        if let Some((setback, _)) = retried {
            for task in members.tasks() {
                let live = self.rows.live.get_mut(&task).ok_or(Stop::Bug("a live task disappeared"))?;
                setback.count(live);
                if task == group {
                    live.phase =
                        generation.not_before_ms.map_or(Phase::Ready, |until_ms| Phase::Backoff { until_ms });
                }
            }
        } else {
            let (end, result) = match generation.broken_by() {
                Some(member) => (End::Failed, GangEnd::Failed(member)),
                None => (End::Completed, GangEnd::Completed),
            };
            if let Some(spec) = self.rows.specs.get_mut(&group) {
                Arc::make_mut(spec).options.gang_end = Some(result);
            }
            let tenant = self.job_mut(job)?.info.tenant;
            self.dequeue(tenant, members.count.into())?;
            members.tasks().try_for_each(|task| self.end_task(task, job, PENDING, end))?;
        }
        // Only now is it known whether the members run again.
        for (task, outcome) in generation.ended {
            self.note_attempt_end(job, task, outcome, retried.is_some());
        }
        Ok(())
    }
}
