//! Files and unix sockets on Linux and macOS.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use tokio::net::UnixStream;

/// The longest path of a unix socket that Linux takes, in bytes.
const MAX_SOCKET_PATH_BYTES: usize = 107;

/// Opens a unix socket. If the path exceeds the system's limit, it goes through the open directory.
pub(crate) async fn connect_socket(path: &Path) -> io::Result<UnixStream> {
    if path.as_os_str().len() <= MAX_SOCKET_PATH_BYTES || !cfg!(target_os = "linux") {
        return UnixStream::connect(path).await;
    }
    let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else {
        return UnixStream::connect(path).await;
    };
    let directory = File::open(directory)?;
    let short = Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string()).join(name);
    UnixStream::connect(short).await
}

/// Fills the piece with the file's content from an offset on.
pub(crate) fn read_exact_at(file: &File, piece: &mut [u8], offset: u64) -> io::Result<()> {
    file.read_exact_at(piece, offset)
}
