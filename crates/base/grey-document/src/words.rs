//! Values as users write them in task files and on the command line. An amount always has a unit.

use std::path::PathBuf;

use grey_io::units::{self as amounts, with_unit};
use grey_request::amount;

/// Bytes, such as `64MiB`. The error has the amount that the text probably means.
pub fn size_bytes(text: &str) -> Result<u64, String> {
    amounts::size_bytes(text).map_err(|reason| with_advice(reason, repaired_size(text)))
}

/// Milliseconds, such as `1h30m`. The error has the amount that the text probably means.
pub fn duration_ms(text: &str) -> Result<u64, String> {
    amounts::duration_ms(text).map_err(|reason| with_advice(reason, repaired_time(text)))
}

/// A retention time in milliseconds, such as `30d`, `6mo` or `1y`.
pub fn retention_ms(text: &str) -> Result<u64, String> {
    amounts::retention_ms(text)
        .or_else(|_| duration_ms(text))
        .map_err(|reason| reason + "; `6mo` and `1y` are months and years")
}

/// Adds the text that the user probably means to the reason of a refusal.
pub fn with_advice(reason: String, repaired: Option<String>) -> String {
    match repaired {
        Some(repaired) => format!("{reason}; write {repaired}"),
        None => reason,
    }
}

/// The number of an amount, with a decimal point and without commas between thousands, and its unit in small letters.
pub fn parts(text: &str) -> (String, String) {
    let text = text.trim();
    let split = text.find(|letter: char| !letter.is_ascii_digit() && !['.', ','].contains(&letter));
    let (number, unit) = text.split_at(split.unwrap_or(text.len()));
    let mut groups = number.split('.').next().unwrap_or_default().split(',');
    let has_thousands = groups.next().is_some_and(|first| !first.is_empty() && !first.starts_with('0'))
        && groups.all(|group| group.len() == 3)
        && number.find('.').is_none_or(|point| number.rfind(',') < Some(point));
    (number.replace(',', if has_thousands { "" } else { "." }), unit.trim().to_lowercase())
}

/// The size that a text in another form probably means.
pub fn repaired_size(text: &str) -> Option<String> {
    let (number, unit) = parts(text);
    let unit = match unit.as_str() {
        "" if number.parse::<u64>().is_ok_and(|number| number >= 1 << 20) => "B",
        "" | "m" | "mb" | "mib" | "mi" | "mbyte" | "mbytes" => "MiB",
        "k" | "kb" | "kib" | "ki" | "kbyte" | "kbytes" => "KiB",
        "g" | "gb" | "gib" | "gi" | "gbyte" | "gbytes" => "GiB",
        "t" | "tb" | "tib" | "ti" | "tbyte" | "tbytes" => "TiB",
        "b" | "byte" | "bytes" => "B",
        _ => return None,
    };
    Some(number + unit).filter(|text| amounts::size_bytes(text).is_ok())
}

/// The time that a text in another form probably means.
pub fn repaired_time(text: &str) -> Option<String> {
    if let Some(seconds) = clock_seconds(text) {
        return Some(amount::time(seconds.checked_mul(1_000)?).replace(' ', ""));
    }
    // ISO 8601, such as PT1H30M.
    if let Some(rest) = text.trim().strip_prefix("PT") {
        return Some(rest.to_lowercase()).filter(|text| amounts::duration_ms(text).is_ok());
    }
    if let Some(completed) = with_last_unit(text.trim()) {
        return Some(completed);
    }
    let (number, unit) = parts(text);
    let unit = match unit.as_str() {
        "" | "s" | "sec" | "secs" | "second" | "seconds" => "s",
        "m" | "min" | "mins" | "minute" | "minutes" => "m",
        "h" | "hr" | "hrs" | "hour" | "hours" => "h",
        "d" | "day" | "days" => "d",
        "ms" | "msec" | "msecs" | "millisecond" | "milliseconds" => "ms",
        _ => return None,
    };
    Some(number + unit).filter(|text| amounts::duration_ms(text).is_ok())
}

/// The time whose last number lacks the next smaller unit: `1h30m` for `1h30`.
fn with_last_unit(text: &str) -> Option<String> {
    const SMALLER: [(char, &str); 3] = [('d', "h"), ('h', "m"), ('m', "s")];
    let larger = text.trim_end_matches(|letter: char| letter.is_ascii_digit()).trim_end().chars().last()?;
    let (_, unit) = SMALLER.iter().find(|(unit, _)| *unit == larger)?;
    Some(format!("{text}{unit}")).filter(|text| amounts::duration_ms(text).is_ok())
}

