//! The end of connections to a server that hangs. Its kernel keeps them open, so only a new TLS handshake shows whether
//! a silent server is alive.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::rt::{Read, ReadBufCursor, Write};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::address::Address;
use super::connect::{Backlog, Wire, connect};
use super::trust::Trust;

/// The silence of a connection before each probe, and the timeout of a probe.
const PROBE_AFTER: Duration = Duration::from_secs(4);
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

/// The server of a connection, and those that could replace it.
#[derive(Clone)]
pub(crate) struct Alternatives {
    pub(crate) connected: Address,
    pub(crate) others: Vec<Address>,
    pub(crate) trust: Option<Trust>,
}

impl Alternatives {
    /// Ends when the connected server hangs and another one answers. A server that refuses connections does not hang:
    /// it may be finishing its requests.
    async fn until_better(self) {
        let probe = |address: Address| {
            let trust = self.trust.clone();
            async move {
                timeout(PROBE_TIMEOUT, connect(&address, trust.as_ref(), Backlog::Limited))
                    .await
                    .map(|wire| wire.is_ok())
            }
        };
        loop {
            sleep(PROBE_AFTER).await;
            if probe(self.connected.clone()).await.is_ok() {
                continue;
            }
            let mut probes: JoinSet<_> = self.others.iter().cloned().map(probe).collect();
            while let Some(answered) = probes.join_next().await {
                if matches!(answered, Ok(Ok(true))) {
                    return;
                }
            }
        }
    }
}

/// A connection whose reads fail when its server hangs.
pub(crate) struct Watched {
    wire: Box<dyn Wire>,
    alternatives: Alternatives,
    /// Runs while a read waits.
    watch: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Watched {
    pub(crate) fn new(wire: Box<dyn Wire>, alternatives: Alternatives) -> Watched {
        Watched { wire, alternatives, watch: None }
    }
}

impl Read for Watched {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        to: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let Watched { wire, alternatives, watch } = self.get_mut();
        let mut read = Pin::new(wire).poll_read(context, to);
        if read.is_pending() {
            let watch = watch.get_or_insert_with(|| Box::pin(alternatives.clone().until_better()));
            let hangs =
                || io::Error::new(io::ErrorKind::TimedOut, "the server hangs, and another one answers");
            read = watch.as_mut().poll(context).map(|()| Err(hangs()));
        }
        if read.is_ready() {
            *watch = None;
        }
        read
    }
}

impl Write for Watched {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.wire).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.wire).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.wire).poll_shutdown(context)
    }

    fn is_write_vectored(&self) -> bool {
        self.wire.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.wire).poll_write_vectored(context, pieces)
    }
}
