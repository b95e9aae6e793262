//! Ports for programs that a test starts, and for addresses at which nobody may listen.

use std::net::{Ipv4Addr, TcpStream};
use std::sync::atomic::{AtomicU32, Ordering};

/// Systems choose the ports of outgoing connections, and of listeners on port 0, above this range.
const PORTS: core::ops::Range<u32> = 10_000..30_000;

/// A port without a listener, which no other test of this program gets.
///
/// Never free a port that the system has chosen and use it again: any other process can get it in between.
pub fn free_port() -> u16 {
    static CHOSEN: AtomicU32 = AtomicU32::new(0);
    // Each process begins at another port.
    let begin = std::process::id().wrapping_mul(97) % PORTS.len() as u32;
    loop {
        let offset = begin + CHOSEN.fetch_add(1, Ordering::Relaxed);
        let port = u16::try_from(PORTS.start + offset % PORTS.len() as u32).unwrap();
        // A listener as the probe would live on in a child that another thread has just forked.
        if TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err() {
            return port;
        }
    }
}
