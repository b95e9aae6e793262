//! Dates and durations.

use std::sync::LazyLock;

use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;

use super::variable;

static ZONE: LazyLock<TimeZone> = LazyLock::new(|| {
    let given = variable("TZ").unwrap_or_else(|| "/etc/localtime".to_owned());
    let name = given.trim_start_matches(':');
    let zone = match name.starts_with('/') {
        true => std::fs::read(name).ok().and_then(|rules| TimeZone::tzif("local", &rules).ok()),
        false => TimeZone::get(name).or_else(|_| TimeZone::posix(name)).ok(),
    };
    zone.unwrap_or(TimeZone::UTC)
});

pub(crate) fn now_ms() -> u64 {
    u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0)
}

/// A local time, or `absent` without one.
pub(crate) fn date(at_ms: Option<u64>, absent: &str) -> String {
    let at = at_ms.and_then(|at_ms| Timestamp::from_second(i64::try_from(at_ms / 1_000).ok()?).ok());
    at.map_or_else(|| absent.to_owned(), |at| ZONE.to_datetime(at).to_string())
}

/// Reads a local time such as `2026-12-30T08:00`, `12/30/26`, `08:00`, `today` or `now-2days`.
pub(crate) fn parse_date(text: &str, now_ms: u64) -> Option<u64> {
    let lower = text.to_ascii_lowercase();
    if let Some(offset) = lower.strip_prefix("now") {
        let number = offset.trim_end_matches(char::is_alphabetic);
        let units = [("seconds", 1), ("minutes", 60), ("hours", 3_600), ("days", 86_400), ("weeks", 604_800)];
        let unit = offset.strip_prefix(number)?;
        let (_, seconds) = units.into_iter().find(|(name, _)| name.starts_with(unit))?;
        let count: i64 = if offset.is_empty() { 0 } else { number.parse().ok()? };
        return Some(now_ms.saturating_add_signed(count.saturating_mul(seconds * 1_000)));
    }
    let today = ZONE.to_datetime(Timestamp::from_millisecond(now_ms.try_into().ok()?).ok()?).date();
    let american = |day: &str| {
        let with_year = [day.to_owned(), format!("{day}/{}", today.strftime("%y"))];
        with_year.iter().find_map(|day| Date::strptime("%m%d%y", day.replace(['/', '.'], "")).ok())
    };
    let at = match lower.as_str() {
        "today" | "midnight" => today.into(),
        _ if let Ok(at) = text.parse::<DateTime>() => at,
        _ if let Some((day, time)) = text.split_once('-') => american(day)?.to_datetime(time.parse().ok()?),
        _ if text.contains(':') => today.to_datetime(text.parse::<Time>().ok()?),
        _ => american(text)?.into(),
    };
    Some(ZONE.to_timestamp(at).ok()?.as_millisecond().try_into().unwrap_or(0))
}

/// A duration as `sacct` and `scontrol` write it: `[D-]HH:MM:SS`.
pub(crate) fn long(seconds: u64) -> String {
    let clock = format!("{:02}:{:02}:{:02}", seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60);
    if seconds < 86_400 { clock } else { format!("{}-{clock}", seconds / 86_400) }
}

/// A duration as `squeue` writes it, without leading zeros.
pub(crate) fn short(seconds: u64) -> String {
    match seconds {
        ..3_600 => format!("{}:{:02}", seconds / 60, seconds % 60),
        _ => long(seconds).trim_start_matches('0').to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_of_sacct_are_read_in_local_time() {
        let now_ms = parse_date("2026-12-30T08:00", 0).unwrap();
        let read = |text| date(parse_date(text, now_ms), "invalid");
        assert_eq!(["now-2days", "12/28-08:00"].map(read), ["2026-12-28T08:00:00"; 2]);
        assert_eq!(
            ["today", "2026-12-30", "1230", "12/30/26", "00:00"].map(read),
            ["2026-12-30T00:00:00"; 5]
        );
        assert_eq!(["soon", "now-1year", ""].map(read), ["invalid"; 3]);
    }

    #[test]
    fn durations_have_the_forms_of_slurm() {
        assert_eq!([5, 3_600, 90_061].map(short), ["0:05", "1:00:00", "1-01:01:01"]);
        assert_eq!(long(5), "00:00:05");
    }
}
