//! The leader's check of a report before it proposes it. The worker must have signed exactly the results that the
//! state would record. Otherwise no proof could be built later.
//!
//! Hashing takes most of the time and needs no state. So [`ReportCheck`] copies the data that it hashes, and the check
//! can run on another thread. [`CheckedReport::confirm`] detects changes of the state in the meantime.

use std::collections::BTreeMap;
use std::sync::Arc;

use grey_proof::{Digest, VerifyingKey, merkle_root, report_digest};

use super::report::Report;
use super::rows::{Presence, Worker};
use crate::jobs::LiveTask;
use crate::model::{
    AttemptId, Finished, RunContext, SignedRoot, Signer, Stage, StatedRun, TaskId, TaskSpec, certified_tier,
    leaves_of, limits,
};
use crate::state::State;

/// The reason why a report is not proposed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReportRefusal {
    /// The worker is unknown, or has another incarnation or session. It must register.
    #[error("the worker is not registered under this incarnation")]
    Unregistered,
    /// The worker does not hold these attempts. It must leave them out.
    #[error("the worker does not hold {} of the attempt(s)", .0.len())]
    NotHeld(Vec<AttemptId>),
    /// The signed root does not match the statements of these attempts, or the signature is not the worker's.
    #[error("the worker's signature does not match the report")]
    BadSignature,
    /// The report breaks a limit.
    #[error("the report exceeds a limit")]
    Malformed,
}

/// A group whose execution key is not cached yet.
#[derive(Debug)]
struct Unhashed {
    spec: Arc<TaskSpec>,
    stage: Option<Arc<Stage>>,
    /// Positions of the runs that need the key.
    runs: Vec<usize>,
}

/// A report with all data that its verification needs.
#[derive(Debug)]
pub struct ReportCheck {
    report: Report,
    key: VerifyingKey,
    signer: Signer,
    /// The worker's certificate, which names the tier of its statements.
    envelope: Option<Vec<u8>>,
    /// The contexts of the report's runs, as the state would record them.
    contexts: Vec<Option<RunContext>>,
    unhashed: BTreeMap<TaskId, Unhashed>,
    /// Whether the report needs verification. Reports without results have no signature, and repeated ones were
    /// verified before.
    is_open: bool,
}

/// A verified report.
#[derive(Debug)]
pub struct CheckedReport {
    report: Report,
    signer: Signer,
    exec_keys: Vec<(TaskId, Digest)>,
    verdict: Result<(), ReportRefusal>,
}

impl ReportCheck {
    /// Copies the data that the verification of a report needs from the state.
    ///
    /// # Errors
    /// [`ReportRefusal`] if the state alone shows that the report cannot be accepted.
    pub fn new(state: &State, report: Report, key: &VerifyingKey) -> Result<ReportCheck, ReportRefusal> {
        let worker = announced(state, &report, &key.id())?;
        let cluster = state.meta.cluster.ok_or(ReportRefusal::Unregistered)?;
        let certificate = worker.certificate;
        let signer = Signer { cluster, node: worker.node, certificate, tier: certified_tier(None) };
        let is_open = report.signed.is_some() && report.sequence > worker.last_sequence;
        let envelope = state.certificate(&certificate).filter(|_| is_open).map(|(_, bytes)| bytes.to_vec());
        let (mut contexts, mut unhashed) = (Vec::new(), BTreeMap::new());
        if is_open {
            let held = held_runs(state, &report)?;
            if report
                .finished
                .iter()
                .zip(&held)
                .any(|(run, held)| names_other_user(state, run, held.as_ref()))
            {
                return Err(ReportRefusal::BadSignature);
            }
            let runs = report.finished.iter().zip(held).enumerate();
            contexts.extend(runs.map(|(position, (run, held))| {
                context(state, held?, (run.tasks.first, position), &mut unhashed)
            }));
        }
        Ok(ReportCheck { report, key: *key, signer, envelope, contexts, unhashed, is_open })
    }

    /// Whether the report needs no hashing.
    pub fn is_trivial(&self) -> bool {
        !self.is_open
    }

