//! Looks tasks up in the result cache. These functions block the thread.
//!
//! The index only suggests an earlier task. A hit needs that task's record, with the same manifest under its worker's
//! signature.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard, PoisonError};

use grey_api::Problem;
use grey_core::{
    AttemptId, CacheUse, Epoch, Hit, JobId, Origin, ResolveTasks, ReusedReport, RunContext, Signer, Stage,
    State, StoredResult, TaskId, TaskSpec, Tier, Unusable,
};
use grey_proof::Digest;
use grey_proof::provenance::ManifestDigests;
use tokio::runtime::Handle;

use crate::clock::wall_ms;
use crate::history::cache_index::Index;
use crate::history::reports::{Attempt, Results};
use crate::node::Node;
use crate::proofs::prover::{certified, leaves_of};
use crate::provenance::GroupInputs;
use crate::retention::Class;
use crate::views;

/// The size of hits after which an entry gets no more, in bytes.
const ENTRY_BYTES: usize = 1 << 20;

/// The most contradicted results that are traced to the attempts that computed them.
const MAX_CONTRADICTED: usize = 10_000;

/// Tasks of a group whose lookup is due.
pub(crate) struct DueGroup {
    pub(crate) first: TaskId,
    pub(crate) spec: Arc<TaskSpec>,
    pub(crate) stage: Option<Arc<Stage>>,
    /// [`State::selection_digest`].
    pub(crate) selection: Digest,
    pub(crate) tasks: Vec<TaskId>,
}

/// A task with its key.
struct Keyed {
    task: TaskId,
    key: Digest,
    manifest: ManifestDigests,
    tier: Tier,
    /// Whether it takes no earlier result.
    must_run: bool,
    /// Its timeout, if it is warned of it.
    warned_timeout_ms: Option<u64>,
}

/// The index of this server, with all keys that its history has.
pub(crate) fn current_index(node: &Node) -> MutexGuard<'_, Index> {
    let mut index = node.cache_index.lock().unwrap_or_else(PoisonError::into_inner);
    // Records of a gap arrive after later ones.
    if node.control.gap.borrow().index == 0 {
        index.catch_up();
    }
    index
}

/// Whether a task that has missed will end without the help of another one.
fn is_in_flight(state: &State, task: TaskId) -> bool {
    let is_queued = |(first, group): (TaskId, &grey_core::Group)| {
        group.pending.contains(task) && !state.waits_for_others(first, group.job)
    };
    state.is_unfinished(task)
        && (state.live().contains_key(&task) || state.group_of(task).is_some_and(is_queued))
}

/// The lookups of one turn of the leader.
pub(crate) struct Lookup<'a> {
    node: &'a Node,
    /// The keys of the misses so far. An equal task waits for the first one.
    claimed: BTreeSet<Digest>,
    signers: BTreeMap<Digest, Option<Signer>>,
    /// The end of each job that holds a result; unset while it lives.
    ends: BTreeMap<JobId, Option<u64>>,
}

impl<'a> Lookup<'a> {
    pub(crate) fn new(node: &'a Node) -> Lookup<'a> {
        Lookup { node, claimed: BTreeSet::new(), signers: BTreeMap::new(), ends: BTreeMap::new() }
    }

    /// Reads the state, and waits until history has caught up with it.
    fn read<T: Send + 'static>(&self, read: impl FnOnce(&State) -> T + Send + 'static) -> Result<T, Problem> {
        let control = &self.node.control;
        Handle::current().block_on(async {
            let (found, index) = control
                .read_local(|replica| (read(replica.state()), replica.state().applied_index()))
                .await?;
            control.wait_for_history(index).await.map(|()| found)
        })
    }

    /// The latest task under each key.
    pub(crate) fn holders(&self, keys: &[Digest]) -> Result<Vec<Option<TaskId>>, Problem> {
        let mut index = current_index(self.node);
        // The state is read after the index, which is then ahead of it only after a restore.
        let applied = Handle::current()
            .block_on(self.node.control.read_local(|replica| replica.state().applied_index()))?;
        Ok(index.find(keys, applied))
    }

    /// The task and the attempt whose result a single task would take. `selection` is its [`State::selection_digest`].
    pub(crate) fn single(
        &mut self,
        spec: TaskSpec,
        selection: &Digest,
    ) -> Result<Option<(TaskId, Attempt)>, Problem> {
        let (task, tier, mut results) =
            (TaskId(0), spec.constraints.tier, Results::new(self.node.records.clone()));
        let mut group = GroupInputs::new(task, Arc::new(spec), None);
        let inputs = group.of(self.node, task, &mut results)?;
        let key = group.definition.cache_key(selection, inputs.index, &inputs.manifest);
        let Some(holder) = self.holders(&[key])?.pop().flatten() else { return Ok(None) };
        let success = results.success(holder).ok().flatten();
        let Some(attempt) = success.filter(|attempt| attempt.manifest() == Some(inputs.manifest)) else {
            return Ok(None);
        };
        let Ok(hit) = self.hit(task, key, holder, &attempt) else { return Ok(None) };
        let stored = hit.stored(attempt.report.node, attempt.report.certificate);
        Ok(self.unusable(vec![(task, stored, tier)])?.is_empty().then_some((holder, attempt)))
    }

