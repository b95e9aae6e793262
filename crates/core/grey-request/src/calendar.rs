//! The due times of a cron expression in a time zone. The time zones are a part of the binary, so that all servers of a
//! version agree on them.

use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use croner::{Cron, JobType};
use grey_api::Problem;
use grey_io::suggest::closest_match;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp};

use crate::refuse;

/// The most characters of a user's text that an error repeats.
const MAX_REPEATED_CHARS: usize = 64;

/// A cron expression in a time zone.
pub struct Calendar {
    cron: Cron,
    zone: TimeZone,
}

fn shown(text: &str) -> String {
    text.chars().take(MAX_REPEATED_CHARS).collect()
}

/// The time zone of a name, in any letter case.
fn zone_of(name: &str) -> Result<TimeZone, Problem> {
    let zones = TimeZoneDatabase::bundled();
    zones.get(name).map_err(|_| {
        // Names without a place, such as `EST` and `Etc/GMT+2`, differ by hours from those that are spelled alike.
        let places = zones.available().map(|zone| zone.to_string());
        let known: Vec<String> =
            places.filter(|zone| zone.contains('/') && !zone.starts_with("Etc/")).collect();
        let city = format!("/{}", shown(name).replace(' ', "_").to_lowercase());
        let of_city = known.iter().map(String::as_str).find(|zone| zone.to_lowercase().ends_with(&city));
        let problem = refuse("zone", format!("`{}` is not a time zone", shown(name)));
        match of_city.or_else(|| closest_match(&shown(name), known.iter().map(String::as_str))) {
            Some(near) => problem.hint(format!("did you mean `{near}`?")),
            None => problem.hint("use a name of the IANA database, such as Europe/Berlin or UTC"),
        }
    })
}

/// Names the first of 5 fields that is wrong by itself, with its values.
fn wrong_field(parser: &CronParser, cron: &str) -> Option<String> {
    const FIELDS: [(&str, &str); 5] = [
        ("minute", "0-59"),
        ("hour", "0-23"),
        ("day of the month", "1-31"),
        ("month", "1-12 or jan-dec"),
        ("day of the week", "0-7 or sun-sat"),
    ];
    cron.split_whitespace().zip(FIELDS).enumerate().find_map(|(place, (text, (name, values)))| {
        let alone: Vec<&str> =
            (0..FIELDS.len()).map(|other| if other == place { text } else { "*" }).collect();
        parser.parse(&alone.join(" ")).err()?;
        let ranges = match (text.contains('-'), text.contains('/')) {
            _ if text.ends_with("/0") => ", and a step is at least 1",
            (true, _) => ", and a range must ascend: `22-23,0-2` for `22-2`",
            (_, true) => ", and a step needs `*` or a range before it: `5-59/15` for `5/15`",
            _ => "",
        };
        Some(format!("the {name} `{}` is wrong; its values are {values}{ranges}", shown(text)))
    })
}

