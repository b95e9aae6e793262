//! Partitions: named sets of workers, with time limits.
//!
//! A task names its partition by a label, and a worker's row lists the partitions that have it. So plans and fair share
//! treat a partition as any other label, and waiting tasks follow a change of its workers.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::rows::Worker;
use crate::audit::{Audited, Description};
use crate::model::{
    Answer, KeyId, PARTITION_LABEL, Rejection, TaskSpec, TenantId, WorkerId, WorkerSet, check_amount,
    label_value, limits, refuse,
};
use crate::state::{State, Stop, Transaction, not_admitted};

/// A worker's row has its partitions under the empty key, like its owner, and with this prefix. It sorts after all owners.
const MARK: char = '~';

/// The names of workers that an audit record lists.
const AUDITED_NAMES: usize = 8;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    pub name: String,
    /// Its workers, beside those whose own label names it.
    pub workers: Option<WorkerSet>,
    pub max_timeout_ms: Option<u64>,
    pub default_timeout_ms: Option<u64>,
    /// Whether it gets the tasks that name no partition. At most 1 does.
    pub is_default: bool,
    /// Tells clients that a job of several machines need not demand distinct workers.
    pub shares_workers: bool,
}

impl Partition {
    /// Whether it is the partition of a task that names this one, or none.
    pub fn is_meant_by(&self, named: Option<&str>) -> bool {
        named.map_or(self.is_default, |name| name == self.name)
    }

    /// The timeout of a task that has none, and whose tenant has this default.
    pub fn timeout_ms(&self, of_tenant_ms: u64) -> u64 {
        self.default_timeout_ms.unwrap_or(of_tenant_ms).min(self.max_timeout_ms.unwrap_or(u64::MAX))
    }

    /// Refuses a timeout above the maximum. `task` is its position in a submission.
    pub fn check_timeout(&self, task: Option<usize>, timeout_ms: u64) -> Result<(), Rejection> {
        let Some(most_ms) = self.max_timeout_ms.filter(|most_ms| timeout_ms > *most_ms) else {
            return Ok(());
        };
        let field = task.map_or("timeout_ms".to_owned(), |number| format!("tasks[{number}].timeout_ms"));
        refuse(&field, &format!("is too long for the partition `{}`", self.name), most_ms)
    }

    /// Whether its definition has a worker.
    pub(crate) fn selects(&self, name: Option<&str>, labels: &[(String, String)]) -> bool {
        self.workers.as_ref().is_some_and(|workers| workers.contains(name, labels))
    }

    /// Checks the name of a partition.
    pub fn check_name(name: &str) -> Result<(), Rejection> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
        if name.len() > limits::NAME_BYTES {
            refuse("partition", "has a name that is too long", limits::NAME_BYTES as u64)
        } else if name.starts_with(char::is_alphanumeric) && name.bytes().all(is_plain) {
            Ok(())
        } else {
            refuse(
                "partition",
                "needs a name of letters, digits, `_`, `.` and `-` that begins with a letter or digit",
                0,
            )
        }
    }

    fn check(&self) -> Result<(), Rejection> {
        Partition::check_name(&self.name)?;
        for (field, time_ms, most_ms) in [
            ("max_timeout_ms", self.max_timeout_ms, limits::TIMEOUT_MS),
            (
                "default_timeout_ms",
                self.default_timeout_ms,
                self.max_timeout_ms.unwrap_or(limits::TIMEOUT_MS),
            ),
        ] {
            if let Some(time_ms) = time_ms {
                check_amount(field, time_ms, "is too long", most_ms)?;
            }
        }
        self.workers.iter().try_for_each(|workers| workers.check(""))
    }
}

/// Creates a partition, or replaces its definition. Earlier tasks keep their timeouts, and attempts their workers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetPartition {
    pub partition: Arc<Partition>,
}

impl Audited for SetPartition {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        let Partition { name, workers, max_timeout_ms, default_timeout_ms, is_default, shares_workers } =
            &*self.partition;
        let names = workers.as_ref().map(|workers| match workers.names.len() {
            0 => "any".to_owned(),
            1..=AUDITED_NAMES => workers.names.join(" "),
            count => format!("{count} names"),
        });
        Description::new("partition.set", format!("partition {name}"))
            .with_setting("max_timeout_ms", *max_timeout_ms)
            .with_setting("default_timeout_ms", *default_timeout_ms)
            .with("default", is_default)
            .with("shared_nodes", shares_workers)
            .with_setting("workers", names)
            .with_some("labels", workers.as_ref().map(WorkerSet::labels_text).filter(|text| !text.is_empty()))
    }
}

/// Deletes the definition of a partition that no live job uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletePartition {
    pub name: String,
}

impl Audited for DeletePartition {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        Description::new("partition.delete", format!("partition {}", self.name))
    }
}

/// Partitions belong to the cluster, which has the number of no tenant.
fn key_of(name: &str) -> KeyId {
    (TenantId(0), name.to_owned())
}

/// The partition that an entry among a worker's labels stands for.
pub(super) fn partition_in((key, value): &(String, String)) -> Option<&str> {
    value.strip_prefix(MARK).filter(|_| key.is_empty())
}

