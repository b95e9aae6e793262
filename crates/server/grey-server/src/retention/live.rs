//! References of live jobs to blobs and earlier tasks, read from the state in small steps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc::Sender;

use grey_core::{Items, JobId, State, TaskId, TaskRange, TaskSpec, TenantId, WorkRow};
use grey_proof::Digest;
use grey_replica::Replica;
use tokio::sync::{oneshot, watch};

use super::stop::Stop;
use crate::messages::{LinearizableRead, Message};

/// Groups and jobs in one read. It bounds the time for which a read occupies the control thread.
const STEP: usize = 2_000;

/// Reads the references of live jobs. Blocks the thread.
pub struct LiveReferences {
    pub control: Sender<Message>,
    pub kept: watch::Receiver<u64>,
    pub runtime: tokio::runtime::Handle,
    /// Whether there are other servers. This server then reads its own state, which may be behind. Blobs of
    /// newer references are safe: they were stored with a minimum lifetime, and other servers have them too.
    pub is_among_others: bool,
}

/// Schedules in one read.
const SCHEDULES_READ: usize = 100;

/// The result of one read.
#[derive(Default)]
struct Part {
    rows: Vec<(JobId, WorkRow)>,
    oldest_started_ms: Option<u64>,
    live: Vec<TaskRange>,
    next: Option<JobId>,
}

/// The blobs and the tasks of earlier jobs that live jobs, schedules and data sets need.
#[derive(Debug, Default)]
pub(crate) struct Needed {
    /// Inputs, and lists of items.
    pub(crate) blobs: BTreeSet<Digest>,
    /// The lists of items and the indexes of directories, which may refer to further inputs.
    pub(crate) lists: BTreeSet<Digest>,
    /// The first task and the length of each range of earlier jobs' tasks whose output files are used.
    pub(crate) tasks: BTreeSet<(TaskId, u32)>,
    /// The creation of the oldest job that has an attempt, wall clock.
    pub(crate) oldest_started_ms: Option<u64>,
    /// The tasks of live jobs, ascending.
    pub(crate) live: Vec<TaskRange>,
    /// The rows that all this comes from, each with its job unless it is a schedule or a data set.
    pub(super) rows: Vec<(Option<JobId>, WorkRow)>,
}

impl Needed {
    /// Adds the references of a row.
    pub(crate) fn add(&mut self, row: &WorkRow) -> Result<(), String> {
        match row {
            WorkRow::Spec(spec) => self.add_spec(spec),
            WorkRow::Flow(flow) => {
                let own = flow.stages.first().map_or(TaskId(0), |stage| stage.tasks.first);
                for stage in &flow.stages {
                    self.add_items(stage.items);
                    let taken = stage.inputs.iter().flat_map(|input| &input.tasks);
                    self.tasks.extend(
                        taken.filter(|range| range.first < own).map(|range| (range.first, range.count)),
                    );
                }
            }
            WorkRow::SavedState(state) => {
                self.blobs.extend(state.contents().map(|content| content.index.digest));
                self.lists.extend(state.contents().map(|content| content.index.digest));
            }
            WorkRow::Schedule(schedule) => {
                let job = schedule.definition.submission().ok_or("a schedule does not decode")?;
                job.groups.iter().for_each(|group| self.add_spec(&group.spec));
                job.flow.stages.iter().for_each(|stage| self.add_items(stage.items));
            }
            WorkRow::Data(_, version) => {
                self.blobs.insert(version.content.directory.index.digest);
                self.lists.insert(version.content.directory.index.digest);
            }
        }
        Ok(())
    }

    fn add_spec(&mut self, spec: &TaskSpec) {
        self.blobs.extend(spec.blobs().map(|blob| blob.digest));
        self.lists.extend(spec.indexes().map(|index| index.digest));
    }

    fn add_items(&mut self, items: Option<Items>) {
        if let Some(list) = items.and_then(Items::list) {
            self.blobs.insert(list.digest);
            self.lists.insert(list.digest);
        }
    }
}

