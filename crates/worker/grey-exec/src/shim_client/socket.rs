//! The socket on which a shim listens for workers. It is in the data directory, and only its owner may open it.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::Mode;
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

/// The longest path in a socket's address, in bytes, without its terminating zero.
const ADDRESS_BYTES: usize = 107;
/// The retry interval while the backlog is full.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// The backlog: workers that wait for their connection.
const BACKLOG: i32 = 8;

/// A socket address for a path of any length. A long path goes through its open directory.
struct Address {
    address: SocketAddrUnix,
    /// Open while the address is used.
    _directory: Option<File>,
}

fn address(path: &Path) -> io::Result<Address> {
    if path.as_os_str().len() <= ADDRESS_BYTES {
        return Ok(Address { address: SocketAddrUnix::new(path)?, _directory: None });
    }
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(io::Error::from_raw_os_error(Errno::NAMETOOLONG.raw_os_error()));
    };
    let directory = File::open(parent)?;
    let through = PathBuf::from("/proc/self/fd").join(directory.as_raw_fd().to_string()).join(name);
    Ok(Address { address: SocketAddrUnix::new(through)?, _directory: Some(directory) })
}

fn socket() -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(rustix::net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?)
}

/// Connects to the shim at `path`; `None` if none listens. Retries for up to `patience` while the backlog is full.
pub(crate) fn connect(path: &Path, patience: Duration) -> io::Result<Option<OwnedFd>> {
    let begun = Instant::now();
    loop {
        let socket = socket()?;
        match rustix::net::connect(&socket, &address(path)?.address) {
            Ok(()) => return Ok(Some(socket)),
            Err(Errno::NOENT | Errno::CONNREFUSED) => return Ok(None),
            Err(Errno::AGAIN) if begun.elapsed() < patience => std::thread::sleep(RETRY_INTERVAL),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Listens at a path, and replaces an earlier socket there. No other worker may use the directory at the same time.
pub(crate) fn listen(path: &Path) -> io::Result<OwnedFd> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let socket = socket()?;
    rustix::net::bind(&socket, &address(path)?.address)?;
    rustix::fs::chmod(path, Mode::RUSR | Mode::WUSR)?;
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(socket)
}
