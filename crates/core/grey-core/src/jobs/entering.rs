//! The tasks that somebody has entered. A worker knows only its own attempts, so the state carries the mark from a
//! checkpoint to the next attempt, and keeps it for workers that are too old to sign it.

use super::saved_state::owner_of_state;
use crate::model::{AttemptId, AttemptResult, Entered, TaskId};
use crate::state::{State, Stop, Transaction, refuse};

impl State {
    /// The task whose row has the mark of a live task. A gang has 1 mark, as it has 1 checkpoint.
    fn owner_of_mark(&self, task: TaskId) -> Option<TaskId> {
        let group = self.live.get(&task)?.group;
        Some(owner_of_state(task, group, self.specs.get(&group)?))
    }

    /// Whether the log shows that the work of a live task was entered.
    pub fn is_entered(&self, task: TaskId) -> bool {
        self.owner_of_mark(task).and_then(|owner| self.entered.get(&owner)) == Some(&Entered::Yes)
    }

    pub(crate) fn check_entered(&self) -> Result<(), String> {
        match self.entered.keys().find(|task| !self.live.contains_key(task)) {
            Some(task) => Err(format!("the mark of {task} has outlived it")),
            None => Ok(()),
        }
    }
}

impl Transaction<'_> {
    /// Marks an attempt that is about to be entered, or refuses that.
    pub(crate) fn enter(&mut self, AttemptId { task, epoch }: AttemptId) -> Result<(), Stop> {
        if self.old_rules().ignores_entering() {
            return Ok(());
        }
        if let Some(by) = self.rows.base.entering_forbidden_by(task) {
            return refuse("task", &format!("cannot be entered: {} forbids that", by.name()), 0);
        }
        // No result and no checkpoint of any other attempt is accepted.
        let is_held = self
            .rows
            .live
            .get(&task)
            .is_some_and(|live| live.epoch == epoch && live.phase.worker().is_some());
        if let Some(owner) =
            self.rows.base.owner_of_mark(task).filter(|owner| is_held && self.rows.live.contains(owner))
        {
            self.rows.entered.insert(owner, Entered::Yes);
        }
        Ok(())
    }

    pub(crate) fn mark_of(&self, task: TaskId, group: TaskId) -> Entered {
        let owner = if self.is_gang(group) { group } else { task };
        self.rows.entered.get(&owner).copied().unwrap_or(Entered::No)
    }

    /// If an attempt with this result was entered: whether its task has asked for the cache. The worker's word counts
    /// first, because it may have refused a request that the log has.
    pub(crate) fn entered_result(&self, task: TaskId, group: TaskId, result: &AttemptResult) -> Option<bool> {
        let entered = match result.entered() {
            Entered::Unknown if !self.rows.base.entered.is_empty() => self.mark_of(task, group),
            signed => signed,
        };
        (entered == Entered::Yes)
            .then(|| self.rows.specs.get(&group).is_some_and(|spec| spec.options.cache.is_some()))
    }

    pub(crate) fn drop_mark(&mut self, task: TaskId) {
        if self.rows.entered.contains(&task) {
            self.rows.entered.remove(&task);
        }
    }

    /// Marks the work that began before level 36, and that a later assignment can build on.
    pub(crate) fn mark_untracked_work(&mut self) {
        let state = self.rows.base;
        for (task, live) in state.live.iter() {
            let spec = state.specs.get(&live.group);
            if spec.is_some_and(|spec| spec.options.resume.is_some() || spec.options.gang.is_some())
                && state.owner_of_mark(*task) == Some(*task)
            {
                self.rows.entered.insert(*task, Entered::Unknown);
            }
        }
    }
}
