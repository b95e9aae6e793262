//! The retry policy: a budget over all requests of a client, waits with full jitter, a deadline over all attempts of
//! one request, and the pauses of commands that go on beyond that deadline.

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use grey_io::backoff::Backoff;
use parking_lot::Mutex;

use super::ClientError;
use crate::call::Repeat;
use crate::problem::ErrorCode;

/// The cost of a retry and the return of a success, in thousandths of a token.
const RETRY_MILLI: u64 = 1_000;
const RETURNED_MILLI: u64 = 100;
/// The longest pause before a write.
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// The pause of a command after a failure that names no time to wait.
pub const OUTAGE_PAUSE: Duration = Duration::from_millis(500);

/// The retry policy of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryOptions {
    /// Number of retries before requests have to succeed again. Each success returns a tenth of a retry.
    pub tokens: u64,
    /// The longest wait before the first retry, in addition to the node's retry-after. It doubles with each further
    /// retry.
    pub first_wait: Duration,
    /// The longest wait before any retry, in addition to the node's retry-after.
    pub longest_wait: Duration,
    /// No attempt begins later than this after the start of the request.
    pub deadline: Duration,
}

impl Default for RetryOptions {
    fn default() -> RetryOptions {
        RetryOptions {
            tokens: 100,
            first_wait: Duration::from_millis(100),
            longest_wait: Duration::from_secs(5),
            deadline: Duration::from_secs(60),
        }
    }
}

/// The kind of command that tries again after the client has given up on a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    /// It starts work, with a request that is safe to repeat. It outlasts an outage, but accepts a refusal by a busy
    /// cluster, which the client has already retried.
    Start,
    /// It waits for work, or follows a stream. The work goes on meanwhile, so it also outlasts a busy cluster.
    Wait,
}

impl ClientError {
    /// Whether a failed write may have taken effect.
    pub fn may_have_effect(&self) -> bool {
        matches!(self, ClientError::Broken { .. })
            || self.problem().is_some_and(|problem| problem.code == ErrorCode::OutcomeUnknown)
    }

    /// The pause before a command tries again; `None` if that is pointless.
    pub fn pause(&self, patience: Patience) -> Option<Duration> {
        let problem = match self {
            ClientError::Unreachable { .. } | ClientError::Broken { .. } => return Some(OUTAGE_PAUSE),
            ClientError::Unreadable { .. } => return None,
            ClientError::Refused(problem) => problem,
        };
        let asked = problem.retry_after_ms.map(Duration::from_millis);
        match (patience, problem.code) {
            (Patience::Wait, ErrorCode::Unavailable | ErrorCode::OutcomeUnknown) => {
                asked.or(Some(OUTAGE_PAUSE))
            }
            (Patience::Wait, _) => asked,
            (Patience::Start, ErrorCode::Overloaded | ErrorCode::DiskFull) => None,
            (Patience::Start, _) if problem.status >= 500 => asked,
            (Patience::Start, _) => None,
        }
    }
}

#[derive(Debug)]
struct State {
    left_milli: u64,
    /// SplitMix64 (Steele, Lea, Flood: "Fast splittable pseudorandom number generators", OOPSLA 2014).
    random: u64,
    /// The next write waits until this time, because the node reported pressure.
    slow_until: Option<Instant>,
    /// The error of the last attempt, if a retry follows.
    said: Option<String>,
    /// The time of the last failure that was retried.
    failed_at: Option<Instant>,
    /// The time of the first such failure of the request.
    first_failed_at: Option<Instant>,
}

/// The retry budget and the random state of a client.
#[derive(Debug)]
pub(crate) struct Retries {
    options: Option<RetryOptions>,
    state: Mutex<State>,
}

/// The attempts of one request.
pub(crate) struct Attempts {
    begun: Instant,
    /// The longest waits before its retries.
    ceilings: Backoff,
    /// The request was repeated with a new token. A refusal of that token is final.
    pub(crate) has_renewed_token: bool,
}

impl Retries {
    pub(crate) fn new(options: Option<RetryOptions>) -> Retries {
        // The standard library's hasher has its own seed in each process, which is enough for jitter.
        let random = RandomState::new().hash_one(std::process::id());
        let left_milli = options.map_or(0, |options| options.tokens.saturating_mul(RETRY_MILLI));
        Retries {
            options,
            state: Mutex::new(State {
                left_milli,
                random,
                slow_until: None,
                said: None,
                failed_at: None,
                first_failed_at: None,
            }),
        }
    }

    pub(crate) fn begin(&self) -> Attempts {
        let options = self.options.unwrap_or_default();
        let ceilings = Backoff::new(options.first_wait, options.longest_wait);
        Attempts { begun: Instant::now(), ceilings, has_renewed_token: false }
    }

