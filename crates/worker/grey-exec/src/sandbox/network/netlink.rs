//! Sets up network devices of this process's network namespace, by messages of rtnetlink.

use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};

/// Kinds of messages.
const NEW_LINK: u16 = 16;
const NEW_ADDRESS: u16 = 20;
const NEW_ROUTE: u16 = 24;
const ERROR: u16 = 2;
/// Flags of a request with an answer, and of one that also creates something new.
const CHANGE: u16 = 0x1 | 0x4;
const CREATE: u16 = CHANGE | 0x200 | 0x400;
const HEADER_BYTES: usize = 16;
const ANSWER_BYTES: usize = 4_096;

const LINK_IS_UP: u32 = 1;
const LINK_MTU: u16 = 4;
const ADDRESS: u16 = 1;
const LOCAL_ADDRESS: u16 = 2;
/// Without this flag, an address of version 6 is not usable at once.
const NO_DUPLICATES: u8 = 0x02;
const ROUTE_DEVICE: u16 = 4;
const MAIN_TABLE: u8 = 254;
const STATIC: u8 = 4;
/// The destination is reached through the device without a router.
const LINK_SCOPE: u8 = 253;
const UNICAST: u8 = 1;

/// A socket for these messages.
pub(crate) struct Netlink(OwnedFd);

fn family(address: IpAddr) -> u8 {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    u8::try_from(family.as_raw()).unwrap_or(0)
}

/// Appends an attribute: its length, its kind and its value.
fn put(message: &mut Vec<u8>, kind: u16, value: &[u8]) {
    let length = u16::try_from(value.len().saturating_add(4)).unwrap_or(u16::MAX);
    message.extend(length.to_ne_bytes());
    message.extend(kind.to_ne_bytes());
    message.extend_from_slice(value);
    message.resize(message.len().next_multiple_of(4), 0);
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

impl Netlink {
    pub(crate) fn open() -> io::Result<Netlink> {
        let socket = rustix::net::socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            // Protocol 0 is rtnetlink.
            None,
        )?;
        Ok(Netlink(socket))
    }

    /// The number of a device.
    pub(crate) fn device(&self, name: &str) -> io::Result<u32> {
        Ok(rustix::net::netdevice::name_to_index(&self.0, name)?)
    }

    /// Turns a device on, and sets the most bytes of its packets.
    pub(crate) fn turn_on(&self, device: u32, mtu: Option<u32>) -> io::Result<()> {
        let mut body = vec![0; 4];
        for number in [device, LINK_IS_UP, LINK_IS_UP] {
            body.extend(number.to_ne_bytes());
        }
        if let Some(mtu) = mtu {
            put(&mut body, LINK_MTU, &mtu.to_ne_bytes());
        }
        self.request((NEW_LINK, CHANGE), &body)
    }

    pub(crate) fn add_address(&self, device: u32, address: IpAddr, prefix: u8) -> io::Result<()> {
        let flags = if address.is_ipv6() { NO_DUPLICATES } else { 0 };
        let mut body = vec![family(address), prefix, flags, 0];
        body.extend(device.to_ne_bytes());
        put(&mut body, LOCAL_ADDRESS, &octets(address));
        put(&mut body, ADDRESS, &octets(address));
        self.request((NEW_ADDRESS, CREATE), &body)
    }

    /// Sends everything of an address family through a device. `any` is an address of the family.
    pub(crate) fn add_default_route(&self, device: u32, any: IpAddr) -> io::Result<()> {
        let scope = if any.is_ipv4() { LINK_SCOPE } else { 0 };
        let mut body = vec![family(any), 0, 0, 0, MAIN_TABLE, STATIC, scope, UNICAST, 0, 0, 0, 0];
        put(&mut body, ROUTE_DEVICE, &device.to_ne_bytes());
        self.request((NEW_ROUTE, CREATE), &body)
    }

    /// Sends a request and waits for its answer, which the kernel gives at once.
    fn request(&self, (kind, flags): (u16, u16), body: &[u8]) -> io::Result<()> {
        let length = u32::try_from(body.len().saturating_add(HEADER_BYTES)).unwrap_or(u32::MAX);
        let mut message = length.to_ne_bytes().to_vec();
        message.extend(kind.to_ne_bytes());
        message.extend(flags.to_ne_bytes());
        // A number and a sender, which nobody compares: there is one request at a time.
        message.extend([0; 8]);
        message.extend_from_slice(body);
        rustix::net::send(&self.0, &message, SendFlags::empty())?;
        let mut answer = [0; ANSWER_BYTES];
        let (length, _) = rustix::net::recv(&self.0, &mut answer[..], RecvFlags::empty())?;
        error_in(answer.get(..length).unwrap_or_default())
    }
}

/// The result in an answer: a header, and the negative number of an error or 0.
fn error_in(answer: &[u8]) -> io::Result<()> {
    let kind = answer.get(4..6).and_then(|bytes| bytes.try_into().ok()).map(u16::from_ne_bytes);
    let number = answer
        .get(HEADER_BYTES..)
        .and_then(|rest| rest.first_chunk())
        .map(|chunk| i32::from_ne_bytes(*chunk));
    match (kind, number) {
        (Some(ERROR), Some(0)) => Ok(()),
        (Some(ERROR), Some(number)) => Err(io::Error::from_raw_os_error(number.saturating_neg())),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}
