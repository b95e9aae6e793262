//! The tasks of a bundle that the task file does not have: re-executions, tasks of earlier jobs, and extra ones.

use std::collections::{BTreeMap, BTreeSet};

use grey_proof::Digest;

use super::super::chain::{Attempt, Chain, ForLast};
use crate::verdict::{Findings, Gap};

/// The digests of an attempt's inputs and of its program.
type Work = (Digest, Option<Digest>);

fn work(attempt: &Attempt) -> Option<Work> {
    Some((attempt.work?, attempt.program.as_ref().map(|(digest, _)| *digest)))
}

/// The attempts of other jobs, by their work.
pub(super) struct Others<'a>(BTreeMap<Work, Vec<(u64, &'a Attempt)>>);

impl<'a> Others<'a> {
    pub(super) fn of(chain: &'a Chain) -> Others<'a> {
        let mut others = BTreeMap::<_, Vec<_>>::new();
        for (id, task) in chain.tasks.iter().filter(|(_, task)| task.job != chain.job) {
            if let Some((work, attempt)) =
                task.attempt.as_deref().and_then(|attempt| Some((work(attempt)?, attempt)))
            {
                others.entry(work).or_default().push((*id, attempt));
            }
        }
        Others(others)
    }

    /// The attempts in which other workers did the same work, and had the same result.
    pub(super) fn reproductions(&self, own: &Attempt) -> impl Iterator<Item = (u64, &'a Attempt)> {
        let same = work(own).and_then(|work| self.0.get(&work)).into_iter().flatten().copied();
        same.filter(move |(_, other)| {
            other.circumstances.worker != own.circumstances.worker && other.result == own.result
        })
    }

    /// Reports the tasks that neither are expected, nor have provided or reproduced something for those.
    pub(super) fn report_extra(&self, chain: &Chain, expected: &BTreeSet<u64>, findings: &mut Findings) {
        let (mut needed, mut open, mut sources) =
            (expected.clone(), Vec::from_iter(expected.iter().copied()), ForLast::new());
        while let Some(id) = open.pop().filter(|_| needed.len() < chain.tasks.len()) {
            let Some(attempt) = chain.tasks.get(&id).and_then(|task| task.attempt.as_deref()) else {
                continue;
            };
            let mut add = |task: u64| open.extend(needed.insert(task).then_some(task));
            self.reproductions(attempt).for_each(|(task, _)| add(task));
            let checks = attempt.reproductions.checks.iter();
            checks.filter(|check| chain.attempt_of(check).is_some()).for_each(|check| add(check.task));
            if let Some(inputs) = &attempt.inputs {
                sources
                    .get(&inputs.sources, || chain.named_by(&inputs.sources).for_each(|(_, task)| add(task)));
            }
        }
        for (id, task) in chain.tasks.iter().filter(|(id, _)| !expected.contains(id)) {
            if task.job == chain.job {
                let item = task
                    .inputs()
                    .and_then(|inputs| inputs.item.as_ref())
                    .map(|item| format!(" with the item `{}`", item.text));
                findings.refuse(
                    "inputs",
                    format!("the task file lacks t{id} `{}`{}", task.name, item.unwrap_or_default()),
                );
            } else if !needed.contains(id) {
                findings.gap_of_task(Gap::Extra, *id, "of other jobs had nothing to do with the task file");
            }
        }
    }
}