fn part(state: &State, from: JobId) -> Part {
    let (mut part, mut looked_at) = (Part::default(), 0);
    for (id, job) in state.jobs().range(from..) {
        if looked_at >= STEP {
            part.next = Some(*id);
            break;
        }
        if job.held() > 0 {
            part.oldest_started_ms = part.oldest_started_ms.into_iter().chain([job.info.created_at_ms]).min();
        }
        let tasks = job.info.tasks;
        part.live.push(tasks);
        for first in state.groups().range(tasks.first..tasks.end()).map(|(first, _)| *first) {
            looked_at += 1;
            let names_some = |spec: &&Arc<TaskSpec>| spec.blobs().next().is_some();
            part.rows
                .extend(state.spec(first).filter(names_some).map(|spec| (*id, WorkRow::Spec(spec.clone()))));
        }
        let saved = state.saved_states().range(tasks.first..tasks.end()).inspect(|_| looked_at += 1);
        part.rows.extend(saved.map(|(_, saved)| (*id, WorkRow::SavedState(*saved))));
        looked_at += 1;
        part.rows.extend(state.flow(*id).map(|flow| (*id, WorkRow::Flow(flow.clone()))));
    }
    part
}

impl LiveReferences {
    /// Reads the state, and returns the index up to which it was applied.
    fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<(T, u64), Stop> {
        let (reply, answer) = oneshot::channel();
        if self.is_among_others {
            let read = Box::new(move |replica: &Replica| {
                drop(reply.send(Ok((read(replica.state()), replica.state().applied_index()))));
            });
            self.control.send(Message::ReadLocal(read)).map_err(|_| Stop::Ended)?;
        } else {
            let read: LinearizableRead = Box::new(move |replica: Result<&Replica, _>| {
                let found = replica.map(|replica| (read(replica.state()), replica.state().applied_index()));
                // A requester that has disconnected needs no answer.
                drop(reply.send(found));
            });
            self.control.send(Message::ReadLinearizable(read)).map_err(|_| Stop::Ended)?;
        }
        match answer.blocking_recv() {
            Ok(Ok(found)) => Ok(found),
            Ok(Err(error)) => Err(Stop::Failed(error.to_string())),
            Err(_) => Err(Stop::Ended),
        }
    }

    /// The term and the next task if this server leads, as a majority confirms.
    pub(crate) async fn leadership(&self) -> Option<(u64, TaskId)> {
        let (reply, answer) = oneshot::channel();
        let read: LinearizableRead = Box::new(move |replica: Result<&Replica, _>| {
            let leader = replica.ok().filter(|replica| replica.leads());
            let next_task =
                |replica: &Replica| TaskId(replica.state().meta().tasks_submitted.saturating_add(1));
            // A requester that has disconnected needs no answer.
            let _ = reply.send(leader.map(|replica| (replica.term(), next_task(replica))));
        });
        self.control.send(Message::ReadLinearizable(read)).ok()?;
        answer.await.ok()?
    }

    /// Waits until history is written up to entry `index`.
    fn catch_up(&self, index: u64) -> Result<(), Stop> {
        let mut kept = self.kept.clone();
        let caught_up = self.runtime.block_on(kept.wait_for(|kept| *kept >= index)).map(|_| ());
        caught_up.map_err(|_| Stop::Ended)
    }

