//! Tells the servers that a task has started from others, whose answers no later check can compare.

use std::collections::HashSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use rustix::process::Pid;

use super::paths::Paths;
use grey_machine::reads::shown;
use grey_machine::reads::state::{Access, as_path};
use grey_machine::reads::zones::is_within;

const DNS_PORT: u16 = 53;
/// The state of a listening socket in `/proc/net/tcp`.
const LISTENING: &str = "0A";
/// The most sockets of a task that are remembered. A connection to a further one counts as foreign.
const MAX_SOCKETS: usize = 65_536;
/// The sockets of name services, of logs and of the GPU driver, which give a task no data of its work.
const SERVICES: [&str; 11] = [
    "/dev/log",
    "/run/avahi-daemon",
    "/run/nscd",
    "/run/nslcd",
    "/run/nvidia-fabricmanager",
    "/run/nvidia-persistenced",
    "/run/samba/winbindd",
    "/run/systemd",
    "/run/winbindd",
    "/tmp/nvidia-mps",
    "/var/lib/sss/pipes",
];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Address {
    /// The path of a Unix socket.
    Path(Vec<u8>),
    /// The name of an abstract one.
    Name(Vec<u8>),
    Internet(SocketAddr),
}

impl Address {
    /// Reads a `struct sockaddr`. `None` for other families.
    pub(super) fn of(bytes: &[u8]) -> Option<Address> {
        let (family, rest) = bytes.split_first_chunk::<2>()?;
        let port = rest.first_chunk().copied().map(u16::from_be_bytes);
        let internet = |host: IpAddr| Some(Address::Internet(SocketAddr::new(host.to_canonical(), port?)));
        match i32::from(u16::from_ne_bytes(*family)) {
            libc::AF_UNIX => Some(match rest.split_first()? {
                (0, name) => Address::Name(name.to_vec()),
                _ => Address::Path(rest.split(|byte| *byte == 0).next()?.to_vec()),
            }),
            libc::AF_INET => internet(Ipv4Addr::from(*rest.get(2..)?.first_chunk::<4>()?).into()),
            libc::AF_INET6 => internet(Ipv6Addr::from(*rest.get(6..)?.first_chunk::<16>()?).into()),
            _ => None,
        }
    }
}

/// A descriptor of a stopped process.
#[derive(Clone, Copy)]
pub(super) struct Socket {
    pub(super) process: Pid,
    pub(super) descriptor: i32,
}

impl Socket {
    fn path(self) -> String {
        format!("/proc/{}/fd/{}", self.process.as_raw_nonzero(), self.descriptor)
    }

    /// Libraries connect a UDP socket only to learn the route to an address.
    fn is_udp(self) -> bool {
        let mut name = [0; 32];
        rustix::fs::getxattr(self.path(), "system.sockprotoname", &mut name).is_ok()
            && name.starts_with(b"UDP")
    }

    /// A table of the sockets in the network of its process. A machine without IPv6 lacks one.
    fn table(self, name: &str) -> Vec<u8> {
        std::fs::read(format!("/proc/{}/net/{name}", self.process.as_raw_nonzero())).unwrap_or_default()
    }

    /// The inodes of the sockets that listen on a port.
    fn listeners(self, port: u16) -> Vec<u64> {
        let tables = [self.table("tcp"), self.table("tcp6")].concat();
        let port = format!(":{port:04X}");
        let inode = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
            [_, local, _, LISTENING, _, _, _, _, _, inode, ..] if local.ends_with(&port) => {
                inode.parse().ok()
            }
            _ => None,
        };
        String::from_utf8_lossy(&tables).lines().filter_map(inode).collect()
    }
}

/// The sockets that a task has bound.
#[derive(Default)]
pub(super) struct OwnSockets {
    inodes: HashSet<u64>,
    /// Real paths, and abstract names.
    names: HashSet<Vec<u8>>,
    /// Ports on which one of them was found, which saves reading the tables for each connection.
    ports: HashSet<u16>,
}

