//! Commands that change schedules and start their runs. A run is a submission of the tenant, under its quota.

use std::sync::Arc;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::rows::{
    Overlap, RunOutcome, Schedule, ScheduleDefinition, ScheduleProgress, ScheduledRun, check_schedule_name,
};
use crate::audit::{Audited, Description, audit_text};
use crate::command::level_of_entry;
use crate::content::StoredBytes;
use crate::jobs::{Submit, validate};
use crate::model::{
    AfterJob, Answer, JobId, Rejection, RunAs, SAFETY_LEVEL, TenantId, limits, tagged_fields, tail,
};
use crate::state::{Stop, Transaction, refuse, too_many};

/// Creates or replaces a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetSchedule {
    pub tenant: TenantId,
    pub name: String,
    pub definition: ScheduleDefinition,
    /// The first due time: wall clock, milliseconds since 1970.
    pub next_due_ms: u64,
    /// Whether a schedule of this name may exist, which is then replaced.
    pub replaces: bool,
}

impl Audited for SetSchedule {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        Description::new("schedule.set", format!("schedule {}", audit_text(&self.name)))
            .in_tenant(transaction.tenant_name(self.tenant))
            .with("cron", audit_text(&self.definition.cron))
            .with("zone", audit_text(&self.definition.zone))
            .with("job", Digest::of(&self.definition.job))
    }
}

impl SetSchedule {
    /// Every server must be able to decode the job.
    pub(crate) fn feature_level(&self) -> u16 {
        level_of_entry(&self.definition.job).unwrap_or(0).max(19)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveSchedule {
    pub tenant: TenantId,
    pub name: String,
}

impl Audited for RemoveSchedule {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        Description::new("schedule.remove", format!("schedule {}", audit_text(&self.name)))
            .in_tenant(transaction.tenant_name(self.tenant))
    }
}

/// Pauses a schedule, or resumes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseSchedule {
    pub tenant: TenantId,
    pub name: String,
    pub paused: bool,
}

impl Audited for PauseSchedule {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let action = if self.paused { "schedule.pause" } else { "schedule.resume" };
        Description::new(action, format!("schedule {}", audit_text(&self.name)))
            .in_tenant(transaction.tenant_name(self.tenant))
    }
}

/// The due time of a run. All times are wall clock, milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DueRun {
    /// The due time that the schedule has.
    pub expected_ms: u64,
    /// The due time of the run. It is later than the expected one if the run stands for several missed ones.
    pub due_ms: u64,
    /// The next due time of the schedule.
    pub next_ms: u64,
    /// Whether the run waits for the end of the previous one, whatever the schedule says about overlaps. Missed runs
    /// follow one another.
    pub waits: bool,
}

/// Submits the job of a schedule. The leader proposes it when a run is due, and a user at any time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartScheduledRun {
    pub tenant: TenantId,
    pub name: String,
    /// Unset for a run that a user demands.
    pub due: Option<DueRun>,
    /// The user who demands the run. Otherwise empty: the submitter of the job is the author of the schedule.
    pub submitter: String,
    /// Wall clock of the proposer, milliseconds since 1970.
    pub wall_ms: u64,
    #[serde(with = "tail")]
    pub added: RunFields,
}

tagged_fields! {
    pub struct RunFields ends StartScheduledRun.added {
        /// The Unix user of the person who demands the run. A due run has that of the schedule's author.
        run_as: RunAs = 1, since 36;
        /// The person who demands the run, and then owns its job.
        person: Box<Digest> = 2, since SAFETY_LEVEL;
        /// The person is no operator, and must not own a job with the rights of its worker.
        by_stranger: () = 3, since SAFETY_LEVEL;
    }
}

/// Gives up the runs that are due before `next_ms`. If this is the due time that the schedule has, its run remains due,
/// and only the reason for its delay is stored. The leader proposes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkipRuns {
    pub tenant: TenantId,
    pub name: String,
    /// The due time that the schedule has.
    pub expected_ms: u64,
    pub next_ms: u64,
    /// The reason, for people.
    pub reason: String,
    /// Wall clock of the proposer, milliseconds since 1970.
    pub wall_ms: u64,
}

