//! Registration of workers. Attempts that a worker does not hold any more are lost.

use std::collections::BTreeSet;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::quarantine::{HealthEvent, Quarantine};
use super::rows::{Presence, Worker, WorkerDevices};
use crate::jobs::{LiveTask, Phase, validate};
use crate::model::{
    Abilities, Ability, Answer, Assignment, AttemptId, Devices, Effect, OLDEST_FEATURE_LEVEL, Rejection,
    Resources, SandboxLevel, TaskId, TaskRange, Tier, WorkerId, limits,
};
use crate::state::{Stop, Transaction};

/// Registers a worker. A worker sends it at its start and after every loss of contact.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterWorker {
    /// The node's identity: the digest of its public key.
    pub node: Digest,
    /// The host's name, for people.
    pub name: String,
    /// The number of the worker process. It increases by 1 at every start.
    pub incarnation: u64,
    /// The number of this registration within the incarnation. A late or repeated registration changes nothing.
    pub session: u64,
    /// The worker's total resources.
    pub capacity: Resources,
    /// The number of attempts that the worker wants to hold.
    pub slots: u32,
    /// The isolation that the worker can enforce.
    pub sandbox: SandboxLevel,
    /// The operator's labels, sorted by key.
    pub labels: Vec<(String, String)>,
    /// The worker's devices, sorted by name.
    pub devices: Vec<Devices>,
    /// Digest of the certificate that the worker's statements name.
    pub certificate: Digest,
    /// Attempts that the worker holds or still has to report. Missing attempts are assigned again if this incarnation
    /// has not started them. Otherwise they are lost.
    pub holding: Vec<AttemptId>,
    /// They are stored and sent separately, because the encoding of the fields above never changes.
    #[serde(skip)]
    pub abilities: Abilities,
}

impl RegisterWorker {
    pub(crate) fn feature_level(&self) -> u16 {
        if self.abilities.is_empty() { OLDEST_FEATURE_LEVEL } else { 9 }
    }
}

