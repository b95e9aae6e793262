//! Native processes, a bounded number at a time.

mod entering;
mod offer;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use grey_agent::{
    Adoptable, Capabilities, CompleteState, EventSink, Executed, Execution, Executor, ExecutorEvent,
    OutputStream, StateError, StopReason, Tail,
};
use grey_core::limits::WORKER_SLOTS;
use grey_core::{
    Abilities, AttemptId, Influences, LimitsObstacle, Outcome, Resources, SandboxLevel, TaskLimits, TaskSpec,
    Tolerance,
};
use offer::{abilities, findings};
use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::attempt::limits::Limits;
use crate::attempt::shortage::{Shortages, Waits, attempts_with_descriptors, is_shortage};
use crate::attempt::{self, Ground, Ran, never_ran, stopped_early};
use crate::cgroup::{Groups, Mounted, Unenforceable};
use crate::directory::WorkDirectory;
use crate::directory::held::HELD_HOURS;
use crate::download_cache::DownloadCaches;
use crate::error::ExecError;
use crate::inputs::Inputs;
use crate::os::clock::monotonic_ns;
use crate::os::fence::Fence;
use crate::output::combined::Combined;
use crate::output::state;
use crate::probe::{probe, without_earlier_probe};
use crate::reads::Inspector;
use crate::sandbox::network::spec::NetworkOptions;
use crate::sandbox::prepare::Confiner;
use crate::separation::SeparationOptions;
use crate::shim_client::connection::Found;
use crate::shim_client::pending_control::PendingControl;
use crate::shim_client::{SHIM_TIMEOUT, ShimClient};
use crate::trial::{Trial, Tried};
use crate::usage::sampler::{MIN_PAUSE, Sampler};
use crate::user::Identity;
use crate::user::database::Accounts;
use grey_machine::reads::{ReadList, Reader};
use grey_machine::resources::memory_for_all_tasks;

/// The maximum of accepted, unfinished attempts: as many as a worker may hold.
const ACCEPTED: usize = WORKER_SLOTS as usize;
/// The stack of an attempt's thread in bytes; it keeps its buffers on the heap.
const STACK_BYTES: usize = 512 * 1024;
/// How long a thread waits for another attempt before it ends.
const IDLE: Duration = Duration::from_secs(1);
/// How long the last thread waits before it frees what only later attempts would need.
const REST_AFTER: Duration = Duration::from_secs(10);

/// Options of a [`ProcessExecutor`].
#[derive(Debug, Clone)]
pub struct ProcessOptions {
    /// The parent of all attempts' directories. One executor uses it at a time.
    pub work_dir: PathBuf,
    /// The binary to re-execute. Its `main` calls [`crate::launcher::run_if_requested`] first. `/proc/self/exe` stays
    /// valid when the file of the running binary is replaced.
    pub launcher: PathBuf,
    /// The socket of the shim. With it, the shim and its attempts outlive this process; without it, they end with it.
    pub shim_socket: Option<PathBuf>,
    /// Attempts that run at the same time, 1–16,384. This process's descriptor limit may lower it. Further attempts
    /// wait.
    pub max_running: usize,
    /// The soft descriptor limit of tasks, if this process has raised its own; otherwise tasks have this process's
    /// limit.
    pub descriptors: Option<u64>,
    /// The machine's resources for tasks.
    pub resources: Resources,
    /// Caps of tasks at the level `limits` that name none. Memory and disk are half of the resources by default.
    pub default_limits: TaskLimits,
    /// The rules for tasks with the network `internet`.
    pub network: NetworkOptions,
    pub separation: SeparationOptions,
    /// Attempts that would run below this level are refused.
    pub least_isolation: SandboxLevel,
    /// Whether tasks from the level `limits` on are kept to their own cores and devices.
    pub confines: bool,
    /// The size of all download caches that no task uses. They lie beside `work_dir`.
    pub download_cache_bytes: u64,
}

