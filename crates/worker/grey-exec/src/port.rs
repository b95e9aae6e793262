//! Sockets in the network of a running attempt, with which the worker connects to the task's ports.
//!
//! A socket belongs to the network in which it was created. So the guard creates them, and sends them to the worker.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use grey_core::AttemptId;
use rustix::net::{AddressFamily, SocketFlags, SocketType};

use crate::os::datagram::{self, Got};
use crate::protocol::message::ToShim;
use crate::shim_client::ShimClient;

/// Becomes readable when the guard has answered, or will not.
#[derive(Debug)]
pub struct SocketReports(OwnedFd);

impl AsRawFd for SocketReports {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

impl SocketReports {
    pub(crate) fn ask(shim_client: &ShimClient, attempt: AttemptId) -> io::Result<SocketReports> {
        let flags = SocketFlags::CLOEXEC;
        let (ours, theirs) =
            rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
        shim_client.pass(ToShim::Sockets(attempt), vec![theirs]);
        Ok(SocketReports(ours))
    }

    /// `None` until the guard has answered. Then TCP sockets that do not block: one for IPv4, and one for IPv6 if the
    /// system has it. An attempt that does not run has none.
    pub fn sockets(&self) -> Option<Vec<OwnedFd>> {
        match datagram::receive(&self.0, &mut [0]) {
            Got::Message(_, sockets) => Some(sockets),
            Got::End => Some(Vec::new()),
            Got::Nothing => None,
        }
    }
}