impl Transaction<'_> {
    pub(crate) fn register_worker(&mut self, mut body: RegisterWorker) -> Result<Answer, Stop> {
        let deadline_ms = self.take_deadline(&mut body);
        bounds(&body)?;
        let tier = self.admitted_tier(&body.node, &body.certificate)?;
        self.check_signs_owner(&body)?;
        let node = self.rows.base.node(&body.node);
        let cordoned = node.is_some_and(|row| row.cordoned);
        if let Some(row) = node.filter(|_| !self.old_rules().takes_announced_name()) {
            body.name.clone_from(&row.name);
        }
        let known = self.rows.base.workers.iter().find(|(_, worker)| worker.node == body.node);
        let worker = match known {
            Some((worker, row)) if body.incarnation < row.incarnation => {
                return Err(Rejection::StaleIncarnation {
                    worker: *worker,
                    given: body.incarnation,
                    present: row.incarnation,
                }
                .into());
            }
            Some((worker, row)) if body.incarnation == row.incarnation && body.session <= row.session => {
                let (given, present) = (body.session, row.session);
                return Err(Rejection::StaleSession { worker: *worker, given, present }.into());
            }
            Some((worker, row)) => {
                let sequence = if body.incarnation == row.incarnation { row.last_sequence } else { 0 };
                let devices = row.devices.clone();
                let (charged, held, quarantine) = (row.charged, row.held, row.quarantine);
                let kept = Kept { last_sequence: sequence, charged, held, devices, quarantine };
                let worker = *worker;
                self.rows.workers.insert(worker, worker_row(&body, (tier, cordoned), kept));
                worker
            }
            None => self.first_registration(&body, (tier, cordoned))?,
        };
        self.restrict(worker, deadline_ms);
        self.join_partitions(worker);
        if body.abilities.has(Ability::Deregister)
            && node.is_some()
            && !self.rows.base.old_rules().lacks_elastic_workers()
        {
            self.deregister(body.node)?;
        }
        self.judge(worker, HealthEvent::Heard)?;
        let unknown = self.reconcile(worker, &body)?;
        Ok(Answer::Registered { worker, unknown })
    }

    fn first_registration(&mut self, body: &RegisterWorker, node: OfNode) -> Result<WorkerId, Stop> {
        let registered = self.rows.meta.workers_registered;
        // The worker of a local cluster has no node either.
        let replaces = !self.old_rules().keeps_lost_workers() && self.rows.base.node(&body.node).is_some();
        if let Some(replaced) = replaces.then(|| self.rows.base.worker_without_node()).flatten() {
            self.forget_worker(&replaced)?;
        } else if self.rows.base.workers.len() >= limits::WORKERS {
            return Err(
                Rejection::QueueFull { what: "workers".to_owned(), limit: limits::WORKERS as u64 }.into()
            );
        }
        let number = registered.checked_add(1).ok_or_else(|| Rejection::Exhausted("worker".to_owned()))?;
        self.rows.meta.workers_registered = number;
        self.rows.workers.insert(WorkerId(number), worker_row(body, node, Kept::default()));
        Ok(WorkerId(number))
    }

    /// Reconciles the state with the attempts that the worker reports. Loses attempts that the worker dropped, assigns
    /// again those that may not have reached it, and returns those that the worker must stop.
    fn reconcile(&mut self, worker: WorkerId, body: &RegisterWorker) -> Result<Vec<AttemptId>, Stop> {
        let holding: BTreeSet<AttemptId> = body.holding.iter().copied().collect();
        let before = self.rows.base.workers.get(&worker);
        let former = before.map_or(body.incarnation, |row| row.incarnation);
        let same_life = former == body.incarnation;
        let is_successor = body.abilities.has(Ability::Successor);
        let held: Vec<(TaskId, LiveTask)> =
            self.rows.base.tasks_on(worker).into_iter().map(|(task, live)| (*task, live.clone())).collect();
        // The former incarnation may still run, if the new one has started from a copy of its disk. The worker of a
        // local cluster is no node and has no lease.
        let may_run = !same_life && self.rows.base.node(&body.node).is_some();
        let waiting = match may_run && !self.old_rules().ignores_former_lease() {
            true => {
                Phase::Backoff { until_ms: self.deadline_base_ms().saturating_add(limits::FORMER_LEASE_MS) }
            }
            false => Phase::Ready,
        };
        let mut known = BTreeSet::new();
        for (task, live) in held {
            let attempt = AttemptId { task, epoch: live.epoch };
            known.insert(attempt);
            let disconnected = self.disconnected(worker, task);
            let holder = disconnected.map_or(former, |disconnected| disconnected.incarnation);
            let is_gone = holder == body.incarnation || (is_successor && holder == former);
            if holding.contains(&attempt) {
                self.end_wait(worker, task);
                // A worker misses the orders that were given while it had no connection.
                if matches!(live.phase, Phase::Stopping { .. }) || self.lacks_tier(worker, live.group)? {
                    self.effects.push(Effect::Stop { worker, attempt });
                } else if let Some(timeout_ms) = live.timeout_ms {
                    self.effects.push(Effect::ChangeTimeout { worker, attempts: vec![attempt], timeout_ms });
                }
                self.interrupt_again(worker, attempt);
            } else if !is_gone && self.disconnect(worker, task, holder, limits::FORMER_LEASE_MS) {
                // A copy of the worker's disk has started, and the original may run the attempt.
            } else if same_life && matches!(live.phase, Phase::Assigned { .. }) {
                // The attempt can start now, so the end of a wait for it must not hand its task to another worker.
                if !self.old_rules().blames_transfers() {
                    self.end_wait(worker, task);
                }
                self.assign_again(worker, attempt, &live)?;
                self.interrupt_again(worker, attempt);
            } else {
                #[cfg(feature = "mutants")]
                if self.rows.base.mutant == Some(crate::Mutant::ForgetRetirement) {
                    continue;
                }
                // The lease of a disconnected attempt has ended.
                let waiting = if disconnected.is_some() { Phase::Ready } else { waiting };
                let job = self.lose_held_until(attempt, waiting)?;
                let wall_ms = self.rows.jobs.get(&job).map_or(0, |job| job.info.created_at_ms);
                self.end_job_if_done(job, wall_ms)?;
            }
        }
        #[cfg(feature = "mutants")]
        if self.rows.base.mutant == Some(crate::Mutant::AcceptStaleEpoch) {
            return Ok(Vec::new());
        }
        Ok(holding.difference(&known).copied().collect())
    }

    /// Repeats the order to interrupt an attempt, if there is one.
    fn interrupt_again(&mut self, worker: WorkerId, attempt: AttemptId) {
        let order = self.interruption_of(attempt);
        self.effects.extend(order.map(|order| Effect::Interrupt {
            worker,
            attempt,
            grace_ms: order.grace_ms,
        }));
    }

    /// Sends an assignment again that may not have reached the worker in this incarnation.
    fn assign_again(&mut self, worker: WorkerId, attempt: AttemptId, live: &LiveTask) -> Result<(), Stop> {
        let (job, tenant) = self.job_and_tenant(live.group)?;
        let tenant = self.tenant_mut(tenant)?.name.clone();
        let spec =
            self.rows.specs.get(&live.group).ok_or(Stop::Bug("a group without its specification"))?.shared();
        let tasks = TaskRange::single(attempt.task);
        let stage = self.stage_of(job, attempt.task);
        let timeout_ms = live.timeout_ms.unwrap_or(spec.timeout_ms);
        self.effects.push(Effect::Assign(Assignment {
            placement: crate::model::Placement { worker, tasks, epoch: attempt.epoch },
            job,
            group: live.group,
            tenant,
            spec: self.assigned_spec(spec, (attempt.task, live.group), worker),
            stage,
            timeout_ms,
            term: live.assigned_term,
            index: live.assigned_index,
        }));
        Ok(())
    }
}