/// Runs every attempt as native processes of this machine, behind the strongest fence that works here.
///
/// Captured files stay in the attempt's directory until `release`. The task's user can change them, so a reader checks
/// their digest. Dropping the executor stops its attempts and still reports their ends. With a `shim_socket`, it leaves them
/// to the next executor with the same `shim_socket`.
pub struct ProcessExecutor {
    shared: Arc<Shared>,
}

struct Shared {
    options: ProcessOptions,
    work: WorkDirectory,
    shim_client: ShimClient,
    fence: Fence,
    capabilities: Capabilities,
    sink: EventSink,
    shortages: Shortages,
    sampler: Sampler,
    inspector: Inspector,
    accounts: Accounts,
    inputs: Inputs,
    download_caches: Arc<DownloadCaches>,
    limits: Result<Limits, Unenforceable>,
    tried: Tried,
    state: Mutex<State>,
    /// Notified of every attempt that is queued for an idle thread.
    queued: Condvar,
}

/// A running attempt.
struct Handle {
    pending_control: Arc<PendingControl>,
    /// Its standard output and standard error.
    brought: Arc<Combined>,
    output_limit_bytes: u64,
}

/// An attempt that waits for a thread.
struct Queued {
    execution: Execution,
    pending_control: Arc<PendingControl>,
    /// Set if the attempt runs already.
    found: Option<Found>,
}

#[derive(Default)]
struct State {
    /// Attempts that the shim held when this executor started, and that are not adopted yet.
    found: BTreeMap<AttemptId, Found>,
    queue: VecDeque<Queued>,
    /// Attempts that are queued or run.
    accepted: BTreeSet<AttemptId>,
    running: BTreeMap<AttemptId, Handle>,
    /// Attempts that were entered, until their release.
    entered: BTreeSet<AttemptId>,
    threads: usize,
    /// Threads that wait for an attempt.
    idle: usize,
    /// Whether the executor was dropped.
    closed: bool,
}

impl ProcessExecutor {
    /// Locks the work directory, removes what earlier workers left there, and probes which isolation works here.
    ///
    /// # Errors
    /// [`ExecError`] when the directory cannot be used, another executor has it, or the launcher does not work.
    pub fn new(options: ProcessOptions, sink: EventSink) -> Result<ProcessExecutor, ExecError> {
        ProcessExecutor::with_highest_level(options, sink, SandboxLevel::PidNamespace)
    }

