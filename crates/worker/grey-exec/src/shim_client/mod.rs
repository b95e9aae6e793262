//! The worker's client of the shim. It finds or starts a shim, and replaces a lost one.

pub(crate) mod connection;
pub(crate) mod mailbox;
pub(crate) mod pending_control;
mod socket;

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use connection::{Connection, Found, Outgoing};
use grey_core::{AttemptId, Tolerance};
use mailbox::Mailbox;
use parking_lot::{Mutex, MutexGuard};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::net::sockopt::socket_peercred;
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use rustix::process::Pid;

use crate::cgroup::ownership;
use crate::error::ExecError;
use crate::os::clock::timespec;
use crate::os::datagram::{self, Got};
use crate::os::process_handle::ProcessHandle;
use crate::protocol::message::{
    ADDED_TAGS, FromShim, HELD_DESCRIPTORS, MESSAGE_BYTES, PROTOCOL, REQUIRED_TAGS, SEPARATION_TAG, ToShim,
    WATCH_ALL_TAG,
};
use crate::protocol::plan::{DESCRIPTORS_VARIABLE, LAUNCH_ARGUMENT};
use crate::protocol::record;

/// The timeout for a shim's answer.
pub(crate) const SHIM_TIMEOUT: Duration = Duration::from_secs(10);

/// Connects to a shim, and starts one when there is none.
pub(crate) struct ShimClient {
    path: PathBuf,
    /// The socket of a shim that outlives its worker; `None` if the shim ends with it.
    shim_socket: Option<PathBuf>,
    current: Mutex<Option<Connection>>,
    /// Locked while a shim starts, which takes time. Messages to the current shim do not need this lock.
    starting: Mutex<()>,
    /// The soft descriptor limit of tasks, if it is not this process's limit.
    descriptors: Option<u64>,
    /// The directories of the worker's cgroup, which the shim removes if it outlives the worker.
    groups: Vec<PathBuf>,
    /// The end of the lease in nanoseconds of the boot clock; 0 without a lease.
    lease_ns: Arc<AtomicU64>,
    /// Tags of the additional messages that the current shim accepts. A shim of an earlier worker may have an older
    /// version.
    added_tags: Mutex<Vec<u8>>,
}

/// The answer of a shim to a worker's first message.
struct Greeting {
    protocol: u32,
    /// Tags of the additional messages that it accepts.
    added_tags: Vec<u8>,
    /// The attempts that it holds; empty if it has another protocol.
    found: Vec<Found>,
}

/// A connected shim, with its process.
struct Reached {
    socket: OwnedFd,
    process: ProcessHandle,
    /// Set if this process started the shim and has to reap it.
    child: Option<Child>,
}

impl ShimClient {
    /// Connects to the shim at `shim_socket` if it holds attempts, and starts a new one otherwise. Returns the held attempts.
    pub(crate) fn open(
        path: PathBuf,
        shim_socket: Option<PathBuf>,
        descriptors: Option<u64>,
        groups: Vec<PathBuf>,
    ) -> Result<(ShimClient, Vec<Found>), ExecError> {
        let shim_client = ShimClient {
            path,
            shim_socket,
            current: Mutex::default(),
            starting: Mutex::default(),
            descriptors,
            groups,
            lease_ns: Arc::default(),
            added_tags: Mutex::new(ADDED_TAGS.to_vec()),
        };
        let socket = shim_client.shim_socket.as_deref();
        let failed = |error| ExecError::of_launch(&shim_client.path, socket, &error);
        let earlier = match socket {
            Some(socket) => find(socket).map_err(failed)?,
            None => None,
        };
        let Some((reached, Greeting { found, added_tags, .. })) = earlier else {
            shim_client.connection().map_err(failed)?;
            return Ok((shim_client, Vec::new()));
        };
        if !REQUIRED_TAGS.iter().all(|tag| added_tags.contains(tag)) {
            // Its attempts go on, so that a worker of 0.5.0 can still adopt them.
            return Err(ExecError::OutdatedShim { attempts: found.len() });
        }
        shim_client.added_tags().retain(|tag| added_tags.contains(tag));
        let lease_ns = shim_client.lease_ns.clone();
        let connection =
            Connection::new(reached.socket, reached.process, None, lease_ns, &found).map_err(failed)?;
        *shim_client.current() = Some(connection);
        Ok((shim_client, found))
    }