impl Calendar {
    /// Reads a cron expression of 5 fields, and finds the time zone by its name.
    ///
    /// # Errors
    /// The refusal of the expression or the time zone.
    pub fn of(cron: &str, zone: &str) -> Result<Calendar, Problem> {
        if let Some(rest) =
            ["CRON_TZ=", "TZ="].iter().find_map(|prefix| cron.trim_start().strip_prefix(prefix))
        {
            let (zone, fields) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
            let (zone, fields) = (shown(zone), shown(fields.trim()));
            return Err(refuse("cron", "the time zone is not part of the cron expression")
                .hint(format!("write --cron '{fields}' --zone {zone}, or the key `zone` in a file")));
        }
        let zone = zone_of(zone)?;
        let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed);
        let parser = parser.fixed_time_rule(FixedTimeRule::NoWildcard).build();
        let cron = parser.parse(cron).map_err(|error| {
            let reason = match cron.split_whitespace().count() {
                5 => wrong_field(&parser, cron).unwrap_or_else(|| error.to_string()),
                _ if cron.starts_with('@') => "the names are @hourly, @daily, @weekly, @monthly, @yearly".to_owned(),
                fields => format!("it has {fields} fields instead of 5"),
            };
            refuse("cron", format!("`{}` is not a cron expression: {reason}", shown(cron))).hint(
                "write 5 fields: minute, hour, day of the month, month, day of the week, such as `30 3 * * mon-fri`",
            )
        })?;
        Ok(Calendar { cron, zone })
    }

    /// The name of the time zone as the database has it.
    pub fn zone_name(&self) -> &str {
        self.zone.iana_name().unwrap_or("UTC")
    }

    /// The first due time after `after_ms`. `None` if there is none, as for 30 February.
    pub fn next_after(&self, after_ms: u64) -> Option<u64> {
        let after = Timestamp::from_millisecond(i64::try_from(after_ms).ok()?).ok()?;
        let next = self.cron.find_next_occurrence(&after.to_zoned_datetime(self.zone.clone()), false).ok()?;
        let changes = self.zone.following(after).map(|change| change.timestamp());
        let mut changes = changes.take_while(|change| *change < next.timestamp());
        let next = changes.find(|change| self.is_due_in_gap_before(*change)).unwrap_or(next.timestamp());
        u64::try_from(next.as_millisecond()).ok().filter(|next_ms| *next_ms > after_ms)
    }

    /// The last due time before `before_ms`.
    pub fn last_before(&self, before_ms: u64) -> Option<u64> {
        // The library ignores parts of a second.
        let before = Timestamp::from_second(i64::try_from(before_ms.div_ceil(1_000)).ok()?).ok()?;
        let zoned = before.to_zoned_datetime(self.zone.clone());
        let last = self.cron.find_previous_occurrence(&zoned, false).ok()?;
        let changes = self.zone.preceding(before).map(|change| change.timestamp());
        let mut changes = changes.take_while(|change| *change > last.timestamp());
        let last = changes.find(|change| self.is_due_in_gap_before(*change)).unwrap_or(last.timestamp());
        u64::try_from(last.as_millisecond()).ok().filter(|last_ms| *last_ms < before_ms)
    }

    /// Whether the clocks skip a fixed due time at `change`. The library loses it if the gap ends on another day.
    fn is_due_in_gap_before(&self, change: Timestamp) -> bool {
        let Ok(before) = change.checked_sub(SignedDuration::from_secs(1)) else { return false };
        let old_offset = self.zone.to_offset(before);
        let gap = self.zone.to_offset(change).duration_since(old_offset);
        if !gap.is_positive() || self.cron.determine_job_type() != JobType::FixedTime {
            return false;
        }
        let unchanged = before.to_zoned_datetime(TimeZone::fixed(old_offset));
        let due = self.cron.find_next_occurrence(&unchanged, false);
        due.is_ok_and(|due| due.timestamp().duration_since(change) < gap)
    }

    /// Converts a local time of the time zone to UTC. `local_ms` is the local date and time, read as if they were UTC.
    pub fn local_to_utc_ms(&self, local_ms: u64) -> Option<u64> {
        let local =
            TimeZone::UTC.to_datetime(Timestamp::from_millisecond(i64::try_from(local_ms).ok()?).ok()?);
        u64::try_from(self.zone.to_timestamp(local).ok()?.as_millisecond()).ok()
    }

    /// A time as clocks in the time zone show it, with its distance from UTC.
    pub fn local(&self, time_ms: u64) -> String {
        let time = i64::try_from(time_ms).ok().and_then(|time_ms| Timestamp::from_millisecond(time_ms).ok());
        time.map_or_else(String::new, |time| {
            time.to_zoned_datetime(self.zone.clone()).strftime("%Y-%m-%d %H:%M %:z").to_string()
        })
    }
}

#[cfg(test)]
mod tests {
    use grey_proof::{utc, utc_ms};

    use super::*;

    fn ms(text: &str) -> u64 {
        utc_ms(&format!("{text}:00.000Z")).unwrap()
    }

    #[test]
    fn refusal_names_the_wrong_field() {
        for (cron, said) in [
            ("61 * * * *", "the minute `61` is wrong; its values are 0-59"),
            ("*/0 * * * *", "a step is at least 1"),
            ("0 22-2 * * *", "the hour `22-2` is wrong; its values are 0-23, and a range must ascend"),
            ("5/15 * * * *", "a step needs `*` or a range"),
            ("0 0 * * fri-mon", "the day of the week `fri-mon` is wrong"),
        ] {
            let detail = Calendar::of(cron, "UTC").err().unwrap().detail;
            assert!(detail.contains(said), "{detail}");
        }
    }

    /// The due times after a time, in UTC.
    fn dues(cron: &str, zone: &str, after: &str, count: usize) -> Vec<String> {
        let calendar = Calendar::of(cron, zone).unwrap();
        let mut after_ms = ms(after);
        let mut found = Vec::new();
        while found.len() < count {
            let next_ms = calendar.next_after(after_ms).unwrap();
            // The way back leads through the same times.
            if after_ms > ms(after) {
                assert_eq!(calendar.last_before(next_ms), Some(after_ms), "{cron}");
            }
            after_ms = next_ms;
            found.push(utc(after_ms).unwrap().get(..16).unwrap().replace('T', " "));
        }
        found
    }