    /// As [`ProcessExecutor::new`], with a fence no stronger than `highest`: for machines whose policy forbids
    /// namespaces although they work.
    ///
    /// # Errors
    /// As [`ProcessExecutor::new`]. A `highest` of `SandboxLevel::None` leaves no fence to run behind.
    pub fn with_highest_level(
        mut options: ProcessOptions,
        sink: EventSink,
        highest: SandboxLevel,
    ) -> Result<ProcessExecutor, ExecError> {
        if options.max_running == 0 || options.max_running > ACCEPTED {
            return Err(ExecError::Options {
                field: "max_running",
                value: u64::try_from(options.max_running).unwrap_or(u64::MAX),
                expected: "between 1 and 16384",
            });
        }
        let names = crate::os::required_calls::missing();
        if !names.is_empty() {
            return Err(ExecError::MissingCalls { names });
        }
        options.max_running = options.max_running.min(attempts_with_descriptors());
        let work = WorkDirectory::open(&options.work_dir)?;
        // In version 2 of cgroups, this may move the process into another group, and the shim has to follow.
        let groups = control_groups(&work, options.resources.cpu_millicores);
        let directories = groups.as_ref().map(Groups::directories).unwrap_or_default();
        let (shim_client, held) = ShimClient::open(
            options.launcher.clone(),
            options.shim_socket.clone(),
            options.descriptors,
            directories,
        )?;
        let held = without_earlier_probe(&shim_client, held);
        let going_on: Vec<AttemptId> = held.iter().map(|found| found.attempt).collect();
        work.sweep(&going_on)?;
        let probed = probe(&shim_client, highest)?;
        let trial = Trial {
            shim_client: &shim_client,
            fence: probed.fence,
            work: &work,
            separation: &options.separation,
        };
        let tried = Tried::default();
        let submitters = options.separation.submitters;
        let limits = groups.and_then(|groups| limits(&trial, groups, &held, &options));
        let confined: Vec<_> = held.iter().filter_map(|found| found.kept.confinement.as_ref()).collect();
        trial.complete(&tried, limits.as_ref().ok().map(Limits::groups), &confined);
        let mut notes = probed.notes;
        notes.extend(findings(&limits, &tried, submitters).into_iter().map(|(Ok(note) | Err(note))| note));
        let capabilities = Capabilities {
            sandbox: probed.fence.level(),
            resources: options.resources,
            abilities: abilities(&shim_client, &limits, &tried, submitters),
            notes,
        };
        let found = held.into_iter().map(|found| (found.attempt, found)).collect();
        let entered = going_on.into_iter().filter(|attempt| work.is_entered(*attempt)).collect();
        // One thread always stays, so that queued attempts run even if no other thread can be started.
        let state = Mutex::new(State { found, entered, threads: 1, ..State::default() });
        let download_caches = Arc::new(DownloadCaches::new(work.path(), options.download_cache_bytes));
        let shared = Shared {
            options,
            download_caches,
            work,
            shim_client,
            fence: probed.fence,
            capabilities,
            sink,
            shortages: Shortages::default(),
            sampler: Sampler::default(),
            inspector: Inspector::default(),
            accounts: Accounts::default(),
            inputs: Inputs::default(),
            limits,
            tried,
            state,
            queued: Condvar::new(),
        };
        let shared = Arc::new(shared);
        shared.clone().spawn().map_err(|source| ExecError::Thread { source })?;
        let sampled = Arc::downgrade(&shared);
        let sampler = std::thread::Builder::new().name("grey-sampler".to_owned()).stack_size(STACK_BYTES);
        sampler.spawn(move || sample(&sampled)).map_err(|source| ExecError::Thread { source })?;
        Ok(ProcessExecutor { shared })
    }

    /// A sentence about the first path of a list that a task of this user would find changed here. It blocks the thread.
    pub fn first_change(&self, list: &ReadList, reader: &Reader) -> Option<String> {
        if self.shared.options.least_isolation == SandboxLevel::Full && !list.is_shown_at_full() {
            return Some("tasks cannot read the files of this worker".to_owned());
        }
        let Shared { accounts, inspector, .. } = &*self.shared;
        let compare = || inspector.first_change(list);
        match reader {
            Reader::Worker => compare(),
            Reader::Mapped(user) => {
                accounts.with_rights_of(Some(user), compare).unwrap_or_else(|error| Some(error.to_string()))
            }
            Reader::Tenant(user) => {
                let identity = Identity { user: *user, groups: Vec::new() };
                identity.run(compare).unwrap_or_else(|error| Some(error.to_string()))
            }
        }
    }

    /// A sentence about each part of the isolation that does not work here, with the reason.
    pub fn shortcomings(&self) -> Vec<String> {
        let Shared { limits, tried, options, .. } = &*self.shared;
        findings(limits, tried, options.separation.submitters).into_iter().filter_map(Result::err).collect()
    }

    /// Kills all attempts, so that none is left to the next executor.
    pub fn stop_all(&self) {
        let accepted = self.shared.state().accepted.clone();
        accepted.into_iter().for_each(|attempt| self.stop(attempt, StopReason::Infrastructure));
    }

    /// The number of attempts that run at the same time, within the limit of descriptors.
    pub fn max_running(&self) -> usize {
        self.shared.options.max_running
    }

    /// Attempts of an earlier executor, running or ended. The caller adopts or releases each.
    pub fn adoptable(&self) -> Vec<Adoptable> {
        let state = self.shared.state();
        let adoptable = |found: &Found| Adoptable {
            attempt: found.attempt,
            record: found.kept.record.clone(),
            timeout_ms: found.clock.timeout_ms,
            age_ms: monotonic_ns().saturating_sub(found.clock.started_ns) / 1_000_000,
        };
        state.found.values().map(adoptable).collect()
    }