    /// How long to wait before another attempt; `None` when the failure is final.
    pub(crate) fn wait(
        &self,
        attempts: &mut Attempts,
        error: &ClientError,
        repeat: Repeat,
    ) -> Option<Duration> {
        let options = self.options?;
        let asked = worth(error, repeat)?;
        let mut state = self.state.lock();
        let wait = asked + part(&mut state.random, attempts.ceilings.next_wait());
        if attempts.begun.elapsed() + wait > options.deadline {
            return None;
        }
        state.left_milli = state.left_milli.checked_sub(RETRY_MILLI)?;
        (state.said, state.failed_at) = (Some(error.to_string()), Some(Instant::now()));
        state.first_failed_at = state.first_failed_at.or(state.failed_at);
        Some(wait)
    }

    /// The time between the first and the last failure of the request.
    pub(crate) fn outage(&self) -> Duration {
        let state = self.state.lock();
        state.failed_at.zip(state.first_failed_at).map_or(Duration::ZERO, |(last, first)| last - first)
    }

    /// The retry deadline of a request; `None` without retries.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        self.options.map(|options| options.deadline)
    }

    /// Notes that a request is sent again on a new connection. A long poll then begins its wait again.
    pub(crate) fn note_reconnection(&self) {
        self.state.lock().failed_at = Some(Instant::now());
    }

    /// The time since the last failure that was retried.
    pub(crate) fn since_failure(&self) -> Option<Duration> {
        self.state.lock().failed_at.map(|at| at.elapsed())
    }

    /// Forgets the error of the previous request.
    pub(crate) fn forget_said(&self) {
        let mut state = self.state.lock();
        (state.said, state.first_failed_at) = (None, None);
    }

    /// The error of the last attempt, if a retry follows.
    pub(crate) fn said(&self) -> Option<String> {
        self.state.lock().said.clone()
    }

    /// Records a success, its duration, and the pressure level that the node reported.
    pub(crate) fn succeeded(&self, took: Duration, level: Option<&str>) {
        let Some(options) = self.options else { return };
        let most = options.tokens.saturating_mul(RETRY_MILLI);
        let mut state = self.state.lock();
        state.left_milli = state.left_milli.saturating_add(RETURNED_MILLI).min(most);
        state.slow_until = pause(took, level).map(|pause| Instant::now() + pause);
    }

    /// The wait before the next write, because the node reported pressure.
    pub(crate) fn pause(&self) -> Duration {
        let state = self.state.lock();
        state.slow_until.map_or(Duration::ZERO, |until| until.saturating_duration_since(Instant::now()))
    }
}

/// The pause halves the write rate at `warning`, and cuts it to 10 % at `critical`. At `blocked` it is the longest one.
fn pause(took: Duration, level: Option<&str>) -> Option<Duration> {
    match level? {
        "warning" => Some(took.min(MAX_PAUSE)),
        "critical" => Some(took.saturating_mul(9).min(MAX_PAUSE)),
        "blocked" => Some(MAX_PAUSE),
        _ => None,
    }
}

/// The wait that the node asks for before a retry; `None` when a retry makes no sense.
fn worth(error: &ClientError, repeat: Repeat) -> Option<Duration> {
    match error {
        ClientError::Refused(problem) => {
            let asked = problem.retry_after_ms.map(Duration::from_millis);
            match problem.code {
                ErrorCode::Overloaded
                | ErrorCode::RateExceeded
                | ErrorCode::QueueFull
                | ErrorCode::Unavailable => asked,
                ErrorCode::OutcomeUnknown if repeat != Repeat::Refused => asked,
                // The node timed out because the client had nothing to send.
                ErrorCode::RequestTimeout if repeat == Repeat::Resumed => Some(Duration::ZERO),
                _ => None,
            }
        }
        ClientError::Broken { .. } if repeat != Repeat::Refused => Some(Duration::ZERO),
        ClientError::Unreachable { .. } if repeat == Repeat::Resumed => Some(Duration::ZERO),
        // No cluster answers there. The caller may start one, or use another one.
        ClientError::Broken { .. } | ClientError::Unreachable { .. } | ClientError::Unreadable { .. } => None,
    }
}

/// Says in the final error of a request that it may have taken effect. `is_repeated_removal`: an earlier attempt of a
/// `DELETE` had no answer.
pub(crate) fn with_doubt(error: ClientError, repeat: Repeat, is_repeated_removal: bool) -> ClientError {
    match error {
        ClientError::Broken { address, reason } if repeat == Repeat::Refused => {
            ClientError::Broken { address, reason: format!("{reason}; the change may have taken effect") }
        }
        ClientError::Refused(problem) if is_repeated_removal => {
            let hint = "an earlier attempt of this request had no answer, and may have removed it";
            ClientError::Refused(Box::new(problem.hint(hint)))
        }
        other => other,
    }
}

