//! Finds the task of a bundle that stands for one of the task file. Names and numbers are unsigned, so they only guide the
//! search: a wrong choice fails the comparison, and no task is chosen twice.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use grey_proof::provenance::Item;

use super::super::chain::{Chain, ForLast, Task};

/// The most jobs, a first one and its reruns, whose tasks compete for one place.
const MAX_JOBS: usize = 64;

/// The place of a task in its array.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place<'a> {
    Index(u32),
    Item(&'a str),
    /// The bundle does not have its inputs.
    Unknown,
}

impl Place<'_> {
    fn of(index: u32, item: Option<&Item>) -> Place<'_> {
        item.map_or(Place::Index(index), |item| Place::Item(&item.text))
    }
}

/// The place, the name, the job and the number of a task. The place comes first because a whole array has the same name.
type Candidate<'a> = (Place<'a>, &'a str, u64, u64);

/// The tasks that are not chosen yet: those of the job, and those of earlier jobs whose files were used, as in a rerun.
pub(super) struct Candidates<'a> {
    chain: &'a Chain,
    left: BTreeSet<Candidate<'a>>,
    /// The names of the tasks that have inputs.
    disclosed: BTreeSet<&'a str>,
}

fn candidate(id: u64, task: &Task) -> Candidate<'_> {
    let place = task.inputs().map_or(Place::Unknown, |inputs| Place::of(inputs.index, inputs.item.as_ref()));
    (place, &task.name, task.job, id)
}

impl<'a> Candidates<'a> {
    pub(super) fn of(chain: &'a Chain) -> Candidates<'a> {
        let (mut ids, mut sources) = (BTreeSet::from_iter(chain.own_tasks()), ForLast::new());
        for inputs in chain.tasks.values().filter_map(Task::inputs) {
            sources
                .get(&inputs.sources, || ids.extend(chain.named_by(&inputs.sources).map(|(_, task)| task)));
        }
        let left =
            BTreeSet::from_iter(ids.into_iter().filter_map(|id| Some(candidate(id, chain.tasks.get(&id)?))));
        let disclosed =
            left.iter().filter(|(place, ..)| *place != Place::Unknown).map(|(_, name, ..)| *name).collect();
        Candidates { chain, left, disclosed }
    }

    /// The job and the number of the first task at a place, in this job or a later one.
    fn first(&self, name: &str, place: Place<'_>, job: u64) -> Option<(u64, u64)> {
        let left: &BTreeSet<Candidate<'_>> = &self.left;
        left.range((place, name, job, 0)..=(place, name, u64::MAX, u64::MAX))
            .next()
            .map(|(.., job, id)| (*job, *id))
    }

    fn first_unknown(&self, name: &str) -> Option<u64> {
        self.first(name, Place::Unknown, self.chain.job)
            .filter(|(job, _)| *job == self.chain.job)
            .map(|(_, id)| id)
    }

    fn remove(&mut self, id: u64) -> Option<(u64, &'a Task)> {
        let task = self.chain.tasks.get(&id)?;
        self.left.remove(&candidate(id, task)).then_some((id, task))
    }

    /// Takes the task for a place. `fit` rates the tasks of several jobs.
    pub(super) fn take(
        &mut self,
        name: &str,
        (index, item): (u32, Option<&Item>),
        fit: impl Fn(&Task) -> usize,
    ) -> Option<(u64, &'a Task)> {
        let place = Place::of(index, item);
        let next = |(job, _): &(u64, u64)| self.first(name, place, job.checked_add(1)?);
        let mut firsts =
            Vec::from_iter(core::iter::successors(self.first(name, place, 0), next).take(MAX_JOBS));
        firsts.sort_by_cached_key(|(job, id)| {
            Reverse((self.chain.tasks.get(id).map(&fit), *job == self.chain.job, *job))
        });
        // A job has its tasks in the order of the task file, so one without inputs cannot stand for a later place.
        let id = [firsts.first().map(|(_, id)| *id), self.first_unknown(name)].into_iter().flatten().min()?;
        self.remove(id)
    }

    /// Takes the one task that an array over output files has for as long as it has no items.
    pub(super) fn take_stand_in(&mut self, name: &str, has_items: bool) -> Option<u64> {
        let id = self.first_unknown(name)?;
        let is_alone = !self.disclosed.contains(name)
            && self.chain.tasks.get(&id.checked_add(1)?).is_none_or(|next| next.name != name);
        let is_stand_in = self.chain.tasks.get(&id)?.attempt.is_none() && (is_alone || !has_items);
        is_stand_in.then(|| self.remove(id))?.map(|(id, _)| id)
    }
}
