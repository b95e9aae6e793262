//! The connections that a task's channel brings.

use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;

use grey_api::{ExecFrame, ExecFrames};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

const PIECE_BYTES: usize = 16 * 1024;

/// A descriptor that does not block. Its futures may be dropped at any time.
pub struct Stream(AsyncFd<OwnedFd>);

impl Stream {
    #[expect(deprecated, reason = "its replacement is unsafe, and this type owns its descriptor")]
    pub fn new(descriptor: OwnedFd) -> io::Result<Stream> {
        rustix::io::ioctl_fionbio(&descriptor, true)?;
        AsyncFd::new(descriptor).map(Stream)
    }

    pub fn descriptor(&self) -> &OwnedFd {
        self.0.get_ref()
    }

    /// The bytes that have arrived. The end of the stream is an error.
    pub fn read_now(&self) -> io::Result<Vec<u8>> {
        let mut piece = vec![0; PIECE_BYTES];
        let length = rustix::io::read(self.descriptor(), &mut piece[..])?;
        piece.truncate(length);
        if length == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(piece) }
    }

    pub async fn read(&self) -> io::Result<Vec<u8>> {
        self.0.async_io(Interest::READABLE, |_| self.read_now()).await
    }

    /// Writes the first bytes of a queue, and removes them. With an empty one, it never returns.
    pub async fn write_from(&self, queue: &mut Vec<u8>) -> io::Result<()> {
        if queue.is_empty() {
            return core::future::pending().await;
        }
        let length = self.0.async_io(Interest::WRITABLE, |to| Ok(rustix::io::write(to, queue)?)).await?;
        queue.drain(..length);
        Ok(())
    }
}

pub struct Connection {
    input: Stream,
    output: Stream,
    frames: ExecFrames,
    unsent: Vec<u8>,
}

impl Connection {
    pub async fn accept(channel: &Stream) -> io::Result<Connection> {
        let receive = |socket: &OwnedFd| -> io::Result<Vec<OwnedFd>> {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
            let (mut ancillary, flags) = (RecvAncillaryBuffer::new(&mut space), RecvFlags::CMSG_CLOEXEC);
            rustix::net::recvmsg(socket, &mut [IoSliceMut::new(&mut [0])], &mut ancillary, flags)?;
            let mut pipes = Vec::new();
            for message in ancillary.drain() {
                if let RecvAncillaryMessage::ScmRights(descriptors) = message {
                    pipes.extend(descriptors);
                }
            }
            Ok(pipes)
        };
        let pipes = channel.0.async_io(Interest::READABLE, receive).await?;
        let [input, output] =
            <[OwnedFd; 2]>::try_from(pipes).map_err(|_| io::Error::other("the channel is closed"))?;
        Connection::over(input, output)
    }

    pub fn over(input: OwnedFd, output: OwnedFd) -> io::Result<Connection> {
        let (input, output) = (Stream::new(input)?, Stream::new(output)?);
        Ok(Connection { input, output, frames: ExecFrames::default(), unsent: Vec::new() })
    }

    pub fn send(&mut self, frame: &ExecFrame) {
        self.unsent.extend_from_slice(&frame.encode());
    }

    pub fn is_busy(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Closes it after a last frame, if the client still reads.
    pub fn close_with(mut self, frame: &ExecFrame) {
        self.send(frame);
        let _ = rustix::io::write(self.output.descriptor(), &self.unsent);
    }

    /// Moves some bytes, or returns the client's next frame.
    pub async fn advance(&mut self, may_read: bool) -> io::Result<Option<ExecFrame>> {
        if let Some(frame) = self.frames.next_frame().map_err(io::Error::other)? {
            return Ok(Some(frame));
        }
        tokio::select! {
            piece = self.input.read(), if may_read => self.frames.push(&piece?),
            written = self.output.write_from(&mut self.unsent) => written?,
        }
        Ok(None)
    }
}