impl OwnSockets {
    /// Notes a call of `bind`, or one of `listen`, which has no address.
    pub(super) fn add(
        &mut self,
        socket: Socket,
        address: Option<Address>,
        paths: &mut Paths,
    ) -> io::Result<()> {
        if self.inodes.len() < MAX_SOCKETS {
            self.inodes.insert(rustix::fs::stat(socket.path())?.st_ino);
            self.names.extend(match address {
                Some(Address::Path(path)) => paths.visit(socket.process, path, Access::WRITE, false),
                Some(Address::Name(name)) => Some(name),
                Some(Address::Internet(_)) | None => None,
            });
        }
        Ok(())
    }

    /// The name of the server that a call of `connect` reaches, unless the task may use it. Tasks poll for their own
    /// servers, so an address of this machine at which nothing listens does not count.
    pub(super) fn foreign_server(
        &mut self,
        socket: Socket,
        address: Address,
        paths: &mut Paths,
    ) -> Option<String> {
        let is_service = |path: &[u8]| {
            let path = path.strip_prefix(b"/var").filter(|rest| rest.starts_with(b"/run/")).unwrap_or(path);
            SERVICES.iter().any(|service| is_within(path, service.as_bytes()))
        };
        match address {
            Address::Path(path) if is_service(&path) => None,
            Address::Path(path) => {
                let real = paths.visit(socket.process, path, Access::EXISTS, true)?;
                let is_allowed = self.names.contains(&real) || is_service(&real) || paths.is_own(&real);
                (!is_allowed && as_path(&real).exists()).then(|| shown(&real))
            }
            Address::Name(name) if self.names.contains(&name) => None,
            Address::Name(name) => {
                let listed = Vec::from_iter(
                    b"\0".iter().chain(&name).map(|byte| if *byte == 0 { b'@' } else { *byte }),
                );
                let table = socket.table("unix");
                table.split(|byte| *byte == b'\n').any(|line| line.ends_with(&listed)).then(|| shown(&listed))
            }
            Address::Internet(to) if to.port() == DNS_PORT || socket.is_udp() => None,
            Address::Internet(to) => {
                let is_here = to.ip().is_loopback() || to.ip().is_unspecified();
                if is_here && self.ports.contains(&to.port()) {
                    return None;
                }
                let listeners = socket.listeners(to.port());
                let is_own = listeners.iter().any(|inode| self.inodes.contains(inode));
                self.ports.extend(is_own.then_some(to.port()));
                // Only an address of this machine can be bound.
                let is_here = is_here || std::net::UdpSocket::bind((to.ip(), 0)).is_ok();
                (!is_here || !(is_own || listeners.is_empty())).then(|| to.to_string())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_read_from_each_family_and_a_short_one_is_none() {
        let of = |family: i32, rest: &[u8]| Address::of(&[&(family as u16).to_ne_bytes()[..], rest].concat());
        let internet = |text: &str| Some(Address::Internet(text.parse().unwrap()));
        assert_eq!(of(libc::AF_INET, &[1, 0, 127, 0, 0, 1]), internet("127.0.0.1:256"));
        let mapped = [&[0, 80, 0, 0, 0, 0][..], &Ipv4Addr::LOCALHOST.to_ipv6_mapped().octets()].concat();
        assert_eq!(of(libc::AF_INET6, &mapped), internet("127.0.0.1:80"));
        assert_eq!(of(libc::AF_UNIX, b"/a\0junk"), Some(Address::Path(b"/a".to_vec())));
        assert_eq!(of(libc::AF_UNIX, b"\0a"), Some(Address::Name(b"a".to_vec())));
        assert_eq!(
            [of(libc::AF_INET, &[1, 0, 127]), of(libc::AF_UNIX, b""), of(libc::AF_NETLINK, &[0; 10])],
            [None, None, None]
        );
    }
}
