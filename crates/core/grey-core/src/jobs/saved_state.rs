//! The states that tasks save, so that their next attempt resumes instead of beginning again.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::rows::{LiveTask, Phase};
use crate::content::StoredBytes;
use crate::model::{Answer, AttemptId, DirectoryReference, Effect, JobId, TaskId, TaskSpec, WorkerId};
use crate::state::{State, Stop, Transaction};
use crate::table::Table;

/// Replaces the checkpoint of a task. Its content is durable. The worker repeats the message until it gets an answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SaveState {
    pub worker: WorkerId,
    pub attempt: AttemptId,
    pub content: DirectoryReference,
    /// The time since the task has completed the state, in milliseconds.
    pub age_ms: u64,
}

/// The last complete state of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedState {
    pub content: DirectoryReference,
    /// The cluster time at which the task has completed it, in milliseconds.
    pub saved_ms: u64,
    /// The state of the latest assignment. Its worker may not have fetched it yet.
    pub began_with: Option<DirectoryReference>,
}

impl SavedState {
    /// The states whose content must stay.
    pub fn contents(&self) -> impl Iterator<Item = DirectoryReference> + use<> {
        self.began_with.into_iter().chain([self.content])
    }

    fn stored(state: Option<&SavedState>) -> StoredBytes {
        StoredBytes { results: state.map_or(0, |state| state.content.size_bytes), ..StoredBytes::default() }
    }
}

/// The task whose row has the state of a task of this group.
pub(crate) fn owner_of_state(task: TaskId, group: TaskId, spec: &TaskSpec) -> TaskId {
    if spec.options.gang.is_some() { group } else { task }
}

impl State {
    pub fn saved_states(&self) -> &Table<TaskId, SavedState> {
        &self.saved_states
    }

    /// The last complete state of a task, or of its gang.
    pub fn saved_state(&self, task: TaskId) -> Option<&SavedState> {
        let group = self.live.get(&task)?.group;
        self.saved_states.get(&owner_of_state(task, group, self.specs.get(&group)?))
    }

    /// The tasks that repeat work because a checkpoint was dropped, until they save the next one, each with the name of the
    /// worker that dropped it.
    pub fn dropped_checkpoints(&self) -> &Table<TaskId, Arc<str>> {
        &self.dropped_checkpoints
    }

    pub(crate) fn check_saved_states(&self) -> Result<(), String> {
        match self
            .saved_states
            .keys()
            .chain(self.dropped_checkpoints.keys())
            .find(|task| !self.live.contains_key(task))
        {
            Some(task) => Err(format!("the saved state of {task} has outlived it")),
            None => Ok(()),
        }
    }
}

impl Transaction<'_> {
    pub(crate) fn save_state(&mut self, body: SaveState) -> Result<Answer, Stop> {
        let SaveState { worker, attempt, content, age_ms } = body;
        // The worker waits for this, also if the state is of no use any more.
        self.effects.push(Effect::StateSaved { worker, attempt, digest: content.digest });
        let live = self.held_attempt(worker, attempt);
        let Some(live) = live.filter(|live| !matches!(live.phase, Phase::Stopping { .. })) else {
            return Ok(Answer::Done);
        };
        let spec = self.rows.specs.get(&live.group).ok_or(Stop::Bug("a group without its specification"))?;
        if spec.options.resume.is_some() && content.size_bytes <= spec.output_limit_bytes {
            let owner = owner_of_state(attempt.task, live.group, spec);
            let began_with = self.rows.saved_states.get(&owner).and_then(|state| state.began_with);
            let state =
                SavedState { content, saved_ms: self.rows.meta.time_ms.saturating_sub(age_ms), began_with };
            self.set_saved_state(owner, self.job_and_tenant(live.group)?.0, Some(state))?;
            self.forget_dropped_checkpoint(attempt.task);
        }
        Ok(Answer::Done)
    }

    pub(crate) fn note_dropped_checkpoint(&mut self, worker: WorkerId, task: TaskId, group: TaskId) {
        if !self.old_rules().forgets_dropped_checkpoints()
            && self.rows.specs.get(&group).is_some_and(|spec| spec.options.resume.is_some())
            && let Some(row) = self.rows.workers.get(&worker)
        {
            self.rows.dropped_checkpoints.insert(task, row.name.clone());
        }
    }

    fn forget_dropped_checkpoint(&mut self, task: TaskId) {
        if self.rows.dropped_checkpoints.contains(&task) {
            self.rows.dropped_checkpoints.remove(&task);
        }
    }

    /// Replaces the row of a task, and its tenant's charge for it.
    fn set_saved_state(&mut self, owner: TaskId, job: JobId, state: Option<SavedState>) -> Result<(), Stop> {
        let (before, tenant) = (self.rows.saved_states.get(&owner).copied(), self.job_mut(job)?.info.tenant);
        self.discharge_storage(job, tenant, SavedState::stored(before.as_ref()));
        self.charge_storage(job, tenant, SavedState::stored(state.as_ref()));
        for old in before.iter().flat_map(SavedState::contents) {
            if state.iter().flat_map(SavedState::contents).all(|kept| kept != old) {
                self.effects.push(Effect::StateDropped(old.index.digest));
            }
        }
        match state {
            Some(state) => self.rows.saved_states.insert(owner, state),
            None => self.rows.saved_states.remove(&owner),
        }
        Ok(())
    }

    /// Lets the attempt that is being assigned begin with the last state of its task. Without one, it takes nothing
    /// from attempts that were entered.
    pub(crate) fn resume_from_last_state(&mut self, task: TaskId, job: JobId) -> Result<(), Stop> {
        match self.rows.saved_states.get(&task).copied() {
            Some(state) => {
                self.set_saved_state(task, job, Some(SavedState { began_with: Some(state.content), ..state }))
            }
            None => {
                self.drop_mark(task);
                Ok(())
            }
        }
    }

    pub(crate) fn drop_saved_state(&mut self, task: TaskId, job: JobId) -> Result<(), Stop> {
        self.forget_dropped_checkpoint(task);
        if self.rows.saved_states.contains(&task) { self.set_saved_state(task, job, None) } else { Ok(()) }
    }

    /// The last complete state of a task, or of its gang.
    pub(crate) fn saved_state(&self, task: TaskId, group: TaskId) -> Option<&SavedState> {
        let spec = self.rows.specs.get(&group).filter(|spec| spec.options.resume.is_some())?;
        self.rows.saved_states.get(&owner_of_state(task, group, spec))
    }

    /// The part of an attempt's run time that no checkpoint covers, in microseconds.
    pub(crate) fn unsaved_us(&self, task: TaskId, live: &LiveTask, duration_us: u64) -> u64 {
        let kept_ms = live.clock.zip(self.saved_state(task, live.group));
        let kept_ms = kept_ms.map_or(0, |(clock, state)| state.saved_ms.saturating_sub(clock.started_ms));
        duration_us.saturating_sub(kept_ms.saturating_mul(1_000))
    }
}
