//! The consequences of a partial rerun for whole stages: arrays that need new items, and work that it does not repeat.

use std::collections::BTreeSet;
use std::sync::Arc;

use grey_api::{ErrorCode, Problem};
use grey_core::{
    Broken, Flow, FlowRecord, GroupSubmission, InputRole, Items, JobId, PartialRerun, Stage, TaskRange,
    TaskSpec,
};
use grey_server::submission::flow::without;
use grey_server::task_ranges::disjoint;

/// The most notes of a rerun.
const MAX_NOTES: usize = 10;

/// A job, and those of its tasks that run again.
pub(super) struct Earlier<'a> {
    pub(super) id: JobId,
    pub(super) groups: &'a [(TaskRange, TaskSpec)],
    /// Only an ended job with a flow has it.
    pub(super) record: Option<&'a FlowRecord>,
    /// Ascending.
    pub(super) selected: &'a [TaskRange],
}

/// The arrays over output files that get their items anew.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Renewal {
    /// Tasks that are named one by one keep their items.
    None,
    /// Those that lack the items of tasks that did not succeed.
    Partial,
    /// Those that run again together with the tasks whose files are their items.
    Repeated,
}

/// The tasks that a rerun lacks, compared with the job that has all.
pub(super) struct Omitted {
    /// The whole job, unless nothing is missing.
    of: Option<JobId>,
    names: BTreeSet<String>,
}

impl Omitted {
    /// Marks the groups of the rerun, so that nobody takes its results for all results.
    pub(super) fn mark(&self, groups: &mut [GroupSubmission]) {
        let Some(of) = self.of else { return };
        for GroupSubmission { spec, .. } in groups {
            spec.options.partial_rerun =
                Some(PartialRerun { of, lacks_tasks: self.names.contains(&spec.name) });
        }
    }
}

