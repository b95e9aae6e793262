//! Findings that a scan ignores. Each has a reason and a last day, after which somebody must judge it again.

use std::process::Command;

use serde_json::Value;
use toml::value::{Date, Datetime};

use crate::process::text_of;

fn date(text: &str) -> Option<Date> {
    text.parse::<Datetime>().ok().filter(|parsed| parsed.time.is_none())?.date
}

/// The date in UTC.
pub fn today() -> Result<Date, String> {
    let text = text_of(Command::new("date").args(["-u", "+%F"]))?;
    date(&text).ok_or_else(|| format!("`date` printed `{text}`, which is no date"))
}

/// The problem with terms such as `until 2027-04-01: the code is never called`.
fn problem(terms: &str, today: Date) -> Option<String> {
    let parts = terms.strip_prefix("until ").and_then(|rest| rest.split_once(':'));
    match parts.filter(|(_, reason)| !reason.trim().is_empty()).and_then(|(day, _)| date(day)) {
        None => Some("lacks a valid date or a reason: write `until YYYY-MM-DD: REASON`".to_owned()),
        Some(last_day) if last_day < today => {
            Some(format!("expired after {last_day}: remove it, or set a new date if its reason still holds"))
        }
        Some(_) => None,
    }
}

/// Fails with every malformed or expired one among pairs of an identifier and its terms.
fn check(file: &str, exceptions: &[(&str, &str)], today: Date) -> Result<(), String> {
    let problems: Vec<String> = exceptions
        .iter()
        .filter_map(|(id, terms)| Some(format!("{file}: the exception `{id}` {}", problem(terms, today)?)))
        .collect();
    if problems.is_empty() { Ok(()) } else { Err(problems.join("\n")) }
}

/// The identifiers in a file with lines of the form `ID until YYYY-MM-DD: REASON`.
pub fn in_list<'a>(file: &str, text: &'a str, today: Date) -> Result<Vec<&'a str>, String> {
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#') && !line.is_empty());
    let exceptions: Vec<_> = lines.map(|line| line.split_once(' ').unwrap_or((line, ""))).collect();
    check(file, &exceptions, today)?;
    Ok(exceptions.into_iter().map(|(id, _)| id).collect())
}

/// Checks the ignored advisories of cargo-deny. It has no key for a date, so `reason` holds the terms.
pub fn check_advisories(text: &str, today: Date) -> Result<(), String> {
    let settings: Value = toml::from_str(text).map_err(|error| format!("deny.toml: {error}"))?;
    let ignored = settings["advisories"]["ignore"].as_array().into_iter().flatten();
    let exceptions = ignored.map(|entry| {
        let id = [entry, &entry["id"], &entry["crate"]].into_iter().find_map(Value::as_str);
        (id.unwrap_or_default(), entry["reason"].as_str().unwrap_or_default())
    });
    check("deny.toml", &exceptions.collect::<Vec<_>>(), today)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TODAY: Date = Date { year: 2027, month: 3, day: 1 };

    #[test]
    fn exception_holds_through_its_last_day_and_all_expired_ones_are_named() {
        let text = "# title\n\nA until 2027-03-01: unused\r\nB until 2028-01-01: see: A\n";
        assert_eq!(in_list("list", text, TODAY).unwrap(), ["A", "B"]);
        let error = in_list("list", text, Date { day: 2, ..TODAY }).unwrap_err();
        assert!(error.starts_with("list: the exception `A` expired after 2027-03-01"), "{error}");
        assert_eq!(error.lines().count(), 1);
        assert_eq!(in_list("list", text, Date { year: 2028, ..TODAY }).unwrap_err().lines().count(), 2);
    }

    #[test]
    fn exception_without_a_real_date_or_a_reason_is_refused() {
        for terms in
            ["", "unused", "until 2028-01-01", "until 2028-01-01: ", "until 2028-02-30: x", "until May: x"]
        {
            let error = in_list("list", &format!("A {terms}"), TODAY).unwrap_err();
            assert!(error.contains("until YYYY-MM-DD: REASON"), "{terms}: {error}");
        }
    }

    #[test]
    fn ignored_advisory_needs_valid_terms_in_any_spelling() {
        let check = |entry: &str| check_advisories(&format!("[advisories]\nignore = [{entry}]"), TODAY);
        assert_eq!(check("{ id = 'X', reason = 'until 2027-03-01: unused' }"), Ok(()));
        for entry in [
            "'X'",
            "{ id = 'X' }",
            "{ crate = 'X', reason = 'unused' }",
            "{ id = 'X', reason = 'until 2027-02-28: x' }",
        ] {
            assert!(check(entry).unwrap_err().starts_with("deny.toml: the exception `X`"), "{entry}");
        }
    }
}