    /// Removes the kept inputs and held files of earlier attempts, and in the background the download caches that no
    /// attempt uses.
    pub fn evict_caches(&self) {
        self.shared.work.remove_held(Duration::ZERO);
        self.shared.download_caches.make_room();
        self.shared.inputs.kept.evict_all(&self.shared.work);
    }
}

impl Drop for ProcessExecutor {
    fn drop(&mut self) {
        let queued = {
            let mut state = self.shared.state();
            state.closed = true;
            if !self.shared.shim_client.outlives() {
                let stop = |handle: &Handle| {
                    handle.pending_control.stop(StopReason::Infrastructure, &self.shared.shim_client)
                };
                state.running.values().for_each(stop);
            }
            state.take_all_queued()
        };
        self.shared.queued.notify_all();
        // No later worker uses them.
        self.shared.inputs.kept.evict_all(&self.shared.work);
        if self.shared.shim_client.outlives() {
            return self.shared.shim_client.leave();
        }
        for Queued { execution, .. } in queued {
            self.shared.stop_early(execution.attempt, StopReason::Infrastructure);
        }
    }
}

impl Executor for ProcessExecutor {
    fn capabilities(&self) -> Capabilities {
        Capabilities { abilities: self.shared.abilities(), ..self.shared.capabilities.clone() }
    }

    /// Ignores a second start of an unfinished attempt, which has only one result.
    fn start(&self, execution: Execution) {
        self.shared.clone().accept(execution, false);
    }

    /// An attempt that is not adoptable fails at once.
    fn adopt(&self, execution: Execution) {
        let (attempt, is_refused) = (execution.attempt, self.shared.refusal(&execution.spec).is_some());
        self.shared.clone().accept(execution, true);
        if is_refused {
            self.stop(attempt, StopReason::Infrastructure);
        }
    }

    fn hold_until(&self, lease_end_ns: u64) {
        self.shared.shim_client.hold_until(lease_end_ns);
    }

    fn tolerate(&self, attempt: AttemptId, tolerance: Tolerance) {
        if let Some(handle) = self.shared.state().running.get(&attempt) {
            self.shared.shim_client.tolerate(attempt, tolerance, handle.output_limit_bytes);
        }
    }

    fn stop(&self, attempt: AttemptId, reason: StopReason) {
        let mut state = self.shared.state();
        if let Some(handle) = state.running.get(&attempt) {
            return handle.pending_control.stop(reason, &self.shared.shim_client);
        }
        if state.take_queued(attempt) {
            drop(state);
            return self.shared.stop_early(attempt, reason);
        }
        // The shim stops an attempt that runs already. A thread reports its end later.
        if let Some(pending_control) = state.pending_control(attempt) {
            pending_control.stop(reason, &self.shared.shim_client);
        }
    }

    fn change_timeout(&self, attempt: AttemptId, timeout_ms: u64) {
        let state = self.shared.state();
        if let Some(pending_control) = state.pending_control(attempt) {
            pending_control.change_timeout(timeout_ms, &self.shared.shim_client);
        }
    }

    fn tail(&self, attempt: AttemptId, stream: OutputStream) -> Option<Arc<dyn Tail>> {
        let state = self.shared.state();
        let brought = &state.running.get(&attempt)?.brought;
        Some(match stream {
            OutputStream::Stdout => brought.stdout.clone(),
            OutputStream::Stderr => brought.stderr.clone(),
            OutputStream::Combined => brought.clone(),
        })
    }

    fn take_state(&self, attempt: AttemptId, spec: &TaskSpec) -> Result<Option<CompleteState>, StateError> {
        state::take(&self.shared.work, attempt, spec)
    }

