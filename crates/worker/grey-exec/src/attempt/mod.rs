//! One attempt, from its directory to its outcome, on a thread of its own.
//!
//! The shim ends the attempt: at its timeout, at the end of the lease, or on request. This thread stores its output and
//! collects its files. Another worker can take over at any moment.

mod cache_facts;
mod distributed;
mod home;
mod isolation;
pub(crate) mod limits;
mod offered_input;
mod outcome;
mod output_files;
mod prepare;
mod separation;
pub(crate) mod shortage;
mod stable_path;
mod start_fault;
mod user;

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use grey_agent::{Captured, CapturedFile, Executed, Execution, StopReason};
use grey_core::limits::MESSAGE_BYTES;
use grey_core::{
    AttemptId, AttemptResult, Content, Note, NoteKind, Outcome, ResultFields, SandboxLevel, UnixUser, Usage,
    UsageSource, amount,
};
use limits::{Capped, Limits};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::pipe::PipeFlags;
use shortage::{OUTPUT_FILLS_DISK, Shortages, is_shortage};

use crate::directory::owner::directory_owner;
use crate::directory::{AttemptDirectory, STDERR, STDOUT, WorkDirectory};
use crate::download_cache::{CacheError, DownloadCaches, HeldCache};
use crate::inputs::{Inputs, NotPlaced, Placement};
use crate::noop::wall_clock_ms;
use crate::os::clock::{in_ns, monotonic_ns, timespec};
use crate::os::fence::Fence;
use crate::output::capture::{Capture, Taken};
use crate::output::combined::Combined;
use crate::output::places::has_own_home;
use crate::output::state::left_behind;
use crate::output::watch::OutputWatch;
use crate::protocol::message::{Clock, End, Halted, ToShim};
use crate::protocol::plan::{Plan, Report};
use crate::protocol::record::{self, Kept};
use crate::reads::Inspector;
use crate::sandbox::network::spec::NetworkOptions;
use crate::sandbox::prepare::{Confined, Confiner};
use crate::separation::separator::{Inseparable, Separator};
use crate::shim_client::connection::{Found, Outgoing};
use crate::shim_client::mailbox::{Ending, Mailbox};
use crate::shim_client::pending_control::{NotAsked, PendingControl};
use crate::shim_client::{SHIM_TIMEOUT, ShimClient};
use crate::usage::sampler::{Peaks, Sampler, Sampling, Source};
use crate::user::database::Accounts;

/// Bytes moved from a stream at once: a pipe's usual capacity.
const READ_BYTES: usize = 64 * 1024;
/// The retry interval for output that does not fit on the disk.
const ROOM_RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Outcome and message of a stopped attempt.
fn stopped(reason: StopReason) -> (Outcome, &'static str) {
    let message = match reason {
        StopReason::Cancelled | StopReason::KeyboardInterrupt => "the task was cancelled",
        StopReason::LeaseEnded => AttemptResult::LEASE_EXPIRED,
        StopReason::Infrastructure | StopReason::Drained => "the worker stopped the attempt",
        StopReason::Interrupted { .. } => "the cluster interrupted the attempt",
    };
    (reason.outcome(), message)
}

/// The result of an attempt that never ran.
pub(crate) fn never_ran(
    attempt: AttemptId,
    sandbox: SandboxLevel,
    outcome: Outcome,
    message: &str,
) -> Executed {
    Executed {
        attempt,
        outcome,
        sandbox,
        usage_source: UsageSource::None,
        usage: Usage { started_at_ms: wall_clock_ms(), ..Usage::default() },
        stdout: Captured::Inline(Vec::new()),
        stderr: Captured::Inline(Vec::new()),
        files: Vec::new(),
        message: bounded(message),
        added: ResultFields::default(),
    }
}

/// The result of an attempt that was stopped before it ran.
pub(crate) fn stopped_early(attempt: AttemptId, sandbox: SandboxLevel, reason: StopReason) -> Executed {
    let (outcome, message) = stopped(reason);
    let mut executed = never_ran(attempt, sandbox, outcome, message);
    executed.added.add_notes(reason.note());
    executed
}

fn bounded(message: &str) -> String {
    let end = message.floor_char_boundary(MESSAGE_BYTES);
    message.get(..end).unwrap_or_default().to_owned()
}

