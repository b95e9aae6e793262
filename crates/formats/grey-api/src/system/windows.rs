//! Files on Windows, which has no unix sockets that this client could open.

use std::fs::File;
use std::io;
use std::os::windows::fs::FileExt;
use std::path::Path;

use tokio::net::TcpStream;

/// Refuses the unix socket.
#[allow(clippy::unused_async, reason = "the function has the same form on every system")]
pub(crate) async fn connect_socket(_path: &Path) -> io::Result<TcpStream> {
    let message = "Grey opens no unix sockets on Windows; name the cluster by an https:// address";
    Err(io::Error::new(io::ErrorKind::Unsupported, message))
}

/// Fills the piece with the file's content from an offset on.
pub(crate) fn read_exact_at(file: &File, piece: &mut [u8], offset: u64) -> io::Result<()> {
    let (mut left, mut offset) = (piece, offset);
    while !left.is_empty() {
        let read = file.seek_read(left, offset)?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        left = left.get_mut(read..).unwrap_or_default();
        offset += read as u64;
    }
    Ok(())
}
