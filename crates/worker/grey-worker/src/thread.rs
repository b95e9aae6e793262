//! The worker's thread. It owns the agent and its outbox, and executes the agent's outputs.

mod idleness;
mod machine_end;
mod storing;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use grey_agent::{
    Agent, Executed, Execution, Executor, ExecutorEvent, Output, SecretValues, Start, StopReason,
    Surroundings, stopped_before_start, unstarted,
};
use grey_core::{
    AttemptId, AttemptResult, ExecutorKind, FromWorker, GPU, InputDirectory, InputFile, Items, Note,
    NoteKind, Outcome, Stage, TaskSpec, Usage,
};
use grey_disk::Journal;
use grey_node::attempts::messages::{Received, WorkerMessage};
use grey_node::blobs::item_lists;
use grey_node::error::{GatherError, NodeError};
use grey_node::metrics::WorkerSample;
use grey_node::traces::Traces;
use grey_node::troubles::Troubles;
use grey_proof::Digest;
use grey_request::{ListedItem, fill_in};
use tokio::runtime::Handle;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::{Notify, oneshot, watch};

use self::idleness::Idleness;
pub use self::machine_end::Lifetime;
use self::machine_end::Termination;
use self::storing::{Resumable, Storing};
use super::devices::cdi;
use super::devices::gpus::Gpus;
use super::devices::meter::GpuMeter;
use super::disk_pause::DiskPause;
use super::inputs::{Inputs, MAX_BUCKET_WAIT};
use super::local_server::LocalServer;
use super::outbox::Outbox;
use super::{own_binary, xargs};
use crate::connection::contact::Contact;
use crate::date::attempt_date_ms;

/// How many messages are handled before the agent's outputs are executed.
const MESSAGES_PER_TURN: usize = 4_096;
/// How often a connected worker announces itself until a server accepts it.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(100);
/// How long a draining worker waits for its ended tasks and for the leader, before it leaves its tasks to its lease.
/// Uploads extend this.
const RETURN_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest stop grace at the end of a drain. The rest of [`RETURN_TIMEOUT`] remains to return the attempts.
const MAX_DRAIN_GRACE: Duration = Duration::from_secs(RETURN_TIMEOUT.as_secs() / 2);
/// How long a worker that ends without a drain waits for the leader to take back the tasks that have not started.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between checks of the attempts that wait for transfers.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The longest that the thread sleeps.
const MAX_SLEEP: Duration = Duration::from_millis(50);

/// The channels and services that the worker's thread uses.
pub(crate) struct WorkerWiring {
    pub(crate) leader: Leader,
    pub(crate) itself: Sender<WorkerMessage>,
    pub(crate) process: Arc<dyn Executor>,
    pub(crate) noop: Arc<dyn Executor>,
    pub(crate) inputs: Inputs,
    /// `None` in a local cluster, where no other worker could take the tasks.
    pub(crate) disk_pause: Option<DiskPause>,
    pub(crate) lifetime: Option<Lifetime>,
    /// Called when the leader accepts this worker for the first time.
    pub(crate) on_registration: Option<Box<dyn FnOnce() + Send>>,
    /// The worker takes no tasks until this is set. `None` if it does not wait for an appraisal, or not any more.
    pub(crate) is_appraised: Option<Arc<AtomicBool>>,
    /// Exports traces, if they are on.
    pub(crate) traces: Option<Arc<Traces>>,
    pub(crate) troubles: Troubles,
    pub(crate) runtime: Handle,
}

/// The way to the leader.
pub(crate) enum Leader {
    /// In this process.
    Here(Arc<dyn LocalServer>),
    /// Behind a connection.
    Elsewhere(UnboundedSender<FromWorker>),
}

/// Requests for an attempt that arrive before it runs.
#[derive(Default)]
struct PendingControl {
    stop: Option<StopReason>,
    timeout_ms: Option<u64>,
    /// Ends the preparation of its inputs, which may wait for disk space.
    stopped: Arc<Notify>,
    begun: Option<Instant>,
}

