//! The pools of machines that autoscalers have reported lately, and the facts that their workers have shown. Only the
//! leader has them, and only in memory.

mod programs;
mod words;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use grey_core::{Content, Demand, Presence, ReportRecord, Shape, State, Tier, Worker};
use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};

use self::programs::Programs;

/// The most pools of a report, and the most that a server remembers.
pub const MAX_POOLS: usize = 64;
/// The label by which a worker names its pool.
const POOL_LABEL: &str = "pool";
/// The time for which a report counts. An idle autoscaler reports once a minute.
const VALID: Duration = Duration::from_secs(150);
/// The time for which a worker stands for the next ones of its pool. The machines of a pool can differ, and change.
const SAMPLE_VALID: Duration = Duration::from_secs(3_600);
/// The characters that are kept of an autoscaler's sentence.
const MAX_CHARACTERS: usize = 1_000;

/// The things that an autoscaler says of a pool.
pub struct Report {
    pub shape: Shape,
    /// The most machines that it can give to waiting tasks.
    pub available: u32,
    /// The machines that are starting, each with its progress.
    pub starting: Vec<(Shape, Option<String>)>,
    pub failure: Option<String>,
}

struct Reported {
    report: Report,
    at: Instant,
}

/// The things that the workers of a pool have shown. They outlast a pause of its autoscaler.
#[derive(Default)]
struct Observed {
    sample: Option<(Arc<Worker>, Instant)>,
    /// The nodes of its present workers.
    nodes: BTreeSet<Digest>,
    programs: Programs,
}

#[derive(Default)]
struct Pools {
    reported: BTreeMap<String, Reported>,
    /// The names of the last report, in its order.
    order: Vec<String>,
    observed: BTreeMap<String, Observed>,
}

impl Pools {
    /// Earlier pools come first.
    fn reports(&self) -> Vec<(&str, &Report)> {
        let mut all = Vec::from_iter(self.reported.iter().map(|(name, one)| (name.as_str(), &one.report)));
        all.sort_by_key(|(name, _)| self.order.iter().position(|other| other == name));
        all
    }
}

/// Lists of reads that a new worker has to compare with its machine.
pub struct Unchecked {
    pub pool: String,
    pub node: Digest,
    pub lists: Vec<Content>,
}

#[derive(Default)]
pub struct ReportedPools(Mutex<Pools>);

pub fn pool_of(worker: &Worker) -> Option<&str> {
    worker.labels.iter().find(|(key, _)| key == POOL_LABEL).map(|(_, name)| name.as_str())
}

fn shorten(text: &mut String) {
    *text = text.chars().take(MAX_CHARACTERS).collect();
}

impl ReportedPools {
    fn valid(&self) -> MutexGuard<'_, Pools> {
        let mut pools = self.0.lock();
        pools.reported.retain(|_, reported| reported.at.elapsed() < VALID);
        pools
    }

    pub fn is_empty(&self) -> bool {
        self.valid().reported.is_empty()
    }

    /// Notes the reports of an autoscaler, in its order.
    pub fn report(&self, reports: Vec<(String, Report)>) {
        let mut pools = self.valid();
        pools.order = reports.iter().map(|(name, _)| name.clone()).collect();
        for (name, mut report) in reports {
            report.failure.iter_mut().for_each(shorten);
            report.starting.iter_mut().flat_map(|(_, progress)| progress).for_each(shorten);
            pools.reported.insert(name, Reported { report, at: Instant::now() });
        }
        while pools.reported.len() > MAX_POOLS {
            let oldest = pools.reported.iter().min_by_key(|(_, reported)| reported.at);
            let Some(name) = oldest.map(|(name, _)| name.clone()) else { break };
            pools.reported.remove(&name);
        }
    }

    /// Looks at the workers of these pools. With `have_changed`, it forgets the earlier ones.
    pub fn observe(&self, state: &State, names: &[String], have_changed: bool) -> Vec<Unchecked> {
        let mut workers = BTreeMap::<&str, Vec<&Worker>>::new();
        for worker in state.workers().values().filter(|worker| worker.presence == Presence::Present) {
            if let Some(pool) = pool_of(worker) {
                workers.entry(pool).or_default().push(worker);
            }
        }
        let mut pools = self.valid();
        let Pools { reported, observed, .. } = &mut *pools;
        if observed.len() >= MAX_POOLS {
            observed.retain(|name, _| reported.contains_key(name));
        }
        let mut unchecked = Vec::new();
        for name in names {
            let observed = observed.entry(name.clone()).or_default();
            observed.sample.take_if(|(_, at)| have_changed || at.elapsed() >= SAMPLE_VALID);
            let present = workers.get(name.as_str()).map_or(&[][..], Vec::as_slice);
            // A worker that has just left is blocked, and would suit no task.
            if let Some(worker) = present.iter().rfind(|worker| worker.tier > Tier::None) {
                observed.sample = Some((Arc::new((*worker).clone()), Instant::now()));
            }
            if let Some(new) = present.iter().rfind(|worker| !observed.nodes.contains(&worker.node)) {
                unchecked.push(Unchecked {
                    pool: name.clone(),
                    node: new.node,
                    lists: observed.programs.doubt(),
                });
            }
            observed.nodes = present.iter().map(|worker| worker.node).collect();
        }
        unchecked
    }

    /// A recent worker of a pool.
    pub fn sample(&self, pool: &str) -> Option<Arc<Worker>> {
        Some(self.0.lock().observed.get(pool)?.sample.as_ref()?.0.clone())
    }

    /// A pool whose machines could run a task. One that is starting a machine comes first.
    pub fn find(&self, task: &Demand) -> Option<String> {
        let pools = self.valid();
        let suited = pools.reports().into_iter().filter(|(_, report)| report.shape.takes(task));
        suited.min_by_key(|(_, report)| report.starting.is_empty()).map(|(name, _)| name.to_owned())
    }

    /// The names of the pools whose machines fail, each with the reason.
    pub(crate) fn failing(&self) -> Vec<(String, String)> {
        let pools = self.valid();
        let reports = pools.reports().into_iter();
        reports.filter_map(|(name, report)| Some((name.to_owned(), report.failure.clone()?))).collect()
    }

    /// Notes the files that the attempts of a report have read on a worker of a pool.
    pub(crate) fn note_reads(&self, state: &State, report: &ReportRecord) {
        let reads = report.runs.iter().filter_map(|run| run.finished.result.added.reads.as_deref());
        let mut reads = reads.filter(|reads| !reads.are_undeclared && reads.not_cached.is_none()).peekable();
        if reads.peek().is_none() || self.0.lock().observed.is_empty() {
            return;
        }
        let worker = state.workers().values().find(|worker| worker.node == report.node);
        if let Some(pool) = worker.and_then(pool_of) {
            reads.for_each(|reads| self.note_check(pool, &reads.list, true));
        }
    }

    /// Notes whether a worker of a pool has the files of a list of reads.
    pub fn note_check(&self, pool: &str, list: &Content, is_unchanged: bool) {
        if let Some(observed) = self.0.lock().observed.get_mut(pool) {
            observed.programs.note(list, is_unchanged);
        }
    }

    /// Whether a pool could run a task, and its newest worker had the files of a list of reads.
    pub(crate) fn confirms(&self, task: &Demand, list: &Content) -> bool {
        let pools = self.valid();
        pools.reported.iter().any(|(name, reported)| {
            pools.observed.get(name).is_some_and(|observed| observed.programs.has(list))
                && reported.report.shape.takes(task)
        })
    }
}
