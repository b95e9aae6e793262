//! The CPUs, GPUs and memory of a job, which its steps share. A step waits until it fits.

use std::collections::BTreeSet;

use grey_sbatch::Gpus;
use serde::{Deserialize, Serialize};

/// The most tasks of a step on a node whose CPUs they share: Slurm's `MaxTasksPerNode`.
const MAX_OVERCOMMITTED_TASKS: u32 = 512;

/// The needs of a step.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StepSize {
    pub(super) tasks: u32,
    /// 0 with `--overcommit`.
    pub(super) cpus_per_task: u32,
    /// Without it, the step reserves no GPU and sees all.
    pub(super) gpus: Option<Gpus>,
    /// The number of nodes, unless any will do.
    pub(super) nodes: Option<u32>,
    /// The positions of the nodes that it may use.
    pub(super) candidates: Vec<usize>,
    /// Whether it shares its room with other steps.
    pub(super) overlaps: bool,
    pub(super) wishes: Wishes,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Wishes {
    /// The positions of the nodes that must get a task.
    pub(super) required: Vec<usize>,
    /// The ranks that each node gets in turn. Without it, a node's ranks follow each other.
    pub(super) plane: Option<usize>,
    /// The time after which the step gives up waiting for room.
    pub(super) patience_seconds: Option<u32>,
    /// The memory that it reserves on each node.
    pub(super) memory_mib: u64,
    /// Whether it reserves all GPUs of its nodes if it names none.
    pub(super) is_exclusive: bool,
}

/// The room of 1 task.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Slot {
    pub(super) node: usize,
    pub(super) cards: Option<Vec<u32>>,
}

/// The part of a node that no step has reserved.
#[derive(Clone)]
struct Free {
    cpus: u32,
    cards: Vec<u32>,
    memory_mib: u64,
}

#[derive(Clone)]
pub(super) struct Allocation(Vec<Free>);

/// Shares tasks among nodes with some room: 1 for each, and then up to the next multiple of `plane` in turn.
fn deal(nodes: &[(usize, usize)], tasks: usize, plane: usize) -> Vec<usize> {
    let places = nodes
        .iter()
        .flat_map(|(node, room)| (0..tasks.min(*room)).map(move |place| (place > 0, place / plane, *node)));
    let mut places: Vec<(bool, usize, usize)> = places.collect();
    places.sort_unstable();
    places.into_iter().take(tasks).map(|(_, _, node)| node).collect()
}

impl Allocation {
    /// For nodes with these numbers of CPUs.
    pub(super) fn of(cpus: impl Iterator<Item = u32>, gpus: u32, memory_mib: Option<u64>) -> Allocation {
        let memory_mib = memory_mib.unwrap_or(u64::MAX);
        Allocation(cpus.map(|cpus| Free { cpus, cards: (0..gpus).collect(), memory_mib }).collect())
    }

    /// Takes room for all tasks of a step, in the order of their ranks, or takes nothing.
    pub(super) fn take(&mut self, step: &StepSize) -> Option<Vec<Slot>> {
        let spread = step.nodes.unwrap_or(step.tasks.min(step.candidates.len().try_into().ok()?)).max(1);
        let (shared_cards, own_cards) = match step.gpus {
            None => (0, 0),
            Some(Gpus::PerJob(count)) => (count.div_ceil(spread) as usize, 0),
            Some(Gpus::PerNode(count)) => (count as usize, 0),
            Some(Gpus::PerTask(count)) => (0, count as usize),
        };
        let room = |node: &usize| {
            let fits =
                |free: &&Free| free.cards.len() >= shared_cards && free.memory_mib >= step.wishes.memory_mib;
            let Free { cpus, cards, .. } = self.0.get(*node).filter(fits)?;
            let tasks = cards
                .len()
                .checked_div(own_cards)
                .unwrap_or(usize::MAX)
                .min(cpus.checked_div(step.cpus_per_task).unwrap_or(MAX_OVERCOMMITTED_TASKS) as usize);
            (tasks > 0).then_some((*node, tasks))
        };
        let mut nodes: Vec<(usize, usize)> = step.candidates.iter().filter_map(room).collect();
        let (required, plane) = (&step.wishes.required, step.wishes.plane.filter(|plane| *plane > 0));
        nodes.sort_by_cached_key(|(node, room)| (!required.contains(node), std::cmp::Reverse(*room)));
        nodes.truncate(spread as usize);
        let mut chosen = deal(&nodes, step.tasks as usize, plane.unwrap_or(1));
        chosen.sort_unstable();
        if chosen.len() < step.tasks as usize
            || (step.nodes.is_some() && nodes.len() < spread as usize)
            || required.iter().any(|node| chosen.binary_search(node).is_err())
        {
            return None;
        }
        let mut slots = Vec::new();
        for tasks in chosen.chunk_by(usize::eq) {
            let Free { cpus, cards, memory_mib } = self.0.get_mut(*tasks.first()?)?;
            *memory_mib -= step.wishes.memory_mib;
            let shared: Vec<u32> = cards.drain(..shared_cards).collect();
            for (local, node) in tasks.iter().enumerate() {
                *cpus -= step.cpus_per_task;
                let cards =
                    step.gpus.map(|_| shared.iter().copied().chain(cards.drain(..own_cards)).collect());
                slots.push((plane.map(|plane| local / plane), Slot { node: *node, cards }));
            }
        }
        slots.sort_by_key(|(turn, _)| *turn);
        Some(slots.into_iter().map(|(_, slot)| slot).collect())
    }

    pub(super) fn give_back(&mut self, step: &StepSize, slots: &[Slot]) {
        let mut seen = BTreeSet::new();
        for slot in slots {
            let Some(Free { cpus, cards, memory_mib }) = self.0.get_mut(slot.node) else { continue };
            if seen.insert(slot.node) {
                *memory_mib += step.wishes.memory_mib;
            }
            *cpus += step.cpus_per_task;
            cards.extend(slot.cards.iter().flatten());
            cards.sort_unstable();
            cards.dedup();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_get_blocks_of_tasks_and_their_own_cards_until_the_job_is_full() {
        let mut free = Allocation::of([4, 4].into_iter(), 2, None);
        let step = |tasks| StepSize {
            tasks,
            cpus_per_task: 1,
            gpus: Some(Gpus::PerTask(1)),
            nodes: None,
            candidates: vec![0, 1],
            overlaps: false,
            wishes: Wishes::default(),
        };
        let shown = |slots: &[Slot]| {
            slots.iter().map(|slot| (slot.node, slot.cards.clone().unwrap()[0])).collect::<Vec<_>>()
        };
        let first = free.take(&step(3)).unwrap();
        assert_eq!(shown(&first), [(0, 0), (0, 1), (1, 0)]);
        assert!(free.take(&step(2)).is_none());
        assert_eq!(shown(&free.take(&step(1)).unwrap()), [(1, 1)]);
        free.give_back(&step(3), &first);
        assert_eq!(shown(&free.take(&StepSize { nodes: Some(1), ..step(2) }).unwrap()), [(0, 0), (0, 1)]);
    }
}
