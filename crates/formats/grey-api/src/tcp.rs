//! TCP connections that recover quickly from lost packets. Clients and nodes share these settings.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The shortest wait before a retransmission, in place of Linux's 200 ms. Peers delay acknowledgements by 40 ms.
pub const MIN_RETRANSMIT_TIMEOUT: Duration = Duration::from_millis(50);
/// The idle time after which an HTTP/1.1 connection is not used again. Servers close it after 30 s. If that packet is
/// lost or in flight, a request on it fails with an unknown outcome.
pub const MAX_IDLE_TIME: Duration = Duration::from_secs(20);
/// The kernel repeats a lost SYN only after 1 s, so further sockets fill that second.
const NEXT_SOCKET_AFTER: Duration = Duration::from_millis(200);
const MAX_SOCKETS: usize = 5;

/// Opens a connection with the settings of [`tune`].
///
/// # Errors
/// When the name has no address, or the host refuses.
pub async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let addresses: Vec<SocketAddr> = lookup_host((host, port)).await?.collect();
    let mut sockets = JoinSet::new();
    loop {
        if sockets.len() < MAX_SOCKETS {
            let addresses = addresses.clone();
            sockets.spawn(async move { TcpStream::connect(addresses.as_slice()).await });
        }
        if let Ok(Some(opened)) = timeout(NEXT_SOCKET_AFTER, sockets.join_next()).await {
            let stream = opened??;
            return tune(&stream).map(|()| stream);
        }
    }
}

/// Makes a connection send at once, and retransmit as early as the kernel allows.
///
/// # Errors
/// When the socket is broken.
pub fn tune(stream: &TcpStream) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    linux::retransmit_early(stream);
    stream.set_nodelay(true)
}

#[cfg(target_os = "linux")]
pub use linux::Segments;

#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "no library has these two socket options")]
mod linux {
    use std::os::fd::AsRawFd;

    use super::{MIN_RETRANSMIT_TIMEOUT, TcpStream};

    /// Since Linux 6.15.
    const TCP_RTO_MIN_US: libc::c_int = 45;
    /// Positions in `struct tcp_info`, in words of 4 bytes.
    const TOTAL_RETRANS: usize = 25;
    const DATA_SEGS_OUT: usize = 39;
    const DSACK_DUPS: usize = 54;

    /// A kernel that lacks an option only takes longer, so failures are ignored.
    pub(super) fn retransmit_early(stream: &TcpStream) {
        // With few packets in flight, the first 6 retransmissions do not double the wait.
        drop(socket2::SockRef::from(stream).set_tcp_thin_linear_timeouts(true));
        let (socket, timeout_us) = (stream.as_raw_fd(), MIN_RETRANSMIT_TIMEOUT.subsec_micros());
        // SAFETY: the kernel only reads the 4 bytes of `timeout_us`.
        unsafe {
            libc::setsockopt(socket, libc::IPPROTO_TCP, TCP_RTO_MIN_US, (&raw const timeout_us).cast(), 4)
        };
    }

    /// The segments with data that a connection has sent. The counters wrap around.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    pub struct Segments {
        pub sent: u32,
        /// Retransmissions, without those that the peer has reported as needless.
        pub lost: u32,
    }

    impl Segments {
        /// `None` if the kernel does not count them.
        pub fn of(stream: &TcpStream) -> Option<Segments> {
            let (socket, mut info) = (stream.as_raw_fd(), [0_u32; DSACK_DUPS + 1]);
            let wanted_bytes = libc::socklen_t::try_from(size_of_val(&info)).ok()?;
            let mut size_bytes = wanted_bytes;
            // SAFETY: the kernel writes at most `size_bytes`, and any bytes are valid numbers.
            let result = unsafe {
                libc::getsockopt(
                    socket,
                    libc::IPPROTO_TCP,
                    libc::TCP_INFO,
                    info.as_mut_ptr().cast(),
                    &raw mut size_bytes,
                )
            };
            let lost = info[TOTAL_RETRANS].wrapping_sub(info[DSACK_DUPS]);
            (result == 0 && size_bytes == wanted_bytes)
                .then_some(Segments { sent: info[DATA_SEGS_OUT], lost })
        }
    }
}
