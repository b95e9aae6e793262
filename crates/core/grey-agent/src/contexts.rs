//! Data that all held attempts of a group share.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use grey_core::{Definition, ExecutorKind, JobId, Stage, TaskId, TaskSpec};
use grey_proof::Digest;

/// Below this number of groups, entries of unused ones are not removed.
const FIRST_SWEEP: usize = 1_024;

/// The data that the attempts of one group share.
#[derive(Debug)]
pub(crate) struct GroupContext {
    pub(crate) job: JobId,
    pub(crate) group: TaskId,
    pub(crate) tenant: Arc<str>,
    pub(crate) spec: Arc<TaskSpec>,
    pub(crate) stage: Option<Arc<Stage>>,
    pub(crate) exec_key: Digest,
    /// Unset if the cluster takes no manifests, and for tasks that run no process.
    pub(crate) definition: Option<Box<Definition>>,
}

/// The definition for the manifests of a group's attempts, if they run a process.
pub(crate) fn definition(spec: &TaskSpec, stage: Option<&Stage>) -> Option<Box<Definition>> {
    let has_items = stage.is_some_and(|stage| stage.items.is_some());
    (spec.executor == ExecutorKind::Process).then(|| Box::new(Definition::of(spec, has_items)))
}

/// The contexts of held attempts, by group. A context is dropped with its last attempt, and its entry by a later sweep.
#[derive(Debug)]
pub(crate) struct Contexts {
    by_group: BTreeMap<TaskId, Weak<GroupContext>>,
    sweep_at: usize,
    /// Entries that were examined so far.
    looked_at: u64,
}

impl Default for Contexts {
    fn default() -> Contexts {
        Contexts { by_group: BTreeMap::new(), sweep_at: FIRST_SWEEP, looked_at: 0 }
    }
}

impl Contexts {
    /// The context that an attempt with this specification can share.
    pub(crate) fn shared(&self, group: TaskId, spec: &TaskSpec) -> Option<Arc<GroupContext>> {
        // During an upgrade, only the later assignments of a group have the options behind the flags. An operator may also
        // change the user between two assignments.
        let flags = |spec: &TaskSpec| (spec.options.entered, spec.options.channel, spec.options.user);
        self.get(group).filter(|context| !spec.is_of_one_attempt() && flags(&context.spec) == flags(spec))
    }

    fn get(&self, group: TaskId) -> Option<Arc<GroupContext>> {
        self.by_group.get(&group)?.upgrade()
    }

    pub(crate) fn insert(&mut self, context: &Arc<GroupContext>) {
        if context.spec.is_of_one_attempt() {
            return;
        }
        self.looked_at += 1;
        if self.by_group.len() >= self.sweep_at {
            self.looked_at += self.by_group.len() as u64;
            self.by_group.retain(|_, context| context.strong_count() > 0);
            // The next sweep comes after as many insertions as groups are left, so each insertion pays for a constant
            // part of it.
            self.sweep_at = FIRST_SWEEP.max(2 * self.by_group.len());
        }
        self.by_group.insert(context.group, Arc::downgrade(context));
    }

    /// The number of examined entries, including inserted ones. It depends on the number of insertions, and not on the
    /// size of the table.
    pub(crate) fn looked_at(&self) -> u64 {
        self.looked_at
    }

    /// A deliberate bug: examines every entry for each task.
    #[cfg(feature = "mutants")]
    pub(crate) fn look_at_all(&mut self) {
        self.looked_at += self.by_group.len() as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn context(group: u64) -> Arc<GroupContext> {
        let spec =
            TaskSpec { priority: 0, timeout_ms: 1, output_limit_bytes: 1, ..grey_fixtures::noop_spec() };
        Arc::new(GroupContext {
            definition: None,
            job: JobId(1),
            group: TaskId(group),
            tenant: "t".into(),
            spec: Arc::new(spec),
            stage: None,
            exec_key: Digest::ZERO,
        })
    }

    #[test]
    fn group_context_lives_while_held_and_stale_entries_are_swept() {
        let mut contexts = Contexts::default();
        let held: Vec<Arc<GroupContext>> = (0..5_000).map(context).collect();
        held.iter().for_each(|context| contexts.insert(context));
        assert!((0..5_000).all(|group| contexts.get(TaskId(group)).is_some()));
        drop(held);
        assert!((0..5_000).all(|group| contexts.get(TaskId(group)).is_none()));
        for group in 5_000..20_000 {
            contexts.insert(&context(group));
            assert!(contexts.by_group.len() <= 10_000, "{} places", contexts.by_group.len());
        }
        assert!(contexts.by_group.len() <= FIRST_SWEEP, "{} places", contexts.by_group.len());
    }
}
