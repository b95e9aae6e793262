//! The processors and cards of a job, which its steps share. A step waits until it fits.

use grey_sbatch::{Gpus, Shape};
use serde::{Deserialize, Serialize};

/// The needs of a step.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StepSize {
    pub(super) tasks: u32,
    pub(super) cpus_per_task: u32,
    /// Without it, the step reserves no card and sees all.
    pub(super) gpus: Option<Gpus>,
    /// The number of nodes, unless any will do.
    pub(super) nodes: Option<u32>,
    /// The positions of the nodes that it may use.
    pub(super) candidates: Vec<usize>,
    /// Whether it shares its room with other steps.
    pub(super) overlaps: bool,
}

/// The room of 1 task.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Slot {
    pub(super) node: usize,
    pub(super) cards: Option<Vec<u32>>,
}

/// The free processors and cards of each node.
pub(super) struct Allocation(Vec<(u32, Vec<u32>)>);

impl Allocation {
    pub(super) fn of(shape: &Shape) -> Allocation {
        Allocation((0..shape.nodes).map(|_| (shape.cpus, (0..shape.gpus).collect())).collect())
    }

    /// Takes room for all tasks of a step, spread evenly and numbered in blocks, or takes nothing.
    pub(super) fn take(&mut self, step: &StepSize) -> Option<Vec<Slot>> {
        let spread = step.nodes.unwrap_or(step.tasks.min(step.candidates.len().try_into().ok()?)).max(1);
        let (shared_cards, own_cards) = match step.gpus {
            None => (0, 0),
            Some(Gpus::PerJob(count)) => (count.div_ceil(spread) as usize, 0),
            Some(Gpus::PerNode(count)) => (count as usize, 0),
            Some(Gpus::PerTask(count)) => (0, count as usize),
        };
        let room = |node: &usize| {
            let (cpus, cards) = self.0.get(*node).filter(|(_, cards)| cards.len() >= shared_cards)?;
            let tasks = cards
                .len()
                .checked_div(own_cards)
                .unwrap_or(usize::MAX)
                .min(cpus.checked_div(step.cpus_per_task)? as usize);
            (tasks > 0).then_some((*node, tasks))
        };
        let mut nodes: Vec<(usize, usize)> = step.candidates.iter().filter_map(room).collect();
        nodes.sort_by_key(|(_, room)| std::cmp::Reverse(*room));
        nodes.truncate(spread as usize);
        let rounds =
            (0..nodes.first()?.1).flat_map(|round| nodes.iter().filter(move |(_, room)| *room > round));
        let mut chosen: Vec<usize> = rounds.map(|(node, _)| *node).take(step.tasks as usize).collect();
        if chosen.len() < step.tasks as usize || (step.nodes.is_some() && nodes.len() < spread as usize) {
            return None;
        }
        chosen.sort_unstable();
        let mut slots = Vec::new();
        for tasks in chosen.chunk_by(usize::eq) {
            let (cpus, cards) = self.0.get_mut(*tasks.first()?)?;
            let shared: Vec<u32> = cards.drain(..shared_cards).collect();
            for node in tasks {
                *cpus -= step.cpus_per_task;
                let cards =
                    step.gpus.map(|_| shared.iter().copied().chain(cards.drain(..own_cards)).collect());
                slots.push(Slot { node: *node, cards });
            }
        }
        Some(slots)
    }

    pub(super) fn give_back(&mut self, step: &StepSize, slots: &[Slot]) {
        for slot in slots {
            let Some((cpus, cards)) = self.0.get_mut(slot.node) else { continue };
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
        let mut free = Allocation::of(&Shape {
            nodes: 2,
            tasks: 4,
            cpus_per_task: 2,
            cpus: 4,
            memory_mib: None,
            gpus: 2,
        });
        let step = |tasks| StepSize {
            tasks,
            cpus_per_task: 1,
            gpus: Some(Gpus::PerTask(1)),
            nodes: None,
            candidates: vec![0, 1],
            overlaps: false,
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
