//! Supervises one program, as the init of its namespace or as the reaper of its orphans.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::pipe::PipeFlags;
use rustix::process::{Pid, Signal, WaitOptions};

use super::exec::{self, Programs};
use super::lease::{Due, LeaseWatch};
use super::program::{self, StartError};
use super::{Failure, Opened, TaskInput, send};
use crate::directory::KILLED_STRAGGLERS;
use crate::os::clock::{in_ns, timespec};
use crate::os::fence::Fence;
use crate::os::system::{self, SingleThread};
use crate::protocol::plan::{
    CONTROL_CONNECTION, CONTROL_EXEC, CONTROL_INTERRUPT, CONTROL_SIGNAL, CONTROL_SOCKETS, CONTROL_TERMINATE,
    Plan, Report, Stage,
};
use crate::reads::tracer::Tracer;
use crate::sandbox::network::gateway::Started;

/// The time that other processes get after the end of the main one. A filter such as `> >(gzip)` still has data then.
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
                    (order @ CONTROL_SIGNAL.., _) => self.signal(order - CONTROL_SIGNAL),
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
            if rustix::process::getpgid(Some(pid)) == Ok(self.main) && ignores_interrupts(pid) {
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
                self.mark_stragglers();
                break;
            }
            if !self.wait_after_end(signals, channel, Some(&STRAGGLER_INTERVAL))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Tells the worker by a file, which passes shims and workers of every version. The program of a user who has
    /// entered the attempt is no work of the task.
    fn mark_stragglers(&self) {
        let is_entered = self.programs.sockets().next().is_some();
        if !is_entered || rustix::process::test_kill_process_group(self.main).is_ok() {
            // A missing note is no reason to lose the result.
            let _ = File::create_new(self.plan.behind_fence(KILLED_STRAGGLERS));
        }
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

    fn signal(&self, number: u8) {
        if let Some(signal) = Signal::from_named_raw(number.into()).filter(|_| self.status.is_none()) {
            // The process is not reaped, so the pid is still its own.
            let _ = rustix::process::kill_process(self.main, signal);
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

fn ignores_interrupts(pid: Pid) -> bool {
    let status =
        std::fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero())).unwrap_or_default();
    let mask =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (Signal::INT.as_raw() - 1)) != 0)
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

/// The parent of every process that `/proc` shows.
fn parents_by_process() -> io::Result<HashMap<Pid, Pid>> {
    let mut parents = HashMap::new();
    for entry in std::fs::read_dir("/proc")? {
        let name = entry?.file_name();
        let pid = name.to_str().and_then(|name| name.parse().ok()).and_then(Pid::from_raw);
        let Some(pid) = pid else { continue };
        // The process may have ended since the listing.
        let Ok(stat) = std::fs::read(format!("/proc/{}/stat", pid.as_raw_nonzero())) else { continue };
        if let Some(parent) = parent_in_stat(&stat) {
            parents.insert(pid, parent);
        }
    }
    Ok(parents)
}

/// The fourth field of `/proc/<pid>/stat`. The second is the program's name, which may hold anything, brackets too.
fn parent_in_stat(stat: &[u8]) -> Option<Pid> {
    let after_name = stat.iter().rposition(|byte| *byte == b')')?.checked_add(1)?;
    let fields = std::str::from_utf8(stat.get(after_name..)?).ok()?;
    fields.split_ascii_whitespace().nth(1)?.parse().ok().and_then(Pid::from_raw)
}

/// Every process below `ancestor` with its parent.
fn descendants(ancestor: Pid, parents: &HashMap<Pid, Pid>) -> Vec<(Pid, Pid)> {
    let mut children: HashMap<Pid, Vec<Pid>> = HashMap::new();
    for (pid, parent) in parents {
        children.entry(*parent).or_default().push(*pid);
    }
    let mut found = Vec::new();
    let mut seen = HashSet::from([ancestor]);
    let mut waiting = vec![ancestor];
    while let Some(parent) = waiting.pop() {
        for pid in children.get(&parent).map_or(&[][..], Vec::as_slice) {
            // The listing is not atomic, so a reused pid could close a circle.
            if seen.insert(*pid) {
                found.push((*pid, parent));
                waiting.push(*pid);
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pid(number: i32) -> Pid {
        Pid::from_raw(number).unwrap()
    }

    #[test]
    fn parent_pid_is_parsed_after_name_with_brackets_and_spaces() {
        assert_eq!(parent_in_stat(b"17 (a) S 99 (b)) S 4 17 17 0"), Some(pid(4)));
        for wrong in [&b""[..], b"17 (a", b"17 (a)", b"17 (a) S", b"17 (a) S x"] {
            assert_eq!(parent_in_stat(wrong), None);
        }
    }

    #[test]
    fn descendants_include_all_levels_and_cycles_terminate() {
        let parents = HashMap::from(
            [(2, 1), (3, 2), (4, 3), (5, 1), (6, 5), (7, 8), (8, 7)]
                .map(|(child, parent)| (pid(child), pid(parent))),
        );
        assert_eq!(descendants(pid(2), &parents), vec![(pid(3), pid(2)), (pid(4), pid(3))]);
        assert_eq!(descendants(pid(7), &parents), vec![(pid(8), pid(7))]);
        assert!(descendants(pid(9), &parents).is_empty());
    }
}
