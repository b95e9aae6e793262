//! The buffers of a client's connection. They fill before any request reaches a handler.

use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use grey_core::TenantId;
use grey_request::memory::Account;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use super::accounts::{of_connection, of_stranger};

/// The bytes that any connection may send. They hold the head of a request with its token, so strangers cannot lock
/// out a tenant that has the same address.
const FREE_BYTES: usize = 16 << 10;
/// The most that the HTTP library buffers: an unfinished head, or the window of HTTP/2.
const BUFFER_BYTES: usize = 1 << 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Retries after which the connection is closed. Without a read, it would not notice that its peer has left.
const MAX_RETRIES: u32 = 40;

enum Peer {
    Node,
    Stranger(Account),
    Client(Account),
}

/// The account of a connection.
#[derive(Clone)]
pub struct ConnectionMemory(Arc<Mutex<Peer>>);

impl ConnectionMemory {
    /// `stranger` is the address of a peer without the certificate of a node.
    pub fn new(stranger: Option<IpAddr>) -> ConnectionMemory {
        let peer = stranger.map_or(Peer::Node, |address| Peer::Stranger(of_stranger(Some(address))));
        ConnectionMemory(Arc::new(Mutex::new(peer)))
    }

    /// The peer has shown a valid token. The first such tenant pays from then on.
    pub fn identify(&self, tenant: Option<TenantId>) {
        let mut peer = self.0.lock();
        if matches!(*peer, Peer::Stranger(_)) {
            *peer = Peer::Client(of_connection(tenant));
        }
    }

    /// A client pays for its largest request, because the buffers grow with that and stay. Its many small ones are free.
    fn has_room(&self, read_bytes: usize, largest_bytes: usize) -> bool {
        match &*self.0.lock() {
            Peer::Stranger(account) if read_bytes >= FREE_BYTES => account.raise_to(BUFFER_BYTES).is_ok(),
            Peer::Client(account) if largest_bytes >= FREE_BYTES => {
                account.raise_to(largest_bytes.saturating_mul(2).min(BUFFER_BYTES)).is_ok()
            }
            _ => true,
        }
    }
}

/// A connection that reads more than [`FREE_BYTES`] only if there is memory for them.
pub struct MeteredStream<S> {
    stream: S,
    memory: ConnectionMemory,
    read_bytes: usize,
    /// The bytes since the last write, and their maximum.
    unanswered_bytes: usize,
    largest_bytes: usize,
    retries: u32,
    pause: Option<Pin<Box<Sleep>>>,
}

impl<S> MeteredStream<S> {
    pub fn new(stream: S, memory: ConnectionMemory) -> MeteredStream<S> {
        let (read_bytes, unanswered_bytes, largest_bytes) = (0, 0, 0);
        MeteredStream { stream, memory, read_bytes, unanswered_bytes, largest_bytes, retries: 0, pause: None }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for MeteredStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.memory.has_room(self.read_bytes, self.largest_bytes) {
            if self.retries == MAX_RETRIES {
                return Poll::Ready(Err(io::ErrorKind::OutOfMemory.into()));
            }
            let pause = self.pause.get_or_insert_with(|| Box::pin(tokio::time::sleep(RETRY_INTERVAL)));
            ready!(pause.as_mut().poll(context));
            self.pause = None;
            self.retries += 1;
        }
        self.retries = 0;
        let before = into.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, into);
        let bytes = into.filled().len() - before;
        self.read_bytes = self.read_bytes.saturating_add(bytes);
        self.unanswered_bytes = self.unanswered_bytes.saturating_add(bytes);
        self.largest_bytes = self.largest_bytes.max(self.unanswered_bytes);
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for MeteredStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.unanswered_bytes = 0;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.unanswered_bytes = 0;
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use grey_request::memory::Budget;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn client_without_memory_can_send_many_small_requests_but_no_large_head() {
        let memory = ConnectionMemory(Arc::new(Mutex::new(Peer::Client(Budget::new(0).open(0)))));
        let mut stream = MeteredStream::new(tokio::io::join(tokio::io::repeat(0), tokio::io::sink()), memory);
        for _ in 0..32 {
            assert!(stream.read(&mut [0; 1_024]).now_or_never().is_some());
            stream.write_all(b"answer").await.unwrap();
        }
        let pieces = (0..100).take_while(|_| stream.read(&mut [0; 1_024]).now_or_never().is_some());
        assert_eq!(pieces.count(), FREE_BYTES / 1_024);
    }

    #[tokio::test]
    async fn read_with_enough_memory_forgets_earlier_retries() {
        let mut stream = MeteredStream::new(tokio::io::repeat(0), ConnectionMemory::new(None));
        stream.retries = MAX_RETRIES;
        stream.read_exact(&mut [0; FREE_BYTES]).await.unwrap();
        *stream.memory.0.lock() = Peer::Client(Budget::new(0).open(0));
        assert!(stream.read(&mut [0]).now_or_never().is_none(), "a new shortage closes it at once");
    }

    #[tokio::test]
    async fn stranger_without_memory_is_read_only_until_it_could_have_shown_a_token() {
        let budget = Budget::new(2 * BUFFER_BYTES);
        let [mut first, mut second, mut third] = [(); 3].map(|()| {
            MeteredStream::new(
                tokio::io::repeat(0),
                ConnectionMemory(Arc::new(Mutex::new(Peer::Stranger(budget.open(0))))),
            )
        });
        let pieces = |stream: &mut MeteredStream<tokio::io::Repeat>| {
            (0..3).take_while(|_| stream.read(&mut [0; FREE_BYTES]).now_or_never().is_some()).count()
        };
        assert_eq!([&mut first, &mut second, &mut third].map(pieces), [3, 1, 1]);
        second.memory.identify(None);
        assert_eq!([&mut second, &mut third].map(pieces), [3, 0]);
        drop(first);
        assert_eq!(pieces(&mut third), 3);
    }
}
