//! The free devices of a worker, by number.

use std::collections::{BTreeMap, BTreeSet};

use grey_core::{AttemptId, Devices, GPU, TaskSpec};

/// A GPU of which running attempts have parts.
#[derive(Debug)]
struct SharedCard {
    numbers: Vec<u32>,
    attempts: u32,
}

/// The free devices of each kind, numbered from 0.
#[derive(Debug)]
pub(crate) struct FreeDevices {
    free: BTreeMap<String, BTreeSet<u32>>,
    counts: BTreeMap<String, u32>,
    /// By the name that the cluster has given each.
    shared: BTreeMap<AttemptId, SharedCard>,
}

/// The name of the GPU that a task shares, if this kind of device is that GPU.
fn shared_name(spec: &TaskSpec, kind: &str) -> Option<AttemptId> {
    spec.attempt_facts().shared_card.filter(|_| kind == GPU)
}

impl FreeDevices {
    /// All devices are free.
    pub(crate) fn new(devices: &[Devices]) -> FreeDevices {
        FreeDevices {
            free: devices.iter().map(|kind| (kind.name.clone(), (0..kind.count).collect())).collect(),
            counts: devices.iter().map(|kind| (kind.name.clone(), kind.count)).collect(),
            shared: BTreeMap::new(),
        }
    }

    fn card_in_use(&self, spec: &TaskSpec, kind: &str) -> Option<&SharedCard> {
        self.shared.get(&shared_name(spec, kind)?)
    }

    /// Whether enough devices are free for a task.
    pub(crate) fn has(&self, spec: &TaskSpec) -> bool {
        spec.devices.iter().all(|kind| {
            self.card_in_use(spec, &kind.name).is_some()
                || self.free.get(&kind.name).is_some_and(|free| free.len() >= kind.count as usize)
        })
    }

    /// Takes the devices with the lowest numbers of each kind, or the GPU that the task shares.
    pub(crate) fn take(&mut self, spec: &TaskSpec) -> Vec<(String, Vec<u32>)> {
        let numbers = |kind: &Devices| match self.card_in_use(spec, &kind.name) {
            Some(card) => Some(card.numbers.clone()),
            None => Some(self.free.get(&kind.name)?.iter().copied().take(kind.count as usize).collect()),
        };
        let taken: Vec<_> =
            spec.devices.iter().filter_map(|kind| Some((kind.name.clone(), numbers(kind)?))).collect();
        self.take_these(spec, &taken);
        taken
    }

    /// Takes the devices that an attempt has already, if they exist.
    pub(crate) fn take_these(&mut self, spec: &TaskSpec, devices: &[(String, Vec<u32>)]) {
        for (name, numbers) in devices {
            if let Some(free) = self.free.get_mut(name) {
                for number in numbers {
                    free.remove(number);
                }
            }
            if let Some(card) = shared_name(spec, name) {
                let unused = || SharedCard { numbers: numbers.clone(), attempts: 0 };
                self.shared.entry(card).or_insert_with(unused).attempts += 1;
            }
        }
    }

    /// Frees devices, and a shared GPU with its last attempt. Ignores those that the worker has lost since an earlier start.
    pub(crate) fn give_back(&mut self, spec: &TaskSpec, devices: &[(String, Vec<u32>)]) {
        for (name, numbers) in devices {
            if let Some(card) = shared_name(spec, name) {
                if let Some(shared) = self.shared.get_mut(&card).filter(|shared| shared.attempts > 1) {
                    shared.attempts -= 1;
                    continue;
                }
                self.shared.remove(&card);
            }
            let count = self.counts.get(name).copied().unwrap_or(0);
            if let Some(free) = self.free.get_mut(name) {
                free.extend(numbers.iter().filter(|number| **number < count));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use grey_core::{Epoch, TaskId};

    use super::*;

    #[test]
    fn parts_of_a_card_get_the_same_number_and_free_it_with_the_last() {
        let cards = |count| vec![Devices { name: GPU.to_owned(), count }];
        let whole = TaskSpec { devices: cards(1), ..grey_fixtures::task_spec() };
        let mut part = whole.clone();
        part.options.shared_card = Some(AttemptId { task: TaskId(1), epoch: Epoch(1) });
        let mut free = FreeDevices::new(&cards(2));
        let (first, other) = (free.take(&part), free.take(&whole));
        assert!(free.has(&part) && !free.has(&whole));
        assert_eq!(free.take(&part), first);
        assert_ne!(other, first);
        free.give_back(&part, &first);
        assert!(!free.has(&whole));
        free.give_back(&part, &first);
        assert_eq!(free.take(&whole), first);
    }
}