    fn prune_states(&self, attempt: AttemptId) {
        if let Err(error) = state::prune(&self.shared.work, attempt) {
            tracing::debug!(task = %attempt.task, %error, "replaced checkpoints were not removed");
        }
    }

    fn drop_state(&self, attempt: AttemptId) {
        if let Err(error) = state::remove_taken(&self.shared.work, attempt) {
            tracing::warn!(task = %attempt.task, epoch = %attempt.epoch, %error, "a checkpoint was not removed");
        }
    }

    /// Takes time in proportion to the number of files. An unfinished attempt keeps its directory. An attempt that was
    /// not adopted is killed.
    fn release(&self, attempt: AttemptId) {
        let (found, is_entered) = {
            let mut state = self.shared.state();
            if state.accepted.contains(&attempt) {
                tracing::warn!(task = %attempt.task, epoch = %attempt.epoch, "a running attempt was released");
                return;
            }
            (state.found.remove(&attempt), state.entered.remove(&attempt))
        };
        self.shared.shim_client.release(attempt);
        let ended = found.map_or(Ok(()), |found| {
            found.mailbox.wait_for_guard(SHIM_TIMEOUT);
            if let (Ok(limits), Some(resource_caps)) = (&self.shared.limits, &found.kept.resource_caps) {
                limits.open_again(resource_caps);
            }
            // Dropping it frees the user of the attempt.
            drop(
                found
                    .kept
                    .confinement
                    .as_ref()
                    .zip(self.shared.confiner())
                    .map(|(it, confiner)| confiner.resume(it)),
            );
            self.shared.work.wait_for_guard(attempt)
        });
        if let Err(error) = self.shared.work.set_aside_if_held(attempt) {
            tracing::warn!(task = %attempt.task, epoch = %attempt.epoch, %error, "the files of an attempt are not held");
        }
        self.shared.inputs.release(&self.shared.work, attempt);
        if let Err(error) = ended.and_then(|()| self.shared.work.remove(attempt)) {
            tracing::warn!(task = %attempt.task, epoch = %attempt.epoch, %error, "the work directory of an attempt was not removed");
        } else if is_entered {
            // Without its directory, no later worker can report a result of the attempt.
            self.shared.work.remove_mark(attempt);
        }
        match self.shared.shim_client.replace_older() {
            Ok(false) => {}
            Ok(true) => {
                tracing::info!("replaced the shim of an earlier version");
                let Shared { shim_client, fence, work, limits, tried, options, .. } = &*self.shared;
                let trial = Trial { shim_client, fence: *fence, work, separation: &options.separation };
                trial.complete(tried, limits.as_ref().ok().map(Limits::groups), &[]);
                (self.shared.sink)(ExecutorEvent::Abilities(self.shared.abilities()));
            }
            Err(error) => {
                tracing::warn!(%error, "the shim of an earlier version was not replaced; retrying after the next task")
            }
        }
    }
}

/// The time between two searches for held directories that have expired.
const EXPIRY_INTERVAL_NS: u64 = 600_000_000_000;

/// Reports samples of the running attempts, and trims what earlier ones have left, until the executor is gone.
fn sample(shared: &Weak<Shared>) {
    let mut pause = MIN_PAUSE;
    let mut next_expiry_ns = 0;
    loop {
        std::thread::sleep(pause);
        let Some(shared) = shared.upgrade() else { return };
        let (samples, next) = shared.sampler.round(shared.limits.as_ref().ok().map(Limits::groups));
        if !samples.is_empty() {
            (shared.sink)(ExecutorEvent::Sampled(samples));
        }
        shared.inputs.kept.trim(&shared.work);
        if monotonic_ns() >= next_expiry_ns {
            shared.work.remove_held(Duration::from_secs(HELD_HOURS * 3_600));
            next_expiry_ns = monotonic_ns().saturating_add(EXPIRY_INTERVAL_NS);
        }
        pause = next;
    }
}

