//! Supervises one program, as the init of its namespace or as the reaper of its orphans.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::pipe::PipeFlags;
use rustix::process::{Pid, Signal, WaitOptions};

use super::exec::{self, Programs};
use super::lease::{Due, LeaseWatch};
use super::processes::{Signals, descendants, parents_by_process};
use super::program::{self, StartError};
use super::{Failure, Opened, TaskInput, send, warning, writers};
use crate::directory::KILLED_WRITER;
use crate::os::clock::{in_ns, timespec};
use crate::os::fence::Fence;
use crate::os::system::{self, SingleThread};
use crate::protocol::plan::{
    CONTROL_CONNECTION, CONTROL_EXEC, CONTROL_INTERRUPT, CONTROL_SIGNAL, CONTROL_SOCKETS, CONTROL_TERMINATE,
    Plan, Report, Stage,
};
use crate::reads::tracer::Tracer;
use crate::sandbox::network::gateway::Started;

/// The time that other processes get after the end of the main one, unless they are writing an output.
const STRAGGLER_TIME: Duration = Duration::from_secs(1);
/// The interval of checks for stragglers. The end of a grandchild sends this process no signal.
const STRAGGLER_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

/// Runs the plan's program. Returns after every descendant is gone and reaped, and the end is reported.
pub(super) fn supervise(
    thread: &SingleThread,
    lease: LeaseWatch<'_>,
    plan: &Plan,
    opened: &Opened,
    (gateway, input): (Option<Started>, TaskInput),
    channel: &OwnedFd,
) -> Result<(), Failure> {
    let process = || Failure::at(Stage::Process);
    let signals = system::child_signals().map_err(process())?;
    let tracer = plan.is_watched.then(|| Tracer::start(thread, plan)).transpose().map_err(process())?;
    let (verdict, answer) =
        rustix::pipe::pipe_with(PipeFlags::CLOEXEC).map_err(io::Error::from).map_err(process())?;
    let isolated = plan.fence != Fence::Subreaper;
    let main = program::start(thread, plan, opened, &answer, tracer.as_ref()).map_err(process())?;
    drop((answer, tracer));
    let programs = Programs::new(thread, plan, opened);
    let watched = Watched {
        plan,
        main,
        isolated,
        verdict: Some(verdict),
        status: None,
        lease,
        programs,
        gateway,
        input,
    };
    watched.watch(&signals, channel)
}

struct Watched<'a> {
    plan: &'a Plan,
    main: Pid,
    isolated: bool,
    /// Closed by a successful exec, or filled by a failed one.
    verdict: Option<OwnedFd>,
    /// The main process's wait status.
    status: Option<i32>,
    lease: LeaseWatch<'a>,
    programs: Programs<'a>,
    /// The gateway of the task's network, until it ends.
    gateway: Option<Started>,
    input: TaskInput,
}

