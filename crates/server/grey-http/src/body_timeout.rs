//! Streamed request bodies, with limits on pauses and on slowness.

use std::error::Error;
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use futures_util::stream::{self, BoxStream, StreamExt};
use grey_api::{ErrorCode, Problem};
use http_body_util::BodyExt;
use tokio::sync::watch;

/// The longest pause of a body. Other requests wait for the resources that it holds.
pub(crate) const NEXT_PIECE: Duration = Duration::from_secs(30);

/// The minimum rate of an upload. The last bytes may be fewer. A limit on pauses is not enough, because a
/// single byte ends a pause.
pub(crate) const MIN_UPLOAD_RATE: Least = Least { bytes: 64 * 1024, within: Duration::from_secs(60) };

/// A minimum rate. Only the time spent waiting for the client counts, not the time spent processing its data.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Least {
    pub(crate) bytes: usize,
    pub(crate) within: Duration,
}

/// The pieces of a body. The stream ends with an error if the body pauses for longer than `longest_pause` or
/// breaks off.
pub(crate) fn paced(body: Body, longest_pause: Duration) -> BoxStream<'static, Result<Bytes, Problem>> {
    pieces(body, longest_pause, None)
}

/// Like `paced`, for bodies whose resources others wait for. A body slower than `least` is an error too.
pub(crate) fn steady(
    body: Body,
    longest_pause: Duration,
    least: Least,
) -> BoxStream<'static, Result<Bytes, Problem>> {
    pieces(body, longest_pause, Some(least))
}

/// Bytes and waiting time since `Least::bytes` were last reached.
#[derive(Debug, Clone, Copy, Default)]
struct Since {
    bytes: usize,
    waited: Duration,
}

fn pieces(
    body: Body,
    longest_pause: Duration,
    least: Option<Least>,
) -> BoxStream<'static, Result<Bytes, Problem>> {
    let begun = Some((body.into_data_stream(), Since::default()));
    stream::unfold(begun, move |state| async move {
        let (mut pieces, mut since) = state?;
        let left = least.map_or(Duration::MAX, |least| least.within.saturating_sub(since.waited));
        let begun = Instant::now();
        match tokio::time::timeout(longest_pause.min(left), pieces.next()).await {
            Ok(None) => None,
            Ok(Some(Ok(piece))) => {
                since.waited += begun.elapsed();
                since.bytes += piece.len();
                if least.is_none_or(|least| since.bytes >= least.bytes) {
                    since = Since::default();
                }
                Some((Ok(piece), Some((pieces, since))))
            }
            Ok(Some(Err(error))) => {
                let mut causes = core::iter::successors(error.source(), |&cause| cause.source());
                if let Some(refusal) = causes.find_map(|cause| cause.downcast_ref::<Problem>()) {
                    return Some((Err(refusal.clone()), None));
                }
                let detail = format!("the request body ended early: {error}");
                Some((Err(Problem::new(ErrorCode::InvalidRequest, detail)), None))
            }
            Err(_) => {
                let slow = least.filter(|_| left < longest_pause);
                Some((Err(slow.map_or_else(|| paused(longest_pause), slower)), None))
            }
        }
    })
    .boxed()
}

/// The bytes of a request's body so far. The channel closes when the body has ended, or nothing reads it.
pub(crate) type Received = watch::Receiver<usize>;

/// Counts the bytes of a request's body.
pub(crate) fn counted(request: Request) -> (Request, Received) {
    let (sender, received) = watch::channel(0);
    if request.body().is_end_stream() {
        return (request, received);
    }
    let request = request.map(|body| {
        Body::new(body.map_frame(move |frame| {
            sender.send_modify(|bytes| *bytes += frame.data_ref().map_or(0, Bytes::len));
            frame
        }))
    });
    (request, received)
}

