//! The jobs that run tasks again, and the workers that they avoid.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grey_proof::Digest;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::party::Party;
use super::rows::Verification;
use crate::jobs::Submit;
use crate::model::{Answer, JobId, Rejection, TaskId, TenantId, WorkerId, limits};
use crate::state::{State, Stop, Transaction, refuse};

/// Starts the requested re-executions of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartVerification {
    pub task: TaskId,
    /// A job with a single task that computes the same. `apply` repeats the task for each re-execution, and keeps the
    /// re-executions apart.
    pub submission: Submit,
}

impl Serialize for StartVerification {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.task, &self.submission, self.submission.listed_options()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for StartVerification {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<StartVerification, D::Error> {
        let (task, submission, options): (_, Submit, _) = Deserialize::deserialize(deserializer)?;
        let submission =
            submission.with_options(options).ok_or_else(|| D::Error::custom("misplaced options"))?;
        Ok(StartVerification { task, submission })
    }
}

/// Starts 1 re-execution for each task of a [`CheckBatch`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartChecks {
    pub tasks: Vec<TaskId>,
    /// A job with a group of 1 task for each of them.
    pub submission: Submit,
}

impl Serialize for StartChecks {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (&self.tasks, &self.submission, self.submission.listed_options()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for StartChecks {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<StartChecks, D::Error> {
        let (tasks, submission, options): (_, Submit, _) = Deserialize::deserialize(deserializer)?;
        let submission =
            submission.with_options(options).ok_or_else(|| D::Error::custom("misplaced options"))?;
        Ok(StartChecks { tasks, submission })
    }
}

/// Requested verifications that 1 job can serve: their tasks are of 1 group, and avoid the same parties.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckBatch {
    pub tenant: TenantId,
    /// The sender of the request, or empty.
    pub submitter: String,
    /// The missing re-executions of each task. A task that needs several is alone.
    pub reexecutions: u16,
    /// Ascending.
    pub tasks: Vec<TaskId>,
}

impl CheckBatch {
    /// The command that starts some tasks of a batch.
    pub fn command(tasks: &[TaskId], submission: Submit) -> crate::Command {
        match *tasks {
            [task] => crate::Command::StartVerification(Box::new(StartVerification { task, submission })),
            _ => crate::Command::StartChecks(Box::new(StartChecks { tasks: tasks.to_vec(), submission })),
        }
    }
}

impl Verification {
    /// The option `avoided_nodes` of its next re-execution.
    fn avoided(&self) -> Vec<Digest> {
        self.parties().map(Party::digest).collect::<BTreeSet<_>>().into_iter().collect()
    }
}

impl State {
    /// Up to `limit` requested verifications from a task on, in batches. Also returns the task of the next one.
    pub fn check_batches(&self, from: TaskId, limit: usize) -> (Vec<CheckBatch>, Option<TaskId>) {
        let (mut batches, mut places) = (Vec::<CheckBatch>::new(), BTreeMap::new());
        let mut requested = self.requested_verifications.range(from..);
        for (task, request) in requested.by_ref().take(limit) {
            let Some(row) = self.verifications.get(task) else { continue };
            let Some(tenant) = self.verified_jobs.get(&row.job).map(|job| job.tenant) else { continue };
            let group = row.added.facts.as_ref().filter(|_| row.missing() == 1).map(|facts| facts.group);
            let key = (group.ok_or(*task), row.parties().collect::<BTreeSet<_>>(), &request.submitter);
            match places.get(&key).and_then(|place: &usize| batches.get_mut(*place)) {
                Some(batch) if batch.tasks.len() < limits::CHECK_BATCH => batch.tasks.push(*task),
                _ => {
                    places.insert(key, batches.len());
                    let (submitter, reexecutions) = (request.submitter.clone(), row.missing());
                    batches.push(CheckBatch { tenant, submitter, reexecutions, tasks: vec![*task] });
                }
            }
        }
        (batches, requested.next().map(|(task, _)| *task))
    }

    /// The task that a task of a live job runs again.
    pub(super) fn verified_through(&self, job: JobId, task: TaskId) -> Option<TaskId> {
        let Some(batch) = self.check_batches.get(&job) else { return self.verified_by(job) };
        let offset = task.0.checked_sub(self.jobs.get(&job)?.info.tasks.first.0)?;
        batch.get(usize::try_from(offset).ok()?).copied()
    }

    /// The time of submission with which a re-execution precedes its own array and the tenant's next task of equal
    /// priority. Behind them, it would find a bad worker only after all their results.
    fn ahead_of_backlog_ms(&self, tenant: TenantId, row: &Verification) -> Option<u64> {
        let next = self.ready.get(&tenant).and_then(|line| line.iter().next()).map(|key| key.group);
        let ahead_ms = |group: TaskId| {
            // Re-executions keep their order.
            let is_work = self.specs.get(&group)?.options.avoided_nodes.is_none();
            Some(self.groups.get(&group)?.queued_at_ms.saturating_sub(is_work.into()))
        };
        next.into_iter().chain([row.added.facts.as_ref()?.group]).filter_map(ahead_ms).min()
    }

