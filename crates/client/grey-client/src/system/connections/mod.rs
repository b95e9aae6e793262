//! Finds out who is at the other end of a loopback connection, because every user of a computer can open one.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(all(unix, any(test, not(target_os = "linux"))))]
mod lsof;
#[cfg(windows)]
mod windows;

#[cfg(target_os = "linux")]
pub use linux::is_own_connection;
#[cfg(all(unix, not(target_os = "linux")))]
pub use lsof::is_own_connection;
#[cfg(windows)]
pub use windows::is_own_connection;

/// Whether both name one end of a connection. An IPv6 socket can also reach an IPv4 address.
#[cfg(any(test, not(target_os = "linux")))]
fn is_same_end(one: std::net::SocketAddr, other: std::net::SocketAddr) -> bool {
    one.port() == other.port() && one.ip().to_canonical() == other.ip().to_canonical()
}
