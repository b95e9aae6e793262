//! Times, sizes, signals and lists as Slurm writes them.

pub use crate::host_lists::{host_list, host_order, hosts};

/// The signals of Linux from number 1 on.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP \
                       TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

/// A time in seconds: minutes, `MM:SS`, `HH:MM:SS`, or hours and their parts after days and `-`. No limit is 0.
pub fn seconds(time: &str) -> Option<u64> {
    if ["unlimited", "infinite", "-1"].iter().any(|word| time.eq_ignore_ascii_case(word)) {
        return Some(0);
    }
    let (days, rest) = match time.split_once('-') {
        Some((days, rest)) => (Some(days.parse::<u64>().ok()?), rest),
        None => (None, time),
    };
    let parts = rest.split(':').map(|part| part.parse().ok()).collect::<Option<Vec<u64>>>()?;
    let (hours, minutes, seconds) = match (days, parts.as_slice()) {
        (Some(_), [hours]) => (*hours, 0, 0),
        (Some(_), [hours, minutes]) => (*hours, *minutes, 0),
        (None, [minutes]) => (0, *minutes, 0),
        (None, [minutes, seconds]) => (0, *minutes, *seconds),
        (_, [hours, minutes, seconds]) => (*hours, *minutes, *seconds),
        _ => return None,
    };
    let hours = days.unwrap_or(0).checked_mul(24)?.checked_add(hours)?;
    hours.checked_mul(60)?.checked_add(minutes)?.checked_mul(60)?.checked_add(seconds)
}

/// A size in mebibytes, which is also the unit of a bare number.
pub fn mebibytes(size: &str) -> Option<u64> {
    let digits = size.trim_end_matches(char::is_alphabetic);
    let number = u64::from(digits.parse::<u32>().ok()?);
    match size.get(digits.len()..)?.to_ascii_uppercase().as_str() {
        "K" | "KB" | "KIB" => Some(number.div_ceil(1024)),
        "" | "M" | "MB" | "MIB" => Some(number),
        "G" | "GB" | "GIB" => Some(number << 10),
        "T" | "TB" | "TIB" => Some(number << 20),
        _ => None,
    }
}

/// The number on Linux of a signal such as `USR1`, `SIGUSR1` or `10`.
pub fn signal(text: &str) -> Option<u8> {
    let name = text.to_ascii_uppercase();
    let name = name.strip_prefix("SIG").unwrap_or(&name);
    let mut signals = SIGNALS.split_whitespace().zip(1u8..);
    signals.find(|(known, number)| *known == name || name.parse() == Ok(*number)).map(|(_, number)| number)
}

/// The entries between commas. Those inside of brackets separate nothing.
pub fn list(text: &str) -> impl Iterator<Item = &str> {
    let mut is_inside = false;
    let entries = text.split(move |letter| {
        is_inside = letter == '[' || (is_inside && letter != ']');
        letter == ',' && !is_inside
    });
    entries.map(str::trim).filter(|entry| !entry.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_slurm_reads_them() {
        let times = ["5", "1:30", "1:00:00", "2-3", "1-0:1", "UNLIMITED", "5m"].map(seconds);
        assert_eq!(times, [Some(300), Some(90), Some(3600), Some(183_600), Some(86_460), Some(0), None]);
        assert_eq!(
            ["100", "4gb", "1K", "1.5G", "7B"].map(mebibytes),
            [Some(100), Some(4096), Some(1), None, None]
        );
        assert_eq!(["usr2", "SIGTERM", "9", "0"].map(signal), [Some(12), Some(15), Some(9), None]);
    }
}