    /// Whether the shim's guards know the parts of a plan that those of 0.5.0 refuse, such as a separation.
    pub(crate) fn takes_new_plans(&self) -> bool {
        self.added_tags().contains(&SEPARATION_TAG)
    }

    /// Whether its guards watch all paths that a task uses. Those of 0.5.0 leave out the distribution's files.
    pub(crate) fn takes_watches(&self) -> bool {
        self.added_tags().contains(&WATCH_ALL_TAG)
    }

    /// Replaces a shim of an earlier version once it holds no attempts. Returns whether it did.
    pub(crate) fn replace_older(&self) -> io::Result<bool> {
        let is_older = || self.added_tags().len() < ADDED_TAGS.len();
        let ends = || self.current().as_ref().is_some_and(Connection::end_if_free);
        if !is_older() || !ends() {
            return Ok(false);
        }
        self.connection()?;
        *self.added_tags() = ADDED_TAGS.to_vec();
        Ok(true)
    }

    fn added_tags(&self) -> MutexGuard<'_, Vec<u8>> {
        self.added_tags.lock()
    }

    /// The binary of the shim.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    fn current(&self) -> MutexGuard<'_, Option<Connection>> {
        self.current.lock()
    }

    fn connection(&self) -> io::Result<Connection> {
        let usable = || self.current().clone().filter(|connection| !connection.is_lost());
        if let Some(connection) = usable() {
            return Ok(connection);
        }
        let _starting = self.starting.lock();
        // Another thread may have started one meanwhile.
        if let Some(connection) = usable() {
            return Ok(connection);
        }
        let (mut reached, is_listening) = match &self.shim_socket {
            None => (self.start_alone()?, false),
            Some(shim_socket) => (self.start_behind(shim_socket)?, true),
        };
        if let Err(error) = greet(&reached).and_then(|greeting| none_of(&greeting.found)) {
            // The process is not a valid shim.
            reached.process.kill();
            if let Some(child) = &mut reached.child {
                let _ = child.wait();
            }
            return Err(error);
        }
        let child = reached.child.map(|child| (child, is_listening));
        let lease_ns = self.lease_ns.clone();
        let connection = Connection::new(reached.socket, reached.process, child, lease_ns, &[])?;
        // Without this message, the groups only stay until the next worker starts.
        if let Ok(listed) = record::of_bytes(&ownership::listed(&self.groups)) {
            connection.pass(Outgoing { message: ToShim::Groups, descriptors: vec![listed] });
        }
        let mut current = self.current();
        // `hold_until` needs the same lock, so the new shim misses no change of the lease.
        let lease_ns = self.lease_ns.load(Ordering::SeqCst);
        if lease_ns > 0 {
            connection.say(ToShim::Lease(lease_ns));
        }
        *current = Some(connection.clone());
        Ok(connection)
    }

    /// Starts a shim that ends with this worker.
    fn start_alone(&self) -> io::Result<Reached> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let (ours, theirs) =
            rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
        let (child, process) = self.spawn(theirs)?;
        Ok(Reached { socket: ours, process, child: Some(child) })
    }

    /// Starts a shim that also accepts the workers after this one.
    fn start_behind(&self, shim_socket: &Path) -> io::Result<Reached> {
        let listener = socket::listen(shim_socket)?;
        let (mut child, process) = self.spawn(listener)?;
        match socket::connect(shim_socket, SHIM_TIMEOUT) {
            Ok(Some(socket)) => Ok(Reached { socket, process, child: Some(child) }),
            other => {
                let _ = child.kill();
                let _ = child.wait();
                Err(other.err().unwrap_or_else(|| io::Error::other("it does not accept connections")))
            }
        }
    }

    fn spawn(&self, socket: OwnedFd) -> io::Result<(Child, ProcessHandle)> {
        let mut child = Command::new(&self.path)
            .arg(LAUNCH_ARGUMENT)
            .env_clear()
            .envs(self.descriptors.map(|descriptors| (DESCRIPTORS_VARIABLE, descriptors.to_string())))
            .stdin(socket)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let pid = Pid::from_child(&child);
        match ProcessHandle::open(pid) {
            Ok(process) => Ok((child, process)),
            Err(error) => {
                let _ = child.kill();
                let _ = child.wait();
                Err(error)
            }
        }
    }

    /// Sends an attempt to the shim. `mailbox` receives its news.
    pub(crate) fn start(
        &self,
        attempt: AttemptId,
        mut start: Outgoing,
        mailbox: &Arc<Mailbox>,
    ) -> io::Result<()> {
        // A shim that has just ended accepts nothing. `connection` then starts another one.
        while let Err(refused) = self.connection()?.start(attempt, start, mailbox) {
            start = refused;
        }
        Ok(())
    }

    /// Sends a message about an attempt to the current shim, if there is one.
    pub(crate) fn say(&self, message: ToShim) {
        if let Some(connection) = &*self.current() {
            connection.say(message);
        }
    }

    /// Sends a message with descriptors to the current shim. Without one, it closes them.
    pub(crate) fn pass(&self, message: ToShim, descriptors: Vec<OwnedFd>) {
        if let Some(connection) = &*self.current() {
            connection.pass(Outgoing { message, descriptors });
        }
    }

    /// Makes the shim forget an attempt, and kill it first if it runs.
    pub(crate) fn release(&self, attempt: AttemptId) {
        if let Some(connection) = &*self.current() {
            connection.release(attempt);
        }
    }

    /// Sets the end of the lease, in nanoseconds of the boot clock.
    pub(crate) fn hold_until(&self, until_ns: u64) {
        let current = self.current();
        self.lease_ns.store(until_ns, Ordering::SeqCst);
        if let Some(connection) = &*current {
            connection.say(ToShim::Lease(until_ns));
        }
    }

    /// Lets an attempt with this output limit outlive the lease.
    pub(crate) fn tolerate(&self, attempt: AttemptId, tolerance: Tolerance, output_limit_bytes: u64) {
        if let Some(connection) = &*self.current() {
            connection.tolerate(attempt, tolerance, output_limit_bytes);
        }
    }

    /// Whether attempts go on without this worker.
    pub(crate) fn outlives(&self) -> bool {
        self.shim_socket.is_some()
    }

    /// Leaves the shim and its attempts to the next worker.
    pub(crate) fn leave(&self) {
        if let Some(connection) = self.current().take() {
            connection.leave();
        }
    }
}