impl Watched<'_> {
    fn watch(mut self, signals: &OwnedFd, channel: &OwnedFd) -> Result<(), Failure> {
        let mut failure = None;
        let (has_gateway, mut is_killed, mut is_terminated) = (self.gateway.is_some(), false, false);
        let mut is_interrupted = false;
        // A task whose gateway was killed for lack of memory would wait for its network until its timeout.
        while self.status.is_none() && failure.is_none() && self.gateway.is_some() == has_gateway {
            // The program may have run from here on, so errors are not reported as a failed start.
            let spoken = self.wait(signals, channel).map_err(Failure::at(Stage::Descendants))?;
            if spoken.verdict {
                failure = self.read_verdict(channel).err();
            }
            if spoken.child {
                self.reap(signals).map_err(Failure::at(Stage::Descendants))?;
            }
            self.programs.end_abandoned();
            if spoken.control {
                let order = exec::receive(channel);
                is_killed |= kills(order.0);
                is_interrupted |= order.0 == CONTROL_INTERRUPT;
                is_terminated |= [CONTROL_TERMINATE, CONTROL_INTERRUPT].contains(&order.0);
                match order {
                    (CONTROL_TERMINATE, _) => self.terminate(Signal::TERM),
                    (CONTROL_INTERRUPT, _) => self.terminate(Signal::INT),
                    (order @ CONTROL_SIGNAL.., _) => self.warn(order - CONTROL_SIGNAL),
                    (CONTROL_EXEC, descriptors) => self.programs.start(descriptors),
                    (CONTROL_SOCKETS, descriptors) => self.programs.send_sockets(&descriptors),
                    (CONTROL_CONNECTION, pipes) => self.connect(pipes),
                    _ => break,
                }
            }
            if let TaskInput::Feed(feed) = &mut self.input {
                feed.advance().map_err(Failure::at(Stage::Descendants))?;
                if feed.is_starved() {
                    is_killed = true;
                    break;
                }
            }
            if spoken.lease
                && self.status.is_none()
                && self.lease_is_over().map_err(Failure::at(Stage::Descendants))?
            {
                break;
            }
        }
        // A program that exits on the `SIGTERM` of the tolerance has not finished its work, whatever its status.
        let is_over = self.lease.has_ended();
        if self.status.is_some() && failure.is_none() && !is_killed {
            let failed = || Failure::at(Stage::Descendants);
            if is_interrupted {
                self.terminate_those_deaf_to_interrupts().map_err(failed())?;
            }
            if self.wait_for_stragglers(signals, channel, is_terminated || is_over).map_err(failed())? {
                self.drain_gateway(signals, channel).map_err(failed())?;
            }
        }
        self.kill_everything().map_err(Failure::at(Stage::Descendants))?;
        if let TaskInput::Feed(feed) = std::mem::replace(&mut self.input, TaskInput::File) {
            feed.finish().map_err(Failure::at(Stage::Descendants))?;
        }
        if is_over {
            send(channel, Report::LeaseEnded);
            return Ok(());
        }
        if failure.is_none() {
            // If the main process ended first, its verdict is still in the pipe.
            failure = self.read_verdict(channel).err();
        }
        match (failure, self.status) {
            (Some(NotRun::Reported), _) | (None, None) => Ok(()),
            (Some(NotRun::Failed(failure)), _) => Err(failure),
            (None, Some(status)) => {
                send(channel, Report::Ended(status, system::consumed_by_children()));
                Ok(())
            }
        }
    }

    fn connect(&mut self, pipes: Vec<OwnedFd>) {
        match &mut self.input {
            TaskInput::File => {}
            TaskInput::Channel(channel) => channel.pass(&pipes),
            TaskInput::Feed(feed) => feed.connect(pipes),
        }
    }

    /// Waits until the gateway has passed on the last data of the task, which the kernel would deliver on a real
    /// network. The end of the lease, or of the grace time of a stop, ends the wait.
    fn drain_gateway(&mut self, signals: &OwnedFd, channel: &OwnedFd) -> io::Result<()> {
        let Some(gateway) = &self.gateway else { return Ok(()) };
        // Their ends close their connections. `kill_everything` finds those that this pass misses.
        for pid in parents_by_process()?.into_keys().filter(|pid| ![Pid::INIT, gateway.pid].contains(pid)) {
            let _ = rustix::process::kill_process(pid, Signal::KILL);
        }
        gateway.drain();
        while self.gateway.is_some() && self.wait_after_end(signals, channel, None)? {}
        Ok(())
    }

    /// A shell starts its background processes with `SIGINT` ignored, so Ctrl-C would wait for them until its time is over.
    fn terminate_those_deaf_to_interrupts(&self) -> io::Result<()> {
        for pid in parents_by_process()?.into_keys() {
            if rustix::process::getpgid(Some(pid)) == Ok(self.main) && Signals::of(pid).ignores(Signal::INT) {
                // It may have exited meanwhile.
                let _ = rustix::process::kill_process(pid, Signal::TERM);
            }
        }
        Ok(())
    }

    /// Waits for the processes that outlive the main one. After a `SIGTERM`, its process group gets the whole grace
    /// time, because a shell ends at once while its program saves its work. Returns false if the attempt must end now.
    fn wait_for_stragglers(
        &mut self,
        signals: &OwnedFd,
        channel: &OwnedFd,
        is_terminated: bool,
    ) -> io::Result<bool> {
        if !self.has_stragglers()? {
            return Ok(true);
        }
        send(channel, Report::MainEnded);
        let began = Instant::now();
        while self.has_stragglers()? {
            let has_grace = is_terminated && rustix::process::test_kill_process_group(self.main).is_ok();
            if !has_grace && began.elapsed() >= STRAGGLER_TIME {
                let Some(output) = self.output_in_progress()? else { break };
                let timeout_ms = self.plan.supervision.as_ref().map_or(0, |rules| rules.writer_timeout_ms);
                // A task that has failed or was stopped has no complete result to wait for.
                if is_terminated
                    || self.status != Some(0)
                    || began.elapsed() >= Duration::from_millis(timeout_ms)
                {
                    // The worker learns of it by a file, which passes shims of every version.
                    if let Ok(mut file) = File::create_new(self.plan.behind_fence(KILLED_WRITER)) {
                        // Without the path, the task still fails.
                        let _ = file.write_all(&output);
                    }
                    break;
                }
            }
            if !self.wait_after_end(signals, channel, Some(&STRAGGLER_INTERVAL))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The processes of the task with their parents, each after its parent.
    fn processes(&self) -> io::Result<Vec<(Pid, Pid)>> {
        let mut found = descendants(rustix::process::getpid(), &parents_by_process()?);
        found.retain(|(pid, _)| self.gateway.as_ref().is_none_or(|gateway| gateway.pid != *pid));
        Ok(found)
    }

    /// The path of an output that a process is still writing. It is empty for the task's streams.
    fn output_in_progress(&self) -> io::Result<Option<Vec<u8>>> {
        let mut pids = Vec::from_iter(self.processes()?.into_iter().map(|(pid, _)| pid));
        // The program of a user who has entered the attempt is no work of the task.
        if self.programs.sockets().next().is_some() {
            pids.retain(|pid| rustix::process::getpgid(Some(*pid)) == Ok(self.main));
        }
        Ok(writers::output_in_progress(self.plan, &pids))
    }

    fn has_stragglers(&mut self) -> io::Result<bool> {
        if self.reap_the_last(WaitOptions::NOHANG)? {
            return Ok(false);
        }
        let Some(gateway) = &self.gateway else { return Ok(true) };
        Ok(parents_by_process()?.into_keys().any(|pid| ![Pid::INIT, gateway.pid].contains(&pid)))
    }

    /// Waits for the next event after the end of the main process. Returns false if the attempt must end now.
    fn wait_after_end(
        &mut self,
        signals: &OwnedFd,
        channel: &OwnedFd,
        timeout: Option<&Timespec>,
    ) -> io::Result<bool> {
        let waited_for = [Some(signals), Some(channel), self.lease.timer()];
        let mut descriptors: Vec<_> =
            waited_for.iter().flatten().map(|descriptor| PollFd::new(*descriptor, PollFlags::IN)).collect();
        match poll(&mut descriptors, timeout) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let has_order = descriptors.get(1).is_some_and(|descriptor| !descriptor.revents().is_empty());
        if (has_order && kills(exec::receive(channel).0)) || self.lease_is_over()? {
            return Ok(false);
        }
        self.reap(signals)?;
        Ok(true)
    }

    fn wait(&self, signals: &OwnedFd, channel: &OwnedFd) -> io::Result<Spoken> {
        let waited_for = [Some(signals), Some(channel), self.verdict.as_ref(), self.lease.timer()];
        let mut descriptors: Vec<_> =
            waited_for.iter().flatten().map(|descriptor| PollFd::new(*descriptor, PollFlags::IN)).collect();
        // Their results do not count: each turn looks at all programs.
        descriptors.extend(self.programs.sockets().map(|socket| PollFd::new(socket, PollFlags::IN)));
        let mut timeout = None;
        if let TaskInput::Feed(feed) = &self.input {
            descriptors.extend(feed.awaited());
            timeout = feed.timeout().map(|left| timespec(in_ns(left)));
        }
        match poll(&mut descriptors, timeout.as_ref()) {
            Err(Errno::INTR) => return Ok(Spoken::default()),
            result => result?,
        };
        let mut seen = descriptors.iter().map(|descriptor| !descriptor.revents().is_empty());
        let [child, control, verdict, lease] =
            waited_for.map(|descriptor| descriptor.is_some() && seen.next().unwrap_or(false));
        Ok(Spoken { child, control, verdict, lease })
    }

    /// Whether the attempt must end now for lack of contact. Sends `SIGTERM` when its tolerance has just ended.
    fn lease_is_over(&mut self) -> io::Result<bool> {
        let due = self.lease.check()?;
        if due == Due::Terminate {
            self.terminate(Signal::TERM);
        }
        Ok(due == Due::Kill)
    }

    /// Reads whether the program was started, once.
    fn read_verdict(&mut self, channel: &OwnedFd) -> Result<(), NotRun> {
        let Some(verdict) = self.verdict.take() else { return Ok(()) };
        match program::read_answer(&verdict) {
            None => {
                send(channel, Report::Started);
                Ok(())
            }
            Some(StartError::NotStarted(why, error)) => {
                send(channel, Report::NotStarted(why, error));
                Err(NotRun::Reported)
            }
            Some(StartError::Failed(stage, error)) => Err(NotRun::Failed(Failure {
                stage,
                error: io::Error::from_raw_os_error(error),
                position: 0,
            })),
        }
    }

    /// Reaps every process that has ended, and stores the main one's status.
    fn reap(&mut self, signals: &OwnedFd) -> io::Result<()> {
        let mut drained = [0; 128];
        // One readable signal stands for any number of ended children, so its content does not matter.
        let _ = rustix::io::read(signals, &mut drained);
        loop {
            match rustix::process::wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) => self.note(pid, status.as_raw()),
                Ok(None) | Err(Errno::CHILD) => return Ok(()),
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn note(&mut self, pid: Pid, status: i32) {
        if pid == self.main {
            self.status = Some(status);
        } else if self.gateway.take_if(|gateway| gateway.pid == pid).is_none() {
            self.programs.ended(pid, status);
        }
    }

    /// Sends the warning before the timeout.
    fn warn(&self, number: u8) {
        let Some(signal) = Signal::from_named_raw(number.into()).filter(|_| self.status.is_none()) else {
            return;
        };
        let targets = if self.plan.supervision.as_ref().is_none_or(|rules| rules.warns_only_main) {
            vec![self.main]
        } else {
            warning::handlers(signal, &self.processes().unwrap_or_default())
        };
        for pid in targets {
            // It may have exited meanwhile.
            let _ = rustix::process::kill_process(pid, signal);
        }
    }

    fn terminate(&self, signal: Signal) {
        // A stopped process handles the signal only once it continues.
        for signal in [signal, Signal::CONT] {
            // Before the main process has its own group, signal the process itself.
            if rustix::process::kill_process_group(self.main, signal).is_err() && self.status.is_none() {
                let _ = rustix::process::kill_process(self.main, signal);
            }
        }
    }

    /// Kills and reaps until no child is left.
    fn kill_everything(&mut self) -> io::Result<()> {
        if self.isolated {
            system::kill_namespace()?;
            loop {
                match rustix::process::wait(WaitOptions::empty()) {
                    Ok(Some((pid, status))) => self.note(pid, status.as_raw()),
                    Ok(None) | Err(Errno::INTR) => {}
                    Err(Errno::CHILD) => return Ok(()),
                    Err(error) => return Err(error.into()),
                }
            }
        }
        self.kill_descendants()
    }

    /// Without a namespace: kills all descendants that `/proc` shows, until the last child is reaped. Orphans become
    /// children of this process. Each round waits only for a child that it has just killed.
    fn kill_descendants(&mut self) -> io::Result<()> {
        // Most tasks leave no process behind, so `/proc` is read only if a child is left.
        let mut options = WaitOptions::NOHANG;
        while !self.reap_the_last(options)? {
            options = WaitOptions::NOHANG;
            let this = rustix::process::getpid();
            for (pid, parent) in descendants(this, &parents_by_process()?) {
                let killed = rustix::process::kill_process(pid, Signal::KILL).is_ok();
                if killed && parent == this {
                    options = WaitOptions::empty();
                }
            }
        }
        Ok(())
    }

    /// Reaps ended children, after waiting for one unless `NOHANG` is given. Returns true when no child is left.
    fn reap_the_last(&mut self, mut options: WaitOptions) -> io::Result<bool> {
        loop {
            match rustix::process::wait(options) {
                Ok(Some((pid, status))) => {
                    self.note(pid, status.as_raw());
                    options = WaitOptions::NOHANG;
                }
                Ok(None) => return Ok(false),
                Err(Errno::INTR) => {}
                Err(Errno::CHILD) => return Ok(true),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Whether an order of the shim ends the attempt at once.
fn kills(order: u8) -> bool {
    order < CONTROL_SIGNAL
        && ![CONTROL_TERMINATE, CONTROL_INTERRUPT, CONTROL_EXEC, CONTROL_SOCKETS, CONTROL_CONNECTION]
            .contains(&order)
}

#[derive(Default)]
struct Spoken {
    child: bool,
    control: bool,
    verdict: bool,
    lease: bool,
}

enum NotRun {
    /// The shim has already received the report.
    Reported,
    Failed(Failure),
}