/// Resolves with an error if a body is slower than `least`, and with none once it has ended.
pub(crate) async fn until_received(mut received: Received, least: Least) -> Option<Problem> {
    loop {
        let before = *received.borrow();
        let enough = received.wait_for(|bytes| *bytes >= before + least.bytes);
        match tokio::time::timeout(least.within, enough).await {
            Ok(Ok(_)) => {}
            Ok(Err(_)) => return None,
            Err(_) => return Some(slower(least)),
        }
    }
}

fn slower(least: Least) -> Problem {
    let Least { bytes, within } = least;
    let detail =
        format!("the node received less than {} KiB of the body within {} s", bytes / 1024, within.as_secs());
    Problem::new(ErrorCode::RequestTimeout, detail)
        .limit(within.as_secs())
        .hint("send the request again over a faster connection")
}

fn paused(longest_pause: Duration) -> Problem {
    let detail = format!("the node received nothing more of the body for {} s", longest_pause.as_secs());
    Problem::new(ErrorCode::RequestTimeout, detail)
        .limit(longest_pause.as_secs())
        .hint("send the request again without such a long pause")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn body_stream_reports_pause_and_broken_connection_as_errors() {
        let pieces = || stream::iter([Ok::<_, std::io::Error>("one"), Ok("two")]);
        let read = |body: Body| async move {
            let read: Vec<_> = paced(body, Duration::from_millis(50)).collect().await;
            let failed = read.iter().filter_map(|piece| piece.as_ref().err().map(|problem| problem.status));
            (read.iter().filter(|piece| piece.is_ok()).count(), failed.collect::<Vec<u16>>())
        };
        assert_eq!(read(Body::from_stream(pieces())).await, (2, vec![]));
        let paused = pieces().chain(stream::pending());
        assert_eq!(read(Body::from_stream(paused)).await, (2, vec![408]));
        let broken = pieces().chain(stream::iter([Err(std::io::Error::other("reset"))]));
        assert_eq!(read(Body::from_stream(broken)).await, (2, vec![400]));
    }

    #[tokio::test]
    async fn deadline_of_request_begins_after_its_body() {
        let least = Least { bytes: 3, within: Duration::from_millis(300) };
        let read = |piece: &'static str, count: usize| async move {
            let pieces = stream::unfold(0, move |sent| async move {
                tokio::time::sleep(Duration::from_millis(100)).await;
                (sent < count).then_some((Ok::<_, std::io::Error>(piece), sent + 1))
            });
            let (request, received) = counted(Request::new(Body::from_stream(pieces)));
            let reading = tokio::spawn(axum::body::to_bytes(request.into_body(), 1_000));
            let problem = until_received(received, least).await;
            reading.abort();
            problem.map(|problem| problem.status)
        };
        assert_eq!(read("all", 10).await, None);
        assert_eq!(read("", 10).await, Some(408));
        let (_request, received) = counted(Request::new(Body::empty()));
        assert_eq!(until_received(received, least).await, None);
    }

    #[tokio::test]
    async fn trickling_body_times_out_but_large_or_short_one_does_not() {
        let least = Least { bytes: 3, within: Duration::from_millis(300) };
        let read = |piece: &'static str, count: usize, pause_ms: u64| async move {
            let pieces = stream::unfold(0, move |sent| async move {
                tokio::time::sleep(Duration::from_millis(pause_ms)).await;
                (sent < count).then_some((Ok::<_, std::io::Error>(piece), sent + 1))
            });
            // The limit on pauses alone would never end this body.
            let read = steady(Body::from_stream(pieces), Duration::from_secs(30), least);
            let read: Vec<_> = read.collect().await;
            let refused = read.iter().find_map(|piece| piece.as_ref().err());
            let refused = refused.map(|problem| (problem.status, problem.limit));
            (refused, read.iter().filter(|piece| piece.is_ok()).count())
        };
        let (refused, came) = read("x", 1_000, 200).await;
        assert_eq!(refused, Some((408, Some(0))));
        assert!(came <= 2, "{came}");
        // Each piece has at least `least.bytes`, so the body may take as long as it needs.
        assert_eq!(read("all", 20, 30).await, (None, 20));
        assert_eq!(read("x", 2, 20).await, (None, 2));
    }
}