impl Drop for ShimClient {
    fn drop(&mut self) {
        self.leave();
    }
}

fn none_of(found: &[Found]) -> io::Result<()> {
    if found.is_empty() {
        Ok(())
    } else {
        Err(io::Error::other("it holds attempts although it has just started"))
    }
}

/// Connects to the shim at `shim_socket`. Returns it if it has this version's protocol and holds attempts. Ends any other
/// shim.
fn find(shim_socket: &Path) -> io::Result<Option<(Reached, Greeting)>> {
    let Some(socket) = socket::connect(shim_socket, SHIM_TIMEOUT)? else { return Ok(None) };
    let peer = socket_peercred(&socket)?;
    if peer.uid != rustix::process::geteuid() {
        return Err(io::Error::other(format!(
            "{} belongs to user {}",
            shim_socket.display(),
            peer.uid.as_raw()
        )));
    }
    // If the shim answers below, it has lived all the time, so the pid was not reused.
    let Ok(process) = ProcessHandle::open(peer.pid) else { return Ok(None) };
    let reached = Reached { socket, process, child: None };
    match greet(&reached) {
        Ok(greeting) if !greeting.found.is_empty() => return Ok(Some((reached, greeting))),
        Ok(Greeting { protocol: PROTOCOL, .. }) => {
            // The shim may have an earlier version. Without attempts, it costs nothing to start a new one.
            let _ = datagram::send(&reached.socket, &ToShim::End.encode(), &[]);
        }
        // A shim of another protocol exits by itself.
        Ok(_) => {}
        // A process that does not answer is a stuck shim, or no shim.
        Err(error) => {
            tracing::warn!(%error, "a shim does not respond; killing it and its attempts");
            reached.process.kill();
        }
    }
    end(&reached);
    Ok(None)
}

