//! The connection to one shim, and the thread that listens to it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::process::Child;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use grey_core::{AttemptId, Tolerance};
use parking_lot::{Mutex, MutexGuard};
use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use rustix::net::Shutdown;

use super::SHIM_TIMEOUT;
use super::mailbox::{Ending, Mailbox};
use crate::os::clock::{boot_ns, timespec};
use crate::os::datagram::{self, Got, Sent};
use crate::os::fence::Fence;
use crate::os::process_handle::ProcessHandle;
use crate::protocol::message::{Clock, FromShim, MESSAGE_BYTES, ToShim};
use crate::protocol::record::Kept;

/// The ping interval while the shim holds attempts.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest poll timeout, in nanoseconds.
const MIN_POLL_NS: u64 = 10_000_000;
/// The time after the end of the lease in which a shim must end all attempts.
const AFTER_LEASE: Duration = Duration::from_millis(250);

/// An attempt that the shim held when this worker connected.
pub(crate) struct Found {
    pub(crate) attempt: AttemptId,
    pub(crate) fence: Fence,
    pub(crate) clock: Clock,
    /// Its limits and surroundings, and the record of the worker that started it.
    pub(crate) kept: Kept,
    /// The reading ends of its streams; `None` if it never ran.
    pub(crate) pipes: Option<[OwnedFd; 2]>,
    pub(crate) mailbox: Arc<Mailbox>,
}

/// A message with its descriptors.
pub(crate) struct Outgoing {
    pub(crate) message: ToShim,
    pub(crate) descriptors: Vec<OwnedFd>,
}

/// The connection to one shim.
#[derive(Clone)]
pub(crate) struct Connection(Arc<Shared>);

struct Shared {
    socket: OwnedFd,
    /// The shim.
    process: ProcessHandle,
    wake: OwnedFd,
    state: Mutex<State>,
    /// Whether this worker leaves its attempts to the next one.
    leaving: AtomicBool,
    /// The end of the lease in nanoseconds of the boot clock; 0 without a lease.
    lease_ns: Arc<AtomicU64>,
}

#[derive(Default)]
struct State {
    /// Messages that did not fit into the socket.
    outgoing: VecDeque<Outgoing>,
    /// Attempts in the shim that have not ended.
    mailboxes: BTreeMap<AttemptId, Arc<Mailbox>>,
    /// All attempts in the shim, also ended ones.
    held: BTreeSet<AttemptId>,
    /// Held attempts that may have a tolerance.
    tolerated: BTreeSet<AttemptId>,
    lost: bool,
}

impl Connection {
    /// Starts the thread that listens to a shim, after both have sent their first messages. `child` is set if this
    /// process started the shim, with whether the shim may outlive this process.
    pub(crate) fn new(
        socket: OwnedFd,
        process: ProcessHandle,
        child: Option<(Child, bool)>,
        lease_ns: Arc<AtomicU64>,
        found: &[Found],
    ) -> io::Result<Connection> {
        let wake = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        let running = found.iter().filter(|one| one.mailbox.look().ending.is_none());
        let mailboxes = running.map(|one| (one.attempt, one.mailbox.clone())).collect();
        let held: BTreeSet<AttemptId> = found.iter().map(|one| one.attempt).collect();
        let state = Mutex::new(State { mailboxes, tolerated: held.clone(), held, ..State::default() });
        let leaving = AtomicBool::new(false);
        let shared = Arc::new(Shared { socket, process, wake, state, leaving, lease_ns });
        let listening = shared.clone();
        std::thread::Builder::new()
            .name("grey-shim".to_owned())
            .stack_size(256 * 1024)
            .spawn(move || listening.listen(child))?;
        Ok(Connection(shared))
    }

    /// Whether the shim is gone.
    pub(crate) fn is_lost(&self) -> bool {
        self.0.state().lost
    }

