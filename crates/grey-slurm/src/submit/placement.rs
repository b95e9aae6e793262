//! Fits a job to the workers of its partition.

use std::collections::{BTreeMap, BTreeSet};

use grey_api::{Capacity, EqualWorkers};
use grey_sbatch::{JobOptions, Shape, values};

use crate::cluster::{DEFAULT_PARTITION, PARTITION_LABEL, partitions_of};
use crate::error::{Result, refuse};

pub(super) struct Placement {
    pub(super) shape: Shape,
    pub(super) partition: String,
    pub(super) labels: BTreeMap<String, String>,
    /// The reason why the job waits for a worker that has yet to join, such as one of an autoscaler.
    pub(super) warning: Option<String>,
}

fn fits(shape: &Shape, workers: &EqualWorkers) -> bool {
    u64::from(shape.cpus) * 1_000 <= workers.cpu_millicores
        && shape.memory_mib <= Some(workers.memory_bytes >> 20)
        && shape.gpus <= workers.devices.get("gpu").copied().unwrap_or(0)
}

pub(super) fn place(options: &JobOptions, capacity: &Capacity) -> Result<Placement> {
    let known: BTreeSet<&str> =
        capacity.workers.iter().flat_map(partitions_of).chain([DEFAULT_PARTITION]).collect();
    let named = || values::list(options.text("partition").unwrap_or_default());
    let partition = named().find(|name| known.contains(name)).or(named().next()).unwrap_or(DEFAULT_PARTITION);
    let mut labels = options.features.clone();
    labels
        .extend((partition != DEFAULT_PARTITION).then(|| (PARTITION_LABEL.to_owned(), partition.to_owned())));
    let has_labels =
        |workers: &&EqualWorkers| labels.iter().all(|(key, value)| workers.labels.get(key) == Some(value));
    let fitting = |shape: Shape| {
        capacity.workers.iter().filter(has_labels).filter(move |workers| fits(&shape, workers))
    };
    let mut shape = Shape::of(options, |shape| fitting(*shape).next().is_some());
    // On a worker that is larger than the job's reservation, other jobs would run beside it.
    let largest =
        fitting(shape).max_by_key(|workers| (workers.present, workers.cpu_millicores, workers.memory_bytes));
    let (is_exclusive, takes_all_memory) = (options.has("exclusive"), shape.memory_mib == Some(0));
    let warning = match largest {
        Some(workers) => {
            if is_exclusive {
                shape.cpus = u32::try_from(workers.cpu_millicores / 1_000).unwrap_or(u32::MAX);
            }
            if takes_all_memory {
                shape.memory_mib = Some(workers.memory_bytes >> 20);
            }
            None
        }
        None if !known.contains(partition) => Some(format!(
            "no worker has the label {PARTITION_LABEL}={partition}; the partitions are {}",
            known.into_iter().collect::<Vec<_>>().join(", ")
        )),
        None => {
            Some("no worker has the processors, memory, cards and features for a node of the job".to_owned())
        }
    };
    if let Some(reason) = warning.as_ref().filter(|_| capacity.fixed || is_exclusive || takes_all_memory) {
        return refuse(format!("Requested node configuration is not available: {reason}"));
    }
    Ok(Placement { shape, partition: partition.to_owned(), labels, warning })
}
