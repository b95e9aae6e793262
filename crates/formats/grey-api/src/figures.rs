//! The figures of usage and fairness reports. The command line and the web page both round them here.

/// Hours with 2 decimals, rounded. Less than 0.1 hours have 4, so that a first trial does not show only zeros.
pub fn hours(time_ms: u64) -> String {
    if (1..360_000).contains(&time_ms) {
        return format!("0.{:04}", (time_ms + 180) / 360);
    }
    let hundredths = (u128::from(time_ms) + 18_000) / 36_000;
    format!("{}.{:02}", hundredths / 100, hundredths % 100)
}

/// GiB hours of MiB seconds.
pub fn gib_hours(mib_s: u64) -> String {
    hours(u64::try_from(u128::from(mib_s) * 1_000 / 1_024).unwrap_or(u64::MAX))
}

/// An amount in millionths of a currency, rounded to 2 decimals.
pub fn money(micros: u64) -> String {
    let hundredths = (u128::from(micros) + 5_000) / 10_000;
    format!("{}.{:02}", hundredths / 100, hundredths % 100)
}

/// A part of a whole, such as `33 %`, or `-` if the whole is 0.
pub fn percent(part: u64, whole: u64) -> String {
    match (u128::from(part) * 100 + u128::from(whole) / 2).checked_div(whole.into()) {
        Some(percent) => format!("{percent} %"),
        None => "-".to_owned(),
    }
}

/// Jain's fairness index with its name.
pub fn fairness_index(index: f64) -> String {
    format!("Jain's index: {index:.3}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_rounded_and_small_ones_have_4_decimals() {
        assert_eq!([hours(3_600_000), hours(378_000), hours(377_999)], ["1.00", "0.11", "0.10"]);
        assert_eq!([hours(0), hours(18_000), hours(359_999)], ["0.00", "0.0050", "0.1000"]);
        assert_eq!(gib_hours(1_024 * 3_600 * 3), "3.00");
        assert_eq!([money(1_234_567), money(4_999)], ["1.23", "0.00"]);
        assert_eq!([percent(1, 3), percent(1, 0)], ["33 %", "-"]);
    }
}
