//! Datagrams between a worker and its shim, with descriptors. No function blocks.

use std::io::{IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::io::Errno;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags,
};

/// The most descriptors of one message.
pub(crate) const MAX_DESCRIPTORS: usize = 5;

/// The result of [`receive`].
pub(crate) enum Got {
    /// A message with this length in bytes. Length 0, which no valid message has, means that it exceeded the buffer.
    Message(usize, Vec<OwnedFd>),
    /// No message is available.
    Nothing,
    /// The connection is closed.
    End,
}

/// The result of [`send`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sent {
    /// The whole message was sent.
    Whole,
    /// The socket's buffer is full.
    Full,
    /// The peer is gone.
    Gone,
}

/// Receives a message, if one is available.
pub(crate) fn receive(socket: &OwnedFd, bytes: &mut [u8]) -> Got {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::CMSG_CLOEXEC | RecvFlags::DONTWAIT | RecvFlags::TRUNC;
    let capacity = bytes.len();
    let length = loop {
        match rustix::net::recvmsg(socket, &mut [IoSliceMut::new(bytes)], &mut ancillary, flags) {
            Err(Errno::INTR) => {}
            Err(Errno::AGAIN) => return Got::Nothing,
            // No message is empty, so 0 bytes mean a closed connection.
            Ok(message) if message.bytes > 0 => break message.bytes,
            _ => return Got::End,
        }
    };
    let descriptors = ancillary.drain().flat_map(|message| match message {
        RecvAncillaryMessage::ScmRights(descriptors) => descriptors.collect(),
        _ => Vec::new(),
    });
    let descriptors = descriptors.collect();
    Got::Message(if length > capacity { 0 } else { length }, descriptors)
}

/// Sends a message, if there is room for it.
pub(crate) fn send(socket: &OwnedFd, bytes: &[u8], descriptors: &[BorrowedFd<'_>]) -> Sent {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
    loop {
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        if !descriptors.is_empty() {
            ancillary.push(SendAncillaryMessage::ScmRights(descriptors));
        }
        let flags = SendFlags::NOSIGNAL | SendFlags::DONTWAIT;
        match rustix::net::sendmsg(socket, &[IoSlice::new(bytes)], &mut ancillary, flags) {
            Err(Errno::INTR) => {}
            // The kernel also limits descriptors in flight.
            Err(Errno::AGAIN | Errno::TOOMANYREFS | Errno::NOBUFS | Errno::NOMEM) => return Sent::Full,
            Ok(_) => return Sent::Whole,
            Err(_) => return Sent::Gone,
        }
    }
}
