//! Ends forwarded responses whose server hangs or is cut off after it has lost leadership.
//!
//! A former leader that is alive continues its streams, and a silent stream is no fault. So the forwarding server tries
//! new connections to it. Clients cannot do this themselves, because they only know the forwarding server.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes, HttpBody};
use grey_api::{Address, Trust};
use grey_node::spawn::spawn_future;
use hyper::body::{Frame, SizeHint};
use tokio::sync::Mutex;

use super::forward::CONNECT_TIMEOUT;

/// The time between two probes of a former leader.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// Probes former leaders. All streams of a server share the latest result.
pub(crate) struct Prober {
    trust: Trust,
    /// Recent probes: the server, the end of the probe, and whether it answered.
    recent: Mutex<Vec<(Address, Instant, bool)>>,
}

impl Prober {
    pub(crate) fn new(trust: Trust) -> Prober {
        Prober { trust, recent: Mutex::default() }
    }

    /// Resolves when a server completes no TLS handshake any more.
    pub(crate) async fn until_silent(self: Arc<Self>, server: Address) {
        loop {
            // A body is polled only while its client reads, so a probe within it could hold the lock for long.
            let (prober, server) = (self.clone(), server.clone());
            if spawn_future(async move { prober.answers(&server).await })
                .await
                .is_ok_and(|answered| !answered)
            {
                return;
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }

    async fn answers(&self, server: &Address) -> bool {
        let mut recent = self.recent.lock().await;
        recent.retain(|(_, ended, _)| ended.elapsed() < PROBE_INTERVAL);
        if let Some((.., answered)) = recent.iter().find(|(probed, ..)| probed == server) {
            return *answered;
        }
        let connecting = grey_api::connect(server, Some(&self.trust), grey_api::Backlog::Limited);
        let answered = matches!(tokio::time::timeout(CONNECT_TIMEOUT, connecting).await, Ok(Ok(_)));
        recent.push((server.clone(), Instant::now(), answered));
        answered
    }
}

/// A body that fails if `lost` has resolved and no data is there.
pub(crate) fn until(body: Body, lost: impl Future<Output = ()> + Send + 'static) -> Body {
    Body::new(Watched { body, lost: Some(Box::pin(lost)) })
}

struct Watched {
    body: Body,
    /// `None` once it has resolved.
    lost: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl HttpBody for Watched {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        if frame.is_ready() || self.lost.as_mut().is_some_and(|lost| lost.as_mut().poll(context).is_pending())
        {
            return frame;
        }
        self.lost = None;
        Poll::Ready(Some(Err(axum::Error::new("the former leader does not answer"))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
