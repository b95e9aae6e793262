//! Reads the output of a running attempt as soon as it is written.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use grey_agent::Tail;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::spawn::spawn_blocking;

/// Like [`Tail::read`], but it waits for up to `wait` while there is nothing to read.
pub async fn read(
    tail: Arc<dyn Tail>,
    offset: u64,
    most: usize,
    wait: Duration,
) -> io::Result<(Vec<u8>, bool)> {
    let deadline = Instant::now() + wait;
    loop {
        let changed = Arc::new(Notify::new());
        let notify = changed.clone();
        let wake: Arc<dyn Fn() + Send + Sync> = Arc::new(move || notify.notify_one());
        // This comes before the read, so that no change goes unnoticed.
        tail.wake_at_change(Arc::downgrade(&wake));
        let source = tail.clone();
        let (piece, is_end) =
            spawn_blocking(move || source.read(offset, most)).await.map_err(io::Error::other)??;
        if !piece.is_empty()
            || is_end
            || wait.is_zero()
            || timeout_at(deadline, changed.notified()).await.is_err()
        {
            return Ok((piece, is_end));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Weak;

    use parking_lot::Mutex;

    use super::*;

    /// Its writer adds a line just after the first read has found nothing.
    #[derive(Default)]
    struct Late {
        waiting: Mutex<Vec<Weak<dyn Fn() + Send + Sync>>>,
        text: Mutex<Vec<u8>>,
    }

    impl Tail for Late {
        fn read(&self, _: u64, _: usize) -> io::Result<(Vec<u8>, bool)> {
            let text = core::mem::replace(&mut *self.text.lock(), b"line".to_vec());
            self.waiting.lock().drain(..).filter_map(|wake| wake.upgrade()).for_each(|wake| wake());
            Ok((text, false))
        }

        fn wake_at_change(&self, wake: Weak<dyn Fn() + Send + Sync>) {
            self.waiting.lock().push(wake);
        }
    }

    #[tokio::test]
    async fn reader_gets_a_line_that_is_written_just_before_it_begins_to_wait() {
        for (wait, expected) in [(Duration::ZERO, ""), (Duration::from_secs(60), "line")] {
            let (piece, _) = read(Arc::new(Late::default()), 0, 9, wait).await.unwrap();
            assert_eq!(piece, expected.as_bytes());
        }
    }
}
