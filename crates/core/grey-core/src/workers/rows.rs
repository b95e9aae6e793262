//! The row of a worker.

use std::sync::Arc;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::cards::SharedCards;
use super::quarantine::{Quarantine, QuarantineOptions, WorkerHealth};
use crate::jobs::{LiveTask, Sums};
use crate::model::{
    Abilities, Ability, Architecture, Constraints, Devices, GPU, Resources, SandboxLevel, TaskId, TaskSpec,
    Tier, WorkerChoice, WorkerId, multiplied, tail,
};
use crate::state::{State, Stop, Transaction};
use crate::table::Table;

/// Whether a worker can be reached, as the log has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    /// The worker has registered.
    Present,
    /// The worker's lease has expired. It holds only disconnected attempts until it registers again.
    Lost,
}

impl Presence {
    /// The name in listings.
    pub fn name(self) -> &'static str {
        match self {
            Presence::Present => "present",
            Presence::Lost => "lost",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Worker {
    /// The node's identity.
    pub node: Digest,
    /// The host's name.
    pub name: Arc<str>,
    pub incarnation: u64,
    pub session: u64,
    pub presence: Presence,
    /// The worker's health and its past quarantines.
    pub quarantine: Quarantine,
    /// The number of the latest report of this incarnation.
    pub last_sequence: u64,
    pub capacity: Resources,
    /// Resources of all attempts that the worker holds, started or not. Prefetched ones can raise them above the
    /// capacity.
    pub charged: Resources,
    /// The number of attempts that the worker wants to hold.
    pub slots: u32,
    /// The number of attempts that it holds.
    pub held: u32,
    /// The isolation that it can enforce.
    pub sandbox: SandboxLevel,
    pub tier: Tier,
    /// Whether it gets no new tasks. A copy of its node's row.
    pub cordoned: bool,
    /// Its labels, sorted by key. The first entries may be its [owner](Worker::owner) and its
    /// [partitions](Worker::partitions).
    pub labels: Vec<(String, String)>,
    /// Its devices, sorted by name.
    pub devices: Vec<WorkerDevices>,
    /// Digest of its certificate.
    pub certificate: Digest,
    /// Sorted.
    #[serde(with = "tail")]
    pub abilities: Abilities,
}

/// Devices of a kind that a worker has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerDevices {
    pub name: String,
    /// The number of devices that the worker has.
    pub count: u32,
    /// Devices of the attempts that the worker holds. Prefetched ones can raise them above the count.
    pub charged: u64,
}

impl Worker {
    /// Whether the worker could run a task when empty.
    pub fn suits(&self, spec: &TaskSpec) -> bool {
        spec.resources.fits(&self.capacity) && self.is_of_kind(spec)
    }

    /// The number of members of a gang that fit on a worker that suits it, when it is empty.
    pub fn most_members(&self, spec: &TaskSpec) -> u32 {
        let offered =
            |name: &str| self.devices.iter().find(|kind| kind.name == name).map_or(0, |kind| kind.count);
        let by_devices = spec.devices.iter().map(|kind| offered(&kind.name) / kind.count.max(1));
        by_devices.fold(crate::model::times_fitting(&spec.resources, &self.capacity), u32::min)
    }

    /// Whether the worker meets a task's requirements, apart from its resources.
    pub(crate) fn is_of_kind(&self, spec: &TaskSpec) -> bool {
        let WorkerChoice {
            options,
            devices,
            gpu,
            constraints,
            placement,
            architecture,
            mounts,
            avoided_nodes,
        } = spec.worker_choice();
        self.meets(constraints)
            && self.has(devices)
            && placement.is_none_or(|rules| {
                rules.accepts(Some(&self.name), &self.labels, self.capacity.cpu_millicores)
            })
            && options.iter().all(|(_, ability)| self.abilities.has(ability))
            && architecture.is_none_or(|wanted| self.architecture() == Some(wanted))
            && mounts.is_none_or(|mounts| mounts.are_granted_by(&self.labels))
            && avoided_nodes.is_none_or(|nodes| !self.is_among(nodes))
            && gpu.accepts_model(&self.labels)
            && gpu.accepts_memory(&self.labels)
    }

    /// `None` for a worker of a release that did not announce it.
    pub fn architecture(&self) -> Option<Architecture> {
        self.abilities
            .iter()
            .find_map(|one| if let Ability::Architecture(own) = one { Some(own) } else { None })
    }

    /// The isolation that the worker can enforce.
    pub fn isolation(&self) -> SandboxLevel {
        self.abilities.isolation(self.sandbox)
    }

    pub fn meets(&self, constraints: &Constraints) -> bool {
        // Workers without evidence get no tasks, even if a task accepts them.
        let is_known = self.tier > Tier::None;
        is_known
            && self.tier >= constraints.tier
            && self.sandbox >= constraints.sandbox
            && constraints.labels.iter().all(|label| self.has_label(label))
    }

