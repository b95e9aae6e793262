//! Reports of workers about started and finished attempts. At most 1 result of a task is accepted.

use std::collections::BTreeSet;

use grey_proof::{Digest, LogEntry, leaf_hash};
use serde::{Deserialize, Serialize};

use super::quarantine::{HealthEvent, WorkerHealth};
use crate::jobs::{ASSIGNED, LiveTask, Phase, RUNNING, Ran, Setback};
use crate::model::{
    Answer, AttemptId, AttemptPointer, AttemptResult, Content, Effect, Event, EventKind, ExecutorKind,
    Finished, HistoryRecord, Interrupted, JobId, ListedManifests, OLDEST_FEATURE_LEVEL, Outcome, Rejection,
    ReportFields, ReportRecord, ReportedRun, RunContext, SandboxLevel, SignedRoot, StatementVersion, TaskId,
    TaskRange, WithManifests, WorkerId, limits, report_digest,
};
use crate::state::{Stop, Transaction};

/// Attempts of a worker that started or ended since its last report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub worker: WorkerId,
    pub incarnation: u64,
    /// The session of the worker. Reports of earlier sessions are refused.
    pub session: u64,
    /// The number of the report within the incarnation. It increases by 1.
    pub sequence: u64,
    /// The number of attempts that the worker wants to hold from this report on.
    pub slots: u32,
    /// Attempts that have started and have not ended.
    pub started: Vec<AttemptId>,
    /// Attempts that have ended.
    pub finished: Vec<Finished>,
    /// The signature over `finished`; absent exactly when nothing finished.
    pub signed: Option<SignedRoot>,
}

impl Report {
    /// Earlier versions halt at the header of the entry, and do not decode a later level of isolation.
    pub(crate) fn feature_level(&self) -> u16 {
        let statements = match self.version() {
            StatementVersion::V1 => OLDEST_FEATURE_LEVEL,
            StatementVersion::V2 => 16,
        };
        let isolation = self.finished.iter().map(|run| match run.result.sandbox {
            SandboxLevel::None | SandboxLevel::ProcessGroup | SandboxLevel::PidNamespace => {
                OLDEST_FEATURE_LEVEL
            }
            SandboxLevel::Limits => 11,
            SandboxLevel::Full => 17,
        });
        let directories = self.finished.iter().filter_map(|run| run.result.directory().map(|_| 35));
        let manifests = self.finished.iter().filter(|run| !run.manifests.is_empty()).map(|_| 35);
        let interrupted = self.finished.iter().filter(|run| run.result.outcome == Outcome::Interrupted);
        isolation
            .chain(directories)
            .chain(self.finished.iter().map(|run| run.result.tail_level()))
            .chain(manifests)
            .chain(interrupted.map(|_| 35))
            .fold(statements, u16::max)
    }

    /// The version of its statements. A report without results has none, and counts as version 1.
    pub fn version(&self) -> StatementVersion {
        self.signed.as_ref().map_or(StatementVersion::V1, |signed| signed.version)
    }

    /// Restores the version of a decoded report with statements of version 2. `None` if it has no results, because
    /// such reports are encoded as version 1.
    pub fn of_version_2(WithManifests(mut report, manifests): WithManifests<Report>) -> Option<Report> {
        report.signed.as_mut()?.version = StatementVersion::V2;
        manifests.put_into(report.finished.iter_mut())?;
        Some(report)
    }

    /// The encoding of a report with statements of version 2.
    pub fn as_version_2(&self) -> WithManifests<&Report> {
        WithManifests(self, ListedManifests::of(self.finished.iter()))
    }
}

/// The results of a report's finished runs.
#[derive(Default)]
struct Tally {
    runs: Vec<ReportedRun>,
    refused: Vec<u32>,
    /// The refused leaves whose tasks were cancelled.
    cancelled: Vec<u32>,
    interrupted: Vec<(u32, Interrupted)>,
    resumed: Vec<(u32, Digest)>,
    entered: Vec<(u32, bool)>,
    pointers: Vec<(TaskRange, u32, u32)>,
    jobs: BTreeSet<JobId>,
    latest_wall_ms: u64,
}

