//! Which failed requests are repeated, and when.

use std::time::Duration;

use grey_io::backoff::Backoff;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use reqwest::Response;
use reqwest::header::{AsHeaderName, DATE, RETRY_AFTER};

use crate::error::Error;

/// The most retries in a row without progress.
const MAX_RETRIES: u32 = 6;
/// The same for a host that has never answered. A mistyped file name looks like that, and should fail soon.
const MAX_UNREACHABLE_RETRIES: u32 = 2;
/// It doubles with each retry.
const FIRST_WAIT: Duration = Duration::from_millis(250);
/// A limit on pulls can last hours, for which no command should wait.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// It may pass, after the time that the server has asked for.
    Transient(Option<Duration>),
    /// A download broke off after it had made progress.
    Interrupted,
    Unreachable,
    /// The registry lacks the document or layer.
    Missing,
    /// The registry rejects this request, and may accept one without `HEAD` or `Range`.
    Rejected,
    Permanent,
}

pub(super) struct Failure {
    pub(super) kind: Kind,
    pub(super) error: Error,
}

impl Kind {
    pub(super) fn of(self, error: Error) -> Failure {
        Failure { kind: self, error }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Kind::Permanent.of(error)
    }
}

pub(super) fn header(answer: &Response, name: impl AsHeaderName) -> Option<&str> {
    answer.headers().get(name)?.to_str().ok()
}

/// `Retry-After` has seconds or a date. A date is compared with the server's clock, which may differ from ours.
fn retry_after(value: &str, server_date: Option<&str>) -> Option<Duration> {
    let date = |text: &str| DateTimeParser::new().parse_timestamp(text).ok();
    let until_date = || {
        let now = server_date.and_then(date).unwrap_or_else(Timestamp::now);
        u64::try_from(date(value)?.as_second() - now.as_second()).ok()
    };
    value.parse().ok().or_else(until_date).map(Duration::from_secs)
}

/// The failure in an answer whose status says that it may pass.
pub(super) fn transient(answer: &Response, server: &str) -> Option<Failure> {
    let status = answer.status();
    let error = match status.as_u16() {
        429 => Error::failed(format!("{server} limits the number of pulls (status 429)"))
            .hint("try again later, log in with `docker login`, or set GREY_REGISTRY_MIRROR"),
        // Content delivery networks have their own statuses from 520 on.
        408 | 500 | 502..=504 | 520..=530 => {
            Error::failed(format!("{server} answers with status {status}")).hint("try again later")
        }
        _ => return None,
    };
    let asked = header(answer, RETRY_AFTER).and_then(|value| retry_after(value, header(answer, DATE)));
    Some(Kind::Transient(asked).of(error))
}

/// The retries of one document or layer.
pub(super) struct Retries {
    count: u32,
    waits: Backoff,
}

impl Default for Retries {
    fn default() -> Retries {
        Retries { count: 0, waits: Backoff::new(FIRST_WAIT, MAX_RETRY_AFTER) }
    }
}

impl Retries {
    /// The wait before the next try, or the error with which the pull fails.
    pub(super) fn after(&mut self, Failure { kind, mut error }: Failure) -> Result<Duration, Error> {
        let asked = match kind {
            Kind::Interrupted => {
                *self = Retries::default();
                return Ok(Duration::ZERO);
            }
            Kind::Transient(Some(asked)) if asked > MAX_RETRY_AFTER => {
                let (asked, limit) = (asked.as_secs(), MAX_RETRY_AFTER.as_secs());
                error.message += &format!(", and asks to wait {asked} s; Grey waits at most {limit} s");
                return Err(error);
            }
            Kind::Transient(_) if self.count >= MAX_RETRIES => {
                error.message += &format!(", even after {MAX_RETRIES} retries");
                return Err(error);
            }
            Kind::Transient(asked) => asked,
            Kind::Unreachable if self.count < MAX_UNREACHABLE_RETRIES => None,
            Kind::Unreachable | Kind::Missing | Kind::Rejected | Kind::Permanent => return Err(error),
        };
        let wait = asked.unwrap_or(self.waits.next_wait());
        self.count += 1;
        // Commands that failed together should not all return together.
        Ok(MAX_RETRY_AFTER.min(wait + wait * (getrandom::u32().unwrap_or(0) % 25) / 100))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_has_seconds_or_a_date_by_the_clock_of_the_server() {
        let values = ["7", "Wed, 21 Oct 2015 07:28:30 GMT", "Wed, 21 Oct 2015 07:27:00 GMT", "-1", "soon"];
        let found =
            values.map(|value| Some(retry_after(value, Some("Wed, 21 Oct 2015 07:28:00 GMT"))?.as_secs()));
        assert_eq!(found, [Some(7), Some(30), None, None, None]);
    }

    #[test]
    fn waits_double_obey_the_server_and_begin_again_after_progress() {
        let mut retries = Retries::default();
        let mut wait_ms = |kind: Kind| Some(retries.after(kind.of(Error::failed(""))).ok()?.as_millis());
        for least in [250, 500, 1_000, 2_000, 4_000, 8_000] {
            assert!((least..least * 5 / 4).contains(&wait_ms(Kind::Transient(None)).unwrap()));
        }
        assert_eq!(wait_ms(Kind::Transient(None)), None);
        assert_eq!(wait_ms(Kind::Interrupted), Some(0));
        assert_eq!(wait_ms(Kind::Transient(Some(MAX_RETRY_AFTER))), Some(60_000));
    }
}
