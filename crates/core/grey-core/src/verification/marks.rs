//! Facts that can hold for every task of a large array, at 1 bit for each task.

use serde::{Deserialize, Serialize};

use crate::model::{TaskId, TaskRange, Verdict, limits};
use crate::state::{State, Transaction};
use crate::table::numbered_keys;

const PAGE_TASKS: u64 = 1_024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mark {
    /// The task has `verify`, and waits for room among the open verifications.
    Required,
    /// The task was drawn, and waits for the same.
    Sampled,
    Contradicted,
}

/// The marks of deferred verifications.
pub(super) const DEFERRED: [Mark; 2] = [Mark::Required, Mark::Sampled];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MarkPage(u64);

numbered_keys!(MarkPage(u64));

impl MarkPage {
    fn of(task: TaskId) -> MarkPage {
        MarkPage(task.0 / PAGE_TASKS)
    }

    fn tasks(self) -> impl Iterator<Item = TaskId> {
        (0..PAGE_TASKS).map(move |offset| TaskId(self.0.saturating_mul(PAGE_TASKS).saturating_add(offset)))
    }
}

type Bits = [u64; PAGE_TASKS as usize / 64];

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marks {
    bits: [Bits; 3],
    /// Wall clock of the latest mark, or of a later end of its job, milliseconds since 1970.
    marked_at_ms: u64,
}

/// The word and the mask of a task's bit.
fn place(task: TaskId) -> (usize, u64) {
    (usize::try_from(task.0 % PAGE_TASKS / 64).unwrap_or(0), 1 << (task.0 % 64))
}

impl Marks {
    fn has(&self, task: TaskId, mark: Mark) -> bool {
        let (word, mask) = place(task);
        self.bits.get(mark as usize).and_then(|bits| bits.get(word)).is_some_and(|word| word & mask != 0)
    }

    fn has_any(&self, marks: &[Mark]) -> bool {
        marks.iter().any(|mark| self.bits.get(*mark as usize) != Some(&Bits::default()))
    }

    fn set(&mut self, task: TaskId, mark: Mark, is_set: bool) {
        let (word, mask) = place(task);
        if let Some(word) = self.bits.get_mut(mark as usize).and_then(|bits| bits.get_mut(word)) {
            *word = if is_set { *word | mask } else { *word & !mask };
        }
    }
}

impl State {
    fn has_mark(&self, task: TaskId, mark: Mark) -> bool {
        self.marks.get(&MarkPage::of(task)).is_some_and(|page| page.has(task, mark))
    }

    /// The tasks of a range that have one of these marks, ascending.
    pub(super) fn marked(&self, tasks: TaskRange, marks: &[Mark]) -> impl Iterator<Item = TaskId> {
        let pages = self.marks.range(MarkPage::of(tasks.first)..=MarkPage::of(tasks.end()));
        pages.filter(move |(_, page)| page.has_any(marks)).flat_map(move |(key, page)| {
            key.tasks()
                .filter(move |task| tasks.contains(*task) && marks.iter().any(|mark| page.has(*task, *mark)))
        })
    }

    /// Whether a re-execution has had another result than the task.
    pub fn is_contradicted(&self, task: TaskId) -> bool {
        self.has_mark(task, Mark::Contradicted)
            || self.verifications.get(&task).is_some_and(|row| row.verdict == Some(Verdict::NotReproducible))
    }

    /// Whether any task is contradicted.
    pub fn has_contradictions(&self) -> bool {
        self.marks.values().any(|page| page.has_any(&[Mark::Contradicted]))
            || self.contradicted_tasks().next().is_some()
    }

    /// The contradicted tasks of a range, ascending. It costs nothing for each of the others.
    pub fn contradicted_among(&self, tasks: TaskRange) -> impl Iterator<Item = TaskId> {
        // Earlier levels have no marks, and keep their verdicts in rows.
        let is_in_rows = self.old_rules().keeps_verdicts_in_rows();
        let rows = self.verifications.range(tasks.first..tasks.end()).take_while(move |_| is_in_rows);
        let rows = rows.filter(|(_, row)| row.verdict == Some(Verdict::NotReproducible));
        self.marked(tasks, &[Mark::Contradicted]).chain(rows.map(|(task, _)| *task))
    }

    /// Whether the verification that a task's option demands waits for room.
    pub fn is_deferred(&self, task: TaskId) -> bool {
        self.has_mark(task, Mark::Required)
    }
}

impl Transaction<'_> {
    pub(super) fn has_mark(&self, task: TaskId, mark: Mark) -> bool {
        self.rows.marks.get(&MarkPage::of(task)).is_some_and(|page| page.has(task, mark))
    }

    pub(super) fn set_mark(&mut self, task: TaskId, mark: Mark, is_set: bool) {
        let key = MarkPage::of(task);
        let mut page = self.rows.marks.get(&key).cloned().unwrap_or_default();
        page.set(task, mark, is_set);
        page.marked_at_ms = page.marked_at_ms.max(self.rows.meta.wall_ms);
        if page.bits == Marks::default().bits {
            self.rows.marks.remove(&key);
        } else {
            self.rows.marks.insert(key, page);
        }
    }

    /// Keeps the marks of a job that has just ended as long as its record.
    pub(super) fn renew_marks(&mut self, tasks: TaskRange, ended_at_ms: u64) {
        for key in (MarkPage::of(tasks.first).0..=MarkPage::of(tasks.end()).0).map(MarkPage) {
            if let Some(page) = self.rows.marks.get_mut(&key) {
                page.marked_at_ms = page.marked_at_ms.max(ended_at_ms);
            }
        }
    }

    /// Forgets contradictions once the records of their results have expired.
    pub(super) fn release_marks(&mut self, history_ms: u64) {
        let state = self.rows.base;
        let old = state.marks.iter().filter(|(_, page)| page.marked_at_ms <= history_ms);
        for (key, page) in old.filter(|(_, page)| !page.has_any(&DEFERRED)).take(limits::EXPIRIES_PER_ENTRY) {
            if !key.tasks().any(|task| page.has(task, Mark::Contradicted) && state.group_of(task).is_some()) {
                self.rows.marks.remove(key);
            }
        }
    }
}