/// Waits for the exit of a shim, and kills it after a timeout.
fn end(reached: &Reached) {
    if !reached.process.wait(SHIM_TIMEOUT) {
        tracing::warn!("an unused shim does not exit; killing it");
        reached.process.kill();
        reached.process.wait(SHIM_TIMEOUT);
    }
}

/// Reads the tags of a shim's additional messages, one byte each.
fn read_added_tags(file: OwnedFd) -> Vec<u8> {
    let mut tags = [0; 256];
    let length = File::from(file).read_at(&mut tags, 0).unwrap_or(0);
    tags.get(..length).unwrap_or_default().to_vec()
}

/// Sends the first message, and reads the shim's answer to its end.
fn greet(reached: &Reached) -> io::Result<Greeting> {
    let lost = || io::Error::other("it exited without an answer");
    let sent = datagram::send(&reached.socket, &ToShim::Hello(PROTOCOL).encode(), &[]);
    if sent != datagram::Sent::Whole {
        return Err(lost());
    }
    let deadline = Instant::now().checked_add(SHIM_TIMEOUT);
    let (mut greeted, mut found) = (None, Vec::<Found>::new());
    loop {
        let mut bytes = [0; MESSAGE_BYTES];
        let (message, descriptors) = match datagram::receive(&reached.socket, &mut bytes) {
            Got::Message(length, descriptors) => {
                (FromShim::decode(bytes.get(..length).unwrap_or_default()), descriptors)
            }
            Got::End => return Err(lost()),
            Got::Nothing => {
                let left = deadline.map_or(Duration::ZERO, |at| at.saturating_duration_since(Instant::now()));
                if left.is_zero() {
                    return Err(io::Error::other("it does not answer within 10 seconds"));
                }
                let left = timespec(u64::try_from(left.as_nanos()).unwrap_or(u64::MAX));
                let mut descriptors = [PollFd::new(&reached.socket, PollFlags::IN)];
                let _ = poll(&mut descriptors, Some(&left));
                continue;
            }
        };
        match (message, &greeted) {
            (Some(FromShim::Hello(PROTOCOL, _)), None) => {
                greeted = Some(descriptors.into_iter().next().map(read_added_tags).unwrap_or_default());
            }
            (Some(FromShim::Hello(protocol, _)), None) => {
                return Ok(Greeting { protocol, added_tags: Vec::new(), found });
            }
            (Some(FromShim::Held(attempt, fence, clock)), Some(_)) => {
                let descriptors = <[OwnedFd; HELD_DESCRIPTORS]>::try_from(descriptors).ok();
                let (kept, pipes) = descriptors.map_or((None, None), |[plan, stdout, stderr]| {
                    (record::read(plan).ok(), Some([stdout, stderr]))
                });
                let kept = kept.unwrap_or_default();
                found.push(Found { attempt, fence, clock, kept, pipes, mailbox: Arc::new(Mailbox::new()?) });
            }
            (Some(FromShim::Started(attempt)), Some(_)) => {
                if let Some(one) = found.iter().find(|one| one.attempt == attempt) {
                    one.mailbox.started(descriptors.into_iter().next());
                }
            }
            (Some(FromShim::Ended(attempt, end)), Some(_)) => {
                let ending = crate::shim_client::mailbox::Ending::Ended(end);
                found.iter().filter(|one| one.attempt == attempt).for_each(|one| one.mailbox.over(ending));
            }
            (Some(FromShim::Ready), Some(added_tags)) => {
                return Ok(Greeting { protocol: PROTOCOL, added_tags: added_tags.clone(), found });
            }
            _ => return Err(io::Error::other("it sent an invalid message")),
        }
    }
}
