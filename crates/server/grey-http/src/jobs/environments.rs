//! Lists and deletes the environments that the jobs of a tenant have built or used.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Path, State};
use axum::response::Response;
use grey_api::{EnvironmentList, PruneRequest};
use grey_core::{Command, PruneInputs};
use grey_proof::Digest;
use grey_server::auth::{self, Principal};
use grey_server::node::{Node, StoredWork};
use grey_server::submission::claims;
use grey_server::views::environments::{self, Environment, Environments};

use super::content::delete_of_job;
use crate::part::Part;
use crate::reply::{Refusal, json, parse, value, whole};

/// The most layers in one entry of the log.
const LAYERS_PRUNED: usize = 4_096;

fn layers_of<'a>(environments: impl Iterator<Item = &'a Environment>) -> BTreeMap<Digest, u64> {
    environments.flat_map(|environment| environment.layers.clone()).collect()
}

fn listed(environments: BTreeMap<Digest, Environment>, layers: &BTreeMap<Digest, u64>) -> EnvironmentList {
    let mut environments = Vec::from_iter(environments.into_values().map(|environment| environment.status));
    environments.sort_by_key(|status| Reverse(status.used_at_ms));
    EnvironmentList { environments, size_bytes: layers.values().copied().fold(0, u64::saturating_add) }
}

/// `GET /v1/tenants/{name}/environments`.
pub(crate) async fn list(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(name): Path<String>,
) -> Result<Response, Refusal> {
    let (user, _) = auth::submitter_and_suspension(&node.live.membership(), &principal, Some(&name))?;
    let found = environments::find(&node.stored, user.id).await?;
    let layers = layers_of(found.all.values());
    json(&listed(found.all, &layers))
}

/// `POST /v1/tenants/{name}/environments/prune`.
pub(crate) async fn prune(
    Part(stored): Part<StoredWork>,
    Extension(principal): Extension<Principal>,
    Path(name): Path<String>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let request: PruneRequest = parse(&whole(body)?, "the selection of environments")?;
    let ids = request.ids.iter().map(|id| value("ids", id)).collect::<Result<BTreeSet<Digest>, Refusal>>()?;
    let tenant = auth::submitter_and_suspension(&stored.live.membership(), &principal, Some(&name))?.0.id;
    let Environments { all, builds } = environments::find(&stored, tenant).await?;
    let (mut pruned, kept): (BTreeMap<_, _>, BTreeMap<_, _>) =
        all.into_iter().partition(|(id, environment)| ids.contains(id) && !environment.status.in_use);
    let shared = layers_of(kept.values());
    let mut layers = layers_of(pruned.values());
    layers.retain(|layer, _| !shared.contains_key(layer));
    for digests in Vec::from_iter(layers.keys().copied()).chunks(LAYERS_PRUNED) {
        let (_deleting, times) = claims::deleting(&stored, tenant).await;
        digests.iter().for_each(|layer| stored.claims.forget(tenant, layer));
        stored
            .live
            .control
            .propose(Command::PruneInputs(PruneInputs { tenant, times, digests: digests.to_vec() }))
            .await?;
    }
    // A job that was submitted meanwhile keeps its layers, and with them their builds.
    let in_use = environments::inputs_among(&stored.live, tenant, layers.keys().copied().collect()).await?;
    layers.retain(|layer, _| !in_use.contains_key(layer));
    for job in Vec::from_iter(layers.keys().filter_map(|layer| builds.get(layer)).flatten().copied()) {
        delete_of_job(&stored, job).await?;
    }
    pruned.retain(|id, _| layers.contains_key(id));
    json(&listed(pruned, &layers))
}