/// Seconds of `02:30:00`, or of `1-02:30:00` after a day. Two parts are ambiguous: hours and minutes, or minutes and
/// seconds.
fn clock_seconds(text: &str) -> Option<u64> {
    let (days, clock) = text.trim().split_once('-').unwrap_or(("0", text.trim()));
    let parts = clock.split(':').map(|part| part.parse().ok()).collect::<Option<Vec<u64>>>()?;
    let [hours, minutes, seconds] = parts[..] else { return None };
    let hours = days.parse::<u64>().ok()?.checked_mul(24)?.checked_add(hours)?;
    hours.checked_mul(60)?.checked_add(minutes)?.checked_mul(60)?.checked_add(seconds)
}

/// CPU in thousandths of a core: `500m`, or `2` for two cores.
pub fn cpu_millicores(text: &str) -> Result<u64, String> {
    const UNITS: [(&str, u64); 2] = [("m", 1), ("", 1_000)];
    const HELP: &str = "CPU is given in cores, such as 2, or in thousandths of a core, such as 500m";
    with_unit(text, &UNITS, HELP).or_else(|reason| match text.trim().parse::<f64>() {
        // Other ways to write a number, such as `.5` or `1e1`.
        Ok(cores) => with_unit(&cores.to_string(), &UNITS, HELP),
        Err(_) => Err(reason),
    })
}

/// A variable: `NAME=VALUE`.
pub fn variable(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("a variable is written NAME=VALUE".to_owned()),
    }
}

/// A variable for a task: `NAME=VALUE`, or `NAME` for the value that it has here.
pub fn variable_or_own(text: &str) -> Result<(String, String), String> {
    if text.contains('=') || text.is_empty() {
        return variable(text);
    }
    match std::env::var(text) {
        Ok(value) => Ok((text.to_owned(), value)),
        Err(std::env::VarError::NotPresent) => Err(format!(
            "a variable is written NAME=VALUE, or NAME if it is set in this shell, and `{text}` is not"
        )),
        Err(std::env::VarError::NotUnicode(_)) => {
            Err(format!("the value of `{text}` in this shell is not UTF-8 text"))
        }
    }
}

/// An idempotency key.
pub fn key(text: &str) -> Result<String, String> {
    let visible = text.bytes().all(|byte| byte.is_ascii_graphic());
    if visible && (1..=100).contains(&text.len()) {
        Ok(text.to_owned())
    } else {
        Err("a key has 1 to 100 visible characters without spaces".to_owned())
    }
}

/// A label: `KEY=VALUE`.
pub fn label(text: &str) -> Result<(String, String), String> {
    variable(text).map_err(|_| "a label is written KEY=VALUE, such as zone=a".to_owned())
}

/// Labels that a worker has together: `KEY=VALUE,KEY=VALUE`.
pub fn labels(text: &str) -> Result<std::collections::BTreeMap<String, String>, String> {
    let all: std::collections::BTreeMap<_, _> = text.split(',').map(label).collect::<Result<_, _>>()?;
    if all.len() < text.split(',').count() {
        return Err("a worker has only 1 value of each label; repeat the option for alternatives".to_owned());
    }
    Ok(all)
}

/// Devices of a kind: `KIND=COUNT`.
pub fn devices(text: &str) -> Result<(String, u32), String> {
    let parts = text.split_once('=').and_then(|(kind, count)| Some((kind, count.parse::<u32>().ok()?)));
    match parts {
        Some((kind, count)) if !kind.is_empty() && count > 0 => Ok((kind.to_owned(), count)),
        _ => Err("devices are written KIND=COUNT, such as gpu=1".to_owned()),
    }
}

/// A kind of devices with their number. Without one, the worker finds them.
pub type OfferedDevices = (String, Option<u32>);

/// The devices that a worker offers: `KIND=COUNT`, or `auto` for the GPUs that it finds.
pub fn offered_devices(text: &str) -> Result<OfferedDevices, String> {
    match (text.to_lowercase().as_str(), devices(text)) {
        ("auto" | "gpu=auto", _) => Ok(("gpu".to_owned(), None)),
        (_, Ok((kind, count))) => Ok((kind, Some(count))),
        (_, Err(reason)) => Err(format!("{reason}; `auto` finds the GPUs")),
    }
}

