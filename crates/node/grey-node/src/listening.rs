//! Addresses of listeners. `[::]` takes connections of IPv6 and IPv4, so one configuration suits every network.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};

/// The address to bind for a configured one. On a kernel without IPv6, `0.0.0.0` replaces `[::]`.
pub fn bindable(address: SocketAddr) -> SocketAddr {
    let probe = socket_with(AddressFamily::INET6, SocketType::STREAM, SocketFlags::CLOEXEC, None);
    // The listener itself reports other errors.
    if matches!(probe, Err(Errno::AFNOSUPPORT)) { without_ipv6(address) } else { address }
}

fn without_ipv6(address: SocketAddr) -> SocketAddr {
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port()))
    } else {
        address
    }
}

/// The address of a peer as logs and the audit log name it. A listener on `[::]` sees `192.0.2.1` as
/// `::ffff:192.0.2.1`.
pub fn canonical(peer: SocketAddr) -> SocketAddr {
    SocketAddr::new(peer.ip().to_canonical(), peer.port())
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    fn address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn without_ipv6_only_the_wildcard_changes() {
        assert_eq!(without_ipv6(address("[::]:7654")), address("0.0.0.0:7654"));
        for text in ["[::1]:7654", "[2001:db8::1]:7654", "127.0.0.1:7654", "0.0.0.0:7654"] {
            assert_eq!(without_ipv6(address(text)), address(text));
        }
    }

    #[test]
    fn wildcard_accepts_ipv4_and_names_the_peer_by_that_address() {
        let listener = TcpListener::bind(bindable(address("[::]:0"))).unwrap();
        let port = listener.local_addr().unwrap().port();
        let client = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
        assert_eq!(canonical(listener.accept().unwrap().1), client.local_addr().unwrap());
        assert_eq!(canonical(address("[2001:db8::1]:5")), address("[2001:db8::1]:5"));
    }
}
