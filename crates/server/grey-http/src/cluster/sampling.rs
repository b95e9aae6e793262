//! Checks of workers by sample: the setting, and the evidence against workers.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Path, State};
use axum::response::Response;
use grey_api::{ErrorCode, OutvotedTask, Problem, ReputationList, SamplingRequest, WorkerReputation};
use grey_core::{ClearSuspicion, Command, NodeRole, NodeStanding, Sampling, SetSampling, limits};
use grey_node::random::random;
use grey_proof::Digest;
use grey_server::metrics::sampling_status;
use grey_server::node::{LiveState, Node};

use super::nodes;
use crate::part::Part;
use crate::reply::{Refusal, json, parse, whole};
use crate::tokens::one_of;

/// `GET /v1/cluster/sampling`.
pub(crate) async fn show(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    json(&node.live.control.read_linearizable(|replica| sampling_status(replica.state())).await?)
}

/// `POST /v1/cluster/sampling`.
pub(crate) async fn change(
    State(node): State<Arc<Node>>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let wanted: SamplingRequest = parse(&whole(body)?, "the setting")?;
    if !wanted.on && wanted.floor_ppm.is_some() {
        let detail = "`floor_ppm` has no meaning while `on` is false; leave it out";
        return Err(Problem::new(ErrorCode::InvalidRequest, detail).field("floor_ppm").into());
    }
    let present = node
        .live
        .control
        .read_linearizable(|replica| replica.state().sampling().map(|row| row.floor_ppm))
        .await?;
    let floor_ppm = wanted.floor_ppm.or(present).unwrap_or(limits::DEFAULT_SAMPLE_FLOOR_PPM);
    let key = random().map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))?;
    let sampling = wanted.on.then_some(Sampling { floor_ppm, key });
    node.live.control.propose(Command::SetSampling(SetSampling { sampling })).await?;
    show(State(node)).await
}

fn shown(state: &grey_core::State, node: &Digest) -> WorkerReputation {
    let (member, row) = (state.node(node), state.reputation(node));
    let evidence = row.into_iter().flat_map(|row| &row.evidence).map(|evidence| OutvotedTask {
        tenant: state.tenants().get(&evidence.tenant).map(|row| row.name.to_string()).unwrap_or_default(),
        job: evidence.job.to_string(),
        task: evidence.task.to_string(),
        count: evidence.count,
    });
    WorkerReputation {
        id: node.to_string(),
        name: member.map(|member| member.name.clone()),
        owner: state.owner_of(node).map(str::to_owned).or_else(|| row?.owner.clone()),
        rate_ppm: state.sampling().map_or(0, |_| state.sample_rate_ppm(node)),
        reproduced: row.map_or(0, |row| row.reproduced),
        outvoted: row.map_or(0, |row| row.outvoted),
        suspected: row.is_some_and(|row| row.is_suspected()),
        blocked: member.is_some_and(|member| member.standing == NodeStanding::Blocked),
        evidence: evidence.collect(),
    }
}

fn suspects(state: &grey_core::State) -> Vec<Digest> {
    state.reputations().filter(|(_, row)| row.is_suspected()).map(|(node, _)| *node).collect()
}

/// `GET /v1/reputations`.
pub(crate) async fn reputations(Part(live): Part<LiveState>) -> Result<Response, Refusal> {
    let read = live.control.read_linearizable(|replica| {
        let state = replica.state();
        let members = state.nodes().filter(|row| row.role == NodeRole::Worker).map(|row| row.node);
        let all: BTreeSet<Digest> = members.chain(suspects(state)).collect();
        all.iter().map(|node| shown(state, node)).collect::<Vec<_>>()
    });
    let mut workers = read.await?;
    workers.sort_by(|one, other| (!one.suspected, &one.name).cmp(&(!other.suspected, &other.name)));
    json(&ReputationList { workers })
}

/// Finds a worker of the cluster, or a suspected one that has left it.
async fn find(node: &Node, id: &str) -> Result<Digest, Problem> {
    match nodes::find(&nodes::all(node).await?, id) {
        Ok((_, status)) if status.server.is_some() => {
            Err(Problem::new(ErrorCode::Conflict, "the node is a server, and servers run no tasks")
                .field("id"))
        }
        Ok((worker, _)) => Ok(*worker),
        Err(problem) => {
            let suspects = node.live.control.read_linearizable(|replica| suspects(replica.state())).await?;
            one_of(&suspects, id, ("node", "node checks"), |worker| *worker).copied().map_err(|_| problem)
        }
    }
}

async fn of_worker(live: &LiveState, worker: Digest) -> Result<WorkerReputation, Problem> {
    live.control.read_linearizable(move |replica| shown(replica.state(), &worker)).await
}

/// `GET /v1/nodes/{id}/reputation`.
pub(crate) async fn reputation(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    json(&of_worker(&node.live, find(&node, &id).await?).await?)
}

/// `POST /v1/nodes/{id}/clear`.
pub(crate) async fn clear(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let worker = find(&node, &id).await?;
    // A mistyped name must not cost an honest worker its record.
    if !of_worker(&node.live, worker).await?.suspected {
        let problem =
            Problem::new(ErrorCode::Conflict, "there is no evidence against the worker").field("id");
        return Err(problem.hint("`grey node checks` lists the suspected workers first").into());
    }
    node.live.control.propose(Command::ClearSuspicion(ClearSuspicion { node: worker })).await?;
    json(&of_worker(&node.live, worker).await?)
}