fn control_groups(work: &WorkDirectory, cpu_millicores: u64) -> Result<Groups, Unenforceable> {
    let mounted = Mounted::here().map_err(|error| Unenforceable {
        obstacle: LimitsObstacle::NoControlGroups,
        detail: format!("/proc/self/mountinfo or /proc/self/cgroup: {error}"),
    })?;
    Groups::open(&mounted, work.path(), cpu_millicores)
}

/// Tries the level `limits`, after it has removed the groups of earlier attempts that are not `held`.
fn limits(
    trial: &Trial<'_>,
    groups: Groups,
    held: &[Found],
    options: &ProcessOptions,
) -> Result<Limits, Unenforceable> {
    if trial.fence.level() < SandboxLevel::PidNamespace {
        let detail = "processes could outlive their cgroup".to_owned();
        return Err(Unenforceable { obstacle: LimitsObstacle::NoNamespace, detail });
    }
    let kept = held.iter().filter_map(|found| Some(found.kept.resource_caps.as_ref()?.group.number));
    if let Err(error) = groups.sweep(&kept.collect()) {
        tracing::warn!(%error, "cgroups of an earlier worker were not removed");
    }
    if let Err(error) = groups.limit_all(memory_for_all_tasks(options.resources.memory_bytes)) {
        tracing::warn!(%error, "the memory of all tasks together is not capped, so they can use the worker's reserve");
    }
    trial.limits(&groups)?;
    let core_locks = options.confines.then(|| std::path::absolute(options.work_dir.with_file_name("cores")));
    Ok(Limits::new(groups, options.default_limits, options.resources, core_locks.and_then(Result::ok)))
}

impl State {
    /// The control requests of an attempt that runs or waits for a thread.
    fn pending_control(&self, attempt: AttemptId) -> Option<&Arc<PendingControl>> {
        let queued = || self.queue.iter().find(|queued| queued.execution.attempt == attempt);
        let running = self.running.get(&attempt).map(|handle| &handle.pending_control);
        running.or_else(|| queued().map(|queued| &queued.pending_control))
    }

    /// Removes an attempt from the queue, unless it runs already. Returns whether it did.
    fn take_queued(&mut self, attempt: AttemptId) -> bool {
        let is_it = |queued: &Queued| queued.execution.attempt == attempt && queued.found.is_none();
        let position = self.queue.iter().position(is_it);
        if let Some(position) = position {
            self.queue.remove(position);
            self.accepted.remove(&attempt);
        }
        position.is_some()
    }

    /// Takes everything out of the queue.
    fn take_all_queued(&mut self) -> VecDeque<Queued> {
        let queued = std::mem::take(&mut self.queue);
        queued.iter().for_each(|queued| {
            self.accepted.remove(&queued.execution.attempt);
        });
        queued
    }
}

impl Shared {
    fn abilities(&self) -> Abilities {
        abilities(&self.shim_client, &self.limits, &self.tried, self.options.separation.submitters)
    }

    /// The message for a task below the worker's least isolation. The worker cannot raise its level, because the task's
    /// cache key and manifest name the files and the network that it has below `full`.
    fn refusal(&self, spec: &TaskSpec) -> Option<String> {
        let least = self.options.least_isolation;
        let level = match (spec.options.limits, spec.options.full_isolation) {
            (Some(_), Some(())) => SandboxLevel::Full,
            (Some(_), None) => SandboxLevel::Limits,
            (None, _) => self.fence.level(),
        };
        (level < least).then(|| {
            let least = least.name();
            format!(
                "its worker runs no task below the isolation level `{least}`; submit it with `--sandbox {least}`, or ask \
                 the operator to run `grey cluster isolation {least}`"
            )
        })
    }

