//! The ways in which connections arrive. Either one ends when the program closes the sidecar's standard input.
//!
//! On Unix, that input is a socket over which the program passes each new connection, so there is no address that
//! anybody else could reach. Windows cannot pass sockets so. There the sidecar listens on loopback, and demands a key.

use std::io::{self, Read};
use std::net::Ipv4Addr;
use std::pin::Pin;
use std::time::Duration;

use grey_proof::Digest;
use serde_json::json;
use tokio::io::{AsyncReadExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

use super::connection::{Reader, Writer};
use super::events::Events;
use crate::frames;

const KEY_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection once it has shown that it is the program's.
type Admission = Pin<Box<dyn Future<Output = Option<(Reader, Writer)>> + Send>>;

pub(super) enum Listener {
    #[cfg(unix)]
    Passed(passed::Control),
    Loopback {
        listener: TcpListener,
        key: String,
        ended: oneshot::Receiver<()>,
    },
}

impl Listener {
    /// Tells the program on standard output how it can connect.
    pub(super) async fn open(on_loopback: bool, events: &Events) -> io::Result<Listener> {
        #[cfg(unix)]
        if !on_loopback {
            let control = passed::Control::open(events.descriptor())?;
            frames::print(frames::ANSWER, &json!({}))?;
            return Ok(Listener::Passed(control));
        }
        #[cfg(not(unix))]
        let _ = (on_loopback, events);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let key = grey_client::random::fresh_key().map_err(|error| io::Error::other(error.message))?;
        frames::print(frames::ANSWER, &json!({ "port": listener.local_addr()?.port(), "key": key }))?;
        let (running, ended) = oneshot::channel();
        std::thread::spawn(move || {
            drop(io::stdin().read_to_end(&mut Vec::new()));
            drop(running);
        });
        Ok(Listener::Loopback { listener, key, ended })
    }

    /// `None` once the program has ended.
    pub(super) async fn next(&mut self) -> Option<Admission> {
        match self {
            #[cfg(unix)]
            Listener::Passed(control) => {
                let (reader, writer) = control.next().await?.into_split();
                let reader: Reader = BufReader::new(Box::new(reader));
                Some(Box::pin(std::future::ready(Some((reader, Box::new(writer) as Writer)))))
            }
            Listener::Loopback { listener, key, ended } => loop {
                let accepted = tokio::select! {
                    _ = &mut *ended => return None,
                    accepted = listener.accept() => accepted,
                };
                match accepted {
                    Ok((stream, _)) => return Some(Box::pin(admit(stream, key.clone()))),
                    // Descriptors may be free again in a moment.
                    Err(_) => tokio::time::sleep(grey_api::OUTAGE_PAUSE).await,
                }
            },
        }
    }
}

async fn admit(mut stream: TcpStream, key: String) -> Option<(Reader, Writer)> {
    let mut shown = vec![0; key.len()];
    tokio::time::timeout(KEY_TIMEOUT, stream.read_exact(&mut shown)).await.ok()?.ok()?;
    // The time of a comparison of digests says nothing about the key.
    if Digest::of(&shown) != Digest::of(key.as_bytes()) {
        return None;
    }
    stream.set_nodelay(true).ok()?;
    let (reader, writer) = stream.into_split();
    Some((BufReader::new(Box::new(reader)), Box::new(writer)))
}

#[cfg(unix)]
mod passed {
    use std::io::{self, IoSlice, IoSliceMut};
    use std::mem::MaybeUninit;
    use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

    use rustix::net::{
        RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
        SendFlags, recvmsg, sendmsg,
    };
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    use tokio::io::Interest;
    use tokio::net::UnixStream;

    pub(in crate::serving) struct Control(UnixStream);

    fn stream_of(descriptor: OwnedFd) -> io::Result<UnixStream> {
        let stream = std::os::unix::net::UnixStream::from(descriptor);
        stream.set_nonblocking(true)?;
        UnixStream::from_std(stream)
    }

    impl Control {
        /// Sends one byte, with the descriptor that is readable while files have changed, if there is one.
        pub(super) fn open(events: Option<BorrowedFd<'_>>) -> io::Result<Control> {
            // Each process of the program takes 2 descriptors here, and only 1 there.
            let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
            let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
            let socket = io::stdin().as_fd().try_clone_to_owned()?;
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let mut rights = SendAncillaryBuffer::new(&mut space);
            if events.is_some() {
                rights.push(SendAncillaryMessage::ScmRights(events.as_slice()));
            }
            sendmsg(&socket, &[IoSlice::new(b"e")], &mut rights, SendFlags::empty())?;
            stream_of(socket).map(Control)
        }

        pub(super) async fn next(&self) -> Option<UnixStream> {
            loop {
                let (length, passed) = self.0.async_io(Interest::READABLE, || self.receive()).await.ok()?;
                if length == 0 {
                    return None;
                }
                // The program finds a connection closed for which this process has no descriptor left.
                if let Some(Ok(stream)) = passed.map(stream_of) {
                    return Some(stream);
                }
            }
        }

        fn receive(&self) -> io::Result<(usize, Option<OwnedFd>)> {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let mut rights = RecvAncillaryBuffer::new(&mut space);
            let received =
                recvmsg(&self.0, &mut [IoSliceMut::new(&mut [0])], &mut rights, RecvFlags::empty())?;
            let passed = rights.drain().find_map(|message| match message {
                RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
                _ => None,
            });
            Ok((received.bytes, passed))
        }
    }
}
