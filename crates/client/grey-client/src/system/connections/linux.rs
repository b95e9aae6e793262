//! Linux lists the user of each socket.

use std::net::{IpAddr, SocketAddr};

/// The kernel can skip a line of its table of sockets while other sockets come and go.
const SOCKET_TABLE_READS: usize = 3;

/// Whether the other end of a loopback connection belongs to this user or to root.
pub fn is_own_connection(peer: SocketAddr, own: SocketAddr) -> bool {
    let owner = (0..SOCKET_TABLE_READS).find_map(|_| owner_of_socket(peer, own));
    owner.is_some_and(|uid| uid == 0 || uid == rustix::process::getuid().as_raw())
}

/// An address as the kernel's tables of sockets show it: in 32-bit numbers of this machine (proc_pid_net(5)).
fn as_in_socket_table(address: IpAddr, port: u16) -> String {
    let octets = match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    let (numbers, _) = octets.as_chunks();
    let digits: Vec<String> =
        numbers.iter().map(|bytes| format!("{:08X}", u32::from_ne_bytes(*bytes))).collect();
    format!("{}:{port:04X}", digits.concat())
}

/// The user of the open socket at `from` that is connected to `to`.
fn owner_of_socket(from: SocketAddr, to: SocketAddr) -> Option<u32> {
    // An IPv6 socket can also reach an IPv4 address.
    let as_ipv6 = |address: IpAddr| match address {
        IpAddr::V4(address) => IpAddr::V6(address.to_ipv6_mapped()),
        IpAddr::V6(_) => address,
    };
    let tables = [
        ("/proc/self/net/tcp", from.ip().to_canonical(), to.ip().to_canonical()),
        ("/proc/self/net/tcp6", as_ipv6(from.ip()), as_ipv6(to.ip())),
    ];
    for (path, from_address, to_address) in tables {
        let Ok(table) = std::fs::read_to_string(path) else { continue };
        let wanted_from = as_in_socket_table(from_address, from.port());
        let wanted_to = as_in_socket_table(to_address, to.port());
        for line in table.lines() {
            let fields: Vec<&str> = line.split_whitespace().take(10).collect();
            // A socket that its process has closed has no inode, and shows root as its user.
            if let [_, local, remote, .., uid, _, inode] = fields.as_slice()
                && *local == wanted_from
                && *remote == wanted_to
                && *inode != "0"
            {
                return uid.parse().ok();
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn own_connection_is_known_by_its_user() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let own = listener.local_addr().unwrap();
        let client = TcpStream::connect(own).unwrap();
        assert!(is_own_connection(client.local_addr().unwrap(), own));
        assert!(!is_own_connection("127.0.0.1:1".parse().unwrap(), own));
    }

    #[test]
    fn closed_connection_does_not_count_as_one_of_root() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let own = listener.local_addr().unwrap();
        drop(TcpStream::connect(own).unwrap());
        let (_connection, peer) = listener.accept().unwrap();
        // A child of another test has a copy of the socket until it starts its program.
        let is_refused = |_| {
            std::thread::sleep(std::time::Duration::from_millis(10));
            !is_own_connection(peer, own)
        };
        assert!((0..500).any(is_refused));
    }
}