    /// Hashes the worker's statements, and compares its root and signature.
    pub fn verify(mut self) -> CheckedReport {
        self.signer.tier = certified_tier(self.envelope.as_deref());
        let mut exec_keys = Vec::with_capacity(self.unhashed.len());
        for (group, unhashed) in core::mem::take(&mut self.unhashed) {
            let key = unhashed.spec.exec_key(unhashed.stage.as_deref());
            exec_keys.push((group, key));
            for run in unhashed.runs {
                if let Some(context) = self.contexts.get_mut(run).and_then(Option::as_mut) {
                    context.exec_key = key;
                }
            }
        }
        let verdict = match &self.report.signed {
            Some(signed) if self.is_open => self.compare(signed),
            _ => Ok(()),
        };
        CheckedReport { report: self.report, signer: self.signer, exec_keys, verdict }
    }

    fn compare(&self, signed: &SignedRoot) -> Result<(), ReportRefusal> {
        let finished = &self.report.finished;
        let runs = finished.iter().zip(&self.contexts);
        let runs = runs.map(|(finished, context)| StatedRun { context: context.as_ref(), finished });
        let leaves = leaves_of(&self.signer, signed.version, &signed.salt, runs)
            .map_err(|_| ReportRefusal::Malformed)?;
        let root = merkle_root(&leaves);
        if root != signed.root {
            return Err(ReportRefusal::BadSignature);
        }
        let counts = finished.iter().map(|run| run.tasks.count);
        let header = grey_proof::ReportHeader {
            cluster: self.signer.cluster,
            worker_id: self.signer.node,
            certificate: self.signer.certificate,
            incarnation: self.report.incarnation,
            sequence: self.report.sequence,
            leaf_count: counts.fold(0u32, u32::saturating_add),
            root,
        };
        // A report that can be hashed into the log can also be verified from it later.
        report_digest(&header, &signed.signature).map_err(|_| ReportRefusal::Malformed)?;
        header.verify(&self.key, &signed.signature).map_err(|_| ReportRefusal::BadSignature)
    }
}

impl CheckedReport {
    pub fn sequence(&self) -> u64 {
        self.report.sequence
    }

    /// Returns the report if the state still has the data that was verified. Caches the computed execution keys with
    /// the specifications.
    ///
    /// # Errors
    /// [`ReportRefusal`] from the verification, or because the state has changed.
    pub fn confirm(self, state: &State) -> Result<Report, ReportRefusal> {
        for (group, key) in &self.exec_keys {
            if let Some(spec) = state.specs.get(group) {
                spec.keep_exec_key(*key);
            }
        }
        self.verdict?;
        let worker = announced(state, &self.report, &self.signer.node)?;
        if worker.certificate != self.signer.certificate {
            return Err(ReportRefusal::Unregistered);
        }
        if self.report.signed.is_some() && self.report.sequence > worker.last_sequence {
            // An epoch is used once, so an attempt that is still held has the context that was hashed.
            check_held(state, &self.report, |_, _| {})?;
        }
        Ok(self.report)
    }
}

/// Checks a report against the state in one step. A repeated report passes, because applying it again changes nothing.
///
/// # Errors
/// [`ReportRefusal`].
pub fn check_report(state: &State, report: &Report, key: &VerifyingKey) -> Result<(), ReportRefusal> {
    ReportCheck::new(state, report.clone(), key)?.verify().confirm(state).map(drop)
}

/// The worker of a report, if its registration matches the report.
fn announced<'a>(state: &'a State, report: &Report, node: &Digest) -> Result<&'a Worker, ReportRefusal> {
    let worker = state.workers.get(&report.worker).ok_or(ReportRefusal::Unregistered)?;
    let announced = worker.incarnation == report.incarnation && worker.session == report.session;
    if !announced || worker.presence == Presence::Lost || worker.node != *node {
        return Err(ReportRefusal::Unregistered);
    }
    Ok(worker)
}

/// The state's data about the attempts of a run.
struct Held {
    group: TaskId,
    /// Term and index of the entry that assigned each attempt.
    assigned: Vec<(u64, u64)>,
}

/// Whether the statements of a run would hide the Unix user of its task, or attribute it to somebody else.
fn names_other_user(state: &State, run: &Finished, held: Option<&Held>) -> bool {
    let spec = held.and_then(|held| state.specs.get(&held.group));
    run.result.added.run_as.as_deref() != spec.and_then(|spec| spec.options.run_as.as_ref())
}