    #[test]
    fn expression_has_five_fields_with_names_ranges_steps_and_nicknames() {
        for (cron, expected) in [
            ("*/20 * * * *", ["2026-12-21 06:20", "2026-12-21 06:40"]),
            ("30 3 * * mon-fri", ["2026-12-22 03:30", "2026-12-23 03:30"]),
            ("0 0 1,15 jan,jul *", ["2027-01-01 00:00", "2027-01-15 00:00"]),
            ("0 12 L * *", ["2026-12-31 12:00", "2027-01-31 12:00"]),
            ("0 0 29 2 *", ["2028-02-29 00:00", "2032-02-29 00:00"]),
            ("0 0 13 * fri", ["2026-12-25 00:00", "2027-01-01 00:00"]),
            ("@daily", ["2026-12-22 00:00", "2026-12-23 00:00"]),
            ("@hourly", ["2026-12-21 07:00", "2026-12-21 08:00"]),
        ] {
            assert_eq!(dues(cron, "UTC", "2026-12-21T06:00", 2), expected, "{cron}");
        }
        for wrong in
            ["", "* * * *", "0 * * * * *", "61 * * * *", "a * * * *", "@reboot", "* * * * * *", "5/0 * * * *"]
        {
            assert!(Calendar::of(wrong, "UTC").is_err(), "{wrong}");
        }
        assert_eq!(Calendar::of("0 0 30 2 *", "UTC").unwrap().next_after(ms("2026-12-21T06:00")), None);
    }

    #[test]
    fn zone_is_found_in_any_case_and_a_wrong_one_gets_a_hint() {
        assert_eq!(Calendar::of("@daily", "europe/berlin").unwrap().zone_name(), "Europe/Berlin");
        let Err(problem) = Calendar::of("@daily", "Europe/Berlim") else { panic!("it is taken") };
        assert_eq!(problem.hint.as_deref(), Some("did you mean `Europe/Berlin`?"));
        assert_eq!(dues("0 3 * * *", "Asia/Kolkata", "2026-12-21T06:00", 1), ["2026-12-21 21:30"]);
    }

    #[test]
    fn hint_for_a_zone_never_moves_the_time() {
        let hint = |cron: &str, zone: &str| Calendar::of(cron, zone).err().unwrap().hint.unwrap();
        for zone in ["PST", "UTC+2", "GMT+2", "CEST"] {
            assert!(hint("@daily", zone).starts_with("use a name of the IANA database"), "{zone}");
        }
        assert_eq!(hint("@daily", "new york"), "did you mean `America/New_York`?");
        assert!(
            hint("CRON_TZ=Europe/Berlin 0 9 * * *", "UTC")
                .contains("--cron '0 9 * * *' --zone Europe/Berlin")
        );
    }

    #[test]
    fn both_day_fields_must_match_after_a_plus() {
        let days = |cron| dues(cron, "UTC", "2026-12-21T10:00", 2);
        assert_eq!(days("0 9 */2 * 1"), ["2026-12-23 09:00", "2026-12-25 09:00"]);
        assert_eq!(days("0 9 */2 * +1"), ["2027-01-11 09:00", "2027-01-25 09:00"]);
        for first_sunday in ["0 9 1-7 * +*/7", "0 9 * * sun#1"] {
            assert_eq!(days(first_sunday), ["2027-01-03 09:00", "2027-02-07 09:00"]);
        }
    }

    #[test]
    fn run_of_missing_hour_comes_at_its_end_and_run_of_doubled_hour_once() {
        // Clocks in Berlin go from 02:00 to 03:00 on 28 March 2027, which is 01:00 in UTC.
        assert_eq!(
            dues("30 2 * * *", "Europe/Berlin", "2027-03-27T00:00", 3),
            ["2027-03-27 01:30", "2027-03-28 01:00", "2027-03-29 00:30"]
        );
        // They go from 03:00 back to 02:00 on 31 October 2027, which is 01:00 in UTC.
        assert_eq!(
            dues("30 2 * * *", "Europe/Berlin", "2027-10-30T00:00", 3),
            ["2027-10-30 00:30", "2027-10-31 00:30", "2027-11-01 01:30"]
        );
    }

    #[test]
    fn run_of_a_gap_that_ends_at_midnight_comes_at_its_end() {
        // Clocks in Nuuk go from 23:00 to 00:00 on Saturday, 27 March 2027, which is 01:00 of Sunday in UTC.
        let in_nuuk = |cron| dues(cron, "America/Nuuk", "2027-03-20T12:00", 3);
        assert_eq!(in_nuuk("30 23 * * sat"), ["2027-03-21 01:30", "2027-03-28 01:00", "2027-04-04 00:30"]);
        assert_eq!(in_nuuk("*/30 23 * * sat"), ["2027-03-21 01:00", "2027-03-21 01:30", "2027-04-04 00:00"]);
        assert_eq!(in_nuuk("30 22 * * sat"), ["2027-03-21 00:30", "2027-03-28 00:30", "2027-04-03 23:30"]);
    }

    #[test]
    fn runs_at_intervals_go_on_through_both_changes_of_the_clock() {
        let half_hours = |cron, after: &str| dues(cron, "Europe/Berlin", after, 4);
        assert_eq!(
            half_hours("*/30 * * * *", "2027-03-28T00:15"),
            ["2027-03-28 00:30", "2027-03-28 01:00", "2027-03-28 01:30", "2027-03-28 02:00"]
        );
        assert_eq!(
            half_hours("*/30 * * * *", "2027-10-31T00:15"),
            ["2027-10-31 00:30", "2027-10-31 01:00", "2027-10-31 01:30", "2027-10-31 02:00"]
        );
    }
}
