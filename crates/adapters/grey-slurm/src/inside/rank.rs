//! The sockets through which the MPI library of a task reaches its runner.
//!
//! One carries PMI. The other has the address of a PMIx server, which Grey lacks: without a server, Open MPI runs each
//! task as a program of 1 rank, and succeeds. Its attempt to connect shows it also behind a script or Python. `mpirun`
//! ignores the address, and gives its own ranks another one.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{Errno, FdFlags, fcntl_setfd};

use super::channel::Message;
use super::variables::Variables;

/// Later libraries fall back to these names. An earlier `mpirun` would not replace their newer ones.
const PMIX_ADDRESSES: [&str; 2] = ["PMIX_SERVER_URI21", "PMIX_SERVER_URI3"];
const PMIX_GREETING: [u8; 4] = [0xff; 4];
/// The time in which a task has to send its greeting, or to make room for a response.
const PEER_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether a variable only holds for the task that has got it.
pub(super) fn is_of_rank(name: &str) -> bool {
    ["PMI_FD", "PMI_RANK", "PMI_SIZE", "PMI_JOBID"].contains(&name) || name.starts_with("PMIX_SERVER_URI")
}

pub(super) struct Rank {
    ours: UnixStream,
    /// It stays open here, so that `relay` goes on when the task closes its descriptors.
    theirs: UnixStream,
    pmix: TcpListener,
}

impl Rank {
    /// Adds the addresses of the sockets to the task's variables.
    pub(super) fn new(variables: &mut Variables) -> io::Result<Rank> {
        let ((ours, theirs), pmix) = (UnixStream::pair()?, TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?);
        ours.set_write_timeout(Some(PEER_TIMEOUT))?;
        variables.insert("PMI_FD".to_owned(), theirs.as_raw_fd().to_string());
        // For a single task, a program of 1 rank is right.
        if variables.get("PMI_SIZE").is_some_and(|size| size != "1") {
            let address = format!("srun.0;tcp4://{}", pmix.local_addr()?);
            variables.extend(PMIX_ADDRESSES.map(|name| (name.to_owned(), address.clone())));
        }
        Ok(Rank { ours, theirs, pmix })
    }

    /// Lets the process that `spawn` starts inherit its socket. No other thread may start one meanwhile.
    pub(super) fn bequeath<T>(&self, spawn: impl FnOnce() -> T) -> io::Result<T> {
        fcntl_setfd(&self.theirs, FdFlags::empty())?;
        let spawned = spawn();
        fcntl_setfd(&self.theirs, FdFlags::CLOEXEC)?;
        Ok(spawned)
    }

    pub(super) fn respond(&self, response: &[u8]) {
        if (&self.ours).write_all(response).is_err() {
            // The task then reads the end of its socket, and holds up no other one.
            drop(self.ours.shutdown(Shutdown::Write));
        }
    }

    /// Passes on the task's requests, up to the last one before [`Rank::close`].
    pub(super) fn relay(&self, send: impl Fn(Message) -> bool) {
        // Open MPI waits on this connection, so it computes nothing before the step is killed.
        let (mut held, mut buffer) = (None, [0; 4_096]);
        loop {
            let mut sockets =
                [PollFd::new(&self.ours, PollFlags::IN), PollFd::new(&self.pmix, PollFlags::IN)];
            if poll(&mut sockets, None).is_err_and(|error| error != Errno::INTR) {
                return;
            }
            let [has_request, has_caller] = sockets.map(|socket| !socket.revents().is_empty());
            if has_caller
                && let Ok((caller, _)) = self.pmix.accept()
                && held.is_none()
                && is_own_pmix_client(&caller).unwrap_or(false)
            {
                send(Message::NeedsPmix);
                held = Some(caller);
            }
            if has_request {
                let Ok(length @ 1..) = (&self.ours).read(&mut buffer) else { return };
                send(Message::Request(buffer.get(..length).unwrap_or_default().to_vec()));
            }
        }
    }

    pub(super) fn close(&self) {
        // It fails only for a socket that is closed already.
        drop(self.ours.shutdown(Shutdown::Both));
    }
}

/// Other users of the machine reach the port too, and must not be able to end the step.
fn is_own_pmix_client(mut caller: &TcpStream) -> io::Result<bool> {
    let ports = [caller.peer_addr()?.port(), caller.local_addr()?.port()];
    let own = rustix::process::geteuid().as_raw();
    let is_own = || {
        std::fs::read_to_string("/proc/net/tcp").ok().is_none_or(|table| owner(&table, ports) == Some(own))
    };
    // The kernel can skip a line while other sockets close.
    if !(0..3).any(|_| is_own()) {
        return Ok(false);
    }
    let mut greeting = [0; PMIX_GREETING.len()];
    caller.set_read_timeout(Some(PEER_TIMEOUT))?;
    caller.read_exact(&mut greeting)?;
    Ok(greeting == PMIX_GREETING)
}

/// The user of the established connection from one port to the other.
fn owner(table: &str, ports: [u16; 2]) -> Option<u32> {
    let [from, to] = ports.map(|port| format!(":{port:04X}"));
    table.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, local, remote, "01", _, _, _, user, ..] if local.ends_with(&from) && remote.ends_with(&to) => {
            user.parse().ok()
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn owner_is_that_of_the_calling_end_while_it_is_open() {
        let table = "0: 0100007F:0010 0100007F:0020 01 0:0 00:0 0 1000 0 7\n\
                     1: 0100007F:0020 0100007F:0010 01 0:0 00:0 0 2000 0 8\n\
                     2: 0100007F:0030 0100007F:0010 05 0:0 00:0 0 0 0 0";
        assert_eq!([32, 48].map(|port| super::owner(table, [port, 16])), [Some(2000), None]);
    }
}