impl TaskSpec {
    pub fn partition(&self) -> Option<&str> {
        label_value(&self.constraints.labels, PARTITION_LABEL)
    }
}

impl Worker {
    /// The partitions whose definitions have it, ascending.
    fn defined_partitions(&self) -> impl Iterator<Item = &str> {
        self.labels.iter().take_while(|(key, _)| key.is_empty()).filter_map(partition_in)
    }

    /// The names of its partitions, each once.
    pub fn partitions(&self) -> impl Iterator<Item = &str> {
        let own = label_value(&self.labels, PARTITION_LABEL);
        self.defined_partitions().filter(move |name| Some(*name) != own).chain(own)
    }

    /// Whether it has a label that a task demands, or is in the partition that the label names.
    pub fn has_label(&self, label: &(String, String)) -> bool {
        self.labels.binary_search(label).is_ok()
            || (label.0 == PARTITION_LABEL && self.defined_partitions().any(|name| name == label.1))
    }
}

impl State {
    /// The defined partitions, ascending by name.
    pub fn partitions(&self) -> impl Iterator<Item = &Arc<Partition>> {
        self.partitions.values()
    }

    /// The definition of the partition of a live task.
    pub(crate) fn partition_of(&self, spec: &TaskSpec) -> Option<&Arc<Partition>> {
        self.partitions.get(&key_of(spec.partition()?))
    }

    /// Puts submitted tasks without a partition into the default one, and checks the timeouts of all.
    pub(crate) fn apply_partitions<'s>(
        &self,
        specs: impl Iterator<Item = &'s mut TaskSpec>,
    ) -> Result<(), Rejection> {
        for (number, spec) in specs.enumerate() {
            let named = spec.partition();
            let Some(partition) = self.partitions().find(|one| one.is_meant_by(named)) else { continue };
            partition.check_timeout(Some(number), spec.timeout_ms)?;
            if named.is_none() {
                spec.constraints.labels.push((PARTITION_LABEL.to_owned(), partition.name.clone()));
                spec.constraints.labels.sort();
            }
        }
        Ok(())
    }

    pub(crate) fn check_partitions(&self) -> Result<(), String> {
        if self.partitions().filter(|partition| partition.is_default).count() > 1 {
            return Err("several partitions are the default".to_owned());
        }
        for (id, row) in &self.workers {
            let selecting =
                self.partitions().filter(|partition| partition.selects(Some(&row.name), &row.labels));
            if !selecting.map(|partition| partition.name.as_str()).eq(row.defined_partitions()) {
                return Err(format!("{id} lists other partitions than those that have it"));
            }
        }
        Ok(())
    }
}

impl Transaction<'_> {
    pub(crate) fn set_partition(&mut self, SetPartition { partition }: SetPartition) -> Result<Answer, Stop> {
        partition.check()?;
        let (state, key) = (self.rows.base, key_of(&partition.name));
        if state.partitions.len() >= limits::PARTITIONS && !state.partitions.contains_key(&key) {
            return Ok(refuse(
                "partition",
                "cannot be added, because the cluster has too many partitions; delete one first",
                limits::PARTITIONS as u64,
            )?);
        }
        if let Some(former) = state.partitions().find(|former| former.is_default && partition.is_default) {
            let former = Partition { is_default: false, ..Partition::clone(former) };
            self.rows.partitions.insert(key_of(&former.name), former.into());
        }
        state.workers.keys().for_each(|worker| self.update_membership(*worker, &partition));
        self.rows.partitions.insert(key, partition);
        Ok(Answer::Identity)
    }

    pub(crate) fn delete_partition(
        &mut self,
        DeletePartition { name }: DeletePartition,
    ) -> Result<Answer, Stop> {
        Partition::check_name(&name)?;
        let state = self.rows.base;
        let user = state.specs.iter().find(|(_, spec)| spec.partition() == Some(&name));
        if let Some(job) = user.and_then(|(group, _)| Some(state.groups.get(group)?.job)) {
            return not_admitted(&format!(
                "job {job} uses the partition `{name}`; wait until it finishes, or cancel it"
            ));
        }
        self.rows.partitions.remove(&key_of(&name));
        let empty = Partition { name, ..Partition::default() };
        state.workers.keys().for_each(|worker| self.update_membership(*worker, &empty));
        Ok(Answer::Identity)
    }

    /// Lists the partitions of a worker that has just got its labels.
    pub(crate) fn join_partitions(&mut self, worker: WorkerId) {
        let state = self.rows.base;
        state.partitions().for_each(|partition| self.update_membership(worker, partition));
    }

    fn update_membership(&mut self, worker: WorkerId, partition: &Partition) {
        let Some(row) = self.rows.workers.get(&worker) else { return };
        let entry = (String::new(), format!("{MARK}{}", partition.name));
        let place = row.labels.binary_search(&entry);
        if place.is_ok() != partition.selects(Some(&row.name), &row.labels)
            && let Some(row) = self.rows.workers.get_mut(&worker)
        {
            match place {
                Ok(place) => drop(row.labels.remove(place)),
                Err(place) => row.labels.insert(place, entry),
            }
        }
    }
}
