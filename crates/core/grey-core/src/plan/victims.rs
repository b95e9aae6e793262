//! The attempts that a search may preempt, and the room that a worker has without some of them.

use std::collections::BTreeMap;

use crate::jobs::Phase;
use crate::model::{Ability, AttemptId, GPU, Resources, TaskId, TaskSpec, TenantId, WorkerId};
use crate::state::State;
use crate::workers::SharedCards;

/// An attempt that may be preempted. It stands for its whole gang.
#[derive(Clone, Copy)]
pub(super) struct Victim<'a> {
    pub(super) attempt: AttemptId,
    pub(super) group: TaskId,
    pub(super) tenant: TenantId,
    pub(super) spec: &'a TaskSpec,
    pub(super) run_ms: u64,
    /// The run time since its last checkpoint, or since its start if it has none.
    pub(super) unsaved_ms: u64,
}

impl<'a> Victim<'a> {
    /// The task's attempt as a possible victim. `None` if it is not preemptible, is parked, or is already stopping.
    pub(super) fn of(state: &'a State, task: TaskId, now_ms: u64) -> Option<Victim<'a>> {
        let live = state.live.get(&task)?;
        let spec = state.specs.get(&live.group).filter(|spec| spec.options.non_preemptible.is_none())?;
        if is_leaving(state, task) || state.is_parked(task) {
            return None;
        }
        let started_ms = live.clock.map_or(now_ms, |clock| clock.started_ms);
        let saved_ms =
            spec.options.resume.and_then(|()| state.saved_state(task)).map_or(0, |saved| saved.saved_ms);
        Some(Victim {
            attempt: AttemptId { task, epoch: live.epoch },
            group: live.group,
            tenant: state.jobs.get(&state.groups.get(&live.group)?.job)?.info.tenant,
            spec,
            run_ms: now_ms.saturating_sub(started_ms),
            unsaved_ms: now_ms.saturating_sub(started_ms.max(saved_ms)),
        })
    }

    /// Identifies the victim. All members of a gang have the same key, because they stop together.
    pub(super) fn key(&self) -> TaskId {
        if self.spec.options.gang.is_some() { self.group } else { self.attempt.task }
    }

    /// The work that preempting it would lose: reserved CPU times the time since its last checkpoint.
    pub(super) fn work(&self) -> u128 {
        let size = u128::from(self.spec.resources.cpu_millicores.max(1)) * u128::from(self.spec.members());
        size * u128::from(self.unsaved_ms)
    }

    /// The tasks that stop with it, each with its worker.
    pub(super) fn attempts(&self, state: &'a State) -> impl Iterator<Item = (TaskId, WorkerId)> + use<'a> {
        let end = TaskId(self.key().0 + u64::from(self.spec.members()));
        state.live.range(self.key()..end).filter_map(|(task, live)| Some((*task, live.phase.worker()?)))
    }
}

/// Whether the attempt of a task was told to stop.
pub(super) fn is_leaving(state: &State, task: TaskId) -> bool {
    state.interruptions.contains_key(&task)
        || state.live.get(&task).is_some_and(|live| matches!(live.phase, Phase::Stopping { .. }))
}

/// The room that a worker will have once its stopping attempts are gone and its prefetched ones are revoked.
#[derive(Clone)]
pub(super) struct Space<'a> {
    capacity: Resources,
    charged: Resources,
    /// The free devices of each kind. A claim can make them negative.
    devices: BTreeMap<&'a str, i64>,
    cards: SharedCards,
    /// Whether an attempt is stopping here, so that some of the room is not free yet.
    pub(super) has_leaving: bool,
    pub(super) prefetched: Vec<AttemptId>,
}

impl<'a> Space<'a> {
    pub(super) fn of(state: &'a State, worker: WorkerId) -> Option<Space<'a>> {
        let row = state.workers.get(&worker)?;
        let free = |charged: u64, count: u32| i64::from(count) - i64::try_from(charged).unwrap_or(i64::MAX);
        let mut space = Space {
            capacity: row.capacity,
            charged: row.charged,
            devices: row
                .devices
                .iter()
                .map(|kind| (kind.name.as_str(), free(kind.charged, kind.count)))
                .collect(),
            cards: state.shared_cards.get(&worker).cloned().unwrap_or_default(),
            has_leaving: false,
            prefetched: state.prefetched_on(worker),
        };
        let leaving =
            state.occupants.get(&worker).into_iter().flatten().filter(|task| is_leaving(state, **task));
        let leaving: Vec<TaskId> = leaving.copied().filter(|task| !state.is_parked(*task)).collect();
        space.has_leaving = !leaving.is_empty();
        space.prefetched.retain(|attempt| !leaving.contains(&attempt.task));
        for task in space.prefetched.clone().into_iter().map(|attempt| attempt.task).chain(leaving) {
            space.remove(task, state.specs.get(&state.live.get(&task)?.group)?);
        }
        Some(space)
    }

    /// Whether preempting on this worker can help: it must be able to interrupt attempts, and have a slot for the new
    /// task.
    pub(super) fn is_open(state: &State, worker: WorkerId) -> bool {
        state
            .workers
            .get(&worker)
            .is_some_and(|row| row.abilities.has(Ability::Interruption) && row.held < row.usable_slots())
    }

    fn change_devices(&mut self, name: &str, more: i64) {
        if let Some(free) = self.devices.get_mut(name) {
            *free = free.saturating_add(more);
        }
    }

    pub(super) fn add(&mut self, spec: &TaskSpec) {
        self.charged = self.charged.saturating_add(&spec.resources);
        spec.whole_devices().for_each(|kind| self.change_devices(&kind.name, -i64::from(kind.count)));
        if spec.options.card_part.is_some_and(|part| self.cards.plan(part)) {
            self.change_devices(GPU, -1);
        }
    }

    pub(super) fn remove(&mut self, task: TaskId, spec: &TaskSpec) {
        self.charged = self.charged.saturating_sub(&spec.resources);
        spec.whole_devices().for_each(|kind| self.change_devices(&kind.name, kind.count.into()));
        if spec.options.card_part.is_some() && self.cards.remove(task) {
            self.change_devices(GPU, 1);
        }
    }

    /// Counts all free room as used, so that a task can fit only into the room that its victims release.
    pub(super) fn close(&mut self) {
        self.charged = self.charged.saturating_add(&self.capacity.saturating_sub(&self.charged));
        self.devices.values_mut().for_each(|free| *free = (*free).min(0));
    }

    pub(super) fn has_devices_for(&self, spec: &TaskSpec) -> bool {
        let free =
            |name: &str| self.devices.get(name).and_then(|free| u64::try_from(*free).ok()).unwrap_or(0);
        spec.whole_devices().all(|kind| free(&kind.name) >= kind.count.into())
            && spec.options.card_part.is_none_or(|part| self.cards.room_for(part, free(GPU)) > 0)
    }

    pub(super) fn fits(&self, spec: &TaskSpec) -> bool {
        spec.resources.fits(&self.capacity.saturating_sub(&self.charged)) && self.has_devices_for(spec)
    }
}
