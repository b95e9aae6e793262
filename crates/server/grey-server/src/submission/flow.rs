//! The dependencies of a job that runs again.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grey_core::{
    Flow, FlowSubmission, GroupSubmission, InputRole, Items, OutputsOf, Source, Stage, StageInput,
    StageSubmission, TaskId, TaskRange, limits,
};

/// The form in which tasks of arrays run again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// Each task is a group, with its index and its item as variables. Workers of all versions run such tasks.
    Alone,
    /// The tasks of an array are a few parts of it, so that each adds at most some bytes to the submission.
    Parts,
}

/// The flow of a job that runs some tasks of another job again. They keep the dependencies on one another,
/// and use the outputs of the tasks that are not run again. `again` has these tasks, and `firsts` the first task of each
/// new group, both ascending.
/// The links of the new groups get the new numbers of the stages.
pub fn again(
    flow: &Flow,
    again: &[TaskRange],
    (firsts, groups): (&[TaskId], &mut [GroupSubmission]),
    form: Form,
) -> FlowSubmission {
    let groups_of = |stage: &Arc<Stage>| {
        let place = |task| firsts.partition_point(|first| *first < task);
        place(stage.tasks.first)..place(stage.tasks.end())
    };
    let repeated = flow.stages.iter().enumerate().filter(|(_, stage)| !groups_of(stage).is_empty());
    let numbers: BTreeMap<usize, u32> = repeated.map(|(number, _)| number).zip(0..).collect();
    let rerun = Rerun::new(flow, again, &numbers);
    let mut stages = Vec::new();
    for stage in numbers.keys().filter_map(|number| flow.stages.get(*number)) {
        let own = groups.get_mut(groups_of(stage)).unwrap_or_default();
        let Some(spec) = own.first().map(|group| &group.spec) else { continue };
        let has_items = stage.items != Some(Items::Outputs(None));
        let input = |(number, input): (usize, &OutputsOf)| {
            let sources = match spec.role_of(number) {
                InputRole::SameItem if has_items => rerun.by_item(stage, input),
                // The items are the files that these tasks have left.
                InputRole::Items if has_items => input.tasks.iter().copied().map(Source::Tasks).collect(),
                _ => input.tasks.iter().flat_map(|range| rerun.whole(range)).collect(),
            };
            StageInput { path: input.path.clone(), sources }
        };
        let inputs = stage.inputs.iter().enumerate().map(input).collect();
        let items = stage
            .items
            .map(|items| items.list().map_or(items, Items::Listed))
            .filter(|_| form == Form::Parts);
        let groups = u32::try_from(own.len()).unwrap_or(u32::MAX);
        stages.push(StageSubmission {
            groups,
            after: waits_for(flow, &stage.after, &numbers),
            inputs,
            items,
        });
        for group in own.iter_mut().filter(|group| group.spec.options.links.is_some()) {
            let Some(links) = &mut group.spec.options.links else { continue };
            for list in [&mut links.by_item, &mut links.after_any] {
                *list = list.iter().filter_map(|number| numbers.get(&(*number as usize)).copied()).collect();
            }
        }
    }
    FlowSubmission { parallel: flow.parallel, max_failures: flow.max_failures, stages }
}

/// Finds the sources of a rerun's inputs.
struct Rerun<'a> {
    flow: &'a Flow,
    again: &'a [TaskRange],
    /// The number of tasks before each range of `again`.
    counted: Vec<u64>,
    /// The new numbers of the stages that run again.
    numbers: &'a BTreeMap<usize, u32>,
    /// A submission with more sources is refused, and all of them could fill the memory.
    left: Cell<usize>,
}

