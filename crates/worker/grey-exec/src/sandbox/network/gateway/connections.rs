//! The TCP connections of a task. Each has a connection of the TCP stack towards the task, and a socket outside.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::event::PollFlags;
use rustix::net::SocketType;
use smoltcp::iface::{Config, Interface, SocketHandle, SocketSet};
use smoltcp::time::Instant;
use smoltcp::wire::{HardwareAddress, IpCidr, IpListenEndpoint};

use super::device::Device;
use super::packet::{Packet, Refusal, Transport};
use super::pipe::{Pipe, prepare_outside, probe_task, task_socket};
use super::{Exits, Flow};
use crate::os::clock::monotonic_ns;
use crate::sandbox::network::spec::{GATEWAY_V4, GATEWAY_V6, PREFIX_V4, PREFIX_V6};

/// The most connections at the same time. More than that are refused.
const MAX_CONNECTIONS: usize = 1_024;
/// Rounds in which each connection sends a packet to the task, before others get a turn.
const ROUNDS_PER_TURN: usize = 16;

struct Connection {
    outside: OwnedFd,
    stage: Stage,
}

enum Stage {
    /// The request of the task waits for the connection outside. `asked` is the time of its last repetition.
    Connecting {
        request: Vec<u8>,
        asked: Instant,
    },
    Connected(SocketHandle, Pipe),
}

pub(super) struct Connections {
    interface: Interface,
    sockets: SocketSet<'static>,
    flows: BTreeMap<Flow, Connection>,
}

fn now() -> Instant {
    Instant::from_micros(i64::try_from(monotonic_ns() / 1_000).unwrap_or(i64::MAX))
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

    /// The time until the TCP stack has something to repeat, or a reset is due.
    pub(super) fn next_in_ns(&mut self) -> Option<u64> {
        let now = now();
        let resets = self.flows.values().filter_map(|connection| match &connection.stage {
            Stage::Connecting { .. } => None,
            Stage::Connected(_, pipe) => Some(pipe.reset_at()?.max(now) - now),
        });
        let delay = resets.chain(self.interface.poll_delay(now, &self.sockets)).min()?;
        Some(delay.total_micros().saturating_mul(1_000))
    }

    /// Finds the connections of an ended task whose resets the device has lost in a burst.
    pub(super) fn probe_all(&mut self) {
        for connection in self.flows.values() {
            if let Stage::Connected(socket, _) = connection.stage {
                probe_task(self.sockets.get_mut(socket));
            }
        }
    }

    /// Whether the sockets outside have all data of the task. The kernel delivers it without this process.
    pub(super) fn are_drained(&self) -> bool {
        self.flows.values().all(|connection| match &connection.stage {
            Stage::Connecting { .. } => true,
            Stage::Connected(_, pipe) => pipe.is_drained(),
        })
    }

    /// The sockets outside that can have news.
    pub(super) fn watched(&self) -> impl Iterator<Item = ((Transport, Flow), BorrowedFd<'_>, PollFlags)> {
        let sockets = &self.sockets;
        self.flows.iter().filter_map(move |(flow, connection)| {
            let flags = match &connection.stage {
                Stage::Connecting { .. } => PollFlags::OUT,
                Stage::Connected(socket, pipe) => pipe.awaited(sockets.get(*socket)),
            };
            let watched = ((Transport::Tcp, *flow), connection.outside.as_fd(), flags);
            (!flags.is_empty()).then_some(watched)
        })
    }

    /// Handles a packet of the task.
    pub(super) fn take(&mut self, device: &mut Device, exits: &Exits<'_>, packet: &Packet<'_>) {
        let has_room = packet.begins && !self.flows.contains_key(&packet.flow) && self.make_room();
        match self.flows.get_mut(&packet.flow).map(|connection| &mut connection.stage) {
            // The task repeats its request.
            Some(Stage::Connecting { asked, .. }) if packet.begins => return *asked = now(),
            None if has_room => match exits.connect(packet.flow.remote, SocketType::STREAM) {
                Ok(outside) => {
                    let stage = Stage::Connecting { request: packet.bytes.to_vec(), asked: now() };
                    self.flows.insert(packet.flow, Connection { outside, stage });
                    return;
                }
                Err(Refusal::NoPort) => {}
                Err(why) => return packet.refuse(why).iter().for_each(|answer| device.write(answer)),
            },
            _ => {}
        }
        // Without a connection, the TCP stack refuses the packet.
        self.pass(device, packet.bytes);
    }

    /// Returns whether another connection fits. The task tells nobody when it gives up a request, so the oldest one
    /// gives way. A task that still waits repeats it.
    fn make_room(&mut self) -> bool {
        if self.flows.len() < MAX_CONNECTIONS {
            return true;
        }
        let requests = self.flows.iter().filter_map(|(flow, connection)| match connection.stage {
            Stage::Connecting { asked, .. } => Some((asked, *flow)),
            Stage::Connected(..) => None,
        });
        requests.min().is_some_and(|(_, oldest)| self.flows.remove(&oldest).is_some())
    }

    fn pass(&mut self, device: &mut Device, bytes: &[u8]) {
        device.pass(bytes);
        self.interface.poll_ingress_single(now(), device, &mut self.sockets);
    }

    /// Moves data in both directions. `ready` has the sockets outside with news.
    pub(super) fn step(&mut self, device: &mut Device, ready: &BTreeSet<(Transport, Flow)>) {
        let is_ready = |flow: &Flow| ready.contains(&(Transport::Tcp, *flow));
        let connecting =
            |(_, connection): &(&Flow, &Connection)| matches!(connection.stage, Stage::Connecting { .. });
        let decided: Vec<Flow> =
            self.flows.iter().filter(connecting).map(|(flow, _)| *flow).filter(&is_ready).collect();
        for flow in decided {
            self.decide(device, flow);
        }
        let begun = now();
        for (flow, connection) in &mut self.flows {
            if let Stage::Connected(socket, pipe) = &mut connection.stage {
                pipe.step(self.sockets.get_mut(*socket), &connection.outside, is_ready(flow), begun);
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
            Stage::Connected(socket, pipe) if pipe.is_over => {
                sockets.remove(*socket);
                false
            }
            _ => true,
        });
    }

    /// Answers the request of the task once the connection outside is made or refused.
    fn decide(&mut self, device: &mut Device, flow: Flow) {
        let Some(Connection { outside, stage: Stage::Connecting { request, .. } }) = self.flows.remove(&flow)
        else {
            return;
        };
        match rustix::net::sockopt::socket_error(&outside).unwrap_or_else(Err) {
            Ok(()) => {
                // Linux has these options for every TCP socket.
                let _ = prepare_outside(&outside);
                let mut socket = task_socket();
                let endpoint =
                    IpListenEndpoint { addr: Some(flow.remote.ip().into()), port: flow.remote.port() };
                // It fails for port 0 only, to which nothing connects.
                let _ = socket.listen(endpoint);
                let stage = Stage::Connected(self.sockets.add(socket), Pipe::default());
                self.flows.insert(flow, Connection { outside, stage });
                self.pass(device, &request);
            }
            Err(error) => match Refusal::of(error) {
                Refusal::NoPort => self.pass(device, &request),
                why => crate::sandbox::network::gateway::packet::refuse(&request, why)
                    .iter()
                    .for_each(|answer| device.write(answer)),
            },
        }
    }
}
