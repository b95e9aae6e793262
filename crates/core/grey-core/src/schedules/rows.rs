//! Schedules: jobs that the cluster submits at due times.
//!
//! Cron expressions and time zones are evaluated by the servers, and are only stored here. An entry carries the due time
//! of a run and the next one, and each due time is accepted once.

use std::collections::BTreeSet;
use std::sync::Arc;

use grey_proof::utc;
use serde::{Deserialize, Serialize};

use crate::command::{Command, Entry};
use crate::content::StoredBytes;
use crate::jobs::{Source, Submit};
use crate::model::{DUE_VARIABLE, JobId, KeyId, Rejection, RunAs, TenantId, limits};
use crate::state::State;
use crate::table::RowIndex;

/// The label of a schedule's jobs. Its value is the name of the schedule.
pub const SCHEDULE_LABEL: &str = "schedule";

/// The treatment of a run that is due while the previous one has not ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Overlap {
    /// The run does not take place.
    Skip,
    /// The previous run is cancelled. The new one starts once it has stopped.
    Replace,
    /// Both run.
    Allow,
}

impl Overlap {
    pub const ALL: [Overlap; 3] = [Overlap::Skip, Overlap::Replace, Overlap::Allow];

    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Overlap::Skip => "skip",
            Overlap::Replace => "replace",
            Overlap::Allow => "allow",
        }
    }
}

/// The treatment of due times that passed while no server led or the schedule was paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MissedRuns {
    Skip,
    /// 1 run stands for all of them.
    Once,
    /// Each has its run, one after another.
    All,
}

impl MissedRuns {
    pub const ALL: [MissedRuns; 3] = [MissedRuns::Skip, MissedRuns::Once, MissedRuns::All];

    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            MissedRuns::Skip => "skip",
            MissedRuns::Once => "once",
            MissedRuns::All => "all",
        }
    }
}

/// A schedule as its author defines it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleDefinition {
    /// The cron expression.
    pub cron: String,
    /// The name of the time zone.
    pub zone: String,
    pub overlap: Overlap,
    pub missed: MissedRuns,
    /// The job: the encoded entry of its submission. Each run is a copy of it.
    pub job: Vec<u8>,
    /// The name of the token that defined it.
    pub changed_by: String,
    /// Wall clock of the definition, milliseconds since 1970.
    pub changed_wall_ms: u64,
}

/// A schedule as the state stores it. Its progress has a row of its own, because this one is large.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub definition: ScheduleDefinition,
    /// The number of tasks of each run.
    pub tasks: u32,
    /// The inputs of its job, for which the tenant is charged as long as the schedule exists.
    pub stored: StoredBytes,
}

/// The outcome of a due run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunOutcome {
    /// The run was submitted as this job.
    Submitted(JobId),
    /// This earlier run had not ended.
    Overlapped(JobId),
    /// The run did not take place, for this reason.
    Skipped(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledRun {
    /// The due time.
    pub due_ms: u64,
    /// The time of its outcome.
    pub wall_ms: u64,
    pub outcome: RunOutcome,
}

/// The progress of a schedule. All times are wall clock, milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleProgress {
    pub paused: bool,
    pub next_due_ms: u64,
    /// The due time of the latest run; 0 before the first one. Later runs have later due times.
    pub last_due_ms: u64,
    /// The reason why the run that is due has not been submitted yet; empty if there is none.
    pub delayed_by: String,
    /// The latest runs, oldest first.
    pub runs: Vec<ScheduledRun>,
    /// Runs that may not have ended, ascending.
    pub unfinished: Vec<JobId>,
}

impl ScheduleProgress {
    pub(crate) fn new(next_due_ms: u64) -> ScheduleProgress {
        ScheduleProgress {
            paused: false,
            next_due_ms,
            last_due_ms: 0,
            delayed_by: String::new(),
            runs: Vec::new(),
            unfinished: Vec::new(),
        }
    }

    /// Stores the outcome of a run, and forgets the oldest one if there are too many.
    pub(crate) fn note(&mut self, run: ScheduledRun) {
        let is_overlapped = matches!(run.outcome, RunOutcome::Overlapped(_));
        match self.runs.last_mut() {
            // A long run would push all others out of the list.
            Some(last) if is_overlapped && last.outcome == run.outcome => *last = run,
            _ => self.runs.push(run),
        }
        if self.runs.len() > limits::SCHEDULE_RUNS {
            self.runs.remove(0);
        }
    }
}

/// The bytes of all schedules' jobs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ScheduleBytes(pub(super) u64);

impl RowIndex<KeyId, Arc<Schedule>> for ScheduleBytes {
    fn set(&mut self, _: &KeyId, schedule: &Arc<Schedule>, present: bool) {
        let size_bytes = schedule.definition.job.len() as u64;
        self.0 = if present { self.0 + size_bytes } else { self.0 - size_bytes };
    }
}

/// The schedules that are not paused, by their next due time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DueSchedules(BTreeSet<(u64, KeyId)>);

impl RowIndex<KeyId, ScheduleProgress> for DueSchedules {
    fn set(&mut self, key: &KeyId, progress: &ScheduleProgress, present: bool) {
        let due = (progress.next_due_ms, key.clone());
        if present && !progress.paused {
            self.0.insert(due);
        } else {
            self.0.remove(&due);
        }
    }
}

