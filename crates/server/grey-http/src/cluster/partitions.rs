//! The operator's partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Path, State};
use axum::response::Response;
use grey_api::{ErrorCode, PartitionList, PartitionSettings, PartitionStatus, Problem};
use grey_core::{Command, DeletePartition, Partition, SetPartition, Worker, WorkerSet};
use grey_request::{refuse, worker_set};
use grey_server::node::{LiveState, Node};

use crate::part::Part;
use crate::reply::{Refusal, json, parse, whole};

pub(super) fn any_labels(workers: &WorkerSet) -> Vec<BTreeMap<String, String>> {
    workers.any_labels.iter().map(|labels| labels.iter().cloned().collect()).collect()
}

fn settings(partition: &Partition) -> PartitionSettings {
    PartitionSettings {
        all: partition.workers == Some(WorkerSet::default()),
        workers: partition.workers.iter().flat_map(|workers| workers.names.clone()).collect(),
        any_labels: partition.workers.iter().flat_map(any_labels).collect(),
        max_timeout_ms: partition.max_timeout_ms,
        default_timeout_ms: partition.default_timeout_ms,
        default: partition.is_default,
        shared_nodes: partition.shares_workers,
    }
}

async fn statuses(live: &LiveState) -> Result<Vec<PartitionStatus>, Problem> {
    let read = live.control.read_linearizable(|replica| {
        let state = replica.state();
        let mut all =
            BTreeMap::from_iter(state.partitions().map(|one| (one.name.as_str(), (settings(one), 0u64))));
        for name in state.workers().values().flat_map(Worker::partitions) {
            all.entry(name).or_default().1 += 1;
        }
        all.into_iter()
            .map(|(name, (settings, workers))| PartitionStatus { name: name.to_owned(), settings, workers })
            .collect()
    });
    read.await
}

fn undefined(name: &str) -> Problem {
    Problem::new(ErrorCode::NotFound, format!("no partition `{name:.128}` is defined")).hint(
        "`grey partition list` shows the partitions; one that comes from workers' labels \
               disappears when you remove those labels",
    )
}

async fn status(live: &LiveState, name: &str) -> Result<PartitionStatus, Problem> {
    statuses(live).await?.into_iter().find(|status| status.name == name).ok_or_else(|| undefined(name))
}

/// `GET /v1/cluster/partitions`.
pub(crate) async fn list(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    json(&PartitionList { partitions: statuses(&node.live).await? })
}

/// `POST /v1/cluster/partitions/{partition}`.
pub(crate) async fn set(
    Part(live): Part<LiveState>,
    Path(name): Path<String>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let wanted: PartitionSettings = parse(&whole(body)?, "the partition")?;
    let workers = worker_set(&wanted.workers, &[], &wanted.any_labels);
    let chooses = workers != WorkerSet::default();
    if wanted.all && chooses {
        return Err(refuse("all", "`all` excludes `workers` and `any_labels`; leave it out").into());
    }
    let partition = Arc::new(Partition {
        name: name.clone(),
        workers: (wanted.all || chooses).then_some(workers),
        max_timeout_ms: wanted.max_timeout_ms,
        default_timeout_ms: wanted.default_timeout_ms,
        is_default: wanted.default,
        shares_workers: wanted.shared_nodes,
    });
    live.control.propose(Command::SetPartition(SetPartition { partition })).await?;
    json(&status(&live, &name).await?)
}

/// `DELETE /v1/cluster/partitions/{partition}`.
pub(crate) async fn delete(
    Part(live): Part<LiveState>,
    Path(name): Path<String>,
) -> Result<Response, Refusal> {
    let before = status(&live, &name).await?;
    if live.membership().partitions.iter().all(|partition| partition.name != name) {
        return Err(undefined(&name).into());
    }
    live.control.propose(Command::DeletePartition(DeletePartition { name })).await?;
    json(&before)
}