impl<'a> Rerun<'a> {
    fn new(flow: &'a Flow, again: &'a [TaskRange], numbers: &'a BTreeMap<usize, u32>) -> Rerun<'a> {
        let counted =
            again.iter().scan(0, |sum, range| Some(core::mem::replace(sum, *sum + u64::from(range.count))));
        Rerun { flow, again, counted: counted.collect(), numbers, left: Cell::new(limits::STAGE_LINKS + 1) }
    }

    /// The number of tasks before one that run again.
    fn before(&self, task: TaskId) -> u64 {
        let Some(last) = self.again.partition_point(|range| range.first < task).checked_sub(1) else {
            return 0;
        };
        let (range, counted) = (self.again.get(last), self.counted.get(last));
        range.zip(counted).map_or(0, |(range, counted)| counted + (task.min(range.end()).0 - range.first.0))
    }

    fn whole(&self, range: &TaskRange) -> Vec<Source> {
        let inside =
            self.flow.stage_of(range.first).filter(|(_, stage)| stage.tasks == *range || range.count == 0);
        let Some((number, _)) = inside else { return vec![Source::Tasks(*range)] };
        let mut sources: Vec<Source> =
            without(*range, self.again).take(self.left.get()).map(Source::Tasks).collect();
        self.left.set(self.left.get().saturating_sub(sources.len()));
        sources.extend(self.numbers.get(&(number as usize)).map(|number| Source::Stage(*number)));
        sources
    }

    /// The source of one task, which runs again or not.
    fn single(&self, task: TaskId) -> Source {
        let runs_again = self.before(TaskId(task.0.saturating_add(1))) > self.before(task);
        let part = self.flow.stage_of(task).filter(|_| runs_again).and_then(|(number, stage)| {
            let offset = u32::try_from(self.before(task) - self.before(stage.tasks.first)).ok()?;
            Some(Source::Part { stage: *self.numbers.get(&(number as usize))?, offset, count: 1 })
        });
        part.unwrap_or(Source::Tasks(TaskRange::single(task)))
    }

    /// The source of each task of a stage that runs again, in order.
    fn by_item(&self, stage: &Stage, input: &OutputsOf) -> Vec<Source> {
        let mut sources = Vec::new();
        let tasks =
            self.again.iter().filter_map(|range| range.overlap(stage.tasks)).flat_map(TaskRange::tasks);
        for source in tasks.filter_map(|task| input.task_at(task.0 - stage.tasks.first.0)) {
            match (sources.last_mut(), self.single(source)) {
                (Some(Source::Tasks(last)), Source::Tasks(next)) if last.end() == next.first => {
                    last.count += 1
                }
                (
                    Some(Source::Part { stage, offset, count }),
                    Source::Part { stage: same, offset: next, .. },
                ) if *stage == same && *offset + *count == next => *count += 1,
                _ if self.left.replace(self.left.get().saturating_sub(1)) == 0 => break,
                (_, next) => sources.push(next),
            }
        }
        sources
    }
}

/// The stages of a rerun that come before a stage, also through stages that do not run again. `numbers` maps the stages
/// that run again to their new numbers.
fn waits_for(flow: &Flow, after: &[u32], numbers: &BTreeMap<usize, u32>) -> Vec<u32> {
    let (mut open, mut seen, mut found) = (after.to_vec(), vec![false; flow.stages.len()], BTreeSet::new());
    while let Some(number) = open.pop().map(|number| number as usize) {
        if seen.get_mut(number).is_none_or(|seen| core::mem::replace(seen, true)) {
            continue;
        }
        match numbers.get(&number) {
            Some(new) => drop(found.insert(*new)),
            None => open.extend(flow.stages.get(number).into_iter().flat_map(|stage| &stage.after)),
        }
    }
    found.into_iter().collect()
}

/// The flow of a job as it was submitted. `groups` has the tasks of each group.
pub fn as_submitted(flow: &Flow, groups: &[TaskRange]) -> FlowSubmission {
    let source = |range: &TaskRange| match flow.stage_of(range.first) {
        None => Source::Tasks(*range),
        Some((number, stage)) if stage.tasks == *range || range.count == 0 => Source::Stage(number),
        Some((number, stage)) => {
            let offset = u32::try_from(range.first.0 - stage.tasks.first.0).unwrap_or(u32::MAX);
            Source::Part { stage: number, offset, count: range.count }
        }
    };
    let stages = flow.stages.iter().map(|stage| StageSubmission {
        groups: u32::try_from(groups.iter().filter(|group| stage.tasks.contains(group.first)).count())
            .unwrap_or(u32::MAX),
        after: stage.after.clone(),
        inputs: stage
            .inputs
            .iter()
            .map(|input| StageInput {
                path: input.path.clone(),
                sources: input.tasks.iter().map(source).collect(),
            })
            .collect(),
        items: stage
            .items
            .map(|items| if matches!(items, Items::Outputs(_)) { Items::Outputs(None) } else { items }),
    });
    let stages = stages.collect();
    FlowSubmission { parallel: flow.parallel, max_failures: flow.max_failures, stages }
}

/// The parts of a range that remain without `tasks`, which are ascending.
pub fn without(range: TaskRange, tasks: &[TaskRange]) -> impl Iterator<Item = TaskRange> {
    let later = tasks.iter().skip(tasks.partition_point(|taken| taken.end() <= range.first));
    let within = later.copied().take_while(move |taken| taken.first < range.end());
    let mut next = range.first;
    within.chain([TaskRange::single(range.end())]).filter_map(move |taken| {
        let first = core::mem::replace(&mut next, taken.end());
        let count = u32::try_from(taken.first.0.checked_sub(first.0)?).ok()?;
        (count > 0).then_some(TaskRange { first, count })
    })
}

#[cfg(test)]
mod tests {
    use grey_core::{OutputsOf, Stage};

    use super::*;

