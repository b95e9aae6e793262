//! Reports of slow answers: a user at a terminal sees which node the client waits for, and the last error.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time before the first report, in addition to the wait that a request asks for itself.
const QUIET: Duration = Duration::from_secs(2);
/// The interval of further reports, so that a user sees the time pass.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

/// A report of a slow answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlowResponse {
    /// Address of the node. After a failed attempt, the node that failed.
    pub address: String,
    /// Time since the request began.
    pub waited: Duration,
    /// The error of the last attempt; `None` during the first attempt.
    pub said: Option<String>,
    /// The retry deadline, counted from the start of the request; `None` without retries.
    pub tried_for: Option<Duration>,
}

/// Receives reports of slow answers, and `None` when the wait ends.
#[derive(Clone)]
pub struct Observer(Arc<dyn Fn(Option<&SlowResponse>) + Send + Sync>);

impl Observer {
    /// An observer that calls `tell`. The waiting task makes the call, so it must be short.
    pub fn new(tell: impl Fn(Option<&SlowResponse>) + Send + Sync + 'static) -> Observer {
        Observer(Arc::new(tell))
    }

    /// Waits for an answer. After `quiet` it reports the result of `delay` every second, unless that is `None`.
    pub(crate) async fn watch<T>(
        &self,
        quiet: Duration,
        delay: impl Fn(Duration) -> Option<SlowResponse>,
        answer: impl Future<Output = T>,
    ) -> T {
        let (begun, mut answer) = (Instant::now(), pin!(answer));
        let mut told = Told { observer: self, anything: false };
        let mut next = begun + quiet;
        loop {
            tokio::select! {
                biased;
                answer = &mut answer => return answer,
                () = tokio::time::sleep_until(next.into()) => {
                    if let Some(delay) = delay(begun.elapsed()) {
                        (self.0)(Some(&delay));
                        told.anything = true;
                    }
                    next = Instant::now() + REPEAT_INTERVAL;
                }
            }
        }
    }
}

impl fmt::Debug for Observer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Observer")
    }
}

/// Reports the end of the wait, also when the waiting task is cancelled.
struct Told<'a> {
    observer: &'a Observer,
    anything: bool,
}

impl Drop for Told<'_> {
    fn drop(&mut self) {
        if self.anything {
            (self.observer.0)(None);
        }
    }
}

/// The same for output that is followed: the response begins when the task does.
const FOLLOWED_QUIET: Duration = Duration::from_secs(86_400);

/// The time before the first report for a path: some requests ask the node to wait.
pub(crate) fn quiet(path: &str) -> Duration {
    let query = path.split_once('?').map_or("", |(_, query)| query);
    if query.split('&').any(|parameter| parameter == "follow=true") {
        return FOLLOWED_QUIET;
    }
    let waits_ms =
        query.split('&').find_map(|parameter| parameter.strip_prefix("wait_ms=")?.parse::<u64>().ok());
    QUIET.saturating_add(Duration::from_millis(waits_ms.unwrap_or(0)))
}

/// More than the longest pause between 2 attempts.
const HELD_AFTER: Duration = Duration::from_secs(7);

/// Whether a node has been waiting as a long poll asked it to, if the poll is unanswered after this time. Such a time is
/// no part of an outage.
pub(crate) fn was_held(path: &str, time: Duration) -> bool {
    let asked = quiet(path);
    asked > QUIET && (HELD_AFTER..asked.saturating_add(HELD_AFTER)).contains(&time)
}

/// Whether a long poll waits as it should, `since` its last failure. Its failures lasted for `outage`: a change of the
/// leader causes a few at once.
pub(crate) fn has_recovered(path: &str, outage: Duration, since: Duration) -> bool {
    was_held(path, since) || (quiet(path) > QUIET && outage < QUIET && since < HELD_AFTER)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use parking_lot::Mutex;

    #[test]
    fn long_poll_is_held_for_its_own_wait_only() {
        let held = |path, time_s| was_held(path, Duration::from_secs(time_s));
        assert_eq!(
            [1, 20, 32, 150].map(|time_s| held("/j?wait_ms=30000", time_s)),
            [false, true, true, false]
        );
        assert!(!held("/j", 8));
    }

    #[test]
    fn change_of_the_leader_late_in_a_long_poll_is_no_outage() {
        let recovered =
            |path, outage_s| has_recovered(path, Duration::from_secs(outage_s), Duration::from_secs(3));
        assert_eq!([recovered("/j?wait_ms=30000", 0), recovered("/j?wait_ms=30000", 4)], [true, false]);
        assert!(!recovered("/j", 0));
    }

    type Heard = Arc<Mutex<Vec<Option<Duration>>>>;

    fn listening() -> (Observer, Heard) {
        let heard: Heard = Arc::default();
        let keeps = heard.clone();
        let tell = move |delay: Option<&SlowResponse>| keeps.lock().push(delay.map(|delay| delay.waited));
        (Observer::new(tell), heard)
    }

    fn delay(waited: Duration) -> Option<SlowResponse> {
        Some(SlowResponse { address: String::new(), waited, said: None, tried_for: None })
    }

    #[tokio::test]
    async fn timely_response_sends_no_slow_notice() {
        let (observer, heard) = listening();
        assert_eq!(observer.watch(QUIET, delay, async { 7 }).await, 7);
        assert!(heard.lock().is_empty());
    }

    #[tokio::test]
    async fn slow_notice_is_cleared_on_response_and_on_cancelled_wait() {
        let quiet = Duration::from_millis(20);
        for gives_up in [false, true] {
            let (observer, heard) = listening();
            let (answers, answer) = tokio::sync::oneshot::channel();
            let told = heard.clone();
            let mut waiting = Box::pin(observer.watch(quiet, delay, answer));
            tokio::select! {
                _ = &mut waiting => panic!("nobody answered"),
                () = async { while told.lock().is_empty() { tokio::task::yield_now().await; } } => {}
            }
            if !gives_up {
                answers.send(()).unwrap();
                waiting.as_mut().await.unwrap();
            }
            drop(waiting);
            let heard = heard.lock();
            assert!(heard.first().unwrap().is_some_and(|waited| waited >= quiet), "{heard:?}");
            assert_eq!((heard.last(), heard.iter().flatten().count()), (Some(&None), heard.len() - 1));
        }
    }

    #[test]
    fn quiet_period_includes_requested_wait() {
        for (path, seconds) in [
            ("/v1/jobs", 2),
            ("/v1/jobs/j1?wait_ms=30000", 32),
            ("/v1/jobs/j1?limit=1&wait_ms=500", 2),
            ("/v1/jobs/j1?wait_ms=nonsense", 2),
            ("/v1/wait_ms=9000", 2),
        ] {
            assert_eq!(quiet(path).as_secs(), seconds, "{path}");
        }
        assert_eq!(quiet("/v1/tasks/t1/logs?follow=true&after=0"), FOLLOWED_QUIET);
        assert_eq!(quiet("/v1/jobs/j1?wait_ms=18446744073709551615").as_secs(), u64::MAX / 1_000 + 2);
    }
}
