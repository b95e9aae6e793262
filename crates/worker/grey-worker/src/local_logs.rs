//! The output streams of a worker's attempts, as the worker serves them to the leader.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use grey_agent::{Executor, OutputStream, Tail};
use grey_core::{AttemptId, Epoch, TaskId};
use grey_node::attempts::{StreamId, live_output};
use grey_wire::{StreamPiece, StreamRequest};
use parking_lot::{Mutex, MutexGuard};

/// The most streams that stay open. They serve readers that read piece by piece, also after the attempt was reported.
const OPEN: usize = 256;
/// How long a stream stays open after its last read.
const IDLE: Duration = Duration::from_secs(60);
/// The same for a stream that was read to its end: slower readers may still need it, and nothing more comes.
const IDLE_AT_ITS_END: Duration = Duration::from_secs(5);
/// How often expired streams are closed, also when nobody reads: an open file keeps its disk space.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// The most bytes of one answer.
const PIECE_BYTES: usize = 256 * 1024;
/// The longest wait for new output.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// The streams of a worker's attempts.
pub struct LocalLogs {
    process: Arc<dyn Executor>,
    /// Each stream with the time when it expires.
    open: Mutex<BTreeMap<StreamId, (Arc<dyn Tail>, Instant)>>,
}

impl LocalLogs {
    pub fn new(process: Arc<dyn Executor>) -> LocalLogs {
        LocalLogs { process, open: Mutex::default() }
    }

    fn locked(&self) -> MutexGuard<'_, BTreeMap<StreamId, (Arc<dyn Tail>, Instant)>> {
        self.open.lock()
    }

    /// Closes expired streams until `tails` is dropped.
    pub async fn sweep(tails: Weak<LocalLogs>) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            match tails.upgrade() {
                Some(tails) => tails.let_go(Instant::now()),
                None => return,
            }
        }
    }

    fn let_go(&self, now: Instant) {
        self.locked().retain(|_, (_, until)| now < *until);
    }

    fn tail(&self, id: StreamId) -> Option<Arc<dyn Tail>> {
        let now = Instant::now();
        self.let_go(now);
        let mut open = self.locked();
        if let Some((tail, until)) = open.get_mut(&id) {
            *until = now + IDLE;
            return Some(tail.clone());
        }
        let tail = self.process.tail(id.attempt, id.stream)?;
        if open.len() < OPEN {
            open.insert(id, (tail.clone(), now + IDLE));
        }
        Some(tail)
    }

    /// Reads a piece of a stream.
    pub(crate) async fn answer(&self, ask: &StreamRequest) -> StreamPiece {
        let id = StreamId {
            attempt: AttemptId { task: TaskId(ask.task), epoch: Epoch(ask.epoch) },
            stream: match (ask.combined, ask.stderr) {
                (true, _) => OutputStream::Combined,
                (false, true) => OutputStream::Stderr,
                (false, false) => OutputStream::Stdout,
            },
        };
        let nothing = StreamPiece { number: ask.number, ..StreamPiece::default() };
        let Some(tail) = self.tail(id) else { return StreamPiece { unknown: true, ..nothing } };
        let wait = Duration::from_millis(ask.wait_ms.into()).min(MAX_WAIT);
        match live_output::read(tail, ask.offset, PIECE_BYTES.min(ask.most as usize), wait).await {
            Ok((data, ended)) => {
                if ended && let Some((_, until)) = self.locked().get_mut(&id) {
                    *until = Instant::now() + IDLE_AT_ITS_END;
                }
                StreamPiece { data: data.into(), ended, ..nothing }
            }
            Err(error) => StreamPiece { error: error.to_string(), ..nothing },
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use grey_agent::{Capabilities, Execution, StopReason};

    use super::*;

    /// Runs one attempt that wrote 10 bytes, until it is released.
    #[derive(Default)]
    struct Runs {
        released: core::sync::atomic::AtomicBool,
        open: Arc<()>,
    }

    struct Ten(#[allow(dead_code, reason = "it is counted")] Arc<()>);

    impl Tail for Ten {
        fn read(&self, offset: u64, most: usize) -> std::io::Result<(Vec<u8>, bool)> {
            let left = 10usize.saturating_sub(usize::try_from(offset).unwrap());
            Ok((vec![0; left.min(most)], left <= most))
        }

        fn wake_at_change(&self, _: Weak<dyn Fn() + Send + Sync>) {}
    }

    impl Executor for Runs {
        fn capabilities(&self) -> Capabilities {
            unreachable!("it is not asked")
        }
        fn start(&self, _: Execution) {}
        fn adopt(&self, _: Execution) {}
        fn hold_until(&self, _: u64) {}
        fn tolerate(&self, _: AttemptId, _: grey_core::Tolerance) {}
        fn stop(&self, _: AttemptId, _: StopReason) {}
        fn change_timeout(&self, _: AttemptId, _: u64) {}
        fn tail(&self, _: AttemptId, _: OutputStream) -> Option<Arc<dyn Tail>> {
            let runs = !self.released.load(core::sync::atomic::Ordering::Relaxed);
            runs.then(|| Arc::new(Ten(self.open.clone())) as Arc<dyn Tail>)
        }
        fn release(&self, _: AttemptId) {
            self.released.store(true, core::sync::atomic::Ordering::Relaxed);
        }
    }

    #[test]
    fn idle_stream_closes_sooner_after_it_was_read_to_its_end() {
        let runs = Arc::new(Runs::default());
        let tails = LocalLogs::new(runs.clone());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let read = |offset, most| {
            let ask = StreamRequest { task: 1, epoch: 1, offset, most, ..Default::default() };
            let piece = runtime.block_on(tails.answer(&ask));
            (piece.data.len(), piece.ended, piece.unknown)
        };
        let open = || Arc::strong_count(&runs.open) - 1;
        // Given: a stream that was read in part, and whose attempt was released.
        assert_eq!(read(0, 4), (4, false, false));
        runs.release(AttemptId { task: TaskId(1), epoch: Epoch(1) });
        // Then: it stays open for a reader that continues, and not for ever.
        tails.let_go(Instant::now() + IDLE_AT_ITS_END);
        assert_eq!((read(4, 4), open()), ((4, false, false), 1));
        assert_eq!((read(8, 4), open()), ((2, true, false), 1));
        assert_eq!((read(4, 4), open()), ((4, false, false), 1), "another one reads more slowly");
        tails.let_go(Instant::now() + IDLE_AT_ITS_END);
        assert_eq!((read(8, 4), open()), ((2, true, false), 1));
        tails.let_go(Instant::now() + IDLE_AT_ITS_END);
        assert_eq!((open(), read(0, 4)), (0, (0, false, true)));
    }
}
