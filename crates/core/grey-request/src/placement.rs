//! The constraints of a request that choose workers by names, by alternatives of labels, or by a partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grey_api::{ConstraintsRequest, Problem};
use grey_core::{PARTITION_LABEL, PlacementRules, WorkerSet};

use crate::parse::refuse;

fn sorted<T: Ord>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    BTreeSet::from_iter(items).into_iter().collect()
}

/// The set of workers with these names, without the avoided ones, and with 1 of these sets of labels.
pub fn worker_set(
    names: &[String],
    avoided: &[String],
    any_labels: &[BTreeMap<String, String>],
) -> WorkerSet {
    WorkerSet {
        names: sorted(names.to_vec()),
        avoided_names: sorted(avoided.to_vec()),
        any_labels: sorted(any_labels.iter().cloned().map(Vec::from_iter)),
    }
}

/// The partition that a request names, by its field or by its label.
pub fn named_partition(request: &ConstraintsRequest) -> Option<&str> {
    request.partition.as_ref().or_else(|| request.labels.get(PARTITION_LABEL)).map(String::as_str)
}

/// The labels of a task, which include its partition.
pub(crate) fn labels(request: &mut ConstraintsRequest) -> Result<Vec<(String, String)>, Problem> {
    let mut labels = std::mem::take(&mut request.labels);
    if let Some(name) = &request.partition
        && labels.insert(PARTITION_LABEL.to_owned(), name.clone()).is_some_and(|other| other != *name)
    {
        return Err(refuse(
            "constraints.partition",
            "`partition` differs from the label `partition`; leave the label out",
        ));
    }
    Ok(labels.into_iter().collect())
}

/// The rules of a task that reserves so much CPU, if it has any.
pub(crate) fn rules(
    request: &ConstraintsRequest,
    is_gang: bool,
    cpu_millicores: u64,
) -> Option<Arc<PlacementRules>> {
    let rules = PlacementRules {
        workers: worker_set(&request.workers, &request.avoid_workers, &request.any_labels),
        max_cpu_millicores: request.whole_worker.then_some(cpu_millicores),
        // The defaults of a job give these to its single tasks, too.
        distinct: request.distinct_workers && is_gang,
        same_label: request.same_label.clone().filter(|_| is_gang),
        included: sorted(request.include_workers.clone()),
    };
    (rules != PlacementRules::default()).then(|| Arc::new(rules))
}