    /// Whether the worker has these devices, free or not.
    pub fn has(&self, devices: &[Devices]) -> bool {
        devices.iter().all(|needed| {
            self.devices.iter().any(|kind| kind.name == needed.name && kind.count >= needed.count)
        })
    }

    /// Whether the attempts that the worker holds need more devices of a task's kinds than it has.
    pub(crate) fn lacks_devices(&self, spec: &TaskSpec) -> bool {
        spec.devices.iter().any(|needed| {
            let kind = self.devices.iter().find(|kind| kind.name == needed.name);
            kind.is_none_or(|kind| kind.charged > u64::from(kind.count))
        })
    }

    /// The number of attempts that the worker may hold in its present state.
    pub fn usable_slots(&self) -> u32 {
        match self.presence {
            Presence::Present if self.cordoned => 0,
            Presence::Present => self.quarantine.slots(self.slots, &QuarantineOptions::default()),
            Presence::Lost => 0,
        }
    }

    /// Whether the worker's heartbeats are missing.
    pub fn is_suspect(&self) -> bool {
        matches!(
            self.quarantine.standing,
            WorkerHealth::Suspect { .. } | WorkerHealth::Quarantined { silent: true, .. }
        )
    }

    /// Charges the worker for attempts of a task. `None` if a charge would overflow.
    pub(crate) fn charge(&mut self, spec: &TaskSpec, attempts: u32) -> Option<()> {
        self.held = self.held.checked_add(attempts)?;
        self.charged = self.charged.checked_add(&multiplied(&spec.resources, attempts)?)?;
        for needed in spec.whole_devices() {
            let kind = self.devices.iter_mut().find(|kind| kind.name == needed.name)?;
            let more = u64::from(needed.count).checked_mul(u64::from(attempts))?;
            kind.charged = kind.charged.checked_add(more)?;
        }
        Some(())
    }

    /// Removes the charge of 1 attempt. `None` if a charge would fall below zero.
    pub(crate) fn release(&mut self, spec: &TaskSpec) -> Option<()> {
        self.held = self.held.checked_sub(1)?;
        self.charged = self.charged.checked_sub(&spec.resources)?;
        for needed in spec.whole_devices() {
            let kind = self.devices.iter_mut().find(|kind| kind.name == needed.name)?;
            kind.charged = kind.charged.checked_sub(u64::from(needed.count))?;
        }
        Some(())
    }
}

impl State {
    /// The tasks whose attempts a worker holds, in their order. After a change of leader, every worker asks for them.
    pub(crate) fn tasks_on(&self, worker: WorkerId) -> Vec<(&TaskId, &LiveTask)> {
        let held = self.workers.get(&worker).map_or(0, |row| row.held as usize);
        let occupants = self.occupants.get(&worker).into_iter().flatten();
        let indexed = Vec::from_iter(occupants.filter_map(|task| Some((task, self.live.get(task)?))));
        if indexed.len() == held {
            return indexed;
        }
        // The index lacks the attempts that reserve nothing.
        self.live.iter().filter(|(_, live)| live.phase.worker() == Some(worker)).collect()
    }

    pub fn workers(&self) -> &Table<WorkerId, Worker> {
        &self.workers
    }
}

impl Transaction<'_> {
    /// Whether a worker exists, and has an ability.
    pub(crate) fn has_ability(&self, worker: WorkerId, ability: Ability) -> bool {
        self.rows.workers.get(&worker).is_some_and(|row| row.abilities.has(ability))
    }

    pub(crate) fn worker_mut(&mut self, worker: WorkerId) -> Result<&mut Worker, Stop> {
        self.rows.workers.get_mut(&worker).ok_or(Stop::Bug("an attempt without its worker"))
    }
}

impl State {
    pub(crate) fn check_workers(&self, sums: &Sums) -> Result<(), String> {
        if sums.held.keys().any(|worker| !self.workers.contains_key(worker)) {
            return Err("an attempt on an unknown worker".to_owned());
        }
        for (id, worker) in &self.workers {
            let (held, charged) = sums.held.get(id).copied().unwrap_or_default();
            if worker.held != held || worker.charged != charged {
                return Err(format!("{id} is charged {} attempts and holds {held}", worker.held));
            }
            if worker.cordoned != self.node(&worker.node).is_some_and(|row| row.cordoned) {
                return Err(format!("{id} is cordoned and its node is not, or the other way round"));
            }
            for kind in &worker.devices {
                let shared =
                    self.shared_cards.get(id).filter(|_| kind.name == GPU).map_or(0, SharedCards::count);
                let charged = sums.devices.get(&(*id, kind.name.clone())).copied().unwrap_or(0) + shared;
                if kind.charged != charged {
                    let (name, kept) = (&kind.name, kind.charged);
                    return Err(format!("{id} is charged {kept} of {name}, its attempts say {charged}"));
                }
            }
        }
        if let Some(worker) = self.restrictions.keys().find(|worker| !self.workers.contains_key(worker)) {
            return Err(format!("the restriction of {worker} has outlived it"));
        }
        self.check_shared_cards()?;
        self.check_breakers()
    }
}