/// Parts that all attempts of an executor share.
pub(crate) struct Ground<'a> {
    pub(crate) work: &'a WorkDirectory,
    pub(crate) shim_client: &'a ShimClient,
    pub(crate) fence: Fence,
    pub(crate) shortages: &'a Shortages,
    /// The limits of the level `limits`, or why they cannot be enforced.
    pub(crate) limits: Result<&'a Limits, &'a str>,
    /// The surroundings of the level `full`; `None` if they cannot be made.
    pub(crate) confiner: Option<&'a Confiner>,
    /// The separator, or why there is none. `Ok(None)` if the worker trusts its submitters.
    pub(crate) separator: Result<Option<&'a Separator>, &'a Inseparable>,
    pub(crate) network: &'a NetworkOptions,
    pub(crate) sampler: &'a Sampler,
    pub(crate) inputs: &'a Inputs,
    pub(crate) inspector: &'a Inspector,
    pub(crate) accounts: &'a Accounts,
    pub(crate) download_caches: &'a Arc<DownloadCaches>,
}

/// The result of [`run`] and [`resume`].
pub(crate) enum Ran {
    Ended(Box<Executed>),
    /// The attempt goes on, and the next worker adopts it.
    Left,
    /// The machine lacks a resource for the start. Nothing has run. The caller removes what was prepared.
    Lacked(io::Error),
}

/// The reason why an attempt does not start.
enum NotStarted {
    Ended(Outcome, String),
    Stopped(StopReason),
    Lacked(io::Error),
}

impl NotStarted {
    fn failed(what: &str, error: io::Error) -> NotStarted {
        if is_shortage(&error) {
            NotStarted::Lacked(error)
        } else {
            NotStarted::Ended(Outcome::Infrastructure, format!("{what}: {error}"))
        }
    }
}

/// Runs an attempt to its end and returns when every process of it is gone. Calls `started` when the program runs.
pub(crate) fn run(
    ground: &Ground<'_>,
    execution: &Execution,
    pending_control: &PendingControl,
    brought: &Combined,
    started: &dyn Fn(),
) -> Ran {
    start_and_run(ground, execution, pending_control, brought, started).unwrap_or_else(|why| match why {
        NotStarted::Lacked(error) => Ran::Lacked(error),
        NotStarted::Stopped(reason) => {
            Ran::Ended(Box::new(stopped_early(execution.attempt, ground.fence.level(), reason)))
        }
        NotStarted::Ended(outcome, message) => {
            Ran::Ended(Box::new(never_ran(execution.attempt, ground.fence.level(), outcome, &message)))
        }
    })
}

