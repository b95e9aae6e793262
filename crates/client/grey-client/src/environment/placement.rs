//! Where the environment of a task is built. All of this is in the build's cache key, so it has nothing that users change
//! between runs, such as cores and GPUs.

use grey_api::{Capacity, ConstraintsRequest, EqualWorkers, StoredEnvironment, TaskRequest};
use grey_request::{named_partition, worker_set};

/// The architectures for which packages exist. The first one has the most.
pub(super) const COMMON_ARCHITECTURES: [&str; 2] = ["x86_64", "aarch64"];

/// Whether a task on a local cluster sees the user's files and programs.
pub(crate) fn sees_this_machine(task: &TaskRequest) -> bool {
    let is_full =
        task.constraints.as_ref().is_some_and(|constraints| constraints.sandbox.as_deref() == Some("full"));
    !is_full
        && task.image.is_none()
        && task.trees.is_empty()
        && task.mounts.is_empty()
        && task.network.is_none()
}

/// The workers that could run a task, as far as their list tells.
pub(super) fn suitable<'a>(
    task: &'a TaskRequest,
    capacity: &'a Capacity,
) -> impl Iterator<Item = &'a EqualWorkers> {
    let (devices, _) = grey_request::devices(task).unwrap_or_default();
    let wanted = task.constraints.clone().unwrap_or_default();
    let partition = capacity.partition(named_partition(&wanted));
    let set = worker_set(&wanted.workers, &wanted.avoid_workers, &wanted.any_labels);
    capacity.workers.iter().filter(move |workers| {
        let mut labels = wanted.labels.iter().filter(|(key, _)| partition.is_none() || *key != "partition");
        labels.all(|(key, value)| workers.labels.get(key) == Some(value))
            && partition.is_none_or(|partition| workers.partitions.contains(&partition.name))
            && workers.names.iter().any(|name| set.accepts_name(name))
            && set.accepts_labels(&Vec::from_iter(workers.labels.clone()))
            && devices
                .iter()
                .all(|kind| workers.devices.get(&kind.name).is_some_and(|count| *count >= kind.count))
            && task.cpu_millicores <= Some(workers.cpu_millicores)
            && task.memory_bytes <= Some(workers.memory_bytes)
    })
}

/// Without a suitable worker, the build runs on another one. Without any, the first build decides.
fn architecture(task: &TaskRequest, capacity: &Capacity) -> Option<String> {
    let rank = |workers: &EqualWorkers| {
        let name = workers.architecture.clone()?;
        Some((!(workers.present && workers.open), name != COMMON_ARCHITECTURES[0], name))
    };
    let build = TaskRequest { constraints: task.constraints.clone(), ..TaskRequest::default() };
    let best = [task, &build].into_iter().find_map(|task| suitable(task, capacity).filter_map(rank).min());
    task.architecture.clone().or(best.map(|(.., name)| name))
}

/// The settings that the builds for a task share. A build runs the code of packages, and the task trusts its result, so it
/// gets the task's isolation and tier.
pub(super) fn of(task: &TaskRequest, capacity: &Capacity, network: Option<&str>) -> TaskRequest {
    // A build is 1 small task.
    let mut constraints = ConstraintsRequest {
        whole_worker: false,
        distinct_workers: false,
        same_label: None,
        include_workers: Vec::new(),
        ..task.constraints.clone().unwrap_or_default()
    };
    // The workers for the task may reach no package index.
    if let Some(builds) = capacity.partition(Some(StoredEnvironment::BUILD_PARTITION)) {
        constraints = ConstraintsRequest {
            partition: Some(builds.name.clone()),
            sandbox: constraints.sandbox,
            tier: constraints.tier,
            ..ConstraintsRequest::default()
        };
    }
    let is_full =
        [&capacity.sandbox, &constraints.sandbox].iter().any(|level| level.as_deref() == Some("full"))
            || matches!(task.network.as_deref(), Some("none" | "internet"))
            || task.image.is_some()
            || !(task.trees.is_empty() && task.mounts.is_empty());
    if is_full {
        constraints.sandbox = Some("full".to_owned());
    }
    TaskRequest {
        architecture: architecture(task, capacity),
        timeout_ms: capacity.partition(named_partition(&constraints)).and_then(|terms| terms.max_timeout_ms),
        constraints: Some(constraints).filter(|constraints| *constraints != ConstraintsRequest::default()),
        network: network.or(is_full.then_some("internet")).map(str::to_owned),
        image: task.image.clone(),
        image_layers: task.image_layers.clone(),
        ..TaskRequest::default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn placed(task: Value, sandbox: &str, network: Option<&str>) -> TaskRequest {
        let workers = |architecture: &str, gpus: u32| {
            json!({
                "names": ["w"], "present": true, "open": true, "cpu_millicores": 4000, "held_cpu_millicores": 0,
                "memory_bytes": 1 << 30, "devices": { "gpu": gpus }, "labels": {}, "architecture": architecture,
            })
        };
        let workers = [workers("aarch64", 1), workers("x86_64", 0)];
        let capacity = json!({ "tenant": "a", "host_network": true, "fixed": false, "sandbox": sandbox, "workers": workers });
        of(&serde_json::from_value(task).unwrap(), &serde_json::from_value(capacity).unwrap(), network)
    }

    #[test]
    fn build_has_the_architecture_of_the_workers_that_suit_the_task_and_none_of_its_resources() {
        let only = |name: &str| TaskRequest { architecture: Some(name.to_owned()), ..TaskRequest::default() };
        assert_eq!(placed(json!({ "cpu_millicores": 2000 }), "none", None), only("x86_64"));
        assert_eq!(placed(json!({ "gpu_milli": 1000 }), "none", None), only("aarch64"));
        assert_eq!(placed(json!({ "architecture": "s390x" }), "none", None), only("s390x"));
        assert_eq!(placed(json!({ "gpu_milli": 2000 }), "none", None), only("x86_64"));
    }

    #[test]
    fn build_is_as_isolated_as_its_task_and_has_a_network() {
        for (task, sandbox, flag, network) in [
            (json!({}), "full", None, "internet"),
            (json!({ "network": "none" }), "none", None, "internet"),
            (json!({ "mounts": [{ "name": "data" }] }), "none", Some("host"), "host"),
        ] {
            let build = placed(task, sandbox, flag);
            assert_eq!(build.network.as_deref(), Some(network));
            assert_eq!(build.constraints.unwrap().sandbox.as_deref(), Some("full"));
            assert!(build.mounts.is_empty());
        }
    }
}