/// The end of a draining worker.
struct Drain {
    /// When running attempts are ended and returned; `None` afterwards.
    give_back_at: Option<Instant>,
    /// When the stop grace of these attempts ends.
    kill_at: Option<Instant>,
    /// The time from which uploads without progress count, and how long the worker waits for them.
    upload_timeout: Option<(Instant, Duration)>,
    /// When the worker leaves, unless it still waits for uploads.
    end_at: Instant,
    /// Whether running attempts stay with the shim, for the next worker process.
    keeps_running: bool,
    drained: oneshot::Sender<()>,
}

pub(crate) struct Worker {
    agent: Agent,
    outbox: Outbox,
    wiring: WorkerWiring,
    gpu_meter: Option<GpuMeter>,
    /// Attempts whose inputs are being prepared, and the requests for them.
    preparing: BTreeMap<AttemptId, PendingControl>,
    /// Those of them that have their inputs. They wait here while the worker has no lease.
    fetched: Vec<(Execution, Received)>,
    storing: BTreeMap<AttemptId, Storing>,
    resumable: BTreeMap<AttemptId, Resumable>,
    transfers_checked: Instant,
    /// The end of the lease as last sent to the executor, in microseconds of the agent's clock.
    lease_end_us: Option<u64>,
    /// The sending side of each [`Contact`].
    renewals: watch::Sender<u64>,
    /// Attempts that ended since this process started, by the class of their outcome.
    ended: BTreeMap<&'static str, u64>,
    last_elapse: Instant,
    announced: Instant,
    connected: bool,
    drain: Option<Drain>,
    termination: Termination,
    idleness: Idleness,
    /// Whether the idle time is over. The worker then waits for no server.
    has_idled: bool,
    when_idle: Option<(Duration, oneshot::Sender<()>)>,
    when_deregistered: Option<oneshot::Sender<()>>,
}

impl Worker {
    pub(crate) fn new(agent: Agent, journal: Journal, wiring: WorkerWiring) -> Result<Worker, NodeError> {
        let now = Instant::now();
        let connected = matches!(wiring.leader, Leader::Here(_));
        Ok(Worker {
            agent,
            outbox: Outbox::start(journal, wiring.itself.clone())?,
            gpu_meter: GpuMeter::start(&wiring.inputs.gpus),
            wiring,
            preparing: BTreeMap::new(),
            fetched: Vec::new(),
            transfers_checked: now,
            storing: BTreeMap::new(),
            resumable: BTreeMap::new(),
            lease_end_us: None,
            renewals: watch::Sender::new(0),
            ended: BTreeMap::new(),
            last_elapse: now,
            announced: now,
            connected,
            drain: None,
            termination: Termination::default(),
            idleness: Idleness::new(now),
            has_idled: false,
            when_idle: None,
            when_deregistered: None,
        })
    }

    /// Runs until the node ends or the outbox cannot be written.
    pub(crate) fn run(mut self, messages: &Receiver<WorkerMessage>) -> Result<(), NodeError> {
        let outcome = self.turns(messages);
        // A failure of the outbox ends the turns without an error of their own.
        outcome.and(self.outbox.end())
    }

    fn turns(&mut self, messages: &Receiver<WorkerMessage>) -> Result<(), NodeError> {
        if self.wiring.is_appraised.is_some() {
            self.agent.pause(None, |_| false);
        }
        loop {
            for executed in self.termination.decided(Instant::now()) {
                self.finished(executed);
            }
            self.check_transfers();
            self.end_drain();
            self.answer_waiters();
            self.check_pause();
            if let Some(meter) = &mut self.gpu_meter {
                meter.finish_round(&mut self.agent);
            }
            self.act()?;
            let wake = self.agent.next_wake_us().map_or(MAX_SLEEP, Duration::from_micros);
            let mut next = match messages.recv_timeout(wake.min(MAX_SLEEP)) {
                Ok(message) => Some(message),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            };
            self.elapse();
            let mut handled = 0;
            while let Some(message) = next {
                if matches!(message, WorkerMessage::End) {
                    return Ok(());
                }
                self.handle(message);
                handled += 1;
                next = if handled < MESSAGES_PER_TURN { messages.try_recv().ok() } else { None };
            }
            if self.connected && self.agent.is_down() && self.announced.elapsed() >= ANNOUNCE_INTERVAL {
                self.announced = Instant::now();
                self.agent.announce();
            }
        }
    }

