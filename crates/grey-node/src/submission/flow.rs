//! The dependencies of a job that runs again.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grey_core::{Flow, FlowSubmission, Source, StageInput, StageSubmission, TaskId, TaskRange, limits};

/// The form in which tasks of arrays run again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// Each task is a group, with its index and its item as variables. Workers of all versions run such tasks.
    Alone,
    /// The tasks of an array are a few parts of it, so that each adds at most some bytes to the submission.
    Parts,
}

/// The flow of a job that runs some tasks of another job again. They keep the dependencies on one another,
/// and use the outputs of the tasks that are not run again. `again` has these tasks, and `firsts` the first task of each
/// new group, both ascending.
pub(crate) fn again(flow: &Flow, again: &[TaskRange], firsts: &[TaskId], form: Form) -> FlowSubmission {
    let groups_of = |stage: &Arc<grey_core::Stage>| {
        let place = |task| firsts.partition_point(|first| *first < task);
        place(stage.tasks.end()).saturating_sub(place(stage.tasks.first))
    };
    let mut numbers: BTreeMap<usize, u32> = BTreeMap::new();
    for (number, stage) in flow.stages.iter().enumerate() {
        if groups_of(stage) > 0 {
            let next = u32::try_from(numbers.len()).unwrap_or(u32::MAX);
            numbers.insert(number, next);
        }
    }
    // A submission with more sources is refused, and all of them could fill the memory.
    let left = Cell::new(limits::STAGE_LINKS + 1);
    let sources = |range: &TaskRange| {
        let inside = flow.stage_of(range.first).filter(|(_, stage)| stage.tasks == *range);
        let Some((number, _)) = inside else { return vec![Source::Tasks(*range)] };
        let mut sources: Vec<Source> = without(*range, again).take(left.get()).map(Source::Tasks).collect();
        left.set(left.get().saturating_sub(sources.len()));
        sources.extend(numbers.get(&(number as usize)).map(|number| Source::Stage(*number)));
        sources
    };
    let stages = numbers.keys().filter_map(|number| flow.stages.get(*number)).map(|stage| StageSubmission {
        groups: u32::try_from(groups_of(stage)).unwrap_or(u32::MAX),
        after: waits_for(flow, &stage.after, &numbers),
        inputs: stage
            .inputs
            .iter()
            .map(|input| StageInput {
                path: input.path.clone(),
                sources: input.tasks.iter().flat_map(sources).collect(),
            })
            .collect(),
        items: stage.items.filter(|_| form == Form::Parts),
    });
    let stages = stages.collect();
    FlowSubmission { parallel: flow.parallel, max_failures: flow.max_failures, stages }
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
pub(crate) fn as_submitted(flow: &Flow, groups: &[TaskRange]) -> FlowSubmission {
    let source = |range: &TaskRange| {
        let number = flow.stages.iter().position(|stage| stage.tasks == *range);
        number
            .map_or(Source::Tasks(*range), |number| Source::Stage(u32::try_from(number).unwrap_or(u32::MAX)))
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
        items: stage.items,
    });
    let stages = stages.collect();
    FlowSubmission { parallel: flow.parallel, max_failures: flow.max_failures, stages }
}

/// The parts of a range that remain without `tasks`, which are ascending.
fn without(range: TaskRange, tasks: &[TaskRange]) -> impl Iterator<Item = TaskRange> {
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
    use super::*;
    use grey_core::{OutputsOf, Stage};

    fn range(first: u64, count: u32) -> TaskRange {
        TaskRange { first: TaskId(first), count }
    }

    #[test]
    fn rerun_waits_for_rerun_tasks_and_reuses_other_outputs() {
        // Given ten tasks from t1 on and a reduce t11 after them, of which t3 failed, so that t11 was cancelled.
        let stage = |tasks, after, inputs| Arc::new(Stage { tasks, after, inputs, items: None });
        let inputs = vec![OutputsOf { path: "in".to_owned(), tasks: vec![range(1, 10)] }];
        let stages = vec![stage(range(1, 10), vec![], vec![]), stage(range(11, 1), vec![0], inputs)];
        let flow = Flow { parallel: Some(4), max_failures: None, stages };
        // When both are run again.
        let again = again(&flow, &[range(3, 1), range(11, 1)], &[TaskId(3), TaskId(11)], Form::Alone);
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
            &[TaskId(1), TaskId(4)],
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
        let again = again(&flow, &[range(3, 1)], &[TaskId(3)], Form::Alone);
        assert_eq!(again.stages.len(), 1);
        assert!(again.stages[0].after.is_empty());
        assert_eq!(again.stages[0].inputs[0].sources, [Source::Tasks(range(1, 2))]);
    }
}