fn start_and_run(
    ground: &Ground<'_>,
    execution: &Execution,
    pending_control: &PendingControl,
    brought: &Combined,
    started: &dyn Fn(),
) -> Result<Ran, NotStarted> {
    let account = user::account(ground, execution)?;
    let (started_at_ms, started_ns) = (wall_clock_ms(), monotonic_ns());
    let attempt = execution.attempt;
    let directory = (ground.work.create(attempt, directory_owner(execution)))
        .map_err(|error| NotStarted::failed("the attempt's directory cannot be created", error))?;
    let mut plan = first_plan(ground, execution, &directory)?;
    ground.download_caches.purge(execution).map_err(|error| match error {
        CacheError::InUse => NotStarted::Ended(Outcome::InputRefused, error.to_string()),
        CacheError::Io(error) => NotStarted::failed("the download cache cannot be purged", error),
    })?;
    let cache = ground.download_caches.hold(execution);
    let no_home = |error| NotStarted::failed("the task's home cannot be prepared", error);
    let is_full = execution.spec.options.full_isolation.is_some();
    let mapped = account.as_ref().map(|account| account.identity.user);
    let separator = separation::separator(ground, execution)?;
    let has_tenant_user = is_full || separator.is_some();
    let user = mapped.or(execution.spec.attempt_facts().user.filter(|_| has_tenant_user));
    let shown = cache.as_ref().map(|cache| cache.open(user, is_full)).transpose().map_err(no_home)?;
    account.iter().try_for_each(|account| user::log_in(account, execution, shown.as_ref(), &mut plan))?;
    separation::follow_network_rule(ground, execution, &mut plan);
    if let Some(separator) = separator {
        separation::separate(separator, execution, shown.as_ref(), &mut plan)?;
    }
    let capped = isolation::cap(ground, execution, &mut plan)?;
    let confined = isolation::confine(
        ground,
        execution,
        capped.as_ref(),
        account.as_deref(),
        shown.as_ref(),
        &mut plan,
    )?;
    if has_own_home(&execution.spec) {
        home::create(&directory, plan.user()).map_err(no_home)?;
        shown
            .iter()
            .try_for_each(|shown| home::link_cache(&directory, shown, execution, &mut plan))
            .map_err(no_home)?;
    }
    place_inputs(ground, execution, &directory, plan.user(), pending_control)?;
    let level = level_of(capped.as_ref(), confined.as_ref(), ground.fence.level());
    let made = record::write(&plan, &execution.record).and_then(|file| {
        let (stdout, stderr, mailbox) = (pipe()?, pipe()?, Arc::new(Mailbox::new()?));
        let pipes = [stdout[0].try_clone()?, stderr[0].try_clone()?];
        Ok((file, stdout, stderr, mailbox, pipes))
    });
    let (file, [stdout, their_stdout], [stderr, their_stderr], mailbox, pipes) =
        made.map_err(|error| NotStarted::failed("the attempt cannot be watched", error))?;
    let asked = pending_control.begin(|timeout_ms| {
        let clock = Clock { started_ns, started_at_ms, timeout_ms };
        let message = ToShim::Start(attempt, ground.fence, clock);
        let descriptors = vec![file, their_stdout, their_stderr, stdout, stderr];
        ground.shim_client.start(attempt, Outgoing { message, descriptors }, &mailbox)?;
        if let Some(grace_ms) = execution.spec.options.stop_grace_ms {
            ground.shim_client.say(ToShim::Grace(attempt, grace_ms));
        }
        if let Some(warning) = execution.spec.options.warning {
            ground.shim_client.say(ToShim::Warn(attempt, warning));
        }
        Ok(())
    });
    asked.map_err(|why| match why {
        NotAsked::Stopped(reason) => NotStarted::Stopped(reason),
        NotAsked::Failed(error) => NotStarted::failed("the shim cannot be started", error),
    })?;
    let captures =
        [Capture::new(STDOUT, brought.stdout.clone()), Capture::new(STDERR, brought.stderr.clone())];
    let ran = (started_ns, started_at_ms);
    let pipes = pipes.map(Some);
    let watched =
        Watched { level, mailbox, brought, captures, pipes, capped, confined, cache, may_begin_again: true };
    Ok(Running::new(ground, execution, pending_control, &directory, watched).run(ran, started))
}

/// The plan of an attempt, without its isolation.
fn first_plan(
    ground: &Ground<'_>,
    execution: &Execution,
    directory: &AttemptDirectory,
) -> Result<Plan, NotStarted> {
    let stable_path = stable_path::choose(ground, execution, directory)
        .map_err(|error| NotStarted::failed("the place of the project cannot be created", error))?;
    let mut plan = prepare::plan(ground.fence, execution, directory, stable_path)
        .map_err(|message| NotStarted::Ended(Outcome::Infrastructure, message))?;
    let options = &execution.spec.options;
    plan.is_watched = execution.spec.is_watched() && ground.shim_client.takes_watches();
    plan.has_channel = options.channel.is_some();
    if ground.shim_client.takes_new_plans() {
        plan.supervision = Some(prepare::supervision(&execution.spec));
    }
    if plan.is_watched && ground.shim_client.takes_new_plans() {
        plan.absent_files.extend(options.absent_files.as_deref().unwrap_or_default().iter().map(Into::into));
    }
    Ok(plan)
}

fn place_inputs(
    ground: &Ground<'_>,
    execution: &Execution,
    directory: &AttemptDirectory,
    user: Option<UnixUser>,
    pending_control: &PendingControl,
) -> Result<(), NotStarted> {
    let placement = Placement {
        user,
        may_mount: ground.fence == Fence::Namespaces,
        work: ground.work,
        owner: directory_owner(execution).filter(|_| ground.fence.level() >= SandboxLevel::PidNamespace),
        is_stopped: &|| pending_control.stop_reason().is_some(),
    };
    match ground.inputs.place(execution, directory, &placement) {
        // A stopped attempt ends below, before the shim gets it.
        Ok(()) | Err(NotPlaced::Stopped) => {}
        Err(NotPlaced::Refused(message)) => return Err(NotStarted::Ended(Outcome::InputRefused, message)),
        Err(NotPlaced::Failed(None, error)) => {
            return Err(NotStarted::failed("the inputs cannot be placed", error));
        }
        Err(NotPlaced::Failed(Some(path), error)) => {
            let path = path.get(..path.floor_char_boundary(256)).unwrap_or_default();
            let what = format!("the input `{path}` cannot be placed in the working directory");
            return Err(NotStarted::failed(&what, error));
        }
    }
    Ok(())
}