    fn confiner(&self) -> Option<&Confiner> {
        self.tried.confiner()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn accept(self: Arc<Shared>, execution: Execution, adopts: bool) {
        let attempt = execution.attempt;
        let needs_thread = {
            let mut state = self.state();
            if state.accepted.len() >= ACCEPTED {
                drop(state);
                return self.refuse(attempt, (Outcome::Infrastructure, "the worker holds too many attempts"));
            }
            if !state.accepted.insert(attempt) {
                tracing::warn!(task = %attempt.task, epoch = %attempt.epoch, "an attempt was started twice");
                return;
            }
            let found = state.found.remove(&attempt);
            if found.is_some() != adopts {
                state.accepted.remove(&attempt);
                drop(state);
                return self
                    .refuse(attempt, (Outcome::Infrastructure, "the attempt is not held, or held already"));
            }
            // Control requests for an attempt that the shim holds go to the shim at once.
            let pending_control = Arc::new(match &found {
                None => PendingControl::before(attempt, execution.spec.timeout_ms),
                Some(found) => PendingControl::during(attempt, found.clock.timeout_ms),
            });
            state.queue.push_back(Queued { execution, pending_control, found });
            if state.idle >= state.queue.len() {
                drop(state);
                self.queued.notify_one();
                return;
            }
            let needs_thread = state.threads < self.options.max_running;
            state.threads = state.threads.saturating_add(usize::from(needs_thread));
            needs_thread
        };
        if needs_thread && let Err(error) = self.clone().spawn() {
            self.without_thread(&error);
        }
    }

    /// Reports an attempt that has left `accepted`, so nobody can enter it any more.
    fn finished(&self, mut executed: Executed) {
        executed.added.influences =
            self.state().entered.contains(&executed.attempt).then_some(Influences::ENTERED);
        (self.sink)(ExecutorEvent::Finished(Box::new(executed)));
    }

    fn refuse(&self, attempt: AttemptId, (outcome, message): (Outcome, &str)) {
        self.finished(never_ran(attempt, self.capabilities.sandbox, outcome, message));
    }

    fn stop_early(&self, attempt: AttemptId, reason: StopReason) {
        self.finished(stopped_early(attempt, self.capabilities.sandbox, reason));
    }

    fn spawn(self: Arc<Shared>) -> std::io::Result<()> {
        std::thread::Builder::new()
            .name("grey-attempt".to_owned())
            .stack_size(STACK_BYTES)
            .spawn(move || self.work_off())
            .map(|_| ())
    }

    /// Handles a thread that could not start: its attempt waits for another one.
    fn without_thread(&self, error: &std::io::Error) {
        let mut state = self.state();
        state.threads = state.threads.saturating_sub(1);
        drop(state);
        self.shortages.note(error);
    }

    /// Waits for a queued attempt and returns the state. Returns `None` if the executor was dropped, or none came
    /// within `IDLE`; this thread is then not counted in `threads`. The last thread waits without a timeout.
    fn wait_for_work(&self) -> Option<MutexGuard<'_, State>> {
        let is_over = |state: &State| !state.queue.is_empty() || state.closed;
        let mut state = self.state();
        let (mut is_late, mut rests) = (false, false);
        while !is_over(&state) && !is_late {
            state.idle = state.idle.saturating_add(1);
            if state.threads == 1 && rests {
                self.queued.wait(&mut state);
            } else if state.threads == 1 {
                rests = self.queued.wait_for(&mut state, REST_AFTER).timed_out();
                if rests {
                    self.confiner().into_iter().for_each(Confiner::rest);
                }
            } else {
                let waited = self.queued.wait_for(&mut state, IDLE);
                is_late = waited.timed_out() && state.threads > 1;
            }
            state.idle = state.idle.saturating_sub(1);
        }
        if state.queue.is_empty() {
            state.threads = state.threads.saturating_sub(1);
            return None;
        }
        Some(state)
    }

