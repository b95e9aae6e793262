//! The way of notices and progress to the caller, who decides how to show them.

use std::pin::pin;
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};

use grey_api::Observer;

use crate::notice::{Notice, NoticeKind};

/// Time until progress is shown, and between two updates.
const PROGRESS_AFTER: Duration = Duration::from_secs(2);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The progress of one part of the work.
pub struct Bar {
    pub label: String,
    pub done: u64,
    pub total: u64,
    /// The figures behind the bar.
    pub text: String,
}

/// Takes notices from a part that outlives the call in which it was made.
pub type Listener = Box<dyn Fn(Notice<'_>) + Send + Sync>;

/// Gets each notice at the moment that it arises, because a command may run for hours, or be interrupted.
pub trait Reporter: Sync {
    fn report(&self, notice: Notice<'_>);

    fn listener(&self) -> Listener;

    /// Watches the delayed requests of a client.
    fn observer(&self) -> Option<Observer>;

    /// The end of the standard error of a build that has failed.
    fn build_log(&self, text: &str);

    /// Whether anybody sees progress, so that it is worth further requests.
    fn shows_progress(&self) -> bool;

    /// Whether the user has seen output of a task, which makes progress needless.
    fn has_output(&self) -> bool;

    /// Replaces the progress with a line. An empty text clears it.
    fn progress(&self, text: &str);

    /// Replaces the progress with bars, and a line below them unless `footer` is empty.
    fn bars(&self, bars: &[Bar], footer: &str);

    /// Clears the progress, if there is any.
    fn clear_progress(&self);

    fn notify(&self, kind: NoticeKind, text: &str) {
        self.report(Notice { kind, text });
    }

    /// Reports a notice of the kind [`NoticeKind::Status`].
    fn note(&self, text: &str) {
        self.notify(NoticeKind::Status, text);
    }
}

/// Progress during a piece of work.
#[allow(async_fn_in_trait, reason = "a client runs on one thread")]
pub trait Progress: Reporter {
    /// Shows what takes long, with its time, from `PROGRESS_AFTER` until it is done.
    async fn during<T>(&self, what: &str, work: impl Future<Output = T>) -> T {
        self.during_changing(|| what.to_owned(), work).await
    }

    /// The same with a text that changes meanwhile.
    async fn during_changing<T>(&self, what: impl Fn() -> String, work: impl Future<Output = T>) -> T {
        self.drawing(|passed| self.progress(&format!("{}, {} s", what(), passed.as_secs())), work).await
    }

    /// Calls `draw` with the time so far, from `PROGRESS_AFTER` until the work is done, and then clears the progress.
    async fn drawing<T>(&self, draw: impl Fn(Duration), work: impl Future<Output = T>) -> T {
        if !self.shows_progress() {
            return work.await;
        }
        let begun = Instant::now();
        let mut work = pin!(work);
        let mut wait = PROGRESS_AFTER;
        loop {
            if let Ok(done) = tokio::time::timeout(wait, &mut work).await {
                self.clear_progress();
                return done;
            }
            draw(begun.elapsed());
            wait = PROGRESS_INTERVAL;
        }
    }

    /// The same for work that blocks this thread, such as reading large files.
    fn during_blocking<T>(&self, what: &str, work: impl FnOnce() -> T) -> T {
        if !self.shows_progress() {
            return work();
        }
        std::thread::scope(|scope| {
            // Dropped when the work is done, also by a panic.
            let (done, is_done) = std::sync::mpsc::channel::<()>();
            let shown = scope.spawn(move || {
                let begun = Instant::now();
                let mut wait = PROGRESS_AFTER;
                while is_done.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
                    self.progress(&format!("{what}, {} s", begun.elapsed().as_secs()));
                    wait = PROGRESS_INTERVAL;
                }
                self.clear_progress();
            });
            let result = work();
            drop(done);
            // The thread cannot fail: it only writes to stderr, and ignores errors.
            drop(shown.join());
            result
        })
    }
}

impl<R: Reporter + ?Sized> Progress for R {}