    /// Reads all live jobs and schedules. Calls `rest` between reads. When this returns, history has the records of all
    /// jobs that ended in the meantime.
    pub(crate) fn needed(&self, mut rest: impl FnMut() -> Result<(), Stop>) -> Result<Needed, Stop> {
        let (mut needed, mut from) = (Needed::default(), JobId(0));
        loop {
            let (part, index) = self.read(move |state| part(state, from))?;
            for (job, row) in part.rows {
                needed.add(&row).map_err(Stop::Failed)?;
                needed.rows.push((Some(job), row));
            }
            needed.oldest_started_ms =
                needed.oldest_started_ms.into_iter().chain(part.oldest_started_ms).min();
            needed.live.extend(part.live);
            match part.next {
                Some(next) => from = next,
                None => {
                    self.add_schedules(&mut needed)?;
                    self.add_data_sets(&mut needed)?;
                    self.catch_up(index)?;
                    return Ok(needed);
                }
            }
            rest()?;
        }
    }

    fn add_schedules(&self, needed: &mut Needed) -> Result<(), Stop> {
        let mut from = (TenantId(0), String::new());
        loop {
            let begin = from.clone();
            let (page, _) = self.read(move |state| {
                let schedules = state.schedules_from(begin).take(SCHEDULES_READ);
                schedules.map(|(key, schedule, _)| (key.clone(), schedule.clone())).collect::<Vec<_>>()
            })?;
            for (_, schedule) in &page {
                let row = WorkRow::Schedule(schedule.clone());
                needed.add(&row).map_err(Stop::Failed)?;
                needed.rows.push((None, row));
            }
            match page.last() {
                // The next name in the order of the rows.
                Some(((tenant, name), _)) if page.len() == SCHEDULES_READ => {
                    from = (*tenant, format!("{name}\0"));
                }
                _ => return Ok(()),
            }
        }
    }

    fn add_data_sets(&self, needed: &mut Needed) -> Result<(), Stop> {
        let mut next = Some((TenantId(0), String::new(), 0));
        while let Some(first) = next {
            let ((page, after), _) = self.read(move |state| {
                let mut versions = state.data_from(first);
                let page =
                    versions.by_ref().take(STEP).map(|(key, row)| WorkRow::Data(key.clone(), row.clone()));
                (Vec::from_iter(page), versions.next().map(|(key, _)| key.clone()))
            })?;
            for row in page {
                needed.add(&row).map_err(Stop::Failed)?;
                needed.rows.push((None, row));
            }
            next = after;
        }
        Ok(())
    }

    /// The deleted blobs that no tenant has any more, each with the time of its deletion.
    pub(crate) fn discarded(&self) -> Result<BTreeMap<Digest, u64>, Stop> {
        let (mut all, mut next) = (BTreeMap::new(), Some(Digest::ZERO));
        while let Some(first) = next {
            let ((page, after), _) = self.read(move |state| {
                let mut blobs = state.deleted_blobs_from(first);
                let page: Vec<_> =
                    blobs.by_ref().take(STEP).filter(|(digest, _)| state.is_discarded(*digest)).collect();
                (page, blobs.next().map(|(digest, _)| digest))
            })?;
            all.extend(page);
            next = after;
        }
        Ok(all)
    }

    /// Those of `digests` that some tenant has as an input.
    pub(crate) fn inputs_among(&self, digests: &[Digest]) -> Result<BTreeSet<Digest>, Stop> {
        let mut inputs = BTreeSet::new();
        for some in digests.chunks(STEP) {
            let some = some.to_vec();
            let (found, _) = self.read(move |state| {
                some.into_iter().filter(|digest| state.is_input(*digest)).collect::<Vec<Digest>>()
            })?;
            inputs.extend(found);
        }
        Ok(inputs)
    }

    /// The jobs that have not ended, in the order of `jobs`. When this returns, history has the ends of the others.
    pub(crate) fn live_of(&self, jobs: &[u64]) -> Result<Vec<u64>, Stop> {
        let mut live = Vec::new();
        for some in jobs.chunks(STEP) {
            let some = some.to_vec();
            let (found, index) = self.read(move |state| {
                some.into_iter().filter(|job| state.jobs().contains_key(&JobId(*job))).collect::<Vec<u64>>()
            })?;
            self.catch_up(index)?;
            live.extend(found);
        }
        Ok(live)
    }
}
