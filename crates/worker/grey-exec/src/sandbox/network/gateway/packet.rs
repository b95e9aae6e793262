//! Packets of a task, and the answers that do not come from the TCP stack.

use std::net::{IpAddr, SocketAddr};

use rustix::io::Errno;
use smoltcp::phy::ChecksumCapabilities;
use smoltcp::wire::{
    Icmpv4DstUnreachable, Icmpv4Packet, Icmpv4Repr, Icmpv6DstUnreachable, Icmpv6Packet, Icmpv6Repr,
    IpProtocol, IpRepr, IpVersion, Ipv4Packet, Ipv4Repr, Ipv6Packet, Ipv6Repr, TcpPacket, UdpPacket, UdpRepr,
};

use super::Flow;
use crate::sandbox::network::spec::{GATEWAY_V4, GATEWAY_V6};

const HOP_LIMIT: u8 = 64;
/// Bytes of a refused packet behind its header that the refusal repeats. The kernel finds the socket by them.
const QUOTED_BYTES: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Transport {
    Tcp,
    Udp,
}

/// Why a packet of the task leads nowhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The rules of the gateway forbid the destination.
    Prohibited,
    /// No connection is possible.
    Unreachable,
    /// No program has the port.
    NoPort,
}

impl Refusal {
    /// The refusal that stands for an error of a socket.
    pub(super) fn of(error: Errno) -> Refusal {
        match error {
            Errno::CONNREFUSED | Errno::CONNRESET => Refusal::NoPort,
            Errno::ACCESS | Errno::PERM => Refusal::Prohibited,
            _ => Refusal::Unreachable,
        }
    }
}

/// A packet of the task with a whole segment or datagram.
pub(super) struct Packet<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) transport: Transport,
    pub(super) flow: Flow,
    /// Whether it asks for a new TCP connection.
    pub(super) begins: bool,
    /// The content of a datagram.
    pub(super) payload: &'a [u8],
}

/// The parts of the header that count: sender, receiver, protocol and content.
fn open(bytes: &[u8]) -> Option<(IpAddr, IpAddr, IpProtocol, &[u8])> {
    // Without a first byte, the library panics.
    bytes.first()?;
    match IpVersion::of_packet(bytes).ok()? {
        IpVersion::Ipv4 => {
            let packet = Ipv4Packet::new_checked(bytes).ok()?;
            let is_fragment = packet.more_frags() || packet.frag_offset() > 0;
            let (from, to) = (packet.src_addr(), packet.dst_addr());
            (!is_fragment).then_some((from.into(), to.into(), packet.next_header(), packet.payload()))
        }
        IpVersion::Ipv6 => {
            let packet = Ipv6Packet::new_checked(bytes).ok()?;
            let (from, to) = (packet.src_addr(), packet.dst_addr());
            Some((from.into(), to.into(), packet.next_header(), packet.payload()))
        }
    }
}

