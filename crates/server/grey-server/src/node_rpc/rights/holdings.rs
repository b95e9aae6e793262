//! The attempts of each worker. The state has no such index, because tasks without files would pay for it. So all
//! requests that wait at the same time share 1 scan of the live tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use grey_core::{AttemptId, OutputsOf, SavedState, Stage, State, TaskId, TaskSpec, WorkerId};
use grey_proof::Digest;
use parking_lot::Mutex;

use super::refusal::Refusal;
use crate::control_client::ControlClient;

/// How long a view permits reads without a look at the state.
const VIEW_LIFETIME: Duration = Duration::from_secs(1);
/// The pause after a scan as a multiple of its duration, so that scans take at most 10 % of the control thread.
const PAUSE_FACTOR: u32 = 9;
/// Timers cannot wait for less.
const MIN_PAUSE: Duration = Duration::from_millis(1);

pub(super) struct HeldAttempt {
    pub(super) id: AttemptId,
    pub(super) checkpoint: Option<Box<SavedState>>,
}

/// The attempts that a worker holds of one group, ascending.
pub(super) struct HeldGroup {
    pub(super) first: TaskId,
    pub(super) spec: Arc<TaskSpec>,
    pub(super) stage: Option<Arc<Stage>>,
    pub(super) attempts: Vec<HeldAttempt>,
}

impl HeldGroup {
    /// One task for each distinct set of tasks whose output files these attempts get.
    pub(super) fn receivers(&self) -> impl Iterator<Item = TaskId> {
        let count = if self.spec.follows_by_item() { usize::MAX } else { 1 };
        self.attempts.iter().take(count).map(|attempt| attempt.id.task)
    }
}

/// The attempts of all workers as of an entry. Disconnected and cancelled ones count until they are reported or lost.
pub(crate) struct View {
    pub(super) index: u64,
    pub(super) workers: BTreeMap<Digest, Vec<HeldGroup>>,
}

impl View {
    fn scan(state: &State) -> View {
        let mut held: BTreeMap<WorkerId, Vec<HeldGroup>> = BTreeMap::new();
        for (task, live) in state.live().iter() {
            let Some(worker) = live.phase.worker() else { continue };
            let (groups, first) = (held.entry(worker).or_default(), live.group);
            if groups.last().is_none_or(|last| last.first != first) {
                let Some((spec, group)) = state.spec(first).zip(state.groups().get(&first)) else { continue };
                let stage = state.flow(group.job).and_then(|flow| flow.stage_of(first));
                let stage = stage.map(|(_, stage)| stage.clone());
                groups.push(HeldGroup { first, spec: spec.clone(), stage, attempts: Vec::new() });
            }
            let Some(group) = groups.last_mut() else { continue };
            let checkpoint = group.spec.options.resume.and_then(|_| state.saved_state(*task));
            let id = AttemptId { task: *task, epoch: live.epoch };
            group.attempts.push(HeldAttempt { id, checkpoint: checkpoint.copied().map(Box::new) });
        }
        let workers = held
            .into_iter()
            .filter_map(|(worker, groups)| Some((state.workers().get(&worker)?.node, groups)));
        View { index: state.applied_index(), workers: workers.collect() }
    }

    pub(super) fn groups(&self, worker: Digest) -> &[HeldGroup] {
        self.workers.get(&worker).map(Vec::as_slice).unwrap_or_default()
    }

    /// The attempt of a task, if a worker holds it.
    pub(super) fn find(&self, worker: Digest, task: TaskId) -> Option<(&TaskSpec, &HeldAttempt)> {
        let groups = self.groups(worker);
        let group = groups.get(groups.partition_point(|group| group.first <= task).checked_sub(1)?)?;
        let position = group.attempts.binary_search_by_key(&task, |attempt| attempt.id.task).ok()?;
        Some((&*group.spec, group.attempts.get(position)?))
    }

    /// The specification of an attempt that a worker holds.
    pub(crate) fn spec_of(&self, worker: Digest, attempt: AttemptId) -> Result<&TaskSpec, Refusal> {
        let held = self.find(worker, attempt.task).filter(|(_, held)| held.id == attempt);
        held.map(|(spec, _)| spec).ok_or(Refusal::NotHeld(attempt.task))
    }

    /// Checks that one of a worker's attempts gets the output files of exactly these tasks. `index` is the entry for
    /// which the answer would wait.
    pub(crate) fn may_gather(
        &self,
        worker: Digest,
        (sources, skips_failures): (&[OutputsOf], bool),
        index: u64,
    ) -> Result<(), Refusal> {
        let gets_them = |group: &HeldGroup| {
            let stage = group.stage.as_ref().filter(|_| group.spec.skips_failures() == skips_failures);
            stage.is_some_and(|stage| {
                group.receivers().any(|task| stage.sources_of(&group.spec, task) == sources)
            })
        };
        (index <= self.index && self.groups(worker).iter().any(gets_them))
            .then_some(())
            .ok_or(Refusal::NoSources)
    }
}

pub(super) struct Holdings {
    control: ControlClient,
    /// The last view, and a time at which it was current.
    last: Mutex<Option<(Arc<View>, Instant)>>,
    /// The earliest time of the next scan. It is locked during a scan.
    next_scan: tokio::sync::Mutex<Instant>,
}

impl Holdings {
    pub(super) fn new(control: ControlClient) -> Holdings {
        Holdings { control, last: Mutex::default(), next_scan: tokio::sync::Mutex::new(Instant::now()) }
    }

    fn last(&self) -> Option<(Arc<View>, Instant)> {
        self.last.lock().clone()
    }

    /// A view that may lack the latest entries.
    pub(super) fn recent(&self) -> Option<Arc<View>> {
        self.last().filter(|(_, at)| at.elapsed() < VIEW_LIFETIME).map(|(view, _)| view)
    }

    /// A view with every entry that this server had applied before the call.
    pub(super) async fn fresh(&self) -> Result<Arc<View>, Refusal> {
        let asked = Instant::now();
        let mut next_scan = self.next_scan.lock().await;
        let last = match self.last() {
            Some((view, at)) if at > asked => return Ok(view),
            last => last.map(|(view, _)| view),
        };
        if *next_scan > Instant::now() + MIN_PAUSE {
            tokio::time::sleep_until((*next_scan).into()).await;
        }
        let read = self.control.read_local(move |replica| {
            let (state, begun) = (replica.state(), Instant::now());
            let current = last.filter(|view| view.index == state.applied_index());
            (current.unwrap_or_else(|| Arc::new(View::scan(state))), begun, begun.elapsed())
        });
        let (view, begun, took) = read.await.map_err(|problem| Refusal::Undecided(problem.detail))?;
        // A scan also seems long if the process was paused.
        *next_scan = begun + took + (took * PAUSE_FACTOR).min(VIEW_LIFETIME);
        *self.last.lock() = Some((view.clone(), begun));
        Ok(view)
    }
}