    /// Runs queued attempts until none is left.
    fn work_off(&self) {
        loop {
            let brought = Arc::new(Combined::default());
            let queued = {
                let Some(mut state) = self.wait_for_work() else { return };
                let Some(queued) = state.queue.pop_front() else { continue };
                let handle = Handle {
                    pending_control: queued.pending_control.clone(),
                    brought: brought.clone(),
                    output_limit_bytes: queued.execution.spec.output_limit_bytes,
                };
                state.running.insert(queued.execution.attempt, handle);
                queued
            };
            let attempt = queued.execution.attempt;
            let executed = self.run(queued, &brought);
            // End the streams of attempts that never ran, too.
            brought.end();
            {
                let mut state = self.state();
                state.running.remove(&attempt);
                state.accepted.remove(&attempt);
            }
            // The next worker reports the end of an attempt that goes on.
            let Some(executed) = executed else { continue };
            // A panic of the sink must not end this thread, because queued attempts need it.
            if catch_unwind(AssertUnwindSafe(|| self.finished(executed))).is_err() {
                tracing::error!(task = %attempt.task, epoch = %attempt.epoch, "the event sink panicked");
            }
        }
    }

    /// Runs or resumes an attempt; `None` when it is left to the next worker.
    fn run(&self, queued: Queued, brought: &Combined) -> Option<Executed> {
        let ground = Ground {
            work: &self.work,
            shim_client: &self.shim_client,
            fence: self.fence,
            shortages: &self.shortages,
            limits: self.limits.as_ref().map_err(|_| "see `grey doctor`"),
            confiner: self.confiner(),
            separator: self.tried.separator(self.options.separation.submitters),
            network: &self.options.network,
            sampler: &self.sampler,
            inspector: &self.inspector,
            accounts: &self.accounts,
            inputs: &self.inputs,
            download_caches: &self.download_caches,
        };
        let Queued { execution, pending_control, found } = queued;
        let attempt = execution.attempt;
        let started = || (self.sink)(ExecutorEvent::Started(attempt));
        let run = AssertUnwindSafe(|| match found {
            None => self.run_when_possible(&ground, &execution, &pending_control, brought, &started),
            Some(found) => attempt::resume(&ground, &execution, found, &pending_control, brought, &started),
        });
        // An attempt still gets its one result if this thread panics.
        match catch_unwind(run) {
            Ok(Ran::Ended(executed)) => Some(*executed),
            Ok(Ran::Left | Ran::Lacked(_)) => None,
            Err(_) => {
                self.shim_client.release(attempt);
                let message = "the worker had an internal error while it ran the attempt";
                Some(never_ran(attempt, self.capabilities.sandbox, Outcome::Infrastructure, message))
            }
        }
    }

    /// Runs an attempt. Retries a start that lacks a resource, until the attempt is stopped or the executor is dropped.
    fn run_when_possible(
        &self,
        ground: &Ground<'_>,
        execution: &Execution,
        pending_control: &PendingControl,
        brought: &Combined,
        started: &dyn Fn(),
    ) -> Ran {
        let (attempt, mut waits) = (execution.attempt, Waits::new());
        let level = self.capabilities.sandbox;
        let never =
            |outcome, message: &str| Ran::Ended(Box::new(never_ran(attempt, level, outcome, message)));
        if let Some(message) = self.refusal(&execution.spec) {
            // As a fault of the worker, it would open the circuit breaker for all tenants.
            return never(Outcome::InputRefused, &message);
        }
        loop {
            let mut lacked = match attempt::run(ground, execution, pending_control, brought, started) {
                Ran::Lacked(error) => Some(error),
                ran => return ran,
            };
            // Remove what was prepared, then prepare it again.
            while let Some(error) = lacked.take() {
                self.shortages.note(&error);
                self.inputs.kept.evict_all(&self.work);
                waits.wait();
                if let Err(reason) = pending_control.begin_again() {
                    return Ran::Ended(Box::new(stopped_early(attempt, level, reason)));
                }
                if self.state().closed {
                    return Ran::Left;
                }
                self.shim_client.release(attempt);
                match self.work.remove(attempt) {
                    Err(error) if is_shortage(&error) => lacked = Some(error),
                    Err(error) => {
                        return never(
                            Outcome::Infrastructure,
                            &format!("its directory cannot be removed: {error}"),
                        );
                    }
                    Ok(()) => {}
                }
            }
        }
    }
}