    fn range(first: u64, count: u32) -> TaskRange {
        TaskRange { first: TaskId(first), count }
    }

    fn groups(count: usize) -> Vec<GroupSubmission> {
        vec![GroupSubmission { spec: grey_fixtures::task_spec(), count: 1 }; count]
    }

    #[test]
    fn rerun_by_item_takes_each_source_from_the_old_job_or_the_new_one() {
        // Given 2 arrays of 4 tasks chained by item. t2 and t3 failed, so t6 and t7 were cancelled, and t8 failed.
        let stage = |tasks, after, inputs| Arc::new(Stage { tasks, after, inputs, items: None });
        let inputs = vec![OutputsOf { path: "in".to_owned(), tasks: vec![range(1, 4)] }];
        let stages = vec![stage(range(1, 4), vec![], vec![]), stage(range(5, 4), vec![0], inputs)];
        let mut groups = groups(2);
        let links = grey_core::StageLinks {
            roles: vec![InputRole::SameItem],
            by_item: vec![0],
            ..Default::default()
        };
        groups[1].spec.options.links = Some(links);
        let flow = Flow { parallel: None, max_failures: None, stages };
        let again =
            again(&flow, &[range(2, 2), range(6, 3)], (&[TaskId(2), TaskId(6)], &mut groups), Form::Parts);
        let expected = [Source::Part { stage: 0, offset: 0, count: 2 }, Source::Tasks(range(4, 1))];
        assert_eq!(again.stages[1].inputs[0].sources, expected);
    }

    #[test]
    fn rerun_waits_for_rerun_tasks_and_reuses_other_outputs() {
        // Given ten tasks from t1 on and a reduce t11 after them, of which t3 failed, so that t11 was cancelled.
        let stage = |tasks, after, inputs| Arc::new(Stage { tasks, after, inputs, items: None });
        let inputs = vec![OutputsOf { path: "in".to_owned(), tasks: vec![range(1, 10)] }];
        let stages = vec![stage(range(1, 10), vec![], vec![]), stage(range(11, 1), vec![0], inputs)];
        let flow = Flow { parallel: Some(4), max_failures: None, stages };
        // When both are run again.
        let again = again(
            &flow,
            &[range(3, 1), range(11, 1)],
            (&[TaskId(3), TaskId(11)], &mut groups(2)),
            Form::Alone,
        );
        // Then the reduce waits for the one task, and takes the nine others as they are.
        assert_eq!((again.parallel, again.stages.len()), (Some(4), 2));
        assert_eq!(again.stages[1].after, [0]);
        let expected = [Source::Tasks(range(1, 2)), Source::Tasks(range(4, 7)), Source::Stage(0)];
        assert_eq!(again.stages[1].inputs[0].sources, expected);
    }

    #[test]
    fn rerun_keeps_a_dependency_through_stages_that_do_not_run_again() {
        let stage =
            |task, after| Arc::new(Stage { tasks: range(task, 1), after, inputs: vec![], items: None });
        let stages = vec![stage(1, vec![]), stage(2, vec![0]), stage(3, vec![0, 1]), stage(4, vec![1, 2])];
        let again = again(
            &Flow { parallel: None, max_failures: None, stages },
            &[range(1, 1), range(4, 1)],
            (&[TaskId(1), TaskId(4)], &mut groups(2)),
            Form::Alone,
        );
        assert_eq!(again.stages.iter().map(|stage| &stage.after[..]).collect::<Vec<_>>(), [&[][..], &[0]]);
    }

    #[test]
    fn ranges_that_reach_into_other_stages_leave_the_rest_of_a_stage() {
        let taken = [range(1, 1), range(3, 3), range(7, 1), range(9, 5), range(20, 1)];
        assert_eq!(without(range(5, 6), &taken).collect::<Vec<_>>(), [range(6, 1), range(8, 1)]);
        assert_eq!(without(range(10, 2), &taken).count(), 0);
    }

    #[test]
    fn rerun_of_last_stage_alone_waits_for_nothing() {
        let inputs = vec![OutputsOf { path: "in".to_owned(), tasks: vec![range(1, 2)] }];
        let first = Stage { tasks: range(1, 2), after: vec![], inputs: vec![], items: None };
        let last = Stage { tasks: range(3, 1), after: vec![0], inputs, items: None };
        let flow = Flow { parallel: None, max_failures: None, stages: vec![Arc::new(first), Arc::new(last)] };
        let again = again(&flow, &[range(3, 1)], (&[TaskId(3)], &mut groups(1)), Form::Alone);
        assert_eq!(again.stages.len(), 1);
        assert!(again.stages[0].after.is_empty());
        assert_eq!(again.stages[0].inputs[0].sources, [Source::Tasks(range(1, 2))]);
    }
}