    /// Whether the holder of a task's key still had the timeout in that key when it ended. A user may have changed it.
    fn has_kept_timeout(&self, holder: TaskId, task: &Keyed) -> bool {
        task.warned_timeout_ms.is_none_or(|timeout_ms| {
            let facts = Handle::current().block_on(views::facts(self.node, holder));
            facts.is_ok_and(|facts| facts.spec.policy().timeout_ms == timeout_ms)
        })
    }

    /// The findings for tasks of a job. A task that waits for an equal one is in neither list. History must have the
    /// entries of the tasks.
    pub(crate) fn resolve(&mut self, job: JobId, groups: Vec<DueGroup>) -> Result<ResolveTasks, Problem> {
        let mut found = ResolveTasks { job, misses: Vec::new(), hits: Vec::new(), wall_ms: wall_ms() };
        let (mut keyed, mut results) = (Vec::new(), Results::new(self.node.records.clone()));
        for DueGroup { first, spec, stage, selection, tasks } in groups {
            let cache = spec.policy().cache;
            if let CacheUse::Unproved(key) = cache {
                found.misses.extend(tasks.into_iter().map(|task| (task, Some(key))));
                continue;
            }
            let must_run = cache == CacheUse::Refresh;
            let warned_timeout_ms = spec.needs().warning.map(|_| spec.policy().timeout_ms);
            let (tier, mut group) = (spec.constraints.tier, GroupInputs::new(first, spec, stage));
            for task in tasks {
                match group.of(self.node, task, &mut results) {
                    Ok(inputs) => {
                        let key = group.definition.cache_key(&selection, inputs.index, &inputs.manifest);
                        let manifest = inputs.manifest;
                        keyed.push(Keyed { task, key, manifest, tier, must_run, warned_timeout_ms });
                    }
                    // Its attempt names the problem.
                    Err(_) => found.misses.push((task, None)),
                }
            }
        }
        let holders = self.holders(&keyed.iter().map(|one| one.key).collect::<Vec<_>>())?;
        let known: Vec<TaskId> = holders.iter().flatten().copied().collect();
        let in_flight: BTreeSet<TaskId> =
            self.read(move |state| known.into_iter().filter(|task| is_in_flight(state, *task)).collect())?;
        let (mut reports, mut misses, mut checks) = (BTreeMap::new(), Vec::new(), Vec::new());
        let (mut results, mut size_bytes) = (Results::new(self.node.records.clone()), 0);
        for (one, holder) in keyed.iter().zip(holders) {
            if size_bytes >= ENTRY_BYTES {
                break;
            }
            let holder = holder.filter(|_| !one.must_run);
            if holder.is_some_and(|holder| in_flight.contains(&holder)) {
                continue;
            }
            let holder = holder.filter(|holder| self.has_kept_timeout(*holder, one));
            let success = holder.and_then(|holder| Some((holder, results.success(holder).ok()??)));
            let success = success.filter(|(_, attempt)| attempt.manifest() == Some(one.manifest));
            let hit = success.and_then(|(holder, attempt)| {
                Some((self.hit(one.task, one.key, holder, &attempt).ok()?, attempt))
            });
            let report = hit.as_ref().and_then(|(_, attempt)| match reports.entry(attempt.report.position) {
                Entry::Occupied(known) => Some(known.into_mut()),
                Entry::Vacant(place) => {
                    let report = place.insert(self.reused(attempt)?);
                    size_bytes += size_of_val(report.leaves.as_slice()) + size_of::<ReusedReport>();
                    Some(report)
                }
            });
            match hit.zip(report) {
                Some(((hit, _), report)) => {
                    size_bytes += postcard::experimental::serialized_size(&hit).unwrap_or(ENTRY_BYTES);
                    checks.push((one.task, hit.stored(report.node, report.certificate), one.tier));
                    report.hits.push(hit);
                }
                None => misses.push((one.task, one.key)),
            }
        }
        let unusable = self.unusable(checks)?;
        for report in reports.values_mut() {
            misses.extend(
                report
                    .hits
                    .extract_if(.., |hit| unusable.contains_key(&hit.task))
                    .map(|hit| (hit.task, hit.key)),
            );
        }
        found.hits.extend(reports.into_values().filter(|report| !report.hits.is_empty()));
        found.misses.extend(
            misses
                .into_iter()
                .filter(|(_, key)| self.claimed.insert(*key))
                .map(|(task, key)| (task, Some(key))),
        );
        Ok(found)
    }

