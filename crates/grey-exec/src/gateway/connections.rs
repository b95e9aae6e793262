//! The TCP connections of a task. Each has a connection of the TCP stack towards the task, and a socket outside.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::event::PollFlags;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, Shutdown, SocketType};
use smoltcp::iface::{Config, Interface, SocketHandle, SocketSet};
use smoltcp::socket::tcp::{self, SocketBuffer, State};
use smoltcp::time::Instant;
use smoltcp::wire::{HardwareAddress, IpCidr, IpListenEndpoint};

use super::device::Device;
use super::packet::{Packet, Refusal, Transport};
use super::{Exits, Flow};
use crate::clock::monotonic_ns;
use crate::task_network::{GATEWAY_V4, GATEWAY_V6, PREFIX_V4, PREFIX_V6};

/// The most connections at the same time. More than that are refused.
const MAX_CONNECTIONS: usize = 1_024;
/// The most bytes that wait in each direction of a connection. Memory is used only as they come.
const BUFFER_BYTES: usize = 128 * 1024;
/// Rounds in which each connection sends a packet to the task, before others get a turn.
const ROUNDS_PER_TURN: usize = 16;

struct Connection {
    outside: OwnedFd,
    stage: Stage,
}

enum Stage {
    /// The request of the task waits for the connection outside.
    Connecting(Vec<u8>),
    Connected(Pipe),
}

/// Both halves of a connection.
struct Pipe {
    socket: SocketHandle,
    /// Whether nothing more comes from outside.
    outside_has_ended: bool,
    /// Whether the task has closed its half.
    task_has_closed: bool,
    /// Whether the end of the task's half was passed on.
    task_has_ended: bool,
    /// Whether the TCP stack has no more use for it than a last packet.
    is_over: bool,
}

pub(super) struct Connections {
    interface: Interface,
    sockets: SocketSet<'static>,
    flows: BTreeMap<Flow, Connection>,
}

fn now() -> Instant {
    Instant::from_micros(i64::try_from(monotonic_ns() / 1_000).unwrap_or(i64::MAX))
}

fn buffer() -> SocketBuffer<'static> {
    SocketBuffer::new(vec![0; BUFFER_BYTES])
}

impl Connections {
    /// `seed` makes the sequence numbers unpredictable.
    pub(super) fn new(device: &mut Device, seed: u64) -> Connections {
        let mut config = Config::new(HardwareAddress::Ip);
        config.random_seed = seed;
        let mut interface = Interface::new(config, device, now());
        interface.update_ip_addrs(|addresses| {
            // There is room for 2.
            let _ = addresses.push(IpCidr::new(IpAddr::V4(GATEWAY_V4).into(), PREFIX_V4));
            let _ = addresses.push(IpCidr::new(IpAddr::V6(GATEWAY_V6).into(), PREFIX_V6));
        });
        // It answers for every address.
        interface.set_any_ip(true);
        Connections { interface, sockets: SocketSet::new(Vec::new()), flows: BTreeMap::new() }
    }

    /// The time until the TCP stack has something to repeat.
    pub(super) fn next_in_ns(&mut self) -> Option<u64> {
        let delay = self.interface.poll_delay(now(), &self.sockets)?;
        Some(delay.total_micros().saturating_mul(1_000))
    }

    /// Whether the sockets outside have all data of the task. The kernel delivers it without this process.
    pub(super) fn are_drained(&self) -> bool {
        self.flows.values().all(|connection| match &connection.stage {
            Stage::Connecting(_) => true,
            Stage::Connected(pipe) => pipe.task_has_ended,
        })
    }

    /// The sockets outside that can have news.
    pub(super) fn watched(&self) -> impl Iterator<Item = ((Transport, Flow), BorrowedFd<'_>, PollFlags)> {
        let sockets = &self.sockets;
        self.flows.iter().filter_map(move |(flow, connection)| {
            let flags = match &connection.stage {
                Stage::Connecting(_) => PollFlags::OUT,
                Stage::Connected(pipe) => pipe.awaited(sockets.get(pipe.socket)),
            };
            let watched = ((Transport::Tcp, *flow), connection.outside.as_fd(), flags);
            (!flags.is_empty()).then_some(watched)
        })
    }

    /// Handles a packet of the task.
    pub(super) fn take(&mut self, device: &mut Device, exits: &Exits<'_>, packet: &Packet<'_>) {
        match self.flows.get(&packet.flow).map(|connection| &connection.stage) {
            // The task repeats its request.
            Some(Stage::Connecting(_)) if packet.begins => return,
            None if packet.begins && self.flows.len() < MAX_CONNECTIONS => {
                match exits.connect(packet.flow.remote, SocketType::STREAM) {
                    Ok(outside) => {
                        let stage = Stage::Connecting(packet.bytes.to_vec());
                        self.flows.insert(packet.flow, Connection { outside, stage });
                        return;
                    }
                    Err(Refusal::NoPort) => {}
                    Err(why) => return packet.refuse(why).iter().for_each(|answer| device.write(answer)),
                }
            }
            _ => {}
        }
        // Without a connection, the TCP stack refuses the packet.
        self.pass(device, packet.bytes);
    }

    fn pass(&mut self, device: &mut Device, bytes: &[u8]) {
        device.pass(bytes);
        self.interface.poll_ingress_single(now(), device, &mut self.sockets);
    }

