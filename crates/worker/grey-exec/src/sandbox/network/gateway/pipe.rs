//! Moves the data of one TCP connection between the TCP stack towards the task and the socket outside.

use std::collections::VecDeque;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::event::PollFlags;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, Shutdown, sockopt};
use smoltcp::socket::tcp::{self, SocketBuffer, State};
use smoltcp::time::Instant;

/// The most bytes that wait in each direction of a connection. Memory is used only as they come.
const BUFFER_BYTES: usize = 128 * 1024;
/// The interval of probes of a silent task. Its kernel answers with a reset once it has forgotten the connection.
const TASK_PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// The keepalive of the socket outside. The task's own probes end at the gateway.
const OUTSIDE_SILENCE: Duration = Duration::from_secs(60);
const OUTSIDE_PROBE_INTERVAL: Duration = Duration::from_secs(10);
const OUTSIDE_PROBES: u32 = 6;
/// How long the data that came before a reset waits for a task that does not read.
const LAST_DATA_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of both halves of a connection.
#[derive(Default)]
pub(super) struct Pipe {
    /// Whether nothing more comes from outside.
    outside_has_ended: bool,
    /// If the connection outside is broken: the latest time of the task's reset.
    reset_at: Option<Instant>,
    /// Whether the task has closed its half.
    task_has_closed: bool,
    /// Whether the end of the task's half was passed on.
    task_has_ended: bool,
    /// The last data of the task. The TCP stack would discard it at the end of `TimeWait`.
    rest: VecDeque<u8>,
    /// Whether the TCP stack has no more use for it than a last packet.
    pub(super) is_over: bool,
}

/// The socket towards the task.
pub(super) fn task_socket() -> tcp::Socket<'static> {
    let buffer = || SocketBuffer::new(vec![0; BUFFER_BYTES]);
    let mut socket = tcp::Socket::new(buffer(), buffer());
    socket.set_nagle_enabled(false);
    socket.set_ack_delay(None);
    socket
}

/// Begins to probe the task. Each probe wakes the gateway, so open connections of a running task get none.
pub(super) fn probe_task(socket: &mut tcp::Socket<'_>) {
    if socket.keep_alive().is_none() {
        socket.set_keep_alive(Some(TASK_PROBE_INTERVAL.into()));
    }
}