/// A random part of a time, from 0 to all of it ("full jitter": Brooker, "Exponential backoff and jitter", 2015).
fn part(random: &mut u64, of: Duration) -> Duration {
    *random = random.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut mixed = *random;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^= mixed >> 31;
    let most_us = of.as_micros();
    let drawn_us = (u128::from(mixed) * (most_us + 1)) >> 64;
    Duration::from_micros(u64::try_from(drawn_us).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use crate::problem::Problem;

    fn refused(code: ErrorCode, retry_after_ms: Option<u64>) -> ClientError {
        let mut problem = Problem::new(code, "no");
        problem.retry_after_ms = retry_after_ms;
        ClientError::Refused(Box::new(problem))
    }

    fn broken() -> ClientError {
        ClientError::Broken { address: String::new(), reason: String::new() }
    }

    #[test]
    fn retry_repeats_refused_requests_and_uncertain_ones_only_if_safe() {
        use Repeat::{Always, Refused};
        let second = Some(Duration::from_secs(1));
        for (error, repeat, expected) in [
            (refused(ErrorCode::Overloaded, Some(1_000)), Refused, second),
            (refused(ErrorCode::RateExceeded, Some(1_000)), Refused, second),
            (refused(ErrorCode::Unavailable, Some(1_000)), Refused, second),
            (refused(ErrorCode::OutcomeUnknown, Some(1_000)), Refused, None),
            (refused(ErrorCode::OutcomeUnknown, Some(1_000)), Always, second),
            (refused(ErrorCode::BurstExceeded, None), Always, None),
            (refused(ErrorCode::QueueFull, None), Always, None),
            (refused(ErrorCode::InvalidRequest, Some(1_000)), Always, None),
            (broken(), Refused, None),
            (broken(), Always, Some(Duration::ZERO)),
        ] {
            assert_eq!(worth(&error, repeat), expected, "{error:?} {repeat:?}");
        }
    }

    #[test]
    fn waiting_command_outlasts_outages_and_overload_and_starting_one_only_outages() {
        let (asked, usual) = (Some(Duration::from_millis(300)), Some(OUTAGE_PAUSE));
        let foreign = ClientError::Unreadable { address: String::new(), reason: String::new(), status: None };
        for (error, at_start, in_wait) in [
            (broken(), usual, usual),
            (refused(ErrorCode::Unavailable, Some(300)), asked, asked),
            (refused(ErrorCode::Unavailable, None), None, usual),
            (refused(ErrorCode::Overloaded, Some(300)), None, asked),
            (refused(ErrorCode::QuotaInUse, Some(300)), None, asked),
            (refused(ErrorCode::DiskFull, Some(300)), None, asked),
            (refused(ErrorCode::Unauthorized, None), None, None),
            (foreign, None, None),
        ] {
            assert_eq!(
                (error.pause(Patience::Start), error.pause(Patience::Wait)),
                (at_start, in_wait),
                "{error:?}"
            );
        }
    }

    #[test]
    fn retry_wait_is_retry_after_plus_bounded_jitter() {
        let retries = Retries::new(Some(RetryOptions::default()));
        let mut attempts = retries.begin();
        for most_ms in [100, 200, 400, 800, 1_600, 3_200, 5_000, 5_000] {
            let wait =
                retries.wait(&mut attempts, &refused(ErrorCode::Overloaded, Some(2_000)), Repeat::Refused);
            let beyond = wait.unwrap() - Duration::from_secs(2);
            assert!(beyond <= Duration::from_millis(most_ms), "{beyond:?}");
        }
    }

    #[test]
    fn the_budget_ends_retries_and_successes_give_a_tenth_back() {
        let options = RetryOptions { tokens: 3, ..RetryOptions::default() };
        let retries = Retries::new(Some(options));
        let wait =
            |retries: &Retries| retries.wait(&mut retries.begin(), &broken(), Repeat::Always).is_some();
        assert_eq!(
            [wait(&retries), wait(&retries), wait(&retries), wait(&retries)],
            [true, true, true, false]
        );
        (0..10).for_each(|_| retries.succeeded(Duration::ZERO, None));
        assert_eq!([wait(&retries), wait(&retries)], [true, false]);
        assert!(!wait(&Retries::new(None)));
    }

    #[test]
    fn no_attempt_begins_after_the_deadline() {
        let options = RetryOptions { deadline: Duration::from_secs(1), ..RetryOptions::default() };
        let retries = Retries::new(Some(options));
        let late = refused(ErrorCode::Overloaded, Some(1_001));
        assert_eq!(retries.wait(&mut retries.begin(), &late, Repeat::Always), None);
    }

    #[test]
    fn write_pause_grows_with_pressure_level() {
        let took = Duration::from_millis(100);
        assert_eq!(pause(took, None), None);
        assert_eq!(pause(took, Some("warning")), Some(took));
        assert_eq!(pause(took, Some("critical")), Some(took * 9));
        assert_eq!(pause(took, Some("blocked")), Some(MAX_PAUSE));
        let retries = Retries::new(Some(RetryOptions::default()));
        retries.succeeded(Duration::from_secs(9), Some("warning"));
        assert!(retries.pause() > Duration::from_secs(1));
        retries.succeeded(Duration::from_secs(9), None);
        assert_eq!(retries.pause(), Duration::ZERO);
    }
}