    /// Moves data in both directions. `ready` has the sockets outside with news.
    pub(super) fn step(&mut self, device: &mut Device, ready: &BTreeSet<(Transport, Flow)>) {
        let is_ready = |flow: &Flow| ready.contains(&(Transport::Tcp, *flow));
        let connecting =
            |(_, connection): &(&Flow, &Connection)| matches!(connection.stage, Stage::Connecting(_));
        let decided: Vec<Flow> =
            self.flows.iter().filter(connecting).map(|(flow, _)| *flow).filter(&is_ready).collect();
        for flow in decided {
            self.decide(device, flow);
        }
        for (flow, connection) in &mut self.flows {
            if let Stage::Connected(pipe) = &mut connection.stage {
                pipe.step(self.sockets.get_mut(pipe.socket), &connection.outside, is_ready(flow));
            }
        }
        for _ in 0..ROUNDS_PER_TURN {
            let sent = self.interface.poll_egress(now(), device, &mut self.sockets);
            if sent == smoltcp::iface::PollResult::None {
                break;
            }
        }
        let sockets = &mut self.sockets;
        self.flows.retain(|_, connection| match &connection.stage {
            Stage::Connected(Pipe { socket, is_over: true, .. }) => {
                sockets.remove(*socket);
                false
            }
            _ => true,
        });
    }

    /// Answers the request of the task once the connection outside is made or refused.
    fn decide(&mut self, device: &mut Device, flow: Flow) {
        let Some(Connection { outside, stage: Stage::Connecting(request) }) = self.flows.remove(&flow) else {
            return;
        };
        match rustix::net::sockopt::socket_error(&outside).unwrap_or_else(Err) {
            Ok(()) => {
                // Until the task ends its half, a close must reset the connection: a part must not look whole.
                let _ = rustix::net::sockopt::set_socket_linger(&outside, Some(Duration::ZERO));
                let mut socket = tcp::Socket::new(buffer(), buffer());
                socket.set_nagle_enabled(false);
                socket.set_ack_delay(None);
                let endpoint =
                    IpListenEndpoint { addr: Some(flow.remote.ip().into()), port: flow.remote.port() };
                // It fails for port 0 only, to which nothing connects.
                let _ = socket.listen(endpoint);
                let socket = self.sockets.add(socket);
                let pipe = Pipe {
                    socket,
                    outside_has_ended: false,
                    task_has_closed: false,
                    task_has_ended: false,
                    is_over: false,
                };
                self.flows.insert(flow, Connection { outside, stage: Stage::Connected(pipe) });
                self.pass(device, &request);
            }
            Err(error) => match Refusal::of(error) {
                Refusal::NoPort => self.pass(device, &request),
                why => super::packet::refuse(&request, why).iter().for_each(|answer| device.write(answer)),
            },
        }
    }
}

impl Pipe {
    /// The news from outside that this connection can use.
    fn awaited(&self, socket: &tcp::Socket<'_>) -> PollFlags {
        let mut flags = PollFlags::empty();
        flags.set(PollFlags::IN, !self.outside_has_ended && socket.can_send());
        flags.set(PollFlags::OUT, socket.can_recv());
        flags
    }

    fn step(&mut self, socket: &mut tcp::Socket<'_>, outside: &OwnedFd, is_ready: bool) {
        self.task_has_closed |=
            matches!(socket.state(), State::CloseWait | State::Closing | State::LastAck | State::TimeWait);
        let is_broken =
            !self.send_outside(socket, outside) || (is_ready && !self.send_to_task(socket, outside));
        if is_broken {
            // The task gets a reset.
            socket.abort();
        }
        // The connection to the task can be over while its last data waits for the socket outside.
        let has_rest = self.task_has_closed && !self.task_has_ended && !is_broken;
        self.is_over = !has_rest && matches!(socket.state(), State::Closed | State::TimeWait | State::Listen);
    }

    /// Passes on data of the task. Returns false if the connection outside is broken.
    fn send_outside(&mut self, socket: &mut tcp::Socket<'_>, outside: &OwnedFd) -> bool {
        while socket.can_recv() {
            let sent = socket.recv(|data| {
                match rustix::net::send(outside, data, SendFlags::NOSIGNAL | SendFlags::DONTWAIT) {
                    Ok(length) => (length, Ok(())),
                    Err(error) => (0, Err(error)),
                }
            });
            match sent {
                Ok(Ok(()) | Err(Errno::INTR)) => {}
                Ok(Err(Errno::AGAIN)) => return true,
                _ => return false,
            }
        }
        if self.task_has_closed && !self.task_has_ended {
            self.task_has_ended = true;
            let _ = rustix::net::sockopt::set_socket_linger(outside, None);
            // An error means that the other side is gone, which reading shows as well.
            let _ = rustix::net::shutdown(outside, Shutdown::Write);
        }
        true
    }

    /// Passes on data from outside. Returns false if the connection there is broken.
    fn send_to_task(&mut self, socket: &mut tcp::Socket<'_>, outside: &OwnedFd) -> bool {
        while !self.outside_has_ended && socket.can_send() {
            let received =
                socket.send(|room| match rustix::net::recv(outside, &mut *room, RecvFlags::DONTWAIT) {
                    Ok((length, _)) => (length, Ok(length)),
                    Err(error) => (0, Err(error)),
                });
            match received {
                Ok(Ok(0)) => {
                    self.outside_has_ended = true;
                    socket.close();
                }
                Ok(Ok(_) | Err(Errno::INTR)) => {}
                Ok(Err(Errno::AGAIN)) => return true,
                _ => return false,
            }
        }
        true
    }
}