    /// The reasons why tasks cannot take stored results, by the state.
    pub(super) fn unusable(
        &self,
        checks: Vec<(TaskId, StoredResult, Tier)>,
    ) -> Result<BTreeMap<TaskId, Unusable>, Problem> {
        if checks.is_empty() {
            return Ok(BTreeMap::new());
        }
        let origins: Vec<(TaskId, TaskId)> =
            checks.iter().map(|(task, stored, _)| (*task, stored.origin)).collect();
        let (mut unusable, contradicted): (BTreeMap<_, _>, Vec<_>) = self.read(move |state| {
            let of_check = |(task, stored, tier): (TaskId, StoredResult, Tier)| {
                // Without a record of its end, the job lives, or its record has expired.
                let is_gone = stored.holder_ended_at_ms.is_none() && state.group_of(stored.holder).is_none();
                Some((task, state.unusable(&stored, tier).or(is_gone.then_some(Unusable::Expired))?))
            };
            (
                checks.into_iter().filter_map(of_check).collect(),
                state.contradicted_tasks().take(MAX_CONTRADICTED).collect(),
            )
        })?;
        // A contradicted hit contradicts all hits with its origin.
        let mut results = Results::new(self.node.records.clone());
        let of_hit = |task| Some(results.success(task).ok()??.origin()?.attempt.task);
        let contradicted: BTreeSet<TaskId> = contradicted.into_iter().filter_map(of_hit).collect();
        let contradicted = origins.into_iter().filter(|(_, origin)| contradicted.contains(origin));
        unusable.extend(contradicted.map(|(task, _)| (task, Unusable::Contradicted)));
        Ok(unusable)
    }

    /// The hit of a task on the successful attempt of `holder`, unless its content is gone.
    pub(super) fn hit(
        &mut self,
        task: TaskId,
        key: Digest,
        holder: TaskId,
        attempt: &Attempt,
    ) -> Result<Hit, Unusable> {
        let (node, (run, offset)) = (self.node, attempt.run().ok_or(Unusable::Expired)?);
        let (context, result) = (run.context.as_ref().ok_or(Unusable::Expired)?, &run.finished.result);
        if node.retention.applied.is_deleted(context.job) {
            return Err(Unusable::Deleted);
        }
        let ended_at_ms = match self.ends.entry(context.job) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(place) => {
                *place.insert(node.records.end_of(context.job.0).map_err(|_| Unusable::Expired)?)
            }
        };
        let has_expired = |class| node.retention.has_expired(&node.records, ended_at_ms, class);
        if has_expired(Class::Results)
            || (has_expired(Class::Logs) && result.blobs().any(|(is_stream, _)| is_stream))
            || ended_at_ms
                .is_some_and(|ended_at_ms| !node.retention.may_be_named(&node.records, ended_at_ms, false))
        {
            return Err(Unusable::Expired);
        }
        let own = || {
            let id = AttemptId { task: holder, epoch: Epoch(attempt.found.epoch) };
            Origin { job: context.job, attempt: id, leaf: attempt.found.pointer.leaf, charged_at_ms: None }
        };
        let (origin, now_ms) = (attempt.origin().copied().unwrap_or_else(own), wall_ms());
        // Hits keep content for ever, so its charge is renewed once half of it has run out.
        let charged_at_ms = origin.charged_at_ms.or(ended_at_ms).unwrap_or(now_ms);
        let is_fresh = now_ms.saturating_sub(charged_at_ms) <= node.retention.policy().results_ms / 2;
        let (usage, assigned) =
            (run.finished.usage.get(offset as usize), context.assigned.get(offset as usize));
        let ((usage, assigned), manifest) =
            usage.zip(assigned).zip(attempt.manifest()).ok_or(Unusable::Expired)?;
        let context = RunContext {
            job: context.job,
            tenant: context.tenant.clone(),
            executor: context.executor,
            exec_key: context.exec_key,
            first_item: context.first_item.map(|first| first.saturating_add(offset)),
            assigned: vec![*assigned],
        };
        let origin = Origin { charged_at_ms: is_fresh.then_some(charged_at_ms), ..origin };
        let (result, usage) = (result.clone(), *usage);
        Ok(Hit {
            task,
            key,
            holder,
            holder_ended_at_ms: ended_at_ms,
            origin,
            context,
            result,
            usage,
            manifest,
        })
    }

    /// The parts of an attempt's report that a proof needs. `None` if no proof can be built any more.
    fn reused(&mut self, attempt: &Attempt) -> Option<ReusedReport> {
        let (report, prover) = (&attempt.report, &self.node.prover);
        let signer = self.signers.entry(report.certificate).or_insert_with(|| {
            Some(Handle::current().block_on(certified(prover, report.node, report.certificate)).ok()?.0)
        });
        Some(ReusedReport {
            position: report.position,
            node: report.node,
            certificate: report.certificate,
            incarnation: report.incarnation,
            sequence: report.sequence,
            signed: report.signed.clone(),
            term: report.term,
            index: report.index,
            refused: report.refused.clone(),
            leaves: leaves_of(signer.as_ref()?, report).ok()?,
            hits: Vec::new(),
        })
    }
}
