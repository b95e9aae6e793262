//! The gate of a job: its tasks that wait one by one, before they join their group's queue.
//!
//! A task first waits for the tasks with its item, or for the items of its array. Then it waits for its lookup in the
//! result cache. Both sets consist of ranges, so their size follows the running tasks and not the arrays.

use serde::{Deserialize, Serialize};

use super::rows::{Group, Phase};
use super::submission::GroupSubmission;
use crate::model::{Broken, Flow, InputRole, Items, JobId, OutputsOf, RangeSet, Stage, TaskId, TaskRange};
use crate::state::{State, Stop, Transaction};

/// The tasks of a live job that are in no queue yet. Only a job that has had such tasks has this row.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Gate {
    /// Tasks that wait for those with their item, and those that stand for an array without items.
    pub waiting: RangeSet,
    /// Tasks that the leader looks up in the result cache, once their stage and their job wait for no others.
    pub unresolved: RangeSet,
    /// The number of cache hits so far.
    pub cached: u64,
}

impl Gate {
    fn contains(&self, task: TaskId) -> bool {
        self.waiting.contains(task) || self.unresolved.contains(task)
    }

    /// Its tasks within a range, in no order.
    pub fn within(&self, tasks: TaskRange) -> impl Iterator<Item = TaskRange> {
        self.waiting.within(tasks).chain(self.unresolved.within(tasks))
    }
}

impl State {
    /// The gates of live jobs.
    pub fn gates(&self) -> &crate::table::Table<JobId, Gate> {
        &self.gates
    }

    /// Whether a task of a group has not ended, and was never assigned.
    pub fn is_unassigned(&self, group: &Group, task: TaskId) -> bool {
        group.pending.contains(task) || self.gates.get(&group.job).is_some_and(|gate| gate.contains(task))
    }

    /// The tasks of a group that wait at the gate of their job.
    pub(crate) fn gated<'a>(&'a self, group: &'a Group) -> impl Iterator<Item = TaskRange> {
        self.gates.get(&group.job).into_iter().flat_map(|gate| gate.within(group.tasks))
    }

    /// Whether a task waits or runs.
    pub fn is_unfinished(&self, task: TaskId) -> bool {
        match self.live.get(&task) {
            Some(live) => !matches!(live.phase, Phase::Stopping { .. }),
            None => self.group_of(task).is_some_and(|(_, group)| self.is_unassigned(group, task)),
        }
    }

    /// A task at a gate belongs to the gate's job, and is nowhere else.
    pub(crate) fn check_gates(&self) -> Result<(), String> {
        for (id, gate) in &self.gates {
            let tasks =
                self.jobs.get(id).ok_or_else(|| format!("the gate of {id} outlived its job"))?.info.tasks;
            let groups = self.groups.range(tasks.first..tasks.end()).map(|(_, group)| group);
            let mut in_groups = 0;
            for (group, range) in groups.flat_map(|group| self.gated(group).map(move |range| (group, range)))
            {
                in_groups += u64::from(range.count);
                let is_live = self.live.range(range.first..range.end()).next().is_some();
                if is_live || group.pending.within(range).next().is_some() || gate.within(range).count() != 1
                {
                    return Err(format!("{} waits at the gate of {id} and elsewhere", range.first));
                }
            }
            if in_groups != gate.waiting.count() + gate.unresolved.count() {
                return Err(format!("the gate of {id} has foreign tasks"));
            }
        }
        Ok(())
    }
}

/// The tasks of a stage that wait for some of `sources`, by an input with the role [`InputRole::SameItem`].
fn followers(stage: &Stage, input: &OutputsOf, sources: TaskRange) -> Vec<TaskRange> {
    let at_same_positions = input.positioned().filter_map(|(position, range)| {
        let part = range.overlap(sources)?;
        let first =
            TaskId(stage.tasks.first.0.checked_add(position)?.checked_add(part.first.0 - range.first.0)?);
        TaskRange { first, count: part.count }.overlap(stage.tasks)
    });
    at_same_positions.collect()
}