fn refuse<T>(field: &str, problem: &str, limit: usize) -> Result<T, Rejection> {
    let (field, problem) = (field.to_owned(), problem.to_owned());
    Err(Rejection::OutOfBounds { field, problem, limit: limit as u64 })
}

/// Checks the name of a schedule. It can be a part of a path and the value of a label.
pub fn check_schedule_name(name: &str) -> Result<(), Rejection> {
    if name.len() > limits::NAME_BYTES {
        return refuse("name", "is too long", limits::NAME_BYTES);
    }
    crate::model::check_plain_name(name)
}

impl ScheduleDefinition {
    /// The job as its author submitted it.
    pub fn submission(&self) -> Option<Submit> {
        match Entry::decode(&self.job).ok()?.command {
            Command::Submit(submission) => Some(submission),
            _ => None,
        }
    }

    /// The Unix user of its due runs.
    pub fn run_as(&self) -> Option<RunAs> {
        self.submission()?.run_as().cloned()
    }

    /// The submission of a run.
    pub(crate) fn run(&self, name: &str, due_ms: u64, wall_ms: u64) -> Result<Submit, Rejection> {
        let mut submission = self.submission().ok_or(Rejection::Malformed)?;
        submission.wall_ms = wall_ms;
        match submission.labels.binary_search_by(|(key, _)| key.as_str().cmp(SCHEDULE_LABEL)) {
            Ok(_) => return refuse("labels", "have the key `schedule`, which the schedule sets", 0),
            Err(place) => {
                submission.labels.insert(place, (SCHEDULE_LABEL.to_owned(), name.to_owned()));
            }
        }
        let due = utc(due_ms).ok_or(Rejection::Malformed)?;
        for group in &mut submission.groups {
            let environment = &mut group.spec.environment;
            match environment.binary_search_by(|(variable, _)| variable.as_str().cmp(DUE_VARIABLE)) {
                Ok(_) => return refuse("env", "sets GREY_DUE, which the schedule sets", 0),
                Err(place) => environment.insert(place, (DUE_VARIABLE.to_owned(), due.clone())),
            }
        }
        Ok(submission)
    }

    /// Checks the texts, and the parts of a job that cannot be repeated.
    pub(crate) fn check(&self, tenant: TenantId) -> Result<(), Rejection> {
        for (field, size, limit) in [
            ("cron", self.cron.len(), limits::CRON_BYTES),
            ("zone", self.zone.len(), limits::CRON_BYTES),
            ("changed_by", self.changed_by.len(), limits::AUDIT_TEXT_BYTES),
            ("job", self.job.len(), limits::SCHEDULE_BYTES),
        ] {
            if size > limit {
                return refuse(field, "is too long", limit);
            }
        }
        let submission = self.submission().ok_or(Rejection::Malformed)?;
        if submission.tenant != tenant || submission.key.is_some() {
            return Err(Rejection::Malformed);
        }
        if !submission.after_jobs().is_empty() {
            return refuse("after", "names a job, but the runs of a schedule cannot wait for other jobs", 0);
        }
        let mut inputs = submission.flow.stages.iter().flat_map(|stage| &stage.inputs);
        if inputs.any(|input| input.sources.iter().any(|source| matches!(source, Source::Tasks(_)))) {
            let problem = "names tasks of an earlier job, whose output files expire; copy them to `inputs`";
            return refuse("inputs_from", problem, 0);
        }
        Ok(())
    }
}

impl State {
    pub fn schedule(&self, tenant: TenantId, name: &str) -> Option<(&Arc<Schedule>, &ScheduleProgress)> {
        let key = (tenant, name.to_owned());
        Some((self.schedules.get(&key)?, self.schedule_progress.get(&key)?))
    }

    /// The schedules from a place on, by tenant and name.
    pub fn schedules_from(
        &self,
        from: KeyId,
    ) -> impl Iterator<Item = (&KeyId, &Arc<Schedule>, &ScheduleProgress)> {
        let rows = self.schedules.range(from..);
        rows.filter_map(|(key, schedule)| Some((key, schedule, self.schedule_progress.get(key)?)))
    }

    /// The schedules that are not paused, by their next due time.
    pub fn due_schedules(&self) -> impl Iterator<Item = (u64, &KeyId)> {
        self.schedule_progress.index.0.iter().map(|(due_ms, key)| (*due_ms, key))
    }

    /// Whether a schedule can submit jobs.
    pub fn has_active_schedules(&self) -> bool {
        !self.schedule_progress.index.0.is_empty()
    }

    /// Each schedule belongs to a tenant, and has its progress.
    pub(crate) fn check_schedules(&self) -> Result<(), String> {
        if !self.schedules.keys().eq(self.schedule_progress.keys()) {
            return Err("a schedule without its progress, or the other way round".to_owned());
        }
        match self.schedules.keys().find(|(tenant, _)| !self.tenants.contains_key(tenant)) {
            Some((_, name)) => Err(format!("the schedule {name} is of no tenant")),
            None => Ok(()),
        }
    }
}