impl Transaction<'_> {
    pub(crate) fn report(&mut self, body: Report) -> Result<Answer, Stop> {
        check_shape(&body)?;
        let row = self.rows.workers.get(&body.worker).ok_or(Rejection::UnknownWorker(body.worker))?;
        if row.incarnation != body.incarnation {
            return Err(Rejection::StaleIncarnation {
                worker: body.worker,
                given: body.incarnation,
                present: row.incarnation,
            }
            .into());
        }
        let (node, last_sequence) = (row.node, row.last_sequence);
        self.check_session(body.worker, body.session)?;
        self.check_not_blocked(&node)?;
        if body.sequence <= last_sequence {
            #[cfg(feature = "mutants")]
            if self.rows.base.mutant == Some(crate::Mutant::ReplayCompletion) {
                for run in &body.finished {
                    let pointer = AttemptPointer { position: 0, leaf: 0 };
                    let (tasks, epoch) = (run.tasks, run.epoch.0);
                    self.effects.push(Effect::History(HistoryRecord::Attempts { tasks, epoch, pointer }));
                }
            }
            return Ok(Answer::Reported { duplicate: true });
        }
        let expected = last_sequence.saturating_add(1);
        if body.sequence != expected {
            return Err(
                Rejection::ReportOutOfOrder { worker: body.worker, given: body.sequence, expected }.into()
            );
        }
        let worker = self.worker_mut(body.worker)?;
        worker.last_sequence = body.sequence;
        worker.slots = body.slots.min(limits::WORKER_SLOTS);
        for attempt in &body.started {
            self.start(body.worker, *attempt)?;
        }
        if let Some(signed) = body.signed {
            self.finish_all(body.worker, body.sequence, signed, body.finished)?;
        }
        Ok(Answer::Reported { duplicate: false })
    }

    fn start(&mut self, worker: WorkerId, attempt: AttemptId) -> Result<(), Stop> {
        let Some(live) = self.rows.live.get(&attempt.task) else { return Ok(()) };
        if live.epoch != attempt.epoch || live.phase != (Phase::Assigned { worker }) {
            return Ok(());
        }
        if self.lacks_tier(worker, live.group)? {
            self.effects.push(Effect::Stop { worker, attempt });
            return Ok(());
        }
        let spec = self.rows.specs.get(&live.group).ok_or(Stop::Bug("a group without its specification"))?;
        let (executor, group) = (spec.executor, live.group);
        let clock = self.run_clock(live.timeout_ms, spec);
        let (job, _) = self.job_and_tenant(live.group)?;
        self.move_count(job, ASSIGNED, RUNNING, 1)?;
        if let Some(live) = self.rows.live.get_mut(&attempt.task) {
            live.phase = Phase::Running { worker };
            live.clock = Some(clock);
        }
        self.executor_started(worker, executor, attempt.task);
        self.note_started(job, attempt);
        self.grant_at_start(worker, attempt, group)
    }

    fn note_started(&mut self, job: JobId, attempt: AttemptId) {
        let kind = EventKind::AttemptStarted(attempt);
        self.effects.push(Effect::Event(Event { index: self.index, job, kind }));
    }

    fn finish_all(
        &mut self,
        worker: WorkerId,
        sequence: u64,
        signed: SignedRoot,
        finished: Vec<Finished>,
    ) -> Result<(), Stop> {
        let mut tally = Tally::default();
        let mut leaf = 0u32;
        for run in finished {
            let count = run.tasks.count;
            self.finish_run(worker, run, leaf, &mut tally)?;
            leaf = leaf.saturating_add(count);
        }
        self.append_to_log(worker, sequence, signed, leaf, &mut tally)?;
        for job in tally.jobs {
            self.end_job_if_done(job, tally.latest_wall_ms)?;
        }
        Ok(())
    }

    fn finish_run(
        &mut self,
        worker: WorkerId,
        run: Finished,
        leaf: u32,
        tally: &mut Tally,
    ) -> Result<(), Stop> {
        let mut context: Option<RunContext> = None;
        let mut group: Option<TaskId> = None;
        let mut assigned = Vec::with_capacity(run.usage.len());
        let mut accepted: Option<(TaskRange, u32)> = None;
        for (offset, task) in (0u32..).zip(run.tasks.tasks()) {
            let attempt = AttemptId { task, epoch: run.epoch };
            let duration_us = run.usage.get(offset as usize).map_or(0, |usage| usage.duration_us);
            // A run belongs to 1 group, because its attempts share a context. Attempts of other groups are refused.
            let live = self
                .held_attempt(worker, attempt)
                .filter(|live| group.is_none_or(|group| group == live.group));
            assigned.push(live.as_ref().map_or((0, 0), |live| (live.assigned_term, live.assigned_index)));
            if let (Some(live), None) = (&live, &context) {
                context = Some(self.context(live.group, run.tasks.first)?);
                group = Some(live.group);
            }
            if let Some(live) = &live {
                self.charge_output(live.group, &run.result)?;
            }
            let is_cancelled = live.as_ref().is_some_and(|live| matches!(live.phase, Phase::Stopping { .. }));
            if is_cancelled && !self.old_rules().bills_no_cancelled_attempts() {
                tally.cancelled.push(leaf.saturating_add(offset));
            }
            let Some(live) = live.filter(|_| !is_cancelled) else {
                self.refuse_result(worker, attempt, Ran::Stopped(duration_us))?;
                tally.refused.push(leaf.saturating_add(offset));
                if let Some((tasks, first_leaf)) = accepted.take() {
                    tally.pointers.push((tasks, run.epoch.0, first_leaf));
                }
                continue;
            };
            if self.lacks_tier(worker, live.group)? {
                self.rows.meta.refused_results = self.rows.meta.refused_results.saturating_add(1);
                tally.jobs.insert(self.lose_held(attempt)?);
                tally.refused.push(leaf.saturating_add(offset));
                if let Some((tasks, first_leaf)) = accepted.take() {
                    tally.pointers.push((tasks, run.epoch.0, first_leaf));
                }
                continue;
            }
            match &mut accepted {
                Some((tasks, _)) => tasks.count += 1,
                None => accepted = Some((TaskRange::single(task), leaf.saturating_add(offset))),
            }
            self.accept_own_requeue(task, &live, run.result.outcome)?;
            let interrupted = self.interrupted(attempt, &live, (run.result.outcome, duration_us));
            let began_with = self.saved_state(task, live.group).and_then(|state| state.began_with);
            tally
                .interrupted
                .extend(interrupted.map(|interrupted| (leaf.saturating_add(offset), interrupted)));
            tally.resumed.extend(began_with.map(|state| (leaf.saturating_add(offset), state.digest)));
            let entered = self.entered_result(task, live.group, &run.result);
            tally.entered.extend(entered.map(|is_cached| (leaf.saturating_add(offset), is_cached)));
            let job = self.finish_one((worker, attempt), &live, (&run.result, duration_us), interrupted)?;
            self.compare_result(worker, attempt, (job, live.group), &run.result)?;
            tally.jobs.insert(job);
        }
        if let Some((tasks, first_leaf)) = accepted {
            tally.pointers.push((tasks, run.epoch.0, first_leaf));
        }
        let latest = run.usage.iter().map(|usage| usage.completed_at_ms()).max().unwrap_or(0);
        tally.latest_wall_ms = tally.latest_wall_ms.max(latest);
        if let Some(context) = &mut context {
            context.assigned = assigned;
        }
        tally.runs.push(ReportedRun { context, finished: run });
        Ok(())
    }

    /// The live task of an attempt that this worker holds, even if it is cancelled.
    pub(crate) fn held_attempt(&self, worker: WorkerId, attempt: AttemptId) -> Option<LiveTask> {
        let live = self.rows.live.get(&attempt.task)?;
        #[cfg(feature = "mutants")]
        if self.rows.base.mutant == Some(crate::Mutant::AcceptStaleEpoch) && live.phase.worker().is_some() {
            return Some(live.clone());
        }
        (live.phase.worker() == Some(worker) && live.epoch == attempt.epoch).then(|| live.clone())
    }

    /// Refuses a late result. It still proves that a cancelled attempt has stopped.
    fn refuse_result(&mut self, worker: WorkerId, attempt: AttemptId, ran: Ran) -> Result<(), Stop> {
        self.rows.meta.refused_results = self.rows.meta.refused_results.saturating_add(1);
        let Some(live) = self.rows.live.get(&attempt.task).cloned() else { return Ok(()) };
        if live.epoch != attempt.epoch || live.phase != (Phase::Stopping { worker }) {
            return Ok(());
        }
        let (job, _) = self.job_and_tenant(live.group)?;
        self.release(worker, attempt.task, live.group, ran)?;
        self.stopped(attempt.task, job)?;
        let outcome = Outcome::Cancelled.class();
        let kind = EventKind::AttemptEnded { task: attempt.task, outcome, exit_code: None, retry: false };
        self.effects.push(Effect::Event(Event { index: self.index, job, kind }));
        let wall_ms = self.rows.jobs.get(&job).map_or(0, |job| job.info.created_at_ms);
        self.end_job_if_done(job, wall_ms)
    }

    fn context(&self, group: TaskId, first: TaskId) -> Result<RunContext, Stop> {
        let (job, tenant) = self.job_and_tenant(group)?;
        let tenant = self.rows.tenants.get(&tenant).ok_or(Stop::Bug("a job without its tenant"))?;
        let spec = self.rows.specs.get(&group).ok_or(Stop::Bug("a group without its specification"))?;
        let stage = self.stage_of(job, group);
        Ok(RunContext {
            job,
            tenant: tenant.name.clone(),
            executor: spec.executor,
            exec_key: spec.exec_key(stage.as_deref()),
            first_item: RunContext::first_item_of(stage.as_deref(), spec.index_of(group, first)),
            assigned: Vec::new(),
        })
    }

    fn finish_one(
        &mut self,
        (worker, attempt): (WorkerId, AttemptId),
        live: &LiveTask,
        (result, duration_us): (&AttemptResult, u64),
        interrupted: Option<Interrupted>,
    ) -> Result<JobId, Stop> {
        let outcome = result.outcome;
        let (job, _) = self.job_and_tenant(live.group)?;
        let executor =
            self.rows.specs.get(&live.group).ok_or(Stop::Bug("a group without its specification"))?.executor;
        // Workers do not report the start of a short attempt. A `noop` runs nothing.
        let has_run = executor == ExecutorKind::Process && outcome != Outcome::Infrastructure;
        if has_run && matches!(live.phase, Phase::Assigned { .. }) {
            self.note_started(job, attempt);
        }
        if result.dropped_checkpoint().is_some() {
            self.note_dropped_checkpoint(worker, attempt.task, live.group);
        }
        let returned = Some((Setback::Returned, Phase::Ready));
        let (ran, setback) = if let Some(interrupted) = interrupted {
            self.note_preemption(job, attempt, &interrupted);
            (Ran::Stopped(duration_us.saturating_sub(interrupted.free_us())), returned)
        } else if (result.is_lease_expiry() && !self.old_rules().blames_expired_leases())
            || (result.is_return() && !self.old_rules().blames_transfers())
        {
            let has_started = duration_us > 0 || matches!(live.phase, Phase::Running { .. });
            (
                Ran::Not,
                if has_started { Some((self.return_of_started(live.group), Phase::Ready)) } else { returned },
            )
        } else {
            self.executor_ended(worker, executor, live, outcome)?;
            if outcome == Outcome::Infrastructure {
                let waiting = self.phase_after_loss(attempt, live.losses);
                self.lose_until(attempt, waiting, (Ran::Stopped(duration_us), Some(outcome)))?;
                return Ok(job);
            }
            let until_ms = || self.deadline_base_ms().saturating_add(backoff_ms(attempt, live.failures));
            let setback =
                (!outcome.is_success()).then(|| (Setback::Failed, Phase::Backoff { until_ms: until_ms() }));
            (Ran::Ended(duration_us), setback)
        };
        self.release(worker, attempt.task, live.group, ran)?;
        if setback.is_none()
            && matches!(self.worker_mut(worker)?.quarantine.standing, WorkerHealth::Probation { .. })
        {
            self.judge(worker, HealthEvent::Succeeded)?;
        }
        self.after_attempt((job, attempt), live, Some(outcome), setback)?;
        Ok(job)
    }

    /// The phase of a task after its worker could not run it. Without a back-off the task might return to the same
    /// worker before the worker's fault is detected, and a few broken workers would use up all its retries.
    fn phase_after_loss(&self, attempt: AttemptId, losses: u16) -> Phase {
        if self.old_rules().penalises_every_loss() {
            return Phase::Ready;
        }
        Phase::Backoff { until_ms: self.deadline_base_ms().saturating_add(backoff_ms(attempt, losses)) }
    }

    /// Appends 1 leaf for the whole report to the cluster's log, and emits the records from which proofs are rebuilt.
    fn append_to_log(
        &mut self,
        worker: WorkerId,
        sequence: u64,
        signed: SignedRoot,
        leaf_count: u32,
        tally: &mut Tally,
    ) -> Result<(), Stop> {
        let row = self.worker_mut(worker)?;
        let (node, certificate, incarnation) = (row.node, row.certificate, row.incarnation);
        let cluster = self.rows.meta.cluster.ok_or(Stop::Bug("a report before the founding"))?;
        let position = self.rows.meta.log.size();
        let manifests = ListedManifests::of(tally.runs.iter().map(|run| &run.finished));
        let record = ReportRecord {
            position,
            node,
            certificate,
            incarnation,
            sequence,
            signed,
            term: self.term,
            index: self.index,
            refused: core::mem::take(&mut tally.refused),
            runs: core::mem::take(&mut tally.runs),
            added: ReportFields {
                cancelled: Some(core::mem::take(&mut tally.cancelled)).filter(|leaves| !leaves.is_empty()),
                manifests: Some(manifests).filter(|manifests| !manifests.is_empty()),
                entered: Some(core::mem::take(&mut tally.entered)).filter(|leaves| !leaves.is_empty()),
                reused: None,
                interrupted: Some(core::mem::take(&mut tally.interrupted))
                    .filter(|leaves| !leaves.is_empty()),
                resumed: Some(core::mem::take(&mut tally.resumed)).filter(|leaves| !leaves.is_empty()),
            },
        };
        let entry = LogEntry {
            report_digest: report_digest(cluster, &record, leaf_count),
            term: self.term,
            index: self.index,
            refused: record.refused.clone(),
        };
        let encoded = entry.encode_v1().map_err(|_| Stop::Bug("a log entry's index is out of range"))?;
        let hashes = self.rows.meta.log.append(leaf_hash(&encoded));
        self.effects.push(Effect::LogGrew { position, hashes });
        for (tasks, epoch, leaf) in tally.pointers.drain(..) {
            let pointer = AttemptPointer { position, leaf };
            self.effects.push(Effect::History(HistoryRecord::Attempts { tasks, epoch, pointer }));
        }
        self.effects.push(Effect::History(HistoryRecord::Report(Box::new(record))));
        Ok(())
    }
}