    /// Sends an attempt to the shim. Returns the message if the shim is gone and another one may be started.
    pub(crate) fn start(
        &self,
        attempt: AttemptId,
        start: Outgoing,
        mailbox: &Arc<Mailbox>,
    ) -> Result<(), Outgoing> {
        let mut state = self.0.state();
        if state.lost && self.0.leaving.load(Ordering::SeqCst) {
            // A new shim would replace the socket through which the next worker finds this one.
            mailbox.over(Ending::Lost);
            return Ok(());
        }
        if state.lost {
            return Err(start);
        }
        state.mailboxes.insert(attempt, mailbox.clone());
        state.held.insert(attempt);
        self.0.send(&mut state, start);
        Ok(())
    }

    /// Ends a shim without attempts, which then receives nothing more. Returns whether the shim is gone.
    pub(crate) fn end_if_free(&self) -> bool {
        let mut state = self.0.state();
        if !state.lost && state.held.is_empty() {
            self.0.send(&mut state, Outgoing { message: ToShim::End, descriptors: Vec::new() });
            state.lost = true;
        }
        state.lost
    }

    /// Sends a message without descriptors.
    pub(crate) fn say(&self, message: ToShim) {
        self.0.send(&mut self.0.state(), Outgoing { message, descriptors: Vec::new() });
    }

    /// Sends a message with descriptors. If the shim is gone, it closes them.
    pub(crate) fn pass(&self, outgoing: Outgoing) {
        self.0.send(&mut self.0.state(), outgoing);
    }

    pub(crate) fn tolerate(&self, attempt: AttemptId, tolerance: Tolerance, output_limit_bytes: u64) {
        let mut state = self.0.state();
        if state.held.contains(&attempt) {
            state.tolerated.insert(attempt);
            let message = ToShim::Tolerate(attempt, tolerance, output_limit_bytes);
            self.0.send(&mut state, Outgoing { message, descriptors: Vec::new() });
        }
    }

    /// Makes the shim forget an attempt, and ignores further news of it.
    pub(crate) fn release(&self, attempt: AttemptId) {
        let mut state = self.0.state();
        state.mailboxes.remove(&attempt);
        state.held.remove(&attempt);
        state.tolerated.remove(&attempt);
        let message = ToShim::Release(attempt);
        self.0.send(&mut state, Outgoing { message, descriptors: Vec::new() });
    }

