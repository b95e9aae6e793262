//! GPUs of which several attempts have a part. Such a GPU counts as 1 device of its worker until its last part is free.

use serde::{Deserialize, Serialize};

use super::rows::Worker;
use crate::model::{AttemptId, CardPart, DEVICE_MILLI, Epoch, GPU, TaskId, TaskSpec, TenantId, WorkerId};
use crate::state::{State, Stop, Transaction};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SharedCard {
    /// The first attempt on it. The worker knows the GPU by this name.
    name: AttemptId,
    tenant: TenantId,
    /// The tasks on it, each with its thousandths.
    parts: Vec<(TaskId, u16)>,
}

impl SharedCard {
    /// The number of further such parts that fit.
    fn room_for(&self, part: CardPart) -> u64 {
        let used: u64 = self.parts.iter().map(|(_, milli)| u64::from(*milli)).sum();
        if self.tenant == part.tenant {
            DEVICE_MILLI.saturating_sub(used) / u64::from(part.milli.max(1))
        } else {
            0
        }
    }
}

/// The shared GPUs of a worker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedCards(Vec<SharedCard>);

impl SharedCards {
    /// The number of such parts that fit on these GPUs and on `free` further ones.
    pub(crate) fn room_for(&self, part: CardPart, free: u64) -> u64 {
        let on_free = free.saturating_mul(DEVICE_MILLI / u64::from(part.milli.max(1)));
        self.0.iter().map(|card| card.room_for(part)).fold(on_free, u64::saturating_add)
    }

    /// Puts a part on the fullest GPU with room for it. Returns whether it takes a further GPU.
    pub(crate) fn add(&mut self, attempt: AttemptId, part: CardPart) -> bool {
        let open = self.0.iter_mut().filter(|card| card.room_for(part) > 0);
        if let Some(card) = open.min_by_key(|card| card.room_for(part)) {
            card.parts.push((attempt.task, part.milli));
            return false;
        }
        self.0.push(SharedCard {
            name: attempt,
            tenant: part.tenant,
            parts: vec![(attempt.task, part.milli)],
        });
        true
    }

    /// Like [`SharedCards::add`], for an attempt that is only planned.
    pub(crate) fn plan(&mut self, part: CardPart) -> bool {
        self.add(AttemptId { task: TaskId(0), epoch: Epoch(0) }, part)
    }

    /// Removes the part of a task. Returns whether its GPU is free afterwards.
    pub(crate) fn remove(&mut self, task: TaskId) -> bool {
        let before = self.0.len();
        self.0.retain_mut(|card| {
            card.parts.retain(|(other, _)| *other != task);
            !card.parts.is_empty()
        });
        self.0.len() < before
    }

    pub(crate) fn card_of(&self, task: TaskId) -> Option<AttemptId> {
        self.0.iter().find(|card| card.parts.iter().any(|(other, _)| *other == task)).map(|card| card.name)
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.len() as u64
    }
}

impl State {
    /// Whether a worker has the devices of a task free, or room for its part on a shared GPU.
    pub fn has_free_devices(&self, (id, worker): (WorkerId, &Worker), spec: &TaskSpec) -> bool {
        let free = |name: &str| {
            let kind = worker.devices.iter().find(|kind| kind.name == name);
            kind.map_or(0, |kind| u64::from(kind.count).saturating_sub(kind.charged))
        };
        let has_part = |part| {
            self.shared_cards.get(&id).unwrap_or(&SharedCards::default()).room_for(part, free(GPU)) > 0
        };
        spec.whole_devices().all(|kind| free(&kind.name) >= kind.count.into())
            && spec.options.card_part.is_none_or(has_part)
    }

    pub(crate) fn check_shared_cards(&self) -> Result<(), String> {
        for (worker, cards) in &self.shared_cards {
            let holds = |(task, _): &(TaskId, u16)| {
                self.live.get(task).and_then(|live| live.phase.worker()) == Some(*worker)
            };
            let is_sound = |card: &SharedCard| {
                let used: u64 = card.parts.iter().map(|(_, milli)| u64::from(*milli)).sum();
                (1..=DEVICE_MILLI).contains(&used) && card.parts.iter().all(holds)
            };
            if cards.0.is_empty() || !cards.0.iter().all(is_sound) {
                return Err(format!(
                    "a card of {worker} is overfull, or shared by attempts that it does not hold"
                ));
            }
        }
        Ok(())
    }
}

impl Transaction<'_> {
    fn charged_cards(&mut self, worker: WorkerId) -> Result<&mut u64, Stop> {
        let kind = self.worker_mut(worker)?.devices.iter_mut().find(|kind| kind.name == GPU);
        kind.map(|kind| &mut kind.charged).ok_or(Stop::Bug("a part of a card on a worker without cards"))
    }

    pub(crate) fn take_card_part(
        &mut self,
        worker: WorkerId,
        attempt: AttemptId,
        part: CardPart,
    ) -> Result<(), Stop> {
        let mut cards = self.rows.shared_cards.get(&worker).cloned().unwrap_or_default();
        *self.charged_cards(worker)? += u64::from(cards.add(attempt, part));
        self.rows.shared_cards.insert(worker, cards);
        Ok(())
    }

    /// Frees the part of a GPU that a task has, if any.
    pub(crate) fn release_card_part(
        &mut self,
        worker: WorkerId,
        task: TaskId,
        spec: &TaskSpec,
    ) -> Result<(), Stop> {
        let cards = spec.options.card_part.and_then(|_| self.rows.shared_cards.get_mut(&worker));
        let Some(cards) = cards else { return Ok(()) };
        if !cards.remove(task) {
            return Ok(());
        }
        if cards.count() == 0 {
            self.rows.shared_cards.remove(&worker);
        }
        let charged = self.charged_cards(worker)?;
        *charged = charged.checked_sub(1).ok_or(Stop::Bug("a worker's charge fell below zero"))?;
        Ok(())
    }
}