    fn requested_of(&self, tenant: TenantId, task: TaskId) -> Result<&Verification, Rejection> {
        let row = self.verifications.get(&task).filter(|_| self.requested_verifications.contains_key(&task));
        row.filter(|row| self.verified_jobs.get(&row.job).is_some_and(|job| job.tenant == tenant))
            .ok_or(Rejection::UnknownTask(task))
    }
}

impl Transaction<'_> {
    pub(crate) fn start_verification(&mut self, body: StartVerification) -> Result<Answer, Stop> {
        let StartVerification { task, mut submission } = body;
        let row = self.rows.base.requested_of(submission.tenant, task)?;
        self.prepare_checks(&mut submission, 1)?;
        submission.groups.iter_mut().for_each(|group| group.spec.options.avoided_nodes = Some(row.avoided()));
        submission.groups = submission.groups.iter().cycle().take(row.missing().into()).cloned().collect();
        submission.flow.stages.iter_mut().for_each(|stage| stage.groups = row.missing().into());
        let (job, answer) = self.submit_checks(submission, &[row])?;
        self.rows.reexecutions.insert(job, task);
        Ok(answer)
    }

    pub(crate) fn start_checks(&mut self, body: StartChecks) -> Result<Answer, Stop> {
        let (StartChecks { tasks, mut submission }, state) = (body, self.rows.base);
        if tasks.len() > limits::CHECK_BATCH || !tasks.is_sorted_by(|one, next| one < next) {
            return refuse("tasks", "are too many, or are not sorted", limits::CHECK_BATCH as u64);
        }
        let rows = tasks.iter().map(|task| state.requested_of(submission.tenant, *task));
        let rows = rows.collect::<Result<Vec<_>, _>>()?;
        let avoided = rows.first().map(|row| row.avoided()).unwrap_or_default();
        // A request may have replaced a row since the leader has read it.
        if let Some(other) = rows.iter().find(|row| row.missing() != 1 || row.avoided() != avoided) {
            return Err(Rejection::UnknownTask(other.first.task).into());
        }
        self.prepare_checks(&mut submission, tasks.len())?;
        let (job, answer) = self.submit_checks(submission, &rows)?;
        // A submission has the option only for the few tasks that also avoid one another.
        for first in self.job_mut(job)?.info.tasks.tasks() {
            self.set_avoided(first, avoided.clone());
        }
        self.rows.check_batches.insert(job, tasks);
        Ok(answer)
    }

    /// Turns a job that computes the same as `count` tasks into their re-executions.
    fn prepare_checks(&self, submission: &mut Submit, count: usize) -> Result<(), Stop> {
        let Submit { key, groups, flow, .. } = submission;
        let are_single = key.is_none()
            && groups.len() == count
            && groups.iter().all(|group| group.count == 1)
            && flow.stages.len() <= 1
            && flow.stages.iter().all(|stage| stage.groups as usize == count && stage.items.is_none());
        if !are_single {
            return refuse("tasks", "are not single tasks outside of an array", count as u64);
        }
        for spec in groups.iter_mut().map(|group| &mut group.spec) {
            // The first result counts, also if it is a failure.
            (spec.retries.failure, spec.options.reexecutions) = (0, None);
            if !self.old_rules().keeps_verdicts_in_rows() {
                // Otherwise a submitter could confirm a wrong result, or frame a worker.
                spec.options.no_entering = Some(());
            }
        }
        (flow.parallel, flow.max_failures) = (None, None);
        Ok(())
    }

    /// Submits re-executions as a job of the tenant, under its quota. The rows stay as they are if that is refused.
    fn submit_checks(&mut self, submission: Submit, rows: &[&Verification]) -> Result<(JobId, Answer), Stop> {
        let ahead_ms =
            rows.first().and_then(|row| self.rows.base.ahead_of_backlog_ms(submission.tenant, row));
        let answer = self.create_job(submission)?;
        let Answer::Submitted { job, tasks, .. } = answer else {
            return Err(Stop::Bug("a submission had another answer"));
        };
        for (first, ahead_ms) in tasks.tasks().filter_map(|first| Some((first, ahead_ms?))) {
            self.rows.groups.get_mut(&first).into_iter().for_each(|group| group.queued_at_ms = ahead_ms);
        }
        for row in rows.iter().copied() {
            self.note_check_job(row.job, job)?;
            self.rows.requested_verifications.remove(&row.first.task);
            self.rows
                .verifications
                .insert(row.first.task, Verification { started: Some(job), ..row.clone() });
        }
        Ok((job, answer))
    }

    /// Keeps the re-executions of 1 task apart: while one of them is with a party, or has ended there, the others avoid
    /// it too.
    pub(crate) fn keep_apart(&mut self, job: JobId, worker: WorkerId, is_there: bool) -> Result<(), Stop> {
        let has_owners = !self.old_rules().keeps_verdicts_in_rows();
        let is_alone = self.rows.check_batches.contains(&job) || self.job_mut(job)?.info.tasks.count == 1;
        if is_alone && has_owners {
            return Ok(());
        }
        let worker = self.worker_mut(worker)?;
        let party = if has_owners { worker.party().digest() } else { worker.node };
        let job = self.job_mut(job)?.clone();
        for first in self.group_ids(&job) {
            let Some(kept) = self.rows.specs.get_mut(&first) else { continue };
            let Some(mut avoided) = kept.options.avoided_nodes.clone() else { continue };
            match (avoided.binary_search(&party), is_there) {
                (Err(place), true) => avoided.insert(place, party),
                (Ok(place), false) => drop(avoided.remove(place)),
                _ => continue,
            }
            self.set_avoided(first, avoided);
        }
        Ok(())
    }

    fn set_avoided(&mut self, group: TaskId, avoided: Vec<Digest>) {
        let Some(kept) = self.rows.specs.get_mut(&group) else { return };
        let key = kept.known_exec_key();
        Arc::make_mut(kept).options.avoided_nodes = Some(avoided);
        // Options are no part of the key.
        key.into_iter().for_each(|key| kept.keep_exec_key(key));
    }
}