/// The context of a run, from its first task and its position in the report.
fn context(
    state: &State,
    held: Held,
    (first, position): (TaskId, usize),
    unhashed: &mut BTreeMap<TaskId, Unhashed>,
) -> Option<RunContext> {
    let job = state.groups.get(&held.group)?.job;
    let tenant = state.jobs.get(&job)?.info.tenant;
    let tenant = state.tenants.get(&tenant)?.name.clone();
    let spec = state.specs.get(&held.group)?;
    let stage = state.flow(job).and_then(|flow| flow.stage_of(held.group));
    let stage = stage.map(|(_, stage)| stage);
    let exec_key = spec.known_exec_key().unwrap_or_else(|| {
        let unhashed = unhashed.entry(held.group).or_insert_with(|| Unhashed {
            spec: spec.shared(),
            stage: stage.cloned(),
            runs: Vec::new(),
        });
        unhashed.runs.push(position);
        Digest::ZERO
    });
    let first_item = RunContext::first_item_of(stage.map(Arc::as_ref), spec.index_of(held.group, first));
    Some(RunContext { job, tenant, executor: spec.executor, exec_key, first_item, assigned: held.assigned })
}

/// The state's data about each run of a report.
fn held_runs(state: &State, report: &Report) -> Result<Vec<Option<Held>>, ReportRefusal> {
    let mut runs: Vec<Option<Held>> = report.finished.iter().map(|_| None).collect();
    check_held(state, report, |position, live| {
        let Some((run, finished)) = runs.get_mut(position).zip(report.finished.get(position)) else { return };
        let held = run.get_or_insert_with(|| Held {
            group: live.group,
            assigned: Vec::with_capacity(finished.usage.len()),
        });
        held.assigned.push((live.assigned_term, live.assigned_index));
    })?;
    Ok(runs)
}

/// Checks that the worker holds each attempt of a report, and calls `note` with the position of its run and its row.
/// All attempts of a run belong to one group.
fn check_held(
    state: &State,
    report: &Report,
    mut note: impl FnMut(usize, &LiveTask),
) -> Result<(), ReportRefusal> {
    let (mut strangers, mut attempts) = (Vec::new(), 0usize);
    for (position, run) in report.finished.iter().enumerate() {
        attempts = attempts.saturating_add(run.tasks.count as usize);
        if attempts > limits::REPORT_ATTEMPTS || run.usage.len() != run.tasks.count as usize {
            return Err(ReportRefusal::Malformed);
        }
        let mut group = None;
        for task in run.tasks.tasks() {
            let live = state.live.get(&task).filter(|live| {
                is_held(state, live, report, run) && group.is_none_or(|group| group == live.group)
            });
            match live {
                Some(live) => {
                    group = Some(live.group);
                    note(position, live);
                }
                None => strangers.push(AttemptId { task, epoch: run.epoch }),
            }
        }
        if strangers.is_empty()
            && run.tasks.count > 1
            && group.is_some_and(|group| has_gap(state, group, run))
        {
            return Err(ReportRefusal::Malformed);
        }
    }
    if strangers.is_empty() { Ok(()) } else { Err(ReportRefusal::NotHeld(strangers)) }
}

/// Whether the indexes of a run skip one. Its statements would then have the keys of other items.
fn has_gap(state: &State, group: TaskId, run: &Finished) -> bool {
    let Some(spec) = state.specs.get(&group) else { return false };
    let ends = [run.tasks.first, TaskId(run.tasks.end().0.saturating_sub(1))];
    let [first, last] = ends.map(|task| spec.index_of(group, task));
    last.saturating_sub(first) >= run.tasks.count
}

#[cfg_attr(not(feature = "mutants"), expect(unused_variables, reason = "only a mutant looks at the state"))]
fn is_held(state: &State, live: &LiveTask, report: &Report, run: &Finished) -> bool {
    #[cfg(feature = "mutants")]
    if state.mutant == Some(crate::Mutant::AcceptStaleEpoch) && live.phase.worker().is_some() {
        return true;
    }
    live.epoch == run.epoch && live.phase.worker() == Some(report.worker)
}
