//! The environments of a tenant. The state knows only blobs, so they are found in the tenant's jobs.

use std::collections::{BTreeMap, BTreeSet};

use grey_api::{Problem, StoredEnvironment, TaskRequest};
use grey_core::{BlobReference, JobId, JobInfo, JobRecord, State, TaskSpec, TenantId};
use grey_image_manifest::layer::{LAYER_FILE, LAYER_INDEX};
use grey_node::blobs::directories;
use grey_node::clock::wall_ms;
use grey_node::memory::read_history;
use grey_proof::Digest;

use super::job_command;
use crate::history::reports::Results;
use crate::node::{LiveState, StoredWork};
use crate::problems::unreadable;
use crate::retention::Class;

/// The most ended jobs that are read, and the number that is read at once.
const MAX_ENDED_READ: usize = 200_000;
const ENDED_READ: usize = 500;
/// The most groups of live tasks that are read. The scan blocks the control thread.
const MAX_LIVE_READ: usize = 20_000;

pub struct Environment {
    pub status: StoredEnvironment,
    /// The size of each stored layer, and of each of its parts.
    pub layers: BTreeMap<Digest, u64>,
    /// Its first layer, if that is in parts.
    index: Option<BlobReference>,
}

/// The environments of a tenant, by their largest layers. A layer in parts counts as the largest.
#[derive(Default)]
pub struct Environments {
    pub all: BTreeMap<Digest, Environment>,
    /// The jobs that keep each layer as their output.
    pub builds: BTreeMap<Digest, Vec<JobId>>,
}

/// The name of the step, if a task builds a part of an environment.
fn step_of<'a>(info: &'a JobInfo, spec: &TaskSpec) -> Option<&'a str> {
    let is_own = spec.command.first().is_some_and(|program| program == TaskRequest::OWN_BINARY);
    info.name.strip_prefix(StoredEnvironment::BUILD_PREFIX).filter(|_| is_own)
}

impl Environments {
    /// Notes that layers were used together. Returns their environment.
    fn add_layers(
        &mut self,
        layers: &[BlobReference],
        index: Option<BlobReference>,
        at_ms: u64,
    ) -> Option<&mut StoredEnvironment> {
        let largest = index.as_ref().or(layers.iter().max_by_key(|layer| layer.size_bytes))?.digest;
        let environment = self.all.entry(largest).or_insert_with(|| Environment {
            status: StoredEnvironment { id: largest.to_string(), ..StoredEnvironment::default() },
            layers: BTreeMap::new(),
            index,
        });
        environment.layers.extend(layers.iter().map(|layer| (layer.digest, layer.size_bytes)));
        environment.status.used_at_ms = environment.status.used_at_ms.max(at_ms);
        Some(&mut environment.status)
    }

    /// Later jobs must be added first.
    fn add_task(&mut self, job: JobId, info: &JobInfo, spec: &TaskSpec, at_ms: u64) {
        let layers = spec.work().environment_layers;
        let Some(status) = self.add_layers(layers, spec.index_of_parts(), at_ms) else { return };
        if status.last_job.is_none() && step_of(info, spec).is_none() {
            status.last_job = Some(job.to_string());
            status.last_job_name = Some(info.name.clone())
                .filter(|name| !name.is_empty())
                .or_else(|| job_command(info, Some(spec)));
        }
    }

    fn add_build(&mut self, job: JobId, record: &JobRecord, results: &mut Results) -> Result<(), Problem> {
        let [(tasks, spec)] = &record.groups[..] else { return Ok(()) };
        let Some(step) = step_of(&record.info, spec) else { return Ok(()) };
        let Some(attempt) = results.success(tasks.first)? else { return Ok(()) };
        let mut files = attempt.result().into_iter().flat_map(|result| &result.files);
        let names = [LAYER_FILE, LAYER_INDEX].map(str::as_bytes);
        let Some(file) = files.find(|file| names.contains(&file.path.as_slice())) else { return Ok(()) };
        let layer = BlobReference { digest: file.content.digest(), size_bytes: file.content.size_bytes() };
        self.builds.entry(layer.digest).or_default().push(job);
        let below = spec.work().environment_layers;
        let index = if file.path == LAYER_INDEX.as_bytes() { Some(layer) } else { spec.index_of_parts() };
        let status = self.add_layers(&[below, &[layer]].concat(), index, record.ended_at_ms);
        if let Some(status) = status.filter(|_| below.is_empty()) {
            status.name.get_or_insert_with(|| step.to_owned());
        }
        Ok(())
    }