/// Resumes an attempt that a shim holds, and ends as [`run`] does. Its inputs are not available, so an attempt whose
/// start lacked a resource fails instead of starting again.
pub(crate) fn resume(
    ground: &Ground<'_>,
    execution: &Execution,
    found: Found,
    pending_control: &PendingControl,
    brought: &Combined,
    started: &dyn Fn(),
) -> Ran {
    let resumed = ground.work.reopen(found.attempt).and_then(|directory| {
        let stdout = Capture::resume(STDOUT, brought.stdout.clone(), &directory)?;
        let captures = [stdout, Capture::resume(STDERR, brought.stderr.clone(), &directory)?];
        brought.resume(&directory);
        Ok((directory, captures))
    });
    let (directory, captures) = match resumed {
        Ok(resumed) => resumed,
        Err(error) => {
            // Without the directory, its output cannot be stored.
            ground.shim_client.release(found.attempt);
            found.mailbox.wait_for_guard(SHIM_TIMEOUT);
            let message = format!("the attempt cannot continue in its directory: {error}");
            let level = ground.fence.level();
            return Ran::Ended(Box::new(never_ran(found.attempt, level, Outcome::Infrastructure, &message)));
        }
    };
    let pipes = found.pipes.map_or([None, None], |pipes| pipes.map(Some));
    let ran = (found.clock.started_ns, found.clock.started_at_ms);
    // The attempt keeps the fence with which it was started.
    let Kept { resource_caps, confinement, .. } = found.kept;
    let capped = resource_caps
        .zip(ground.limits.ok())
        .map(|(resource_caps, limits)| Capped::new(limits, resource_caps));
    let confined =
        confinement.zip(ground.confiner).map(|(confinement, confiner)| confiner.resume(&confinement));
    let level = level_of(capped.as_ref(), confined.as_ref(), found.fence.level());
    let mailbox = found.mailbox;
    let cache = ground.download_caches.hold(execution);
    let watched =
        Watched { level, mailbox, brought, captures, pipes, capped, confined, cache, may_begin_again: false };
    Running::new(ground, execution, pending_control, &directory, watched).run(ran, started)
}

/// The level of an attempt with these limits and surroundings behind a fence of the level `fence`.
fn level_of(
    capped: Option<&Capped<'_>>,
    confined: Option<&Confined<'_>>,
    fence: SandboxLevel,
) -> SandboxLevel {
    match (capped, confined) {
        (Some(_), Some(_)) => SandboxLevel::Full,
        (Some(_), None) => SandboxLevel::Limits,
        (None, _) => fence,
    }
}

fn pipe() -> io::Result<[OwnedFd; 2]> {
    let (reading, writing) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC)?;
    Ok([reading, writing])
}

/// One of the two output streams.
struct Stream {
    pipe: Option<OwnedFd>,
    capture: Capture,
}

/// Handles and state of a running attempt.
struct Watched<'a> {
    level: SandboxLevel,
    capped: Option<Capped<'a>>,
    confined: Option<Confined<'a>>,
    cache: Option<HeldCache>,
    mailbox: Arc<Mailbox>,
    brought: &'a Combined,
    captures: [Capture; 2],
    pipes: [Option<OwnedFd>; 2],
    may_begin_again: bool,
}

struct Running<'a> {
    ground: &'a Ground<'a>,
    level: SandboxLevel,
    execution: &'a Execution,
    pending_control: &'a PendingControl,
    directory: &'a AttemptDirectory,
    mailbox: Arc<Mailbox>,
    capped: Option<Capped<'a>>,
    /// Kept until the last process is gone.
    confined: Option<Confined<'a>>,
    cache: Option<HeldCache>,
    brought: &'a Combined,
    streams: [Stream; 2],
    may_begin_again: bool,
    is_started: bool,
    is_over: bool,
    /// Whether the disk is full, so that output stays in the pipes.
    lacks_room: bool,
    output_watch: OutputWatch,
    usage_source: UsageSource,
    /// Outcome and message of the first problem with its output.
    trouble: Option<(Outcome, String)>,
    /// The facts in the message of its result.
    notes: Vec<Note>,
    /// The list of its changes, if its task asks for one.
    changes: Option<Vec<u8>>,
    private_outputs: Option<Box<[String]>>,
    /// Whether it has dropped files that a task without `best_effort_outputs` would have failed for.
    has_dropped_outputs: bool,
    /// The place where its directory stays after its release, because its result lacks files.
    held_at: Option<std::path::PathBuf>,
}