/// The wait before a retry, after this many earlier failures. It doubles up to a limit, and is shortened by up to 25 %
/// so that neighbouring tasks do not return together. The attempt determines the jitter, so every replica computes the
/// same.
fn backoff_ms(attempt: AttemptId, failures: u16) -> u64 {
    let doubled = limits::BACKOFF_FIRST_MS << u32::from(failures).min(16);
    let whole = doubled.min(limits::BACKOFF_LONGEST_MS);
    let spread = (attempt.task.0 ^ u64::from(attempt.epoch.0).rotate_left(32))
        .wrapping_mul(0x9E37_79B9_7F4A_7C15)
        >> 32;
    whole - whole / 4 + spread % (whole / 4 + 1)
}

fn check_shape(body: &Report) -> Result<(), Rejection> {
    let refuse = |field: &str, problem: &str, limit: u64| {
        Err(Rejection::OutOfBounds { field: field.to_owned(), problem: problem.to_owned(), limit })
    };
    if body.started.len() > limits::WORKER_SLOTS as usize {
        return refuse("started", "is too long", u64::from(limits::WORKER_SLOTS));
    }
    let mut attempts = 0usize;
    for run in &body.finished {
        attempts = attempts.saturating_add(run.tasks.count as usize);
        if run.tasks.count == 0 || run.usage.len() != run.tasks.count as usize {
            return refuse("finished", "has a run whose figures do not match its tasks", 0);
        }
        let fits = |list: &Content| match list {
            Content::Inline(bytes) => bytes.len() <= limits::INLINE_OUTPUT_BYTES,
            Content::Blob(_) => true,
            Content::Directory(_) => false,
        };
        if let Some(reads) = &run.result.added.reads
            && (!fits(&reads.list)
                || reads.not_cached.as_ref().is_some_and(|why| why.len() > limits::MESSAGE_BYTES))
        {
            return refuse("reads", "are too long for a report", limits::INLINE_OUTPUT_BYTES as u64);
        }
        let added = &run.result.added;
        for (field, list, most_bytes) in [
            ("changes", &added.changes, limits::FILE_LIST_BYTES),
            ("stream_order", &added.stream_order, limits::STREAM_ORDER_BYTES),
        ] {
            if list.as_deref().is_some_and(|list| !fits(list) || list.size_bytes() > most_bytes) {
                return refuse(field, "are too long for a report", limits::INLINE_OUTPUT_BYTES as u64);
            }
        }
        for (field, paths) in
            [("private_outputs", &added.private_outputs), ("missing_inputs", &added.missing_inputs)]
        {
            if limits::path_list_bytes(paths.as_deref().unwrap_or_default()) > limits::PATH_LIST_BYTES {
                return refuse(field, "are too many", limits::PATH_LIST_BYTES as u64);
            }
        }
        let notes = run.result.added.notes.as_deref().unwrap_or_default();
        if notes.len() > limits::RESULT_NOTES
            || notes.iter().any(|note| note.text.len() > limits::MESSAGE_BYTES)
        {
            return refuse("notes", "are too many or too long", limits::RESULT_NOTES as u64);
        }
        if run.result.message.len() > limits::MESSAGE_BYTES {
            return refuse("message", "is too long", limits::MESSAGE_BYTES as u64);
        }
    }
    if attempts > limits::REPORT_ATTEMPTS {
        return refuse("finished", "has too many attempts", limits::REPORT_ATTEMPTS as u64);
    }
    if body.signed.is_some() == body.finished.is_empty() {
        return refuse("signed", "must be there exactly when an attempt finished", 0);
    }
    Ok(())
}