    fn answer_waiters(&mut self) {
        if let Some((time, _)) = &self.when_idle {
            let has_tasks = self.agent.held() > 0 || self.agent.unreported() > 0;
            self.has_idled = self.idleness.measure(self.connected, has_tasks, Instant::now()) >= *time;
        }
        let idle = self.when_idle.take_if(|_| self.has_idled).map(|(_, waiter)| waiter);
        let deregistered = self.when_deregistered.take_if(|_| self.agent.is_registered());
        // A waiter is gone if the worker ends for another reason.
        idle.into_iter().chain(deregistered).for_each(|waiter| waiter.send(()).unwrap_or_default());
    }

    /// Ends the pause before the first appraisal. Afterwards the disk decides about pauses.
    fn check_pause(&mut self) {
        if let Some(registered) = self.wiring.on_registration.take_if(|_| self.agent.is_registered()) {
            registered();
        }
        if let Some(is_appraised) = &self.wiring.is_appraised {
            if is_appraised.load(Ordering::Acquire) && self.agent.resume() {
                self.wiring.is_appraised = None;
            }
        } else if let Some(pause) = &mut self.wiring.disk_pause {
            pause.check(&mut self.agent);
        }
    }

    fn check_transfers(&mut self) {
        if self.transfers_checked.elapsed() < CHECK_INTERVAL {
            return;
        }
        self.transfers_checked = Instant::now();
        if self.wiring.inputs.waits_for_bucket.swap(false, Ordering::Relaxed) {
            for (attempt, pending) in &self.preparing {
                if pending.begun.is_some_and(|begun| begun.elapsed() >= MAX_BUCKET_WAIT) {
                    self.agent.park(*attempt);
                }
            }
        }
        self.park_stalled();
        self.name_old_checkpoints();
        self.wait_for_uploads();
    }

    /// Returns the running attempts of a draining worker when their time is over, and says when nothing is left.
    fn end_drain(&mut self) {
        let Some(drain) = &mut self.drain else { return };
        let now = Instant::now();
        if drain.give_back_at.take_if(|at| *at <= now).is_some() {
            tracing::info!(attempts = self.agent.held(), "returning the tasks that have not finished");
            self.agent.give_back();
        }
        if drain.kill_at.take_if(|at| *at <= now).is_some() {
            self.agent.kill_given_back();
        }
        // Without a leader, the worker would wait for the whole time.
        if self.agent.is_empty() && !self.connected {
            drain.end_at = drain.end_at.min(now + LEAVE_TIMEOUT);
        }
        let is_done =
            if drain.keeps_running { self.agent.holds_only_running() } else { self.agent.is_drained() };
        if is_done || drain.end_at <= now || (self.has_idled && !self.connected) {
            if !drain.keeps_running {
                self.log_unstored();
            }
            let drain = self.drain.take();
            // The receiver is gone after a second signal.
            let _ = drain.map(|drain| drain.drained.send(()));
        }
    }

