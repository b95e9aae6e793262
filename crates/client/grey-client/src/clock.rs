//! This machine's clock, and times as users write and read them.

use std::time::{SystemTime, UNIX_EPOCH};

use grey_proof::utc;
use jiff::Timestamp;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

use crate::{harmless, units};

/// This machine's clock, milliseconds since 1970.
pub fn wall_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

/// Time until `at_ms` in words, in its largest unit.
pub fn until(at_ms: u64) -> String {
    let left_ms = at_ms.saturating_sub(wall_ms());
    const UNITS: [(u64, &str); 4] = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s")];
    let unit = UNITS.iter().find(|(unit_ms, _)| left_ms >= *unit_ms);
    unit.map_or_else(|| "past".to_owned(), |(unit_ms, name)| format!("in {} {name}", left_ms / unit_ms))
}

/// A time in UTC, to the minute.
pub fn minute(time_ms: u64) -> String {
    utc(time_ms).unwrap_or_default().get(..16).unwrap_or_default().replace('T', " ")
}

/// Milliseconds since 1970 of `2026-12-01`, `2026-12-01T09:30`, a time of RFC 3339 or `24h` ago.
pub fn time_ms(text: &str) -> Result<u64, String> {
    time_ms_at(text, wall_ms())
}

/// A date with an optional time and offset. Without an offset it is in UTC, so it cannot name another zone.
fn timestamp(text: &str) -> Option<Timestamp> {
    let pieces = Pieces::parse(text.trim().trim_end_matches(" UTC")).ok()?;
    let offset = match pieces.to_numeric_offset() {
        Some(offset) => offset,
        None if pieces.time_zone_annotation().is_some() => return None,
        None => Offset::UTC,
    };
    offset.to_timestamp(pieces.date().to_datetime(pieces.time().unwrap_or_default())).ok()
}

fn time_ms_at(text: &str, now_ms: u64) -> Result<u64, String> {
    if let Some(time) = timestamp(text) {
        return Ok(u64::try_from(time.as_millisecond()).unwrap_or(0));
    }
    let ago_ms = units::duration_ms(text).map_err(|_| {
        format!(
            "`{}` is not a time; write 2026-12-01, 2026-12-01T09:30 (UTC), or 24h for a day ago",
            harmless(text)
        )
    })?;
    Ok(now_ms.saturating_sub(ago_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_date_utc_time_or_duration_before_now() {
        let day_ms = 1_764_547_200_000;
        assert_eq!(time_ms("2025-12-01"), Ok(day_ms));
        for text in
            ["2025-12-01T09:30", "2025-12-01 09:30", "2025-12-01T09:30:00Z", "2025-12-01T09:30:00.000Z"]
                .into_iter()
                .chain(["2025-12-01T10:30:00+01:00", "2025-12-01T09:30:00.000456Z", "2025-12-01 09:30 UTC"])
        {
            assert_eq!(time_ms(text), Ok(day_ms + 34_200_000), "{text}");
        }
        assert_eq!(time_ms("2025-12-01T09"), Ok(day_ms + 9 * 3_600_000));
        assert_eq!(time_ms_at("24h", day_ms), Ok(day_ms - 86_400_000));
        for text in ["2025-13-01", "yesterday", "2025-12-01T09:30[Europe/Berlin]", ""] {
            assert!(time_ms(text).unwrap_err().contains("2026-12-01"), "{text}");
        }
    }
}