/// Sets the options of a connected socket outside.
pub(super) fn prepare_outside(outside: &OwnedFd) -> rustix::io::Result<()> {
    // Until the task ends its half, a close must reset the connection: a part must not look whole.
    sockopt::set_socket_linger(outside, Some(Duration::ZERO))?;
    // The task's kernel has gathered small writes already, unless its program has turned that off.
    sockopt::set_tcp_nodelay(outside, true)?;
    sockopt::set_tcp_keepidle(outside, OUTSIDE_SILENCE)?;
    sockopt::set_tcp_keepintvl(outside, OUTSIDE_PROBE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(outside, OUTSIDE_PROBES)?;
    sockopt::set_socket_keepalive(outside, true)
}

fn send(outside: &OwnedFd, data: &[u8]) -> (usize, rustix::io::Result<()>) {
    match rustix::net::send(outside, data, SendFlags::NOSIGNAL | SendFlags::DONTWAIT) {
        Ok(length) => (length, Ok(())),
        Err(Errno::INTR) => (0, Ok(())),
        Err(error) => (0, Err(error)),
    }
}

impl Pipe {
    /// Whether the socket outside takes no more data of the task.
    pub(super) fn is_drained(&self) -> bool {
        self.task_has_ended || self.reset_at.is_some()
    }

    pub(super) fn reset_at(&self) -> Option<Instant> {
        self.reset_at
    }

    /// The news from outside that this connection can use.
    pub(super) fn awaited(&self, socket: &tcp::Socket<'_>) -> PollFlags {
        let mut flags = PollFlags::empty();
        flags.set(PollFlags::IN, !self.outside_has_ended && socket.can_send());
        flags.set(PollFlags::OUT, !self.is_drained() && (socket.can_recv() || !self.rest.is_empty()));
        flags
    }

    pub(super) fn step(
        &mut self,
        socket: &mut tcp::Socket<'_>,
        outside: &OwnedFd,
        is_ready: bool,
        now: Instant,
    ) {
        self.task_has_closed |=
            matches!(socket.state(), State::CloseWait | State::Closing | State::LastAck | State::TimeWait);
        if self.task_has_closed {
            probe_task(socket);
        }
        if !self.is_drained() && self.send_outside(socket, outside).is_err_and(|error| error != Errno::AGAIN)
        {
            self.break_off(now);
        }
        while socket.state() == State::TimeWait && socket.can_recv() {
            let _ = socket.recv(|data| (data.len(), self.rest.extend(data.iter())));
        }
        if is_ready && self.send_to_task(socket, outside).is_err_and(|error| error != Errno::AGAIN) {
            self.outside_has_ended = true;
            self.break_off(now);
        }
        // A server can refuse an upload and close at once. The task gets that reply before the reset.
        let has_all = self.outside_has_ended && socket.send_queue() == 0;
        if self.reset_at.is_some_and(|reset_at| has_all || reset_at <= now) {
            socket.abort();
        }
        // The connection to the task can be over while its last data waits for the socket outside.
        let has_rest = self.task_has_closed && !self.is_drained();
        self.is_over = !has_rest && matches!(socket.state(), State::Closed | State::TimeWait | State::Listen);
    }

    fn break_off(&mut self, now: Instant) {
        self.reset_at.get_or_insert(now + LAST_DATA_TIMEOUT.into());
    }

    /// Passes on data of the task, and the end of its half.
    fn send_outside(&mut self, socket: &mut tcp::Socket<'_>, outside: &OwnedFd) -> rustix::io::Result<()> {
        while !self.rest.is_empty() {
            let (length, sent) = send(outside, self.rest.as_slices().0);
            self.rest.drain(..length);
            sent?;
        }
        while socket.can_recv() {
            socket.recv(|data| send(outside, data)).unwrap_or(Err(Errno::PIPE))?;
        }
        if self.task_has_closed {
            self.task_has_ended = true;
            let _ = sockopt::set_socket_linger(outside, None);
            // An error means that the other side is gone, which reading shows as well.
            let _ = rustix::net::shutdown(outside, Shutdown::Write);
        }
        Ok(())
    }

    /// Passes on data from outside, and the end of that half.
    fn send_to_task(&mut self, socket: &mut tcp::Socket<'_>, outside: &OwnedFd) -> rustix::io::Result<()> {
        while !self.outside_has_ended && socket.can_send() {
            let received =
                socket.send(|room| match rustix::net::recv(outside, &mut *room, RecvFlags::DONTWAIT) {
                    Ok((length, _)) => (length, Ok(length)),
                    Err(error) => (0, Err(error)),
                });
            match received.unwrap_or(Err(Errno::PIPE)) {
                // A failed `send` has taken the error of the socket, which then reads like a proper end.
                Ok(0) if self.reset_at.is_some() => return Err(Errno::CONNRESET),
                Ok(0) => {
                    self.outside_has_ended = true;
                    socket.close();
                }
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::os::unix::net::UnixStream;

    use smoltcp::iface::{Config, Interface, SocketHandle, SocketSet};
    use smoltcp::phy::{Loopback, Medium};
    use smoltcp::wire::{HardwareAddress, IpAddress, IpCidr};

    use super::*;

    /// A pipe on virtual time. A second socket of the same TCP stack plays the task.
    struct Rig {
        device: Loopback,
        interface: Interface,
        sockets: SocketSet<'static>,
        own: SocketHandle,
        task: SocketHandle,
        pipe: Pipe,
        outside: OwnedFd,
        now: Instant,
    }

    impl Rig {
        /// Also returns the server's end of the connection outside.
        fn new() -> (Rig, UnixStream) {
            let (mut device, now, address) =
                (Loopback::new(Medium::Ip), Instant::ZERO, IpAddress::v4(127, 0, 0, 1));
            let mut interface = Interface::new(Config::new(HardwareAddress::Ip), &mut device, now);
            interface.update_ip_addrs(|addresses| addresses.push(IpCidr::new(address, 8)).unwrap());
            let (mut own, mut task, mut sockets) = (task_socket(), task_socket(), SocketSet::new(Vec::new()));
            own.listen(80).unwrap();
            task.connect(interface.context(), (address, 80), 1_000).unwrap();
            let (own, task, (outside, server)) =
                (sockets.add(own), sockets.add(task), UnixStream::pair().unwrap());
            let (pipe, outside) = (Pipe::default(), outside.into());
            let mut rig = Rig { device, interface, sockets, own, task, pipe, outside, now };
            rig.pass(Duration::from_secs(1));
            (rig, server)
        }

        fn pass(&mut self, time: Duration) {
            let end = self.now + time.into();
            while self.now < end {
                self.interface.poll(self.now, &mut self.device, &mut self.sockets);
                self.pipe.step(self.sockets.get_mut(self.own), &self.outside, true, self.now);
                self.now += Duration::from_millis(50).into();
            }
        }

        fn task(&mut self) -> &mut tcp::Socket<'static> {
            self.sockets.get_mut(self.task)
        }
    }

    #[test]
    fn last_data_of_the_task_waits_for_a_server_that_has_closed_its_half() {
        let (mut rig, mut server) = Rig::new();
        server.shutdown(std::net::Shutdown::Write).unwrap();
        while send(&rig.outside, &[0; 4_096]).1.is_ok() {}
        rig.pass(Duration::from_secs(1));
        rig.task().send_slice(b"last").unwrap();
        rig.task().close();
        rig.pass(Duration::from_secs(30));
        assert!(!rig.pipe.is_over && !rig.pipe.is_drained());
        let mut received = Vec::new();
        server.set_nonblocking(true).unwrap();
        server.read_to_end(&mut received).unwrap_err();
        rig.pass(Duration::from_secs(1));
        server.read_to_end(&mut received).unwrap();
        assert!(received.ends_with(b"last") && rig.pipe.is_over);
    }

    #[test]
    fn reply_before_a_reset_reaches_the_task() {
        let (mut rig, mut server) = Rig::new();
        rig.task().send_slice(b"upload").unwrap();
        for _ in 0..3 {
            rig.interface.poll(rig.now, &mut rig.device, &mut rig.sockets);
        }
        server.write_all(b"413").unwrap();
        drop(server);
        rig.pass(Duration::from_secs(1));
        assert_eq!(rig.task().recv(|data| (data.len(), data.to_vec())).unwrap(), b"413");
        assert_eq!((rig.task().state(), rig.pipe.is_over), (State::Closed, true));
    }

    #[test]
    fn connection_ends_once_the_task_has_forgotten_it() {
        let (mut rig, _server) = Rig::new();
        assert_eq!(rig.interface.poll_delay(rig.now, &rig.sockets), None, "an open connection has no timer");
        rig.task().close();
        rig.pass(Duration::from_secs(60));
        assert!(!rig.pipe.is_over, "the task may still wait for a reply");
        rig.sockets.remove(rig.task);
        rig.pass(2 * TASK_PROBE_INTERVAL);
        assert!(rig.pipe.is_over);
    }

    #[test]
    fn socket_outside_sends_at_once_and_notices_a_dead_peer() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let outside = TcpStream::connect(listener.local_addr().unwrap()).unwrap().into();
        prepare_outside(&outside).unwrap();
        assert_eq!(
            (sockopt::tcp_nodelay(&outside), sockopt::socket_keepalive(&outside)),
            (Ok(true), Ok(true))
        );
    }
}
