//! The channel of a task: a socket as its standard input, over which it gets 2 pipes for each connection. Nothing has a
//! path or an address, so a task cannot lead a connection elsewhere.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use rustix::net::{AddressFamily, Shutdown, SocketFlags, SocketType};

use crate::os::datagram;

/// The room for connections that the task has not taken. The kernel charges about 1 KiB for each, and doubles this.
const BACKLOG_BYTES: usize = 4 * 1024;

/// The guard's end of the socket.
pub(crate) struct TaskChannel(OwnedFd);

impl TaskChannel {
    /// Replaces the standard input of a task. Call it inside of the sandbox, because a socket shows the network in which
    /// it was created.
    pub(super) fn replace(stdin: &mut File) -> io::Result<TaskChannel> {
        let (ours, theirs) =
            rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        rustix::net::shutdown(&ours, Shutdown::Read)?;
        rustix::net::sockopt::set_socket_send_buffer_size(&ours, BACKLOG_BYTES)?;
        *stdin = theirs.into();
        Ok(TaskChannel(ours))
    }

    /// Passes the pipes of a connection to the task. Without room, the client finds them closed.
    pub(super) fn pass(&self, pipes: &[OwnedFd]) {
        if let [input, output] = pipes {
            datagram::send(&self.0, b"c", &[input.as_fd(), output.as_fd()]);
        }
    }
}