    fn of_live_jobs(state: &State, tenant: TenantId, now_ms: u64) -> Environments {
        let mut found = Environments::default();
        let jobs = state.jobs().iter().rev().take(MAX_LIVE_READ).filter(|(_, job)| job.info.tenant == tenant);
        let groups = jobs.flat_map(|(id, job)| {
            let tasks = job.info.tasks;
            state.groups().range(tasks.first..tasks.end()).map(move |(first, _)| (*id, &job.info, *first))
        });
        for (id, info, first) in groups.take(MAX_LIVE_READ) {
            if let Some(spec) = state.spec(first) {
                found.add_task(id, info, spec, now_ms);
            }
        }
        found
    }
}

/// Finds the environments of a tenant that still take room.
pub async fn find(stored: &StoredWork, tenant: TenantId) -> Result<Environments, Problem> {
    let now_ms = wall_ms();
    let live = move |state: &State| Environments::of_live_jobs(state, tenant, now_ms);
    let mut found = stored.live.control.read_with_history(live).await?;
    stored.live.control.wait_for_missing_history().await?;
    let records = stored.records.clone();
    let retention = stored.retention.clone();
    let mut found = read_history(move || -> Result<Environments, Problem> {
        let mut results = Results::new(records.clone());
        let mut before = JobId(u64::MAX);
        for _ in 0..MAX_ENDED_READ / ENDED_READ {
            let page = records.jobs_of_tenants_before(&[tenant], before, ENDED_READ);
            let page = page.map_err(|error| unreadable(&error))?;
            let Some((lowest, _)) = page.last() else { break };
            before = *lowest;
            for (job, record) in &page {
                let ended_at_ms = record.ended_at_ms;
                record
                    .groups
                    .iter()
                    .for_each(|(_, spec)| found.add_task(*job, &record.info, spec, ended_at_ms));
                let is_gone = || retention.has_expired(&records, Some(ended_at_ms), Class::Results);
                if record.info.name.starts_with(StoredEnvironment::BUILD_PREFIX)
                    && !retention.applied.is_deleted(*job)
                    && !is_gone()
                {
                    found.add_build(*job, record, &mut results)?;
                }
            }
        }
        Ok(found)
    })
    .await??;
    let layers = found.all.values().flat_map(|environment| environment.layers.keys().copied()).collect();
    let inputs = inputs_among(&stored.live, tenant, layers).await?;
    let Environments { all, builds } = &mut found;
    all.retain(|id, Environment { status, layers, .. }| {
        layers.retain(|layer, _| inputs.contains_key(layer) || builds.contains_key(layer));
        status.in_use = inputs.get(id) == Some(&true);
        layers.contains_key(id)
    });
    for Environment { status, layers, index } in all.values_mut() {
        if let Some(index) = index {
            // Nothing can use an environment whose index is lost, and its parts expire.
            let parts = directories::parts_of_layer(&stored.blobs, index).await.unwrap_or_default();
            layers.extend(parts.iter().flatten().map(|part| (part.digest, part.size_bytes)));
        }
        status.size_bytes = layers.values().copied().fold(0, u64::saturating_add);
    }
    Ok(found)
}

/// Those of `layers` that the tenant has as inputs, each with whether it is in use.
pub async fn inputs_among(
    live: &LiveState,
    tenant: TenantId,
    layers: BTreeSet<Digest>,
) -> Result<BTreeMap<Digest, bool>, Problem> {
    let read = live.control.read_with_history(move |state| {
        let inputs = layers.into_iter().filter(|layer| state.has_input(tenant, *layer));
        inputs.map(|layer| (layer, state.is_input_in_use(tenant, layer))).collect()
    });
    read.await
}
