//! Datagrams of a task. Each pair of addresses has a socket outside.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::event::PollFlags;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, SocketType};

use super::device::Device;
use super::packet::{self, Packet, Refusal, Transport};
use super::{Exits, Flow, PACKET_BYTES};
use crate::sandbox::network::spec::RESOLVER_PORT;

/// The most pairs of addresses. A further one replaces a finished DNS lookup, or else the one that was silent the
/// longest.
const MAX_EXCHANGES: usize = 512;
/// How long an answer may take.
const SILENCE_NS: u64 = 60_000_000_000;
/// Datagrams that one socket receives before others get a turn.
const DATAGRAMS_PER_TURN: usize = 64;
/// The bytes of the longest headers of a datagram.
const HEADER_BYTES: usize = 48;

struct Exchange {
    outside: OwnedFd,
    /// When the last datagram passed, in nanoseconds of the monotonic clock.
    used_ns: u64,
    /// Whether the last datagram came from outside.
    is_answered: bool,
}

#[derive(Default)]
pub(super) struct Datagrams(BTreeMap<Flow, Exchange>);

/// Tells the task why its datagrams lead nowhere.
fn tell(device: &Device, flow: &Flow, why: Refusal) {
    let sent = packet::datagram(&Flow { task: flow.remote, remote: flow.task }, &[]);
    let refusal = sent.and_then(|sent| packet::refuse(&sent, why));
    refusal.iter().for_each(|refusal| device.write(refusal));
}

impl Datagrams {
    /// The time until the next exchange has been silent for too long.
    pub(super) fn next_in_ns(&self, now_ns: u64) -> Option<u64> {
        let oldest = self.0.values().map(|exchange| exchange.used_ns).min()?;
        Some(oldest.saturating_add(SILENCE_NS).saturating_sub(now_ns))
    }

    pub(super) fn watched(&self) -> impl Iterator<Item = ((Transport, Flow), BorrowedFd<'_>, PollFlags)> {
        self.0
            .iter()
            .map(|(flow, exchange)| ((Transport::Udp, *flow), exchange.outside.as_fd(), PollFlags::IN))
    }

    /// Sends a datagram of the task.
    pub(super) fn take(&mut self, device: &mut Device, exits: &Exits<'_>, packet: &Packet<'_>, now_ns: u64) {
        if !self.0.contains_key(&packet.flow) {
            match exits.connect(packet.flow.remote, SocketType::DGRAM) {
                Ok(outside) => {
                    self.make_room();
                    self.0.insert(packet.flow, Exchange { outside, used_ns: now_ns, is_answered: false });
                }
                Err(why) => return packet.refuse(why).iter().for_each(|answer| device.write(answer)),
            }
        }
        let Some(exchange) = self.0.get_mut(&packet.flow) else { return };
        (exchange.used_ns, exchange.is_answered) = (now_ns, false);
        let flags = SendFlags::NOSIGNAL | SendFlags::DONTWAIT;
        match rustix::net::send(&exchange.outside, packet.payload, flags) {
            // A datagram that does not fit is lost, as on any network.
            Ok(_) | Err(Errno::AGAIN | Errno::INTR | Errno::NOBUFS) => {}
            Err(error) => tell(device, &packet.flow, Refusal::of(error)),
        }
    }

    fn make_room(&mut self) {
        if self.0.len() < MAX_EXCHANGES {
            return;
        }
        let worth = |(flow, exchange): &(&Flow, &Exchange)| {
            (!exchange.is_answered || flow.remote.port() != RESOLVER_PORT, exchange.used_ns)
        };
        let silent = self.0.iter().min_by_key(worth).map(|(flow, _)| *flow);
        silent.map(|flow| self.0.remove(&flow));
    }

    /// Passes on the answers, and forgets silent exchanges.
    pub(super) fn step(&mut self, device: &mut Device, ready: &BTreeSet<(Transport, Flow)>, now_ns: u64) {
        let mut buffer = Vec::new();
        for (_, flow) in ready.iter().filter(|(transport, _)| *transport == Transport::Udp) {
            let Some(exchange) = self.0.get_mut(flow) else { continue };
            (exchange.used_ns, exchange.is_answered) = (now_ns, true);
            buffer.resize(PACKET_BYTES.saturating_sub(HEADER_BYTES), 0);
            for _ in 0..DATAGRAMS_PER_TURN {
                match rustix::net::recv(
                    &exchange.outside,
                    &mut buffer[..],
                    RecvFlags::DONTWAIT | RecvFlags::TRUNC,
                ) {
                    // A longer datagram has no room in a packet of the device.
                    Ok((length, whole)) if whole > length => {}
                    Ok((length, _)) => {
                        let packet = packet::datagram(flow, buffer.get(..length).unwrap_or_default());
                        packet.iter().for_each(|packet| device.write(packet));
                    }
                    Err(Errno::INTR) => {}
                    Err(Errno::AGAIN) => break,
                    Err(error) => {
                        tell(device, flow, Refusal::of(error));
                        break;
                    }
                }
            }
        }
        self.0.retain(|_, exchange| now_ns.saturating_sub(exchange.used_ns) < SILENCE_NS);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[test]
    fn finished_lookup_gives_way_before_an_older_exchange() {
        let flow = |port, remote| Flow {
            task: ([192, 0, 0, 2], port).into(),
            remote: ([192, 0, 0, 1], remote).into(),
        };
        let mut datagrams = Datagrams::default();
        for number in 0..u16::try_from(MAX_EXCHANGES).unwrap() {
            let outside = std::fs::File::open("/dev/null").unwrap().into();
            let exchange = Exchange { outside, used_ns: number.into(), is_answered: number != 1 };
            datagrams.0.insert(flow(number, if number == 0 { 123 } else { RESOLVER_PORT }), exchange);
        }
        datagrams.make_room();
        let first_ports: Vec<u16> = datagrams.0.keys().take(3).map(|flow| flow.task.port()).collect();
        assert_eq!(first_ports, [0, 1, 3]);
    }
}
