//! The facts about jobs that reports of attempts do not have.

use std::collections::HashMap;
use std::sync::Arc;

use grey_api::Problem;
use grey_core::{Flow, JobId, JobInfo, Resources, State, TaskId, TaskRange, TaskSpec};
use grey_proof::Reservation;
use tokio::runtime::Handle;

use super::attempts::ReportedAttempt;
use super::damaged;
use crate::control_client::ControlClient;
use crate::history::records::Records;

/// Jobs that are remembered during a scan. Attempts of one job are mostly near each other.
const MAX_JOBS: usize = 1_024;
const READ_AHEAD: usize = 64;

/// The reasons of a job's own for which its tasks may wait.
#[derive(Debug)]
pub(super) struct Waits {
    flow: Option<Arc<Flow>>,
    /// Whether the job starts after others.
    for_jobs: bool,
}

impl Waits {
    pub(super) fn of_live(state: &State, id: JobId) -> Waits {
        let first = state.jobs().get(&id).and_then(|job| state.spec(job.info.tasks.first));
        let for_jobs = first.is_some_and(|spec| spec.options.after_jobs.is_some());
        Waits { flow: state.flow(id).cloned(), for_jobs }
    }

    /// Whether a task waits for other tasks or jobs. It asks for resources only afterwards, and that time is not recorded.
    pub(super) fn for_others(&self, task: TaskId) -> bool {
        let in_flow = |flow: &Flow| {
            flow.parallel.is_some() || flow.stage_of(task).is_some_and(|(_, stage)| !stage.after.is_empty())
        };
        self.for_jobs || self.flow.as_deref().is_some_and(in_flow)
    }
}

/// A live or ended job.
#[derive(Debug)]
pub(super) struct JobFacts {
    pub(super) info: JobInfo,
    pub(super) waits: Waits,
    /// The reservation of each group of tasks, in order.
    groups: Vec<(TaskRange, Resources, Reservation)>,
}

impl JobFacts {
    fn of_live(state: &State, id: JobId) -> Option<JobFacts> {
        let info = state.jobs().get(&id)?.info.as_ref().clone();
        let groups = state.groups().range(info.tasks.first..info.tasks.end());
        let groups = groups.filter_map(|(first, group)| {
            state.spec(*first).map(|spec| (group.tasks, spec.resources, reservation_of(spec)))
        });
        let groups = groups.collect();
        Some(JobFacts { info, waits: Waits::of_live(state, id), groups })
    }

    fn group(&self, task: TaskId) -> Option<&(TaskRange, Resources, Reservation)> {
        let next = self.groups.partition_point(|(tasks, ..)| tasks.first <= task);
        self.groups.get(next.checked_sub(1)?).filter(|(tasks, ..)| tasks.contains(task))
    }

    /// The resources that a task reserves.
    pub(super) fn resources(&self, task: TaskId) -> Resources {
        self.group(task).map(|(_, resources, _)| *resources).unwrap_or_default()
    }

    /// The reservation of an attempt, as a bill has it.
    pub(super) fn reservation(&self, attempt: &ReportedAttempt<'_>) -> Reservation {
        let reserved = self.group(attempt.task).map(|(.., reserved)| reserved.clone());
        Reservation { free_us: attempt.free_us, ..reserved.unwrap_or_default() }
    }
}

fn reservation_of(spec: &TaskSpec) -> Reservation {
    Reservation {
        cpu_millicores: spec.resources.cpu_millicores,
        memory_bytes: spec.resources.memory_bytes,
        devices: spec.devices.iter().map(|kind| (kind.name.clone(), kind.count)).collect(),
        gpu_milli: spec.options.card_part.map(|part| part.milli),
        free_us: None,
    }
}

/// Finds jobs in history and in the state. Only for threads that may block.
pub struct JobFinder {
    records: Records,
    control: ControlClient,
    runtime: Handle,
    found: HashMap<JobId, Option<Arc<JobFacts>>>,
    last_read: JobId,
}

impl JobFinder {
    pub fn new(records: Records, control: ControlClient, runtime: Handle) -> JobFinder {
        JobFinder { records, control, runtime, found: HashMap::new(), last_read: JobId(0) }
    }

    /// Reads an ended job. If the last one was shortly before it, the next ones are likely to follow, and are read too.
    fn read_ended(&mut self, id: JobId) -> Result<(), Problem> {
        let is_in_order =
            id.0.abs_diff(core::mem::replace(&mut self.last_read, id).0) <= 2 * READ_AHEAD as u64;
        let jobs = self.records.jobs_from(id, if is_in_order { READ_AHEAD } else { 1 }).map_err(damaged)?;
        for (id, record, flow) in jobs {
            let flow = flow.map(|kept| Arc::new(kept.flow));
            let for_jobs = record.groups.first().is_some_and(|(_, spec)| spec.options.after_jobs.is_some());
            let groups =
                record.groups.iter().map(|(tasks, spec)| (*tasks, spec.resources, reservation_of(spec)));
            let groups = groups.collect();
            let facts = JobFacts { info: record.info, waits: Waits { flow, for_jobs }, groups };
            self.found.insert(id, Some(Arc::new(facts)));
        }
        Ok(())
    }

    fn search(&mut self, id: JobId) -> Result<(), Problem> {
        self.read_ended(id)?;
        if !self.found.contains_key(&id) {
            let live =
                self.runtime.block_on(self.control.find_live(move |state| JobFacts::of_live(state, id)))?;
            let has_ended = live.is_none();
            self.found.insert(id, live.map(Arc::new));
            // The job ended between the two searches, or its record was removed.
            if has_ended {
                self.read_ended(id)?;
            }
        }
        Ok(())
    }

    /// The reservation of an attempt. It is empty if the record of its job is gone.
    pub fn reservation(&mut self, attempt: &ReportedAttempt<'_>) -> Result<Reservation, Problem> {
        Ok(self.job(attempt.context.job)?.map(|job| job.reservation(attempt)).unwrap_or_default())
    }

    /// A job, if its record still exists.
    pub(super) fn job(&mut self, id: JobId) -> Result<Option<Arc<JobFacts>>, Problem> {
        if !self.found.contains_key(&id) {
            if self.found.len() >= MAX_JOBS {
                self.found.clear();
            }
            self.search(id)?;
        }
        Ok(self.found.get(&id).cloned().flatten())
    }
}