impl Transaction<'_> {
    /// Puts the tasks of a new group at the gate that have to wait there. Returns the others.
    pub(crate) fn pass_gate(
        &mut self,
        (job, all): (JobId, TaskRange),
        tasks: TaskRange,
        group: &GroupSubmission,
    ) -> RangeSet {
        let (mut free, spec) = (RangeSet::of(tasks), &group.spec);
        if spec.options.links.is_none() && spec.options.cache.is_none() {
            return free;
        }
        let waiting = match self.stage_of(job, tasks.first) {
            Some(stage) if stage.items == Some(Items::Outputs(None)) => vec![tasks],
            Some(stage) => stage
                .inputs_as(spec, InputRole::SameItem)
                .flat_map(|input| followers(&stage, input, all))
                .collect(),
            None => Vec::new(),
        };
        if !self.rows.gates.contains(&job) {
            self.rows.gates.insert(job, Gate::default());
        }
        let Some(gate) = self.rows.gates.get_mut(&job) else { return free };
        waiting.into_iter().flat_map(|range| free.take(range)).for_each(|range| gate.waiting.insert(range));
        if spec.options.cache.is_some() {
            free.take(tasks).into_iter().for_each(|range| gate.unresolved.insert(range));
        }
        free
    }

    pub(crate) fn gate_mut(&mut self, job: JobId) -> Result<&mut Gate, Stop> {
        self.rows.gates.get_mut(&job).ok_or(Stop::Bug("a task waits at a gate that its job does not have"))
    }

    /// The first task of a task's group. This entry may have let the group grow.
    pub(crate) fn group_id_of(&self, task: TaskId) -> Option<TaskId> {
        let (first, _) = self.rows.base.groups.range(..=task).next_back()?;
        self.rows.groups.get(first)?.tasks.contains(task).then_some(*first)
    }

    /// Puts tasks that have left the gate into the queue of their group.
    pub(crate) fn enqueue(&mut self, job: JobId, group: TaskId, tasks: TaskRange) -> Result<(), Stop> {
        let row = self.rows.groups.get_mut(&group).ok_or(Stop::Bug("a task at a gate without its group"))?;
        row.pending.insert(tasks);
        self.return_after_release(job);
        Ok(())
    }

    /// Lets tasks go on whose wait for others is over: to their lookup in the result cache, or into their queue.
    pub(crate) fn let_pass(&mut self, job: JobId, tasks: TaskRange) -> Result<(), Stop> {
        for range in self.gate_mut(job)?.waiting.take(tasks) {
            let mut rest = Some(range);
            while let Some(range) = rest {
                let group =
                    self.group_id_of(range.first).ok_or(Stop::Bug("a task at a gate without its group"))?;
                let end = self.group_row(group)?.tasks.end();
                let part = TaskRange::between(range.first, end.min(range.end())).unwrap_or(range);
                if self.rows.specs.get(&group).is_some_and(|spec| spec.options.cache.is_some()) {
                    self.gate_mut(job)?.unresolved.insert(part);
                } else {
                    self.enqueue(job, group, part)?;
                }
                rest = TaskRange::between(end, range.end());
            }
        }
        Ok(())
    }

    /// Removes the tasks of a range from the gate, and returns them.
    pub(crate) fn take_from_gate(&mut self, job: JobId, tasks: TaskRange) -> Vec<TaskRange> {
        let has_some = self.rows.gates.get(&job).is_some_and(|gate| gate.within(tasks).next().is_some());
        let Some(gate) = has_some.then(|| self.rows.gates.get_mut(&job)).flatten() else { return Vec::new() };
        [gate.waiting.take(tasks), gate.unresolved.take(tasks)].concat()
    }

    /// Notes the end of tasks for those that may wait for them at the gate.
    pub(crate) fn note_ended_items(&mut self, job: JobId, tasks: TaskRange, succeeded: bool) {
        if self.rows.gates.get(&job).is_none_or(|gate| gate.waiting.is_empty()) {
            return;
        }
        self.ended_items.entry(job).or_default().push((tasks, succeeded));
    }

    /// Cancels the tasks that waited for one with their item that has not succeeded, and those behind these. Adds the
    /// tasks whose wait may be over to `candidates`, with the numbers of their stages.
    pub(crate) fn settle_items(
        &mut self,
        job: JobId,
        flow: &Flow,
        candidates: &mut Vec<(usize, TaskRange)>,
    ) -> Result<(), Stop> {
        if !self.ended_items.contains_key(&job) {
            return Ok(());
        }
        let linked = flow.stages.iter().enumerate().filter_map(|(number, stage)| {
            let spec = self.rows.specs.get(&stage.tasks.first).filter(|spec| spec.follows_by_item())?;
            Some((number, stage, spec.shared()))
        });
        let (linked, mut cancelled): (Vec<_>, u64) = (linked.collect(), 0);
        while let Some(ended) = self.ended_items.remove(&job) {
            for (sources, succeeded) in ended {
                let Some((source, _)) = flow.stage_of(sources.first) else { continue };
                for (number, stage, spec) in &linked {
                    let takes_any =
                        spec.options.links.as_ref().is_some_and(|links| links.after_any.contains(&source));
                    let goes_on = (succeeded || takes_any) && stage.items != Some(Items::Outputs(None));
                    let inputs = stage.inputs_as(spec, InputRole::SameItem);
                    for tasks in inputs.flat_map(|input| followers(stage, input, sources)) {
                        if goes_on {
                            candidates.push((*number, tasks));
                            continue;
                        }
                        let count = self.cancel_at_gate(job, tasks)?;
                        let broken = &mut self.progress_mut(stage)?.broken;
                        if count > 0 && *broken == Some(Broken::Own) {
                            *broken = Some(Broken::AfterItem(source));
                        }
                        cancelled += count;
                    }
                }
            }
        }
        self.event_cancelled(job, cancelled);
        Ok(())
    }

    /// Lets those of the candidates pass for which all tasks with their item have ended.
    pub(crate) fn release_items(
        &mut self,
        job: JobId,
        flow: &Flow,
        candidates: Vec<(usize, TaskRange)>,
    ) -> Result<(), Stop> {
        for (number, tasks) in candidates {
            let stage = flow.stages.get(number).ok_or(Stop::Bug("a task at a gate without its stage"))?;
            let spec = self
                .rows
                .specs
                .get(&stage.tasks.first)
                .ok_or(Stop::Bug("a stage without a specification"))?;
            let spec = spec.shared();
            if stage.inputs_as(&spec, InputRole::SameItem).nth(1).is_none() {
                self.let_pass(job, tasks)?;
                continue;
            }
            for task in tasks.tasks() {
                let inputs = stage.inputs_as(&spec, InputRole::SameItem);
                let mut sources = inputs.filter_map(|input| input.task_at(task.0 - stage.tasks.first.0));
                if !sources.any(|source| self.is_unfinished(job, source)) {
                    self.let_pass(job, TaskRange::single(task))?;
                }
            }
        }
        Ok(())
    }

    /// [`State::is_unfinished`] for a task of `job`, after the changes of this entry.
    fn is_unfinished(&self, job: JobId, task: TaskId) -> bool {
        let group = self.group_id_of(task).and_then(|first| self.rows.groups.get(&first));
        let Some(group) = group.filter(|group| group.job == job) else { return false };
        match self.rows.live.get(&task) {
            Some(live) => !matches!(live.phase, Phase::Stopping { .. }),
            None => {
                group.pending.contains(task)
                    || self.rows.gates.get(&job).is_some_and(|gate| gate.contains(task))
            }
        }
    }
}