impl Transaction<'_> {
    /// Changes the charge for the inputs of a tenant's schedules that no row of inputs charges.
    fn recharge_schedule(&mut self, tenant: TenantId, before: StoredBytes, now: StoredBytes) {
        let of_tenant = self.rows.stored.get(&tenant).copied().unwrap_or_default();
        if before != now {
            self.set_stored(tenant, of_tenant.minus(before).plus(now));
        }
    }

    /// Ends the use of a schedule's inputs.
    fn let_go_of_schedule(&mut self, tenant: TenantId, schedule: &Schedule) {
        let inputs = schedule.definition.submission().map(|job| job.inputs()).unwrap_or_default();
        // A schedule of an earlier feature level has the whole charge itself.
        if inputs.stored() != schedule.stored {
            self.let_go_of_inputs(tenant, None, &inputs, self.rows.meta.wall_ms);
        }
    }

    pub(crate) fn set_schedule(&mut self, body: SetSchedule) -> Result<Answer, Stop> {
        let SetSchedule { tenant, name, definition, next_due_ms, replaces } = body;
        let row = self.rows.tenants.get(&tenant).ok_or(Rejection::UnknownTenant(tenant))?;
        if row.suspended {
            return Err(Rejection::TenantSuspended(tenant).into());
        }
        check_schedule_name(&name)?;
        definition.check(tenant)?;
        let run = definition.run(&name, next_due_ms, definition.changed_wall_ms)?;
        let tasks = validate::submission(&run)?;
        let key = (tenant, name);
        let before = self.rows.schedules.get(&key).cloned();
        if before.is_some() && !replaces {
            return Err(Rejection::ScheduleExists(key.1).into());
        }
        let progress = match self.rows.schedule_progress.get(&key) {
            Some(progress) if next_due_ms <= progress.last_due_ms => {
                return Err(Rejection::NotDue(key.1).into());
            }
            Some(progress) => ScheduleProgress { next_due_ms, delayed_by: String::new(), ..progress.clone() },
            None => ScheduleProgress::new(next_due_ms),
        };
        self.check_schedule_room(&key.1, tenant, definition.job.len(), before.as_deref())?;
        let base = self.rows.base;
        base.check_quota(&run)?;
        base.check_known_secrets(&run)?;
        base.check_networks(&run)?;
        base.check_run_as(&run)?;
        // Otherwise its author could start the job of somebody else under its name, and lend it their user.
        if let Some(user) = before
            .as_ref()
            .and_then(|before| before.definition.run_as())
            .filter(|user| run.run_as() != Some(user))
        {
            return refuse(
                "name",
                &format!(
                    "is taken by a schedule of {user}, which nobody else may replace; choose another name"
                ),
                0,
            );
        }
        self.check_webhook(&run)?;
        let stored = self.hold_inputs(tenant, None, &run.inputs());
        before.iter().for_each(|before| self.let_go_of_schedule(tenant, before));
        self.recharge_schedule(tenant, before.map_or_else(Default::default, |before| before.stored), stored);
        self.rows.schedules.insert(key.clone(), Arc::new(Schedule { definition, tasks, stored }));
        self.rows.schedule_progress.insert(key, progress);
        Ok(Answer::Identity)
    }

    /// Checks the limits for the number and the size of schedules.
    fn check_schedule_room(
        &self,
        name: &str,
        tenant: TenantId,
        size_bytes: usize,
        before: Option<&Schedule>,
    ) -> Result<(), Stop> {
        let (mut count, mut total) = (1, size_bytes);
        let others = self.rows.base.schedules_from((tenant, String::new()));
        for ((_, other), schedule, _) in others.take_while(|((owner, _), ..)| *owner == tenant) {
            if other != name {
                count += 1;
                total = total.saturating_add(schedule.definition.job.len());
            }
        }
        if count > limits::TENANT_SCHEDULES {
            return Err(too_many("schedules", limits::TENANT_SCHEDULES as u64));
        }
        if total > limits::TENANT_SCHEDULE_BYTES {
            return Err(too_many("bytes of all schedules' jobs", limits::TENANT_SCHEDULE_BYTES as u64));
        }
        let replaced = before.map_or(0, |before| before.definition.job.len()) as u64;
        let all = self.rows.base.schedules.index.0.saturating_add(size_bytes as u64);
        if all.saturating_sub(replaced) > limits::ALL_SCHEDULE_BYTES {
            let what = "schedules' jobs, together with those of all other tenants,";
            return Err(too_many(what, limits::ALL_SCHEDULE_BYTES));
        }
        Ok(())
    }

    pub(crate) fn remove_schedule(&mut self, body: RemoveSchedule) -> Result<Answer, Stop> {
        let key = (body.tenant, body.name);
        let Some(before) = self.rows.schedules.get(&key).cloned() else {
            return Err(Rejection::UnknownSchedule(key.1).into());
        };
        self.let_go_of_schedule(key.0, &before);
        self.recharge_schedule(key.0, before.stored, StoredBytes::default());
        self.rows.schedules.remove(&key);
        self.rows.schedule_progress.remove(&key);
        Ok(Answer::Identity)
    }

    pub(crate) fn pause_schedule(&mut self, body: PauseSchedule) -> Result<Answer, Stop> {
        let key = (body.tenant, body.name);
        match self.rows.schedule_progress.get_mut(&key) {
            Some(progress) => progress.paused = body.paused,
            None => return Err(Rejection::UnknownSchedule(key.1).into()),
        }
        Ok(Answer::Identity)
    }

    /// Submits a run, unless the previous one has to end first. A refusal changes nothing, so the run remains due.
    pub(crate) fn start_scheduled_run(&mut self, body: StartScheduledRun) -> Result<Answer, Stop> {
        let StartScheduledRun { tenant, name, due, submitter, wall_ms, added } = body;
        let key = (tenant, name);
        let (schedule, progress) = (self.rows.schedules.get(&key), self.rows.schedule_progress.get(&key));
        let (Some(schedule), Some(mut progress)) = (schedule.cloned(), progress.cloned()) else {
            return Err(Rejection::UnknownSchedule(key.1).into());
        };
        if due.is_some_and(|due| !is_due(&progress, &due)) {
            return Err(Rejection::NotDue(key.1).into());
        }
        let due_ms = due.map_or(wall_ms, |due| due.due_ms);
        if let Some(due) = &due {
            progress.next_due_ms = due.next_ms;
            progress.last_due_ms = due.due_ms;
            progress.delayed_by.clear();
        }
        progress.unfinished.retain(|job| self.rows.jobs.contains(job));
        let mut run = schedule.definition.run(&key.1, due_ms, wall_ms)?;
        let is_trusted = added.by_stranger.is_none() && self.rows.base.is_decided_or_of_operator(&run);
        let author_user = run.run_as().cloned();
        if !submitter.is_empty() {
            run.submitter = submitter;
        }
        if due.is_none() {
            run.set_run_as(added.run_as.as_ref());
            if let Some(person) = added.person {
                run.set_person(*person);
            }
        }
        if !self.old_rules().trusts_all_schedules() {
            run.decide_separation(is_trusted, author_user.as_ref());
        }
        let waits = due.is_some_and(|due| due.waits);
        if let Some(job) = progress.unfinished.last().copied()
            && schedule.definition.overlap != Overlap::Allow
        {
            match schedule.definition.overlap {
                Overlap::Skip if !waits && due.is_none() => {
                    return Err(Rejection::RunInProgress { job }.into());
                }
                Overlap::Skip if !waits => {
                    progress.note(ScheduledRun { due_ms, wall_ms, outcome: RunOutcome::Overlapped(job) });
                    self.rows.schedule_progress.insert(key, progress);
                    return Ok(Answer::Done);
                }
                Overlap::Replace if !waits => self.cancel_runs(&progress.unfinished, wall_ms)?,
                _ => {}
            }
            self.run_after(&mut run, &progress.unfinished);
        }
        let answer = self.submit(run)?;
        let Answer::Submitted { job, .. } = answer else {
            return Err(Stop::Bug("a submission had another answer"));
        };
        progress.note(ScheduledRun { due_ms, wall_ms, outcome: RunOutcome::Submitted(job) });
        progress.unfinished.push(job);
        if progress.unfinished.len() > limits::SCHEDULE_UNFINISHED {
            progress.unfinished.remove(0);
        }
        self.rows.schedule_progress.insert(key, progress);
        Ok(answer)
    }

    fn cancel_runs(&mut self, jobs: &[JobId], wall_ms: u64) -> Result<(), Stop> {
        for id in jobs {
            let job = self.rows.jobs.get(id).cloned().ok_or(Stop::Bug("an unfinished run has ended"))?;
            let cancelled = self.cancel_tasks(*id, &job, job.info.tasks)?;
            self.event_cancelled(*id, cancelled);
            self.end_job_if_done(*id, wall_ms)?;
        }
        Ok(())
    }

    /// Lets a run wait for the end of earlier ones, as far as these have not ended.
    fn run_after(&self, run: &mut Submit, jobs: &[JobId]) {
        let after = jobs.iter().filter(|job| self.rows.jobs.contains(job));
        let after: Vec<AfterJob> =
            after.map(|job| AfterJob { job: *job, any_result: true, ended: None }).collect();
        if let Some(first) = run.groups.first_mut().filter(|_| !after.is_empty()) {
            first.spec.options.after_jobs = Some(after);
        }
    }

    pub(crate) fn skip_runs(&mut self, body: SkipRuns) -> Result<Answer, Stop> {
        let SkipRuns { tenant, name, expected_ms, next_ms, reason, wall_ms } = body;
        let key = (tenant, name);
        let Some(mut progress) = self.rows.schedule_progress.get(&key).cloned() else {
            return Err(Rejection::UnknownSchedule(key.1).into());
        };
        if reason.len() > limits::MESSAGE_BYTES {
            let (field, problem) = ("reason".to_owned(), "is too long".to_owned());
            let limit = limits::MESSAGE_BYTES as u64;
            return Err(Rejection::OutOfBounds { field, problem, limit }.into());
        }
        if progress.next_due_ms != expected_ms || next_ms < expected_ms {
            return Err(Rejection::NotDue(key.1).into());
        }
        if next_ms == expected_ms {
            progress.delayed_by = reason;
        } else {
            progress.note(ScheduledRun {
                due_ms: expected_ms,
                wall_ms,
                outcome: RunOutcome::Skipped(reason),
            });
            progress.next_due_ms = next_ms;
            progress.delayed_by.clear();
        }
        self.rows.schedule_progress.insert(key, progress);
        Ok(Answer::Done)
    }
}

/// Whether a run is the next one of its schedule. Each due time is accepted once, because due times only grow.
fn is_due(progress: &ScheduleProgress, due: &DueRun) -> bool {
    !progress.paused
        && progress.next_due_ms == due.expected_ms
        && due.expected_ms <= due.due_ms
        && progress.last_due_ms < due.due_ms
        && due.due_ms < due.next_ms
}
