//! Looks at the data of a pipe or a socket without taking it out.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt};

use rustix::net::RecvFlags;

/// The things that standard input can be.
pub enum StandardInput {
    /// A terminal, `/dev/null`, or a closed descriptor.
    Nothing,
    File(File),
    Stream(Peekable),
    /// It may have data, which cannot be read without consuming it.
    Opaque,
}

impl StandardInput {
    pub fn here() -> io::Result<StandardInput> {
        let stdin = io::stdin();
        let Ok(descriptor) = stdin.as_fd().try_clone_to_owned() else { return Ok(StandardInput::Nothing) };
        let file = File::from(descriptor);
        let facts = file.metadata()?;
        let kind = facts.file_type();
        let is_null = kind.is_char_device()
            && std::fs::metadata("/dev/null").is_ok_and(|null| null.rdev() == facts.rdev());
        Ok(if is_null || io::IsTerminal::is_terminal(&stdin) || kind.is_dir() {
            StandardInput::Nothing
        } else if kind.is_file() || kind.is_block_device() {
            StandardInput::File(file)
        } else if kind.is_socket() || (kind.is_fifo() && cfg!(target_os = "linux")) {
            StandardInput::Stream(Peekable { file, is_socket: kind.is_socket() })
        } else {
            StandardInput::Opaque
        })
    }
}

/// Reads a part of a file without moving its position, which the shell shares.
pub fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    file.read_at(buffer, offset)
}

/// A pipe or a socket. Other processes share it, so it stays blocking, and no call here waits.
pub struct Peekable {
    file: File,
    is_socket: bool,
}

impl Peekable {
    /// The data at its start. It is empty after the end of the input, and `WouldBlock` before.
    pub fn peek(&self, max_bytes: usize) -> io::Result<Vec<u8>> {
        let waiting_bytes = usize::try_from(rustix::io::ioctl_fionread(&self.file)?).unwrap_or(usize::MAX);
        let mut bytes = vec![0; waiting_bytes.clamp(1, max_bytes)];
        let count = if self.is_socket {
            rustix::net::recv(&self.file, &mut bytes[..], RecvFlags::PEEK | RecvFlags::DONTWAIT)?.0
        } else {
            self.peek_pipe(&mut bytes)?
        };
        bytes.truncate(count);
        Ok(bytes)
    }

    #[cfg(target_os = "linux")]
    fn peek_pipe(&self, bytes: &mut [u8]) -> io::Result<usize> {
        use rustix::pipe::{SpliceFlags, fcntl_getpipe_size, fcntl_setpipe_size, tee};
        let (mut copy, into_copy) = io::pipe()?;
        // A smaller copy only takes more turns.
        let _ =
            fcntl_getpipe_size(&self.file).and_then(|size_bytes| fcntl_setpipe_size(&into_copy, size_bytes));
        let count = tee(&self.file, &into_copy, bytes.len(), SpliceFlags::NONBLOCK)?;
        copy.read_exact(bytes.get_mut(..count).unwrap_or_default())?;
        Ok(count)
    }

    #[cfg(not(target_os = "linux"))]
    fn peek_pipe(&self, _bytes: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Lets a pipe hold this much, so that more data travels in one round trip.
    pub fn widen(&self, size_bytes: usize) {
        // It is only faster, and the system may have a lower limit.
        #[cfg(target_os = "linux")]
        let _ = rustix::pipe::fcntl_setpipe_size(&self.file, size_bytes);
        #[cfg(not(target_os = "linux"))]
        let _ = size_bytes;
    }

    /// Takes at most this many of the waiting bytes out.
    pub fn take(&self, max_bytes: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        (&self.file).take(rustix::io::ioctl_fionread(&self.file)?.min(max_bytes)).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// Waits until it has data, or the input has ended.
    #[expect(deprecated, reason = "its replacement is unsafe, and the file is owned")]
    pub async fn until_readable(&self) -> io::Result<()> {
        let registered =
            tokio::io::unix::AsyncFd::with_interest(self.file.try_clone()?, tokio::io::Interest::READABLE)?;
        registered.readable().await.map(drop)
    }
}