impl<'a> Packet<'a> {
    pub(super) fn read(bytes: &'a [u8]) -> Option<Packet<'a>> {
        let (from, to, protocol, content) = open(bytes)?;
        let (transport, ports, begins, payload) = match protocol {
            IpProtocol::Tcp => {
                let segment = TcpPacket::new_checked(content).ok()?;
                let ports = (segment.src_port(), segment.dst_port());
                (Transport::Tcp, ports, segment.syn() && !segment.ack(), &[][..])
            }
            IpProtocol::Udp => {
                let datagram = UdpPacket::new_checked(content).ok()?;
                (Transport::Udp, (datagram.src_port(), datagram.dst_port()), false, datagram.payload())
            }
            _ => return None,
        };
        let flow = Flow { task: SocketAddr::new(from, ports.0), remote: SocketAddr::new(to, ports.1) };
        Some(Packet { bytes, transport, flow, begins, payload })
    }

    /// The answer to a packet that leads nowhere. There is none for groups of receivers.
    pub(super) fn refuse(&self, why: Refusal) -> Option<Vec<u8>> {
        refuse(self.bytes, why)
    }
}

/// See [`Packet::refuse`]. The beginning of a packet is enough.
pub(super) fn refuse(bytes: &[u8], why: Refusal) -> Option<Vec<u8>> {
    let checksums = ChecksumCapabilities::default();
    let quoted = |content: &'_ [u8]| content.len().min(QUOTED_BYTES);
    // Without a first byte, the library panics.
    bytes.first()?;
    match IpVersion::of_packet(bytes).ok()? {
        IpVersion::Ipv4 => {
            let packet = Ipv4Packet::new_unchecked(bytes);
            let header = Ipv4Repr::parse(&packet, &ChecksumCapabilities::ignored()).ok()?;
            if header.dst_addr.is_multicast() || header.dst_addr.is_broadcast() {
                return None;
            }
            let content = bytes.get(usize::from(packet.header_len())..)?;
            let reason = match why {
                Refusal::Prohibited => Icmpv4DstUnreachable::CommProhibited,
                Refusal::Unreachable => Icmpv4DstUnreachable::HostUnreachable,
                Refusal::NoPort => Icmpv4DstUnreachable::PortUnreachable,
            };
            let message =
                Icmpv4Repr::DstUnreachable { reason, header, data: content.get(..quoted(content))? };
            let length = message.buffer_len();
            let header =
                IpRepr::new(GATEWAY_V4.into(), header.src_addr.into(), IpProtocol::Icmp, length, HOP_LIMIT);
            filled(&header, length, |rest| message.emit(&mut Icmpv4Packet::new_unchecked(rest), &checksums))
        }
        IpVersion::Ipv6 => {
            let packet = Ipv6Packet::new_unchecked(bytes);
            let header = Ipv6Repr::parse(&packet).ok()?;
            if header.dst_addr.is_multicast() {
                return None;
            }
            let content = bytes.get(header.buffer_len()..)?;
            let reason = match why {
                Refusal::Prohibited => Icmpv6DstUnreachable::AdminProhibit,
                Refusal::Unreachable => Icmpv6DstUnreachable::AddrUnreachable,
                Refusal::NoPort => Icmpv6DstUnreachable::PortUnreachable,
            };
            let message =
                Icmpv6Repr::DstUnreachable { reason, header, data: content.get(..quoted(content))? };
            let length = message.buffer_len();
            let task = header.src_addr;
            let header = IpRepr::new(GATEWAY_V6.into(), task.into(), IpProtocol::Icmpv6, length, HOP_LIMIT);
            filled(&header, length, |rest| {
                message.emit(&GATEWAY_V6, &task, &mut Icmpv6Packet::new_unchecked(rest), &checksums);
            })
        }
    }
}

/// A packet with a datagram for the task.
pub(super) fn datagram(flow: &Flow, payload: &[u8]) -> Option<Vec<u8>> {
    let datagram = UdpRepr { src_port: flow.remote.port(), dst_port: flow.task.port() };
    let (from, to) = (flow.remote.ip().into(), flow.task.ip().into());
    let length = datagram.header_len().checked_add(payload.len())?;
    let header = IpRepr::new(from, to, IpProtocol::Udp, length, HOP_LIMIT);
    filled(&header, length, |rest| {
        let fill = |place: &mut [u8]| place.copy_from_slice(payload);
        let checksums = ChecksumCapabilities::default();
        datagram.emit(&mut UdpPacket::new_unchecked(rest), &from, &to, payload.len(), fill, &checksums);
    })
}

/// A packet with a header, and content of this length.
fn filled(header: &IpRepr, length: usize, fill: impl FnOnce(&mut [u8])) -> Option<Vec<u8>> {
    let mut packet = vec![0; header.header_len().checked_add(length)?];
    header.emit(&mut packet[..], &ChecksumCapabilities::default());
    fill(packet.get_mut(header.header_len()..)?);
    Some(packet)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flow(task: &str, remote: &str) -> Flow {
        Flow { task: task.parse().unwrap(), remote: remote.parse().unwrap() }
    }

    #[test]
    fn datagrams_are_read_as_they_were_written() {
        for (task, remote) in [("192.0.0.2:1", "198.51.100.2:65535"), ("[fd00::2]:9", "[2001:db8::1]:53")] {
            let bytes = datagram(&flow(task, remote), b"hello").unwrap();
            let packet = Packet::read(&bytes).unwrap();
            // The remote address has sent it.
            assert_eq!(packet.flow, flow(remote, task));
            assert_eq!(
                (packet.transport, packet.payload, packet.begins),
                (Transport::Udp, &b"hello"[..], false)
            );
            assert!((0..bytes.len()).all(|end| Packet::read(&bytes[..end]).is_none()));
        }
        assert!(Packet::read(b"").is_none() && Packet::read(&[0xff; 100]).is_none());
    }

    #[test]
    fn refusals_quote_the_packet_and_groups_get_none() {
        let asked = datagram(&flow("198.51.100.2:53", "192.0.0.2:7"), &[b'x'; 200]).unwrap();
        let refused = refuse(&asked, Refusal::Prohibited).unwrap();
        // Type 3 and code 13, then the header and the beginning of the packet.
        assert_eq!((&refused[20..22], refused.len()), (&[3, 13][..], 20 + 8 + 20 + QUOTED_BYTES));
        assert_eq!(refused[28 + 16..28 + 24], asked[16..24]);
        let asked = datagram(&flow("[2001:db8::1]:53", "[fd00::2]:7"), b"x").unwrap();
        let refused = refuse(&asked, Refusal::NoPort).unwrap();
        assert_eq!(refused[40..42], [1, 4]);
        for group in ["224.0.0.1:5353", "255.255.255.255:67", "[ff02::fb]:5353"] {
            let from = if group.starts_with('[') { "[fd00::2]:7" } else { "192.0.0.2:7" };
            let asked = datagram(&flow(group, from), b"x").unwrap();
            assert!(refuse(&asked, Refusal::Prohibited).is_none(), "{group}");
        }
    }
}