impl<'a> Running<'a> {
    fn new(
        ground: &'a Ground<'a>,
        execution: &'a Execution,
        pending_control: &'a PendingControl,
        directory: &'a AttemptDirectory,
        watched: Watched<'a>,
    ) -> Running<'a> {
        let Watched { level, capped, confined, cache, mailbox, brought, captures, pipes, may_begin_again } =
            watched;
        let ([out, err], [stdout, stderr]) = (captures, pipes);
        let streams = [Stream { pipe: stdout, capture: out }, Stream { pipe: stderr, capture: err }];
        let (is_started, is_over, lacks_room, trouble) = (false, false, false, None);
        Running {
            ground,
            level,
            execution,
            pending_control,
            directory,
            mailbox,
            capped,
            confined,
            cache,
            brought,
            streams,
            may_begin_again,
            is_started,
            is_over,
            lacks_room,
            output_watch: OutputWatch::new(&execution.spec),
            usage_source: UsageSource::ResourceUsage,
            trouble,
            notes: Vec::new(),
            changes: None,
            private_outputs: None,
            has_dropped_outputs: false,
            held_at: None,
        }
    }

    fn run(mut self, (started_ns, started_at_ms): (u64, u64), started: &dyn Fn()) -> Ran {
        let (ending, peaks) = self.watch(started_ns, started);
        self.is_over = true;
        match ending {
            Ending::Left => {
                self.capped.take().into_iter().for_each(Capped::leave);
                self.confined.take().into_iter().for_each(Confined::leave);
                self.cache.take().into_iter().for_each(HeldCache::leave);
                return Ran::Left;
            }
            Ending::Ended(End { halted: None, last, .. }) if self.may_begin_again => {
                if let Some(error) = last.and_then(lacked) {
                    return Ran::Lacked(error);
                }
            }
            _ => {}
        }
        // Every process of the attempt is gone, so the pipes hold all the output that is left. Do not wait for a
        // process outside the attempt that still has a descriptor.
        for number in 0..self.streams.len() {
            while self.take(number) || self.lacks_room {
                if std::mem::take(&mut self.lacks_room) {
                    std::thread::sleep(ROOM_RETRY_INTERVAL);
                }
            }
        }
        let Ending::Ended(end) = ending else {
            // The guard ends after its shim. Until then, processes of the attempt may run.
            self.mailbox.wait_for_guard(SHIM_TIMEOUT);
            let waited = self.ground.work.wait_for_guard(self.execution.attempt);
            let message = match waited {
                Ok(()) => "the shim that held the attempt was lost".to_owned(),
                Err(error) => format!("the shim that held the attempt was lost: {error}"),
            };
            let duration_us = monotonic_ns().saturating_sub(started_ns) / 1_000;
            let usage = Usage { started_at_ms, duration_us, ..Usage::default() };
            return Ran::Ended(Box::new(self.finish((Outcome::Infrastructure, message), Vec::new(), usage)));
        };
        self.ground.inputs.kept.ended(self.execution.attempt);
        let measured = self.capped.as_mut().and_then(|capped| match capped.usage() {
            Ok(usage) => Some(usage),
            Err(error) => {
                tracing::warn!(%error, "the usage of an attempt cannot be read from its cgroup");
                None
            }
        });
        let left_bytes = self.capped.as_ref().map_or(0, Capped::left_bytes);
        let (mut outcome, mut files) = (self.outcome(end), Vec::new());
        let killed =
            self.capped.as_ref().zip(measured).and_then(|(capped, used)| capped.out_of_memory(&used));
        if let Some(killed) = killed.filter(|_| is_own_end(outcome.0)) {
            outcome = killed;
        }
        if is_own_end(outcome.0)
            && let Some(requeued) = self.requeued()
        {
            outcome = requeued;
        }
        if let Outcome::Exited(status) = outcome.0 {
            (files, outcome) = self.collect(status);
            if outcome.0.is_success() {
                outcome = self.killed_writer().unwrap_or(outcome);
            }
        } else if self.keeps_files(outcome.0, end.halted) {
            files = self.collect_rest(&mut outcome.1);
        }
        let peak_memory_bytes = match measured.and_then(|used| used.peak_memory_bytes) {
            // The kernel has reclaimed all cached files before it killed a process.
            Some(peak_bytes) if outcome.0 == Outcome::OutOfMemory => peak_bytes,
            peak_bytes => Peaks { cached_bytes: peaks.cached_bytes.max(left_bytes), ..peaks }
                .needed_bytes(end.consumed.peak_memory_bytes, peak_bytes),
        };
        let usage = Usage {
            started_at_ms,
            duration_us: end.ended_ns.saturating_sub(started_ns) / 1_000,
            cpu_time_us: measured.map_or(end.consumed.cpu_time_us, |used| used.cpu_time_us),
            peak_memory_bytes,
        };
        if measured.is_some() {
            self.usage_source = UsageSource::ControlGroup;
        }
        Ran::Ended(Box::new(self.finish(outcome, files, usage)))
    }

    /// Stores the output until the attempt is over, and has it sampled meanwhile.
    fn watch(&mut self, started_ns: u64, started: &dyn Fn()) -> (Ending, Peaks) {
        let mut sampling: Option<Sampling<'_>> = None;
        loop {
            let news = self.mailbox.look();
            if news.is_started && !self.is_started {
                self.is_started = true;
                started();
            }
            if let Some(ending) = news.ending {
                return (ending, sampling.map(|sampling| sampling.peaks()).unwrap_or_default());
            }
            if self.is_started && sampling.is_none() {
                let (directory, group) =
                    (self.directory.path.clone(), self.capped.as_ref().map(Capped::group));
                let source = Source { started_ns, directory, group, mailbox: self.mailbox.clone() };
                sampling = Some(self.ground.sampler.watch(self.execution.attempt, source));
            }
            self.check_files();
            self.check_disk();
            for (number, is_readable) in self.wait().into_iter().enumerate() {
                if is_readable {
                    self.take(number);
                }
            }
        }
    }

    /// Waits for news or output, and returns which streams are readable. After a lack of disk space, it first waits up
    /// to `ROOM_RETRY_INTERVAL` for news only. A task that fills its pipe blocks meanwhile.
    fn wait(&mut self) -> [bool; 2] {
        if std::mem::take(&mut self.lacks_room) {
            let again = timespec(in_ns(ROOM_RETRY_INTERVAL));
            let _ =
                poll(&mut [PollFd::from_borrowed_fd(self.mailbox.descriptor(), PollFlags::IN)], Some(&again));
        }
        let mut descriptors = vec![PollFd::from_borrowed_fd(self.mailbox.descriptor(), PollFlags::IN)];
        let mut places = [None; 2];
        for (place, stream) in places.iter_mut().zip(&self.streams) {
            if let Some(pipe) = &stream.pipe {
                *place = Some(descriptors.len());
                descriptors.push(PollFd::new(pipe, PollFlags::IN));
            }
        }
        let measure_in = self.capped.as_ref().filter(|_| self.trouble.is_none()).map(Capped::measure_in);
        // Round up, so that the measurement is due afterwards.
        let timeout = measure_in.map(|left| timespec(in_ns(left).saturating_add(1)));
        // After an error (a signal, or a lack of memory) the caller polls again.
        let watch = self.output_watch.timeout();
        let timeout = [timeout, watch].into_iter().flatten().min_by_key(|left| (left.tv_sec, left.tv_nsec));
        let _ = poll(&mut descriptors, timeout.as_ref());
        let is_ready =
            |place: usize| descriptors.get(place).is_some_and(|descriptor| !descriptor.revents().is_empty());
        places.map(|place| place.is_some_and(is_ready))
    }

    /// Stops the attempt if its output files are larger than the rest of its output limit.
    fn check_files(&mut self) {
        let left_bytes = self.left_bytes();
        if self.output_watch.is_over(self.directory, &self.execution.spec, left_bytes) {
            self.output_watch.end();
            self.halt(Halted::OutputLimit, Outcome::OutputLimit, over_limit(self.execution));
        }
    }

    /// Stops an attempt whose files are over its disk cap.
    fn check_disk(&mut self) {
        if self.trouble.is_none()
            && let Some(capped) = &mut self.capped
            && let Some(message) = capped
                .check_disk(self.directory.descriptor())
                .or_else(|| self.cache.as_mut()?.objection(capped.disk_cap_bytes()))
        {
            self.halt(Halted::OutputLimit, Outcome::OutputLimit, message);
        }
    }

    /// The rest of the output limit.
    fn left_bytes(&self) -> u64 {
        let taken =
            self.streams.iter().fold(0u64, |sum, stream| sum.saturating_add(stream.capture.size_bytes()));
        self.execution.spec.output_limit_bytes.saturating_sub(taken)
    }

    /// Stores output of a stream. Returns false if there is none, or if it cannot be stored yet.
    fn take(&mut self, number: usize) -> bool {
        let most = usize::try_from(self.left_bytes()).unwrap_or(usize::MAX).min(READ_BYTES);
        let Some(stream) = self.streams.get_mut(number) else { return false };
        let Some(pipe) = &stream.pipe else { return false };
        let taken = if most == 0 || self.trouble.is_some() {
            crate::output::capture::look(pipe)
        } else if number == 0 && self.brought.needs_mark() {
            // Most tasks write nothing after their errors, and need no list.
            crate::output::capture::look(pipe).and_then(|seen| {
                if seen != Taken::Bytes(0) {
                    return Ok(seen);
                }
                self.brought.mark(self.directory);
                stream.capture.take(pipe, most, self.directory)
            })
        } else {
            stream.capture.take(pipe, most, self.directory)
        };
        match taken {
            Ok(Taken::Bytes(0)) => {
                let message = over_limit(self.execution);
                self.halt(Halted::OutputLimit, Outcome::OutputLimit, message);
                self.pass_over(number)
            }
            Ok(Taken::Bytes(_)) => true,
            Ok(Taken::Nothing) => false,
            Ok(Taken::End) => {
                stream.pipe = None;
                false
            }
            // The end of a cancelled attempt frees disk space, so it waits for none.
            Err(error) if is_shortage(&error) && self.is_over && self.pending_control.is_cancelled() => {
                self.trouble = Some((Outcome::Cancelled, format!("its last output is lost: {error}")));
                self.pass_over(number)
            }
            Err(error) if is_shortage(&error) && !self.fills_the_disk() => {
                self.ground.shortages.note(&error);
                self.lacks_room = true;
                false
            }
            Err(error) => {
                use io::ErrorKind::{AlreadyExists, IsADirectory, NotFound, PermissionDenied};
                // The worker has made the directory, so only the task causes these errors in it.
                let (outcome, message) = match error.kind() {
                    NotFound if !self.ground.work.path().exists() => {
                        (Outcome::Infrastructure, "the worker's data directory was removed".to_owned())
                    }
                    AlreadyExists | IsADirectory | NotFound | PermissionDenied => (
                        Outcome::OutputRefused,
                        format!(
                            "the task changed the directory above its working directory, which stores its output: {error}"
                        ),
                    ),
                    _ if is_shortage(&error) => (Outcome::OutputLimit, OUTPUT_FILLS_DISK.to_owned()),
                    _ => (Outcome::Infrastructure, format!("the output cannot be stored: {error}")),
                };
                self.halt(Halted::OutputLost, outcome, message);
                self.pass_over(number)
            }
        }
    }

    /// Whether the attempt's own output uses more than half of the disk. Waiting for space would then be in vain.
    fn fills_the_disk(&self) -> bool {
        let taken =
            self.streams.iter().fold(0u64, |sum, stream| sum.saturating_add(stream.capture.size_bytes()));
        let disk = rustix::fs::fstatvfs(self.directory.descriptor());
        disk.is_ok_and(|disk| taken > disk.f_blocks.saturating_mul(disk.f_frsize) / 2)
    }

    /// Discards output that is not kept, so that no writer blocks on a full pipe. After the end of the attempt, it
    /// closes the pipe instead.
    fn pass_over(&mut self, number: usize) -> bool {
        let Some(stream) = self.streams.get_mut(number) else { return false };
        let has_some = |pipe: &OwnedFd| matches!(crate::output::capture::look(pipe), Ok(Taken::Bytes(_)));
        let Some(pipe) = stream.pipe.as_ref().filter(|pipe| !self.is_over && has_some(pipe)) else {
            stream.pipe = None;
            return false;
        };
        let mut buffer = vec![0; READ_BYTES];
        match rustix::io::read(pipe, &mut buffer) {
            Ok(1..) | Err(Errno::INTR) => {}
            _ => stream.pipe = None,
        }
        stream.pipe.is_some()
    }

    /// Stops the attempt because of its output. The first reason stays. The shim receives it before output is
    /// discarded, so that another worker would report the same.
    fn halt(&mut self, why: Halted, outcome: Outcome, message: String) {
        if self.trouble.is_none() {
            self.trouble = Some((outcome, message));
            self.ground.shim_client.say(ToShim::Halt(self.execution.attempt, why, false));
        }
    }

    /// Builds the result from outcome, output and files.
    fn finish(
        self,
        (outcome, message): (Outcome, String),
        files: Vec<CapturedFile>,
        usage: Usage,
    ) -> Executed {
        let (sandbox, usage_source) = (self.level, self.usage_source);
        let mut added = self.facts_for_cache(outcome);
        added.stdin_read_bytes =
            self.input_record().map(|record| record.read_bytes).filter(|bytes| *bytes > 0);
        let (outcome, message) = self.with_absent_file(outcome, message);
        let message = self.with_likely_cause(outcome, message);
        let resumes = self.execution.spec.options.resume.filter(|()| !outcome.is_success());
        let message = match resumes.and_then(|()| left_behind(self.directory)) {
            Some(note) if message.is_empty() => format!("exit code {}; {note}", outcome.exit_code()),
            Some(note) => format!("{message}; {note}"),
            None => message,
        };
        let message = self.with_held_files(message);
        let spec = &self.execution.spec;
        // Servers give a result with files room for its lists. Any other has only the rest of its limit.
        let has_room =
            |list: &Vec<u8>| spec.options.large_outputs.is_some() || list.len() as u64 <= self.left_bytes();
        let order =
            self.brought.encoded_order().filter(|list| spec.takes_command_results() && has_room(list));
        let [stdout, stderr] = self.streams.map(|stream| stream.capture.finish(self.directory));
        let executed = |stdout, stderr, files, outcome, message: &str| Executed {
            attempt: self.execution.attempt,
            outcome,
            sandbox,
            usage_source,
            usage,
            stdout,
            stderr,
            files,
            message: bounded(message),
            added,
        };
        match (stdout, stderr) {
            (Ok(stdout), Ok(stderr)) => {
                let mut executed = executed(stdout, stderr, files, outcome, &message);
                executed.added.add_notes(self.notes);
                executed.added.private_outputs = self.private_outputs;
                executed.added.changes = self.changes.map(|list| Box::new(Content::Inline(list)));
                executed.added.stream_order = order.map(|list| Box::new(Content::Inline(list)));
                executed
            }
            (Err(error), _) | (_, Err(error)) => {
                let message = format!("the stored output was changed: {error}");
                let nothing = || Captured::Inline(Vec::new());
                executed(nothing(), nothing(), Vec::new(), Outcome::OutputRefused, &message)
            }
        }
    }

    /// Adds notes to the result, and returns their texts for its message.
    fn say(&mut self, notes: impl IntoIterator<Item = (NoteKind, String)>) -> String {
        let mut texts = Vec::new();
        for (kind, text) in notes {
            self.notes.push(Note::new(kind, &text));
            texts.push(text);
        }
        texts.join("; ")
    }
}

