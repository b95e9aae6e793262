//! Raises `network_lossy` from the kernel's count of retransmissions. Delays would not tell loss from a busy machine.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use grey_api::health::Condition;
use grey_api::tcp::Segments;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::troubles::{Raised, Troubles};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const WINDOW: Duration = Duration::from_secs(30);
/// A short outage loses many packets too, but all within one sample.
const MIN_LOSSY_SAMPLES: usize = 4;
/// Connections that carry only pings stay below this, so that they do not repeat the finding.
const MIN_SEGMENTS: i64 = 50;
/// The condition begins at the first share, and ends below the second.
const RAISE_PERCENT: i64 = 3;
const CLEAR_PERCENT: i64 = 1;

/// The counters of a connection at times within the last [`WINDOW`].
#[derive(Default)]
struct Samples(VecDeque<(Instant, Segments)>);

impl Samples {
    /// Adds a sample. Returns the percentage of lost segments, if the link counts as lossy.
    fn add(&mut self, now: Instant, segments: Segments, was_lossy: bool) -> Option<i64> {
        self.0.retain(|(at, _)| now.saturating_duration_since(*at) <= WINDOW);
        self.0.push_back((now, segments));
        let (mut sent, mut lost, mut lossy_samples) = (0, 0, 0);
        for ((_, earlier), (_, later)) in self.0.iter().zip(self.0.iter().skip(1)) {
            // Negative if an earlier retransmission has turned out to be needless.
            let newly_lost = i64::from(later.lost.wrapping_sub(earlier.lost).cast_signed());
            sent += i64::from(later.sent.wrapping_sub(earlier.sent));
            lost += newly_lost;
            lossy_samples += usize::from(newly_lost > 0);
        }
        let percent = (100 * lost).checked_div(sent)?;
        let begins = percent >= RAISE_PERCENT && sent >= MIN_SEGMENTS && lossy_samples >= MIN_LOSSY_SAMPLES;
        (begins || (was_lossy && percent >= CLEAR_PERCENT)).then_some(percent)
    }
}

/// A connection that samples its counters when data arrives, so it needs no timer.
pub(super) struct Sampled {
    stream: TcpStream,
    address: String,
    troubles: Troubles,
    sampled: Instant,
    samples: Samples,
    raised: Option<Raised>,
}

impl Sampled {
    pub(super) fn new(stream: TcpStream, address: &str, troubles: Troubles) -> Sampled {
        let (address, sampled) = (address.to_owned(), Instant::now());
        Sampled { stream, address, troubles, sampled, samples: Samples::default(), raised: None }
    }

    fn sample(&mut self) {
        self.sampled = Instant::now();
        let Some(segments) = Segments::of(&self.stream) else { return };
        self.raised = self.samples.add(self.sampled, segments, self.raised.is_some()).map(|percent| {
            let detail = format!("{percent} % of its packets to {} are lost", self.address);
            self.troubles.raise(Condition::NetworkLossy, None, detail)
        });
    }
}

impl AsyncRead for Sampled {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = ready!(Pin::new(&mut self.stream).poll_read(context, into));
        if self.sampled.elapsed() >= SAMPLE_INTERVAL {
            self.sample();
        }
        Poll::Ready(read)
    }
}

impl AsyncWrite for Sampled {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, pieces)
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
    use super::*;

    /// The verdict after seconds in which so many of 100 segments were lost. The counters wrap around meanwhile.
    fn verdict(losses: &[u32]) -> Option<i64> {
        let (mut samples, mut now) = (Samples::default(), Instant::now());
        let mut total = Segments { sent: u32::MAX - 250, lost: u32::MAX - 25 };
        losses.iter().fold(None, |verdict, lost| {
            now += SAMPLE_INTERVAL;
            total = Segments { sent: total.sent.wrapping_add(100), lost: total.lost.wrapping_add(*lost) };
            samples.add(now, total, verdict.is_some())
        })
    }

    #[test]
    fn only_lasting_loss_counts_and_only_while_it_lasts() {
        assert_eq!(verdict(&[10; 5]), Some(10));
        assert_eq!(verdict(&[2; 40]), None);
        assert_eq!(verdict(&[0, 0, 90, 0, 0, 0]), None);
        assert_eq!(verdict(&[[10; 30], [2; 30]].concat()), Some(2));
        assert_eq!(verdict(&[[10; 30], [0; 30]].concat()), None);
    }
}
