//! The connection to a security module: commands and responses as bytes, with a timeout.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use tpm2_protocol::constant::TPM_MAX_COMMAND_SIZE;

use super::error::TpmError;

/// The bytes before a response's content: tag, size and code.
const HEADER_BYTES: usize = 10;

pub(super) struct Device {
    /// Absent after a failure.
    file: Option<OwnedFd>,
    /// The limit of one command.
    pub(super) timeout: Duration,
}

impl Device {
    /// Opens a character device, or connects to a Unix socket.
    pub(super) fn open(path: &Path, timeout: Duration) -> Result<Device, TpmError> {
        let failed = |source: io::Error| TpmError::Open { path: path.to_owned(), source };
        let kind = std::fs::metadata(path).map_err(failed)?.file_type();
        let file = if kind.is_char_device() {
            // With `NONBLOCK`, the kernel's driver executes a command in the background, and `poll` waits for it.
            let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC | OFlags::NOCTTY;
            rustix::fs::open(path, flags, Mode::empty())
        } else if kind.is_socket() {
            connect(path)
        } else {
            return Err(TpmError::NoDevice { path: path.to_owned() });
        };
        Ok(Device { file: Some(file.map_err(|error| failed(error.into()))?), timeout })
    }

    /// Sends one command and waits for its response.
    pub(super) fn exchange(&mut self, name: &str, command: &[u8]) -> Result<Vec<u8>, TpmError> {
        let file = self.file.take().ok_or(TpmError::Closed)?;
        let response =
            exchange(&file, command, Instant::now() + self.timeout).map_err(|error| match error {
                Errno::TIMEDOUT => {
                    TpmError::Timeout { command: name.to_owned(), timeout_ms: self.timeout.as_millis() }
                }
                error => TpmError::Io { command: name.to_owned(), source: error.into() },
            })?;
        self.file = Some(file);
        Ok(response)
    }
}

fn connect(path: &Path) -> Result<OwnedFd, Errno> {
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    rustix::net::connect(&socket, &SocketAddrUnix::new(path)?)?;
    Ok(socket)
}

fn exchange(file: &OwnedFd, command: &[u8], deadline: Instant) -> Result<Vec<u8>, Errno> {
    // A driver takes a command only in one piece, and a socket has room for it.
    wait(file, PollFlags::OUT, deadline)?;
    if rustix::io::retry_on_intr(|| rustix::io::write(file, command))? != command.len() {
        return Err(Errno::IO);
    }
    let mut response = vec![0; TPM_MAX_COMMAND_SIZE];
    let mut received = 0;
    loop {
        wait(file, PollFlags::IN, deadline)?;
        let room = response.get_mut(received..).unwrap_or_default();
        match rustix::io::read(file, room) {
            Ok(0) => return Err(Errno::PIPE),
            Ok(more) => received += more,
            Err(Errno::INTR | Errno::AGAIN) => continue,
            Err(error) => return Err(error),
        }
        if is_complete(response.get(..received).unwrap_or_default())? {
            response.truncate(received);
            return Ok(response);
        }
    }
}

/// Whether a response has all bytes that its header announces.
fn is_complete(received: &[u8]) -> Result<bool, Errno> {
    let [_, _, a, b, c, d, _, _, _, _, ..] = *received else { return Ok(false) };
    let size = u32::from_be_bytes([a, b, c, d]) as usize;
    if size < HEADER_BYTES.max(received.len()) || size > TPM_MAX_COMMAND_SIZE {
        return Err(Errno::BADMSG);
    }
    Ok(received.len() == size)
}

fn wait(file: &OwnedFd, event: PollFlags, deadline: Instant) -> Result<(), Errno> {
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let left = Timespec::try_from(left).map_err(|_| Errno::INVAL)?;
        match poll(&mut [PollFd::new(file, event)], Some(&left)) {
            Ok(0) => return Err(Errno::TIMEDOUT),
            Ok(_) => return Ok(()),
            Err(Errno::INTR) => {}
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_is_complete_with_its_last_byte() {
        let mut response = vec![0x80, 0x01, 0, 0, 0, 12, 0, 0, 0, 0, 5, 5];
        for size in 0..response.len() {
            assert_eq!(is_complete(&response[..size]), Ok(false), "{size} bytes");
        }
        assert_eq!(is_complete(&response), Ok(true));
        response.push(5);
        assert_eq!(is_complete(&response), Err(Errno::BADMSG));
        for size in [9_u32, 4_097, u32::MAX] {
            response[2..6].copy_from_slice(&size.to_be_bytes());
            assert_eq!(is_complete(&response[..10]), Err(Errno::BADMSG), "{size}");
        }
    }
}