/// Whether an attempt ended because of its own processes. A lack of memory then explains the end, also that of a task
/// that waited for a killed process until its timeout.
fn is_own_end(outcome: Outcome) -> bool {
    matches!(
        outcome,
        Outcome::Exited(_)
            | Outcome::Signaled(_)
            | Outcome::TimedOut
            | Outcome::CommandNotExecutable
            | Outcome::OutputRefused
    )
}

/// The lack of a resource that kept the program from starting, if the guard reported one.
fn lacked(last: Report) -> Option<io::Error> {
    match last {
        Report::Failed(stage, error, _) => shortage::behind(stage, error),
        // A lack of memory may be the program's own fault.
        Report::NotStarted(_, error) => {
            let error = io::Error::from_raw_os_error(error);
            (is_shortage(&error) && error.kind() != io::ErrorKind::OutOfMemory).then_some(error)
        }
        _ => None,
    }
}

fn over_limit(execution: &Execution) -> String {
    let limit_bytes = execution.spec.output_limit_bytes;
    let limit = amount::size(limit_bytes);
    format!("the output is larger than its limit of {limit} ({limit_bytes} bytes); `output_limit` raises it")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_cut_between_characters() {
        let long = "é".repeat(MESSAGE_BYTES);
        let cut = bounded(&format!("a{long}"));
        assert_eq!(cut.len(), MESSAGE_BYTES - 1);
        assert_eq!(bounded("short"), "short");
    }
}