    /// Leaves all attempts to the next worker.
    pub(crate) fn leave(&self) {
        self.say(ToShim::End);
        self.0.leaving.store(true, Ordering::SeqCst);
        // An error means that the socket is closed already.
        let _ = rustix::net::shutdown(&self.0.socket, Shutdown::Both);
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Sends messages in order without blocking. Queues those that do not fit into the socket.
    fn send(&self, state: &mut State, outgoing: Outgoing) {
        if state.outgoing.is_empty() && self.try_send(&outgoing) != Sent::Full {
            return;
        }
        state.outgoing.push_back(outgoing);
        // A full counter wakes the reader, too.
        let _ = rustix::io::write(&self.wake, &1u64.to_ne_bytes());
    }

    fn try_send(&self, outgoing: &Outgoing) -> Sent {
        let descriptors: Vec<_> = outgoing.descriptors.iter().map(AsFd::as_fd).collect();
        datagram::send(&self.socket, &outgoing.message.encode(), &descriptors)
    }

    fn flush(&self) {
        let mut state = self.state();
        while let Some(outgoing) = state.outgoing.front() {
            if self.try_send(outgoing) == Sent::Full {
                return;
            }
            state.outgoing.pop_front();
        }
    }

    fn listen(&self, child: Option<(Child, bool)>) {
        let mut asked: Option<Instant> = None;
        let mut quiet_since = Instant::now();
        while self.hear(&mut asked) {
            let (holds, waits, has_tolerances) = {
                let state = self.state();
                (!state.mailboxes.is_empty(), !state.outgoing.is_empty(), !state.tolerated.is_empty())
            };
            // The end of the shim would also end the attempts that may go on. Their guards enforce the lease.
            let ends_with_lease = holds && !has_tolerances;
            if !holds {
                (asked, quiet_since) = (None, Instant::now());
            }
            let is_stuck = asked.is_some_and(|at| at.elapsed() >= SHIM_TIMEOUT);
            if is_stuck || (ends_with_lease && self.outlived_lease()) {
                tracing::warn!(
                    is_stuck,
                    "the shim does not respond or missed the end of the lease; killing it and its attempts"
                );
                break;
            }
            if holds && asked.is_none() && quiet_since.elapsed() >= PING_INTERVAL {
                (asked, quiet_since) = (Some(Instant::now()), Instant::now());
                self.send(&mut self.state(), Outgoing { message: ToShim::Ping, descriptors: Vec::new() });
            }
            let timeout = if has_tolerances { timespec(in_ns(PING_INTERVAL)) } else { self.look_again_in() };
            let flags = if waits { PollFlags::IN | PollFlags::OUT } else { PollFlags::IN };
            let mut descriptors = [PollFd::new(&self.socket, flags), PollFd::new(&self.wake, PollFlags::IN)];
            // The next turn checks everything, whatever the result.
            let _ = poll(&mut descriptors, Some(&timeout));
            let mut counter = [0; 8];
            let _ = rustix::io::read(&self.wake, &mut counter);
            self.flush();
        }
        self.lose(child);
    }

    /// The time until the next ping, or until no attempt may be left after the end of the lease.
    fn look_again_in(&self) -> Timespec {
        let lease_ns = self.lease_ns.load(Ordering::SeqCst);
        let until_lease = lease_ns.saturating_sub(boot_ns()).saturating_add(in_ns(AFTER_LEASE));
        timespec(if lease_ns == 0 {
            in_ns(PING_INTERVAL)
        } else {
            until_lease.clamp(MIN_POLL_NS, in_ns(PING_INTERVAL))
        })
    }

    fn outlived_lease(&self) -> bool {
        let lease_ns = self.lease_ns.load(Ordering::SeqCst);
        lease_ns != 0 && boot_ns() >= lease_ns.saturating_add(in_ns(AFTER_LEASE))
    }

    /// Handles the shim's messages. Returns false when the connection is over.
    fn hear(&self, asked: &mut Option<Instant>) -> bool {
        loop {
            let mut bytes = [0; MESSAGE_BYTES];
            let (message, descriptors) = match datagram::receive(&self.socket, &mut bytes) {
                Got::Message(length, descriptors) => {
                    (FromShim::decode(bytes.get(..length).unwrap_or_default()), descriptors)
                }
                Got::Nothing => return true,
                Got::End => return false,
            };
            match message {
                Some(FromShim::Started(attempt)) => {
                    let mailbox = self.state().mailboxes.get(&attempt).cloned();
                    if let Some(mailbox) = mailbox {
                        mailbox.started(descriptors.into_iter().next());
                    }
                }
                Some(FromShim::Ended(attempt, end)) => {
                    let mailbox = self.state().mailboxes.remove(&attempt);
                    mailbox.iter().for_each(|mailbox| mailbox.over(Ending::Ended(end)));
                }
                Some(FromShim::Pong) => *asked = None,
                _ => return false,
            }
        }
    }

    /// Ends the connection, because the shim is gone or this worker leaves.
    fn lose(&self, child: Option<(Child, bool)>) {
        let leaving = self.leaving.load(Ordering::SeqCst);
        let outlives = child.as_ref().is_none_or(|(_, may_outlive)| *may_outlive);
        if !leaving {
            // A shim that does not respond must not hold attempts.
            self.process.kill();
        }
        if let Some((mut child, _)) = child
            && !(leaving && outlives)
        {
            // Its exit status does not matter.
            let _ = child.wait();
        }
        let ending = if leaving && outlives { Ending::Left } else { Ending::Lost };
        let mut state = self.state();
        if !state.mailboxes.is_empty() && !leaving {
            tracing::warn!(attempts = state.mailboxes.len(), "the shim exited, and its attempts are lost");
        }
        state.lost = true;
        state.outgoing.clear();
        std::mem::take(&mut state.mailboxes).values().for_each(|mailbox| mailbox.over(ending));
    }
}

fn in_ns(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