    fn elapse(&mut self) {
        let elapsed_us = u64::try_from(self.last_elapse.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.last_elapse += Duration::from_micros(elapsed_us);
        self.agent.elapse(elapsed_us);
    }

    fn handle(&mut self, message: WorkerMessage) {
        match message {
            WorkerMessage::FromLeader(message) => {
                if let grey_core::WorkerMessage::Saved(attempt, digest) = &message.message
                    && let Some(Resumable { answers, .. }) = self.resumable.get(attempt)
                {
                    answers.send_replace(Some(*digest));
                }
                self.agent.receive(message, attempt_date_ms());
            }
            WorkerMessage::SaveState(attempt, content, age) => {
                self.agent.save_state(attempt, *content, u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
            }
            WorkerMessage::Connected => {
                self.connected = true;
                // Earlier messages were lost.
                self.agent.unavailable();
                self.announced = Instant::now();
                self.agent.announce();
            }
            WorkerMessage::Disconnected => {
                self.connected = false;
                self.agent.unavailable();
            }
            WorkerMessage::Event(ExecutorEvent::Started(attempt)) => {
                tracing::debug!(task = %attempt.task, epoch = %attempt.epoch, "an attempt runs");
                self.waits_no_more(&attempt);
                self.idleness.has_started(attempt);
                self.agent.started(attempt);
            }
            WorkerMessage::Event(ExecutorEvent::Finished(executed)) => self.has_ended(*executed),
            WorkerMessage::Continued => self.termination.expect(Instant::now()),
            WorkerMessage::Terminated { is_final } => self.termination.has_come(is_final),
            WorkerMessage::Event(ExecutorEvent::Abilities(abilities)) => self.agent.set_abilities(abilities),
            WorkerMessage::Event(ExecutorEvent::Sampled(samples)) => {
                self.agent.sampled(&samples);
                if let Some(meter) = &mut self.gpu_meter {
                    meter.begin_round(&samples, &self.agent, &self.wiring.inputs.gpus);
                }
            }
            WorkerMessage::Labels(labels) => self.agent.has_labels(labels),
            WorkerMessage::Prepared(execution, Ok(received)) => self.fetched.push((*execution, received)),
            WorkerMessage::Prepared(execution, failure) => self.prepared(*execution, failure),
            WorkerMessage::Stored(attempt, result, usage) => {
                if self.storing.remove(&attempt).is_some() {
                    self.has_result(attempt, *result, usage);
                }
            }
            WorkerMessage::Persisted => self.agent.persisted(),
            WorkerMessage::Certified(certificate, tier) => self.agent.certified(certificate, *tier),
            WorkerMessage::Unreported(reply) => {
                let mut digests: Vec<Digest> =
                    self.agent.unreported_blobs().map(|blob| blob.digest).collect();
                let blobs = &self.wiring.inputs.blobs.local;
                let indexes: Vec<PathBuf> =
                    self.agent.unreported_indexes().map(|index| blobs.path_of(&index.digest)).collect();
                self.wiring.runtime.spawn_blocking(move || {
                    let listed = indexes
                        .iter()
                        .map(|index| item_lists::files(index, |file| digests.push(file.digest)));
                    // Without an answer, no blob is removed. A requester that has disconnected needs none.
                    if listed
                        .filter_map(Result::err)
                        .all(|error| error.kind() == std::io::ErrorKind::NotFound)
                    {
                        drop(reply.send(digests));
                    }
                });
            }
            WorkerMessage::CollectMetrics(reply) => {
                drop(reply.send(WorkerSample::of(&self.agent, &self.ended, self.checkpoint_age_s())))
            }
            WorkerMessage::Drain { time, upload_timeout, drained } => {
                self.begin_drain(time, upload_timeout, drained)
            }
            WorkerMessage::AbortDrain(reported) => self.abort_drain(reported),
            // The next worker process would not know such tasks, and each would lose a retry. A worker without a
            // connection also waits, because the servers may be electing a leader.
            WorkerMessage::Leave(drained) if self.connected || self.agent.held() > 0 => {
                let end_at = Instant::now() + LEAVE_TIMEOUT;
                self.drain = Some(Drain {
                    give_back_at: None,
                    kill_at: None,
                    upload_timeout: None,
                    end_at,
                    keeps_running: true,
                    drained,
                });
                self.agent.drain();
                self.agent.give_back_where(|attempt| self.preparing.contains_key(attempt));
            }
            WorkerMessage::WhenIdle(time, waiter) => self.when_idle = Some((time, waiter)),
            WorkerMessage::Deregister(waiter) => {
                self.agent.deregister();
                self.when_deregistered = Some(waiter);
            }
            WorkerMessage::Leave(_) | WorkerMessage::End => {}
        }
    }

    fn has_ended(&mut self, executed: Executed) {
        self.idleness.has_ended(executed.attempt, &executed.usage);
        let decided = match self.wiring.leader {
            // No other worker could run the task.
            Leader::Here(_) => Some(executed),
            Leader::Elsewhere(_) => self.termination.has_ended(executed, Instant::now()),
        };
        if let Some(executed) = decided {
            self.finished(executed);
        }
    }

    fn begin_drain(&mut self, time: Duration, upload_timeout: Duration, drained: oneshot::Sender<()>) {
        let give_back_at = Instant::now() + time;
        self.drain = Some(Drain {
            give_back_at: Some(give_back_at),
            kill_at: Some(give_back_at + MAX_DRAIN_GRACE),
            upload_timeout: Some((give_back_at, upload_timeout)),
            end_at: give_back_at + RETURN_TIMEOUT,
            keeps_running: false,
            drained,
        });
        self.agent.drain();
    }

    fn contact(&self) -> Contact {
        Contact::new(matches!(self.wiring.leader, Leader::Elsewhere(_)).then(|| self.renewals.subscribe()))
    }

    fn waits_no_more(&mut self, attempt: &AttemptId) {
        if let Some(pause) = &mut self.wiring.disk_pause {
            pause.waits_no_more(attempt);
        }
    }

    fn has_result(&mut self, attempt: AttemptId, mut result: AttemptResult, usage: Usage) {
        self.waits_no_more(&attempt);
        let resumable = self.resumable.remove(&attempt);
        if let Some(lifetime) = &mut self.wiring.lifetime {
            let has_checkpoint = resumable.is_some_and(|resumable| resumable.answers.borrow().is_some());
            lifetime.ends(attempt, &mut result, &usage, has_checkpoint, Instant::now());
        }
        *self.ended.entry(result.outcome.class()).or_default() += 1;
        if let Some(traces) = &self.wiring.traces {
            traces.attempt(
                attempt,
                self.agent.job(&attempt),
                &result,
                &usage,
                self.agent.gpu_series(&attempt),
            );
        }
        self.agent.finished(attempt, result, usage);
    }

    /// Removes the files of attempts on another thread, because many files take long.
    fn release(&self, attempts: Vec<AttemptId>) {
        let process = self.wiring.process.clone();
        let remove = move || attempts.into_iter().for_each(|attempt| process.release(attempt));
        self.wiring.runtime.spawn_blocking(remove);
    }

    /// Sends the end of the lease to the executor, which then ends the attempts, even if this process is gone. Call
    /// this before anything starts under the lease.
    fn tell_lease(&mut self) {
        let Some((end_us, now_us)) = self.agent.lease_end_and_now_us() else {
            if self.lease_end_us.take().is_some() {
                tracing::warn!(
                    attempts = self.agent.running(),
                    "no leader renewed the lease of this worker in time; each attempt is killed when its tolerance expires"
                );
            }
            return;
        };
        if self.lease_end_us == Some(end_us) {
            return;
        }
        self.lease_end_us = Some(end_us);
        // The agent's clock stands at its last update. The time since then is subtracted.
        let passed_us = u64::try_from(self.last_elapse.elapsed().as_micros()).unwrap_or(u64::MAX);
        let left_us = end_us.saturating_sub(now_us).saturating_sub(passed_us);
        let end_ns = grey_exec::boot_ns().saturating_add(left_us.saturating_mul(1_000));
        self.wiring.process.hold_until(end_ns);
        self.renewals.send_replace(self.agent.session());
    }

    fn act(&mut self) -> Result<(), NodeError> {
        self.agent.settle()?;
        loop {
            self.tell_lease();
            let outputs: Vec<Output> = self.agent.outputs().collect();
            if outputs.is_empty() && !self.start_fetched() {
                return Ok(());
            }
            for output in outputs {
                self.do_output(output)?;
            }
            self.agent.settle()?;
        }
    }

    fn do_output(&mut self, output: Output) -> Result<(), NodeError> {
        match output {
            // The receiver ends before this thread only when the node ends.
            Output::Send(message) => match &self.wiring.leader {
                Leader::Here(server) => server.send(message),
                Leader::Elsewhere(link) => drop(link.send(message)),
            },
            Output::Execute(start) => self.execute(start),
            Output::Adopt(start) => {
                let mut execution = execution(start, &self.wiring.inputs.gpus);
                if execution.spec.options.placeholders_everywhere.is_some()
                    && let Err(error) = fill_in(Arc::make_mut(&mut execution.spec))
                {
                    tracing::warn!(task = %execution.attempt.task, %error, "the outputs of an adopted task keep their placeholders");
                }
                self.save_states(&execution);
                self.wiring.inputs.trees.hold(&mut execution);
                self.wiring.process.adopt(execution);
            }
            Output::Release(attempts) => self.release(attempts),
            Output::Stop(attempt, reason) => match self.preparing.get_mut(&attempt) {
                Some(pending) => {
                    pending.stop = Some(reason);
                    pending.stopped.notify_one();
                }
                None => match self.storing.get(&attempt) {
                    Some(_) if self.agent.is_unwanted(&attempt) => self.drop_outputs(attempt),
                    Some(Storing { is_cancelled, .. }) if reason.outcome() == Outcome::Cancelled => {
                        is_cancelled.store(true, Ordering::Relaxed)
                    }
                    _ => self.wiring.process.stop(attempt, reason),
                },
            },
            Output::ChangeTimeout(attempt, timeout_ms) => match self.preparing.get_mut(&attempt) {
                Some(pending) => pending.timeout_ms = Some(timeout_ms),
                None => self.wiring.process.change_timeout(attempt, timeout_ms),
            },
            Output::Tolerate(attempt, tolerance) => self.wiring.process.tolerate(attempt, tolerance),
            Output::Persist(changes) => self.outbox.change(changes),
        }
        Ok(())
    }

    fn execute(&mut self, start: Start) {
        let (stage, assigned_index) = (start.stage.clone(), start.assigned_index);
        let is_full = start.spec.options.full_isolation.is_some();
        let devices = if is_full { start.devices.clone() } else { Vec::new() };
        let mut execution = execution(start, &self.wiring.inputs.gpus);
        self.add_traceparent(&mut execution);
        if let Some(lifetime) = &mut self.wiring.lifetime {
            lifetime.begins(&execution, Instant::now());
        }
        if let (Some(pause), ExecutorKind::Process) = (&mut self.wiring.disk_pause, execution.spec.executor) {
            pause.starts(execution.attempt);
        }
        match execution.spec.executor {
            ExecutorKind::Noop => return self.wiring.noop.start(execution),
            ExecutorKind::Process
                if stage.is_none()
                    && devices.is_empty()
                    && !needs_preparation(&execution.spec)
                    && self.wiring.inputs.has_room(&execution.spec) =>
            {
                self.save_states(&execution);
                return self.wiring.process.start(execution);
            }
            ExecutorKind::Process => {}
        }
        self.agent.fetches(execution.attempt);
        let pending = PendingControl { begun: Some(Instant::now()), ..PendingControl::default() };
        let stopped = pending.stopped.clone();
        self.preparing.insert(execution.attempt, pending);
        let inputs = Inputs { task: Some(execution.attempt.task), ..self.wiring.inputs.clone() };
        let itself = self.wiring.itself.clone();
        let mut contact = self.contact();
        self.wiring.runtime.spawn(async move {
            let preparation = async {
                loop {
                    let (session, mut prepared) = (contact.session(), execution.clone());
                    match prepare(&inputs, &mut prepared, stage.clone(), assigned_index, devices.clone())
                        .await
                    {
                        Err(GatherError::Failed(_)) if contact.was_interrupted(session).await => {}
                        outcome => return outcome.inspect(|_| execution = prepared),
                    }
                }
            };
            let outcome = tokio::select! {
                outcome = preparation => outcome,
                () = stopped.notified() => Err(GatherError::Failed("the attempt was stopped".to_owned())),
            };
            drop(itself.send(WorkerMessage::Prepared(Box::new(execution), outcome)));
        });
    }

    /// Names the attempt's span to its processes, unless the task names another one.
    fn add_traceparent(&self, execution: &mut Execution) {
        const VARIABLE: &str = "TRACEPARENT";
        let (Some(traces), Ok(job)) = (&self.wiring.traces, execution.job.parse()) else { return };
        let is_set = execution.spec.environment.iter().any(|(name, _)| name == VARIABLE);
        if execution.spec.executor == ExecutorKind::Process && !is_set {
            let value = traces.traceparent(job, execution.attempt);
            Arc::make_mut(&mut execution.spec).environment.push((VARIABLE.to_owned(), value));
        }
    }

    /// Starts or ends the attempts that have their inputs and need not wait for a lease. Returns whether there were any.
    fn start_fetched(&mut self) -> bool {
        let waiting = self.fetched.len();
        for (execution, received) in core::mem::take(&mut self.fetched) {
            let is_stopped =
                self.preparing.get(&execution.attempt).is_some_and(|pending| pending.stop.is_some());
            if is_stopped || self.agent.has_fetched(execution.attempt) {
                self.prepared(execution, Ok(received));
            } else {
                self.fetched.push((execution, received));
            }
        }
        self.fetched.len() < waiting
    }

    fn prepared(&mut self, mut execution: Execution, outcome: Result<Received, GatherError>) {
        let pending = self.preparing.remove(&execution.attempt).unwrap_or_default();
        if let Some(begun) = pending.begun {
            let wait_ms = u32::try_from(begun.elapsed().as_millis()).unwrap_or(u32::MAX);
            self.agent.waited_for_inputs(execution.attempt, wait_ms);
        }
        if let Some(timeout_ms) = pending.timeout_ms {
            Arc::make_mut(&mut execution.spec).timeout_ms = timeout_ms;
        }
        let (result, usage) = match (pending.stop, outcome) {
            (None, Ok(_)) if self.agent.is_parked(&execution.attempt) => {
                returned("it gave up its CPUs while its inputs waited for the bucket")
            }
            (None, Err(GatherError::NoRoom(reason))) => returned(&reason),
            (None, Ok(Received { item, gathered })) => {
                if let Some(record) = self.agent.received(execution.attempt, item.as_ref(), &gathered) {
                    execution.record = record;
                }
                self.save_states(&execution);
                return self.wiring.process.start(execution);
            }
            (Some(reason), _) => stopped_before_start(reason, attempt_date_ms()),
            (None, Err(GatherError::Refused(reason))) => {
                unstarted(Outcome::InputRefused, &reason, attempt_date_ms())
            }
            (None, Err(GatherError::Absent(reason))) => {
                unstarted(Outcome::Infrastructure, &reason, attempt_date_ms())
            }
            (None, Err(GatherError::Failed(reason))) => unstarted(
                Outcome::Infrastructure,
                &format!("an input cannot be read: {reason}"),
                attempt_date_ms(),
            ),
        };
        self.has_result(execution.attempt, result, usage);
    }
}

/// The result with which an attempt goes back to the queue, without counting as a failure.
fn returned(reason: &str) -> (AttemptResult, Usage) {
    let message = [AttemptResult::RETURNED, reason].concat();
    let (mut result, usage) = unstarted(Outcome::Infrastructure, &message, attempt_date_ms());
    result.added.add_notes([Note::new(NoteKind::Returned, &message)]);
    (result, usage)
}

/// The execution of an attempt, still without its inputs.
fn execution(start: Start, gpus: &Gpus) -> Execution {
    let mut spec = start.spec;
    if spec.timeout_ms != start.timeout_ms {
        Arc::make_mut(&mut spec).timeout_ms = start.timeout_ms;
    }
    let own_gpus = start.devices.iter().find(|(kind, _)| kind == GPU).map(|(_, numbers)| numbers.as_slice());
    let hidden_nodes = gpus.hidden_nodes(&spec, own_gpus.unwrap_or_default());
    for (kind, numbers) in start.devices {
        if kind == GPU {
            gpus.show(Arc::make_mut(&mut spec), &numbers);
        }
        let numbers: Vec<String> = numbers.iter().map(u32::to_string).collect();
        Arc::make_mut(&mut spec)
            .environment
            .push((format!("GREY_DEVICE_{}", kind.to_uppercase()), numbers.join(",")));
    }
    let (attempt, tenant, job) = (start.attempt, start.tenant, start.job);
    let (index, record) = (start.index, start.record);
    let secrets = SecretValues::default();
    let surroundings = Surroundings { hidden_nodes, ..Surroundings::default() };
    Execution {
        attempt,
        tenant,
        job,
        index,
        spec,
        stdin: None,
        inputs: Vec::new(),
        blobs: BTreeMap::new(),
        store: None,
        secrets,
        surroundings,
        held: Vec::new(),
        record,
    }
}

/// Whether a task needs files or directories before its start.
fn needs_preparation(spec: &TaskSpec) -> bool {
    let has_surroundings = spec.options.mounts.is_some()
        || spec.options.trees.is_some()
        || spec.options.workdir.is_some()
        || spec.options.api_access.is_some()
        || spec.options.own_binary.is_some();
    let has_files = spec.blobs().next().is_some() || spec.options.saved_state.is_some();
    has_files || has_surroundings || spec.options.has_secrets() || spec.options.placeholders.is_some()
}

/// Fetches an attempt's inputs and checks their content, including the files of other tasks.
async fn prepare(
    inputs: &Inputs,
    execution: &mut Execution,
    stage: Option<Arc<Stage>>,
    assigned_index: u64,
    devices: Vec<(String, Vec<u32>)>,
) -> Result<Received, GatherError> {
    let (mut hold, mut received) = (inputs.blobs.local.hold(), Received::default());
    if let Some(stage) = stage {
        let gathered =
            inputs.gather(&stage, (execution.attempt.task, &execution.spec), assigned_index).await?;
        let directories = gathered.directories.iter().map(InputDirectory::manifest_entry);
        received.gathered = gathered.files.iter().map(InputFile::manifest_entry).chain(directories).collect();
        let spec = Arc::make_mut(&mut execution.spec);
        let in_place = format!("{}/", grey_core::IN_PLACE);
        spec.inputs.extend(gathered.files.into_iter().map(|file| match file.path.strip_prefix(&in_place) {
            Some(path) => InputFile { path: path.to_owned(), ..file },
            None => file,
        }));
        if !gathered.directories.is_empty() {
            spec.options.directories.get_or_insert_default().extend(gathered.directories);
        }
        let item = match (stage.items, stage.items.and_then(Items::list)) {
            (Some(Items::Numbers(first)), _) => Some(ListedItem::number(first, execution.index)),
            (_, Some(list)) => Some(inputs.item(list, execution.index, &mut hold).await?.for_task(spec)),
            _ => None,
        };
        if let Some(item) = item {
            received.item = Some(item.manifest_entry());
            spec.add_file_of_item(item.file);
            spec.environment.push((grey_variables::ITEM.to_owned(), item.text));
        }
    }
    if execution.spec.options.placeholders.is_some()
        || execution.spec.environment.iter().any(|(name, _)| name == grey_variables::ITEM)
    {
        fill_in(Arc::make_mut(&mut execution.spec))
            .map_err(|error| GatherError::Refused(error.to_string()))?;
    }
    inputs.make_room(&execution.spec, &mut hold).await?;
    if let Some(stdin) = &execution.spec.stdin {
        execution.stdin = Some(inputs.path(stdin, &mut hold).await?);
    }
    xargs::expand(execution).await?;
    execution.inputs.extend(inputs.paths(&execution.spec.inputs, &mut hold).await?);
    for directory in execution.spec.options.directories.iter().flatten() {
        execution.blobs.extend(inputs.directory(&directory.content, &mut hold).await?);
    }
    if let Some(state) = &execution.spec.options.saved_state {
        execution.blobs.extend(inputs.directory(state, &mut hold).await?);
    }
    if let Some(times) = &execution.spec.options.input_times {
        execution.blobs.insert(times.digest, inputs.path(times, &mut hold).await?);
    }
    execution.held.push(Arc::new(hold));
    execution.store = Some(Arc::new(inputs.store()));
    let options = &execution.spec.options;
    execution.surroundings.directories =
        match (&options.mounts, options.full_isolation.and(options.workdir.as_ref())) {
            (None, Some(workdir)) => inputs.mounts.around(&execution.tenant, workdir.as_ref()),
            (mounts, _) => inputs.mounts.directories(&execution.tenant, mounts.as_ref())?,
        };
    inputs.trees.show(inputs, execution).await?;
    cdi::add_devices(&inputs.cdi_directories, &inputs.gpus, execution, devices).await?;
    own_binary::provide(execution)?;
    // The last step, so that values are in memory for as short as possible.
    if execution.spec.options.has_secrets() {
        execution.secrets = inputs.secrets(execution.attempt).await?;
        for layer in &mut execution.surroundings.layers {
            layer.variables.retain(|name, _| execution.secrets.variables.iter().all(|(own, _)| own != name));
        }
    }
    if execution.spec.options.api_access.is_some() {
        inputs.api_access.provide(execution).await?;
    }
    Ok(received)
}