/// The fields that a worker's row copies from its node's row: the tier, and whether it is cordoned.
type OfNode = (Tier, bool);

/// The fields that a worker's row keeps when the worker registers again.
#[derive(Default)]
struct Kept {
    last_sequence: u64,
    charged: Resources,
    held: u32,
    devices: Vec<WorkerDevices>,
    quarantine: Quarantine,
}

/// The devices that a worker announces, with their earlier charges. A kind that the worker does not have any more
/// stays while attempts are charged for it.
fn devices(announced: &[Devices], kept: Vec<WorkerDevices>) -> Vec<WorkerDevices> {
    let mut rows: Vec<WorkerDevices> = kept.into_iter().filter(|kind| kind.charged > 0).collect();
    rows.iter_mut().for_each(|kind| kind.count = 0);
    for kind in announced {
        match rows.iter_mut().find(|row| row.name == kind.name) {
            Some(row) => row.count = kind.count,
            None => rows.push(WorkerDevices { name: kind.name.clone(), count: kind.count, charged: 0 }),
        }
    }
    rows.sort_by(|left, right| left.name.cmp(&right.name));
    rows
}

fn worker_row(body: &RegisterWorker, (tier, cordoned): OfNode, kept: Kept) -> Worker {
    Worker {
        node: body.node,
        name: body.name.as_str().into(),
        incarnation: body.incarnation,
        session: body.session,
        presence: Presence::Present,
        quarantine: kept.quarantine,
        last_sequence: kept.last_sequence,
        capacity: body.capacity,
        charged: kept.charged,
        slots: body.slots,
        held: kept.held,
        sandbox: body.sandbox,
        tier,
        cordoned,
        labels: body.labels.clone(),
        devices: devices(&body.devices, kept.devices),
        certificate: body.certificate,
        abilities: body.abilities.clone().sorted(),
    }
}

fn bounds(body: &RegisterWorker) -> Result<(), Rejection> {
    let refuse = |field: &str, problem: &str, limit: u64| {
        Err(Rejection::OutOfBounds { field: field.to_owned(), problem: problem.to_owned(), limit })
    };
    if body.name.len() > limits::NAME_BYTES {
        return refuse("name", "is too long", limits::NAME_BYTES as u64);
    }
    if body.sandbox >= SandboxLevel::Limits {
        return refuse(
            "sandbox",
            "is above `pid-namespace`, which a worker announces by the option `limits`",
            0,
        );
    }
    if body.slots > limits::WORKER_SLOTS {
        return refuse("slots", "are too many", u64::from(limits::WORKER_SLOTS));
    }
    if body.holding.len() > limits::WORKER_SLOTS as usize {
        return refuse("holding", "is too long", u64::from(limits::WORKER_SLOTS));
    }
    if body.abilities.numbers().len() > limits::WORKER_OPTIONS {
        return refuse("options", "are too many", limits::WORKER_OPTIONS as u64);
    }
    validate::worker(&body.labels, &body.devices)?;
    let capacity = &body.capacity;
    if capacity.cpu_millicores.max(capacity.memory_bytes).max(capacity.disk_bytes) > limits::RESOURCE_TOTAL {
        return refuse("capacity", "is too large", limits::RESOURCE_TOTAL);
    }
    Ok(())
}