impl Earlier<'_> {
    fn repeats(&self, tasks: TaskRange) -> bool {
        let next = self.selected.get(self.selected.partition_point(|range| range.end() <= tasks.first));
        next.is_some_and(|range| range.overlap(tasks).is_some())
    }

    fn stages(&self) -> impl Iterator<Item = (&Stage, &TaskSpec, Option<Broken>)> {
        let stages = self.record.into_iter().flat_map(|record| record.flow.stages.iter().zip(&record.broken));
        stages.filter_map(|(stage, broken)| {
            let (_, spec) = self
                .groups
                .get(self.groups.partition_point(|(tasks, _)| tasks.end() <= stage.tasks.first))?;
            Some((&**stage, spec, *broken))
        })
    }

    /// The arrays that get their items anew, with those that follow them item by item. Ascending.
    fn renewed(&self, renewal: Renewal) -> Vec<TaskRange> {
        let is_broken = |source: &TaskRange| {
            self.stages().any(|(other, _, broken)| other.tasks == *source && broken.is_some())
        };
        let is_renewed = |stage: &Stage, spec: &TaskSpec, known: &[TaskRange]| {
            let mut followed = stage.inputs_as(spec, InputRole::SameItem).flat_map(|input| &input.tasks);
            let follows = followed.any(|tasks| known.iter().any(|renewed| renewed.first == tasks.first));
            let mut sources = stage.inputs_as(spec, InputRole::Items).flat_map(|input| &input.tasks);
            match renewal {
                Renewal::None => false,
                Renewal::Partial => follows || (spec.options.keep_going.is_some() && sources.any(is_broken)),
                Renewal::Repeated => {
                    // An empty array has no tasks, and a single one stands for it.
                    let repeats = |tasks: &TaskRange| self.repeats(TaskRange::single(tasks.first));
                    repeats(&stage.tasks) && (follows || sources.any(repeats))
                }
            }
        };
        let mut known: Vec<TaskRange> = Vec::new();
        loop {
            let before = known.len();
            for (stage, spec, _) in self.stages() {
                if !known.contains(&stage.tasks) && is_renewed(stage, spec, &known) {
                    known.push(stage.tasks);
                }
            }
            if known.len() == before {
                known.sort_unstable_by_key(|tasks| tasks.first);
                return known;
            }
        }
    }

    /// Refuses tasks that would take a partial array for the whole.
    pub(super) fn check_whole_inputs(&self, renewal: Renewal) -> Result<(), Problem> {
        let renewed = self.renewed(renewal);
        if self.renewed(Renewal::Partial).iter().all(|partial| renewed.contains(partial)) {
            return Ok(());
        }
        let mut stopped = self.stages().filter(|(stage, _, broken)| {
            matches!(broken, Some(Broken::After(_)))
                || (broken.is_some() && stage.items == Some(Items::Outputs(None)))
        });
        match stopped.find(|(stage, ..)| self.repeats(stage.tasks)) {
            None => Ok(()),
            Some((stage, ..)) => {
                let detail = format!(
                    "task {} could run on a part of its inputs: {} lacks the items of tasks that did not succeed",
                    stage.tasks.first, self.id
                );
                Err(Problem::new(ErrorCode::Conflict, detail)
                    .hint(format!("`grey job rerun {}` runs those, too", self.id)))
            }
        }
    }

    /// Lets arrays get their items anew: those of `renewal`, and empty ones that a selected stage needs.
    /// Returns the tasks that run again, among which 1 stands for each of these arrays.
    pub(super) fn reopen(&self, flow: &mut Flow, renewal: Renewal) -> Vec<TaskRange> {
        let partial = self.renewed(renewal);
        for stage in flow.stages.iter_mut().filter(|stage| partial.contains(&stage.tasks)) {
            let stage = Arc::make_mut(stage);
            (stage.items, stage.tasks.count) = (Some(Items::Outputs(None)), 1);
        }
        let inputs = flow.stages.iter_mut().flat_map(|stage| &mut Arc::make_mut(stage).inputs);
        for tasks in inputs.flat_map(|input| &mut input.tasks).filter(|tasks| partial.contains(tasks)) {
            tasks.count = 1;
        }
        let follows_empty = self.stages().any(|(stage, spec, _)| {
            let mut followed = stage.inputs_as(spec, InputRole::SameItem).flat_map(|input| &input.tasks);
            self.repeats(stage.tasks) && followed.any(|tasks| tasks.count == 0)
        });
        let empty = self.groups.iter().filter(|(_, spec)| follows_empty && spec.job_facts().was_empty);
        let reopened =
            partial.iter().chain(empty.map(|(tasks, _)| tasks)).map(|tasks| TaskRange::single(tasks.first));
        disjoint(self.selected.iter().flat_map(|range| without(*range, &partial)).chain(reopened))
    }

    /// An array that gets its items anew is whole again, unless it lacked tasks for another reason.
    pub(super) fn omitted(&self, renewal: Renewal) -> Omitted {
        let renewed = self.renewed(renewal);
        let lacks_tasks = |(tasks, spec): &&(TaskRange, TaskSpec)| {
            spec.options.partial_rerun.is_some_and(|earlier| earlier.lacks_tasks)
                || (!renewed.contains(tasks) && without(*tasks, self.selected).next().is_some())
        };
        let names: BTreeSet<String> =
            self.groups.iter().filter(lacks_tasks).map(|(_, spec)| spec.name.clone()).collect();
        let first =
            self.groups.first().and_then(|(_, spec)| spec.options.partial_rerun).map(|earlier| earlier.of);
        Omitted { of: first.or((!names.is_empty()).then_some(self.id)), names }
    }

    /// The ways in which the rerun may differ from what its user expects.
    pub(super) fn notes(&self, renewal: Renewal) -> Vec<String> {
        let mut notes = Vec::new();
        if self.groups.iter().any(|(tasks, spec)| spec.options.resume.is_some() && self.repeats(*tasks)) {
            notes.push(
                "the tasks start from nothing, because a checkpoint is dropped when its task finishes; \
                 with `retries`, a task resumes from it after a failure or a timeout"
                    .to_owned(),
            );
        }
        let partial = self.renewed(renewal);
        let runs_again = |number: &u32| {
            let source = self.record.and_then(|record| record.flow.stages.get(*number as usize));
            source.is_some_and(|source| self.repeats(source.tasks) || partial.contains(&source.tasks))
        };
        for (stage, spec, _) in
            self.stages().filter(|(stage, ..)| without(stage.tasks, self.selected).next().is_some())
        {
            let name =
                if spec.name.is_empty() { stage.tasks.first.to_string() } else { format!("`{}`", spec.name) };
            if partial.contains(&stage.tasks) {
                notes.extend((spec.options.cache.is_none() && renewal == Renewal::Partial).then(|| {
                    format!(
                        "{name} gets its items anew, so all of them run again; `cache = true` avoids that"
                    )
                }));
            } else if spec.options.links.iter().flat_map(|links| &links.after_any).any(runs_again) {
                notes.push(format!(
                    "{name} does not run again, so its result lacks the new results; `grey job rerun {} --all` runs it, too",
                    self.id
                ));
            }
        }
        notes.truncate(MAX_NOTES);
        notes
    }
}