/// A directory that is named, perhaps with a path, and perhaps for writing: `NAME`, `NAME=PATH`, `NAME:rw` or
/// `NAME=PATH:rw`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    pub name: String,
    pub path: Option<String>,
    pub writable: bool,
}

/// A directory of the worker, for a task.
pub fn mount(text: &str) -> Result<Mount, String> {
    let (rest, writable) = text.strip_suffix(":rw").map_or((text, false), |rest| (rest, true));
    let rest = if writable { rest } else { rest.strip_suffix(":ro").unwrap_or(rest) };
    let (name, path) = rest.split_once('=').map_or((rest, None), |(name, path)| (name, Some(path)));
    let is_wrong =
        name.is_empty() || name.contains(['/', ':']) || path.is_some_and(|path| !path.starts_with('/'));
    if is_wrong {
        return Err(
            "a directory is written NAME or NAME=PATH, then :rw to write to it, such as data=/data:rw"
                .to_owned(),
        );
    }
    Ok(Mount { name: name.to_owned(), path: path.map(str::to_owned), writable })
}

/// An archive with the path at which a task sees it: `PATH=FILE`.
pub fn tree(text: &str) -> Result<(String, PathBuf), String> {
    match text.split_once('=') {
        Some((path, file)) if path.starts_with('/') && !file.is_empty() => Ok((path.to_owned(), file.into())),
        _ => Err("an archive is written PATH=FILE, such as /opt/env=env.tar.gz".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_need_units_and_do_not_overflow() {
        assert_eq!(size_bytes("64MiB"), Ok(64 << 20));
        assert_eq!(size_bytes("1 GB"), Ok(1_000_000_000));
        assert_eq!(duration_ms("500ms"), Ok(500));
        assert_eq!(duration_ms("2h"), Ok(7_200_000));
        assert_eq!(cpu_millicores("500m"), Ok(500));
        assert_eq!(cpu_millicores("2"), Ok(2_000));
        for wrong in ["", "64", "MiB", "-1MiB", "1.5.5GiB", "1XB", "99999999999TiB", "18446744073709551616B"]
        {
            assert!(size_bytes(wrong).is_err(), "{wrong} was taken");
        }
        for wrong in ["", "30", "s", "1y", "-1s"] {
            assert!(duration_ms(wrong).is_err(), "{wrong} was taken");
        }
        assert!(cpu_millicores("half").is_err());
        assert_eq!(variable("A=b=c"), Ok(("A".to_owned(), "b=c".to_owned())));
        assert!(variable("=b").is_err() && variable("A").is_err());
    }

    #[test]
    fn refused_amount_is_followed_by_the_probable_one() {
        for (text, meant) in [
            ("16G", "16GiB"),
            ("1,5 gb", "1.5GiB"),
            ("2,000MB", "2000MiB"),
            ("0,125GB", "0.125GiB"),
            ("1.000,5MB", ""),
            ("512", "512MiB"),
            ("lots", ""),
            ("1e3", ""),
        ] {
            let reason = size_bytes(text).unwrap_err();
            let advice = reason.split_once("; write ").map_or("", |(_, advice)| advice);
            assert_eq!(advice, meant, "{text}: {reason}");
        }
        for (text, meant) in [
            ("02:00:00", "2h"),
            ("1-00:00:30", "86430s"),
            ("PT1H30M", "1h30m"),
            ("1h30", "1h30m"),
            ("2d 6", "2d 6h"),
            ("5 minutes", "5m"),
            ("10:30", ""),
            ("99999999999999999-00:00:00", ""),
        ] {
            let reason = duration_ms(text).unwrap_err();
            let advice = reason.split_once("; write ").map_or("", |(_, advice)| advice);
            assert_eq!(advice, meant, "{text}: {reason}");
        }
    }

    #[test]
    fn directory_has_name_path_and_mode() {
        let mount_of = |name: &str, path: Option<&str>, writable| {
            Ok(Mount { name: name.to_owned(), path: path.map(str::to_owned), writable })
        };
        assert_eq!(mount("data"), mount_of("data", None, false));
        assert_eq!(mount("data:rw"), mount_of("data", None, true));
        assert_eq!(mount("data=/a=b:ro"), mount_of("data", Some("/a=b"), false));
        for wrong in ["", "=/a", "data=a", "/data", "/data:/data", "data:/data"] {
            assert!(mount(wrong).is_err(), "{wrong} was taken");
        }
    }
}
