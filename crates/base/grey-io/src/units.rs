//! Sizes and times as users write them: always with a unit.
//!
//! `grey-taskfile/tests/units.json` has the test cases of this notation.

/// The decimals of a number that count.
const MAX_DECIMALS: usize = 18;

/// Bytes: `64MiB`, `1.5GB`, `512Mi`.
///
/// # Errors
/// The reason, and the accepted units.
pub fn size_bytes(text: &str) -> Result<u64, String> {
    const UNITS: [(&str, u64); 14] = [
        ("B", 1),
        ("KiB", 1 << 10),
        ("MiB", 1 << 20),
        ("GiB", 1 << 30),
        ("TiB", 1 << 40),
        ("kB", 1_000),
        ("KB", 1_000),
        ("MB", 1_000_000),
        ("GB", 1_000_000_000),
        ("TB", 1_000_000_000_000),
        ("Ki", 1 << 10),
        ("Mi", 1 << 20),
        ("Gi", 1 << 30),
        ("Ti", 1 << 40),
    ];
    with_unit(text, &UNITS, "a size needs a number and a unit, such as 64MiB or 1GB")
}

/// Milliseconds: `30s`, `500ms`, `1h30m`, `10min`. The parts may have any order.
///
/// # Errors
/// The reason, and the accepted units.
pub fn duration_ms(text: &str) -> Result<u64, String> {
    const UNITS: [(&str, u64); 6] =
        [("ms", 1), ("s", 1_000), ("m", 60_000), ("min", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
    const HELP: &str = "a time needs a number and a unit, such as 30s, 500ms or 1h30m";
    let (mut rest, mut total_ms, mut factors) = (text.trim(), 0u64, Vec::new());
    loop {
        let number =
            rest.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(rest.len());
        let unit = rest.get(number..).unwrap_or_default();
        let end = number + unit.find(|letter: char| letter.is_ascii_digit()).unwrap_or(unit.len());
        let (part, others) = rest.split_at(end);
        let part_ms = with_unit(part, &UNITS, HELP)?;
        let name = part.get(number..).unwrap_or_default().trim();
        let factor = UNITS.iter().find(|(known, _)| *known == name).map_or(0, |(_, factor)| *factor);
        // `1m30m` is a typo for `1h30m` or `1m30s` more often than it means 31 minutes.
        if factors.contains(&factor) {
            return Err(format!("{HELP}; each unit may come only once"));
        }
        factors.push(factor);
        total_ms = total_ms.checked_add(part_ms).ok_or_else(too_large)?;
        if others.is_empty() {
            return Ok(total_ms);
        }
        rest = others;
    }
}

/// A time as for [`duration_ms`], or a number of months of 30 days or years of 365 days: `6mo`, `1y`.
///
/// # Errors
/// The reason, and the accepted units.
pub fn retention_ms(text: &str) -> Result<u64, String> {
    const UNITS: [(&str, u64); 2] = [("mo", 30 * 86_400_000), ("y", 365 * 86_400_000)];
    with_unit(text, &UNITS, "").or_else(|_| duration_ms(text))
}

/// CPU in thousandths of a core: `500m`, or a number of cores such as `2`, `.5` or `1e1`.
///
/// # Errors
/// The reason, and the accepted forms.
pub fn cpu_millicores(text: &str) -> Result<u64, String> {
    const HELP: &str = "CPU is given in cores, such as 2, or in thousandths of a core, such as 500m";
    if text.trim_end().ends_with('m') {
        return with_unit(text, &[("m", 1)], HELP);
    }
    let cores = plain_decimal(text.trim()).ok_or(HELP)?;
    with_unit(&cores, &[("", 1_000)], HELP)
}

/// A number as TOML, YAML and JSON write it, with digits on both sides of its point and without an exponent.
fn plain_decimal(text: &str) -> Option<String> {
    let text = text.strip_prefix('+').unwrap_or(text);
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}");
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let exponent: i16 = exponent.parse().ok()?;
    let zeros = "0".repeat(usize::from(exponent.unsigned_abs()) + 1);
    let point = (zeros.len() + whole.len()).checked_add_signed(exponent.into())?;
    let mut plain = format!("{zeros}{digits}{zeros}");
    plain.insert(point, '.');
    Some(plain)
}

fn too_large() -> String {
    "the value is too large".to_owned()
}

/// A number with one of several units. `units` has the factor of each. A fraction is rounded up to the smallest unit,
/// which has none itself.
///
/// # Errors
/// `help` and the accepted units, or that the value is too large or too fine.
pub fn with_unit(text: &str, units: &[(&str, u64)], help: &str) -> Result<u64, String> {
    let text = text.trim();
    let split = text.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(split);
    let factor = units.iter().find(|(name, _)| *name == unit.trim_start()).map(|(_, factor)| *factor);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit()) && !text.is_empty();
    let Some(factor) = factor.filter(|_| digits(whole) && digits(fraction)) else {
        let known: Vec<&str> = units.iter().map(|(name, _)| *name).filter(|name| !name.is_empty()).collect();
        return Err(format!("{help}; units: {}", known.join(", ")));
    };
    let whole =
        whole.parse::<u64>().ok().and_then(|whole| whole.checked_mul(factor)).ok_or_else(too_large)?;
    let fraction = fraction.trim_end_matches('0');
    if factor == 1 && !fraction.is_empty() {
        return Err(format!("{help}; `{text}` is not a whole number of the smallest unit"));
    }
    // Further digits are less than the smallest unit: no factor exceeds 2^40.
    let kept = fraction.get(..MAX_DECIMALS).unwrap_or(fraction);
    let scale = u32::try_from(kept.len()).map_or(1, |places| 10u128.pow(places));
    let scaled = kept.parse::<u128>().unwrap_or(0) * u128::from(factor);
    whole.checked_add(u64::try_from(scaled.div_ceil(scale)).unwrap_or(u64::MAX)).ok_or_else(too_large)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_times_are_read_as_people_write_them() {
        for (text, bytes) in [
            ("64MiB", 64 << 20),
            ("512Mi", 512 << 20),
            ("1.5GiB", 3 << 29),
            ("0.5 GB", 500_000_000),
            ("512B", 512),
            ("1.1KiB", 1_127),
        ] {
            assert_eq!(size_bytes(text), Ok(bytes), "{text}");
        }
        for (text, ms) in [
            ("30s", 30_000),
            ("1h30m", 5_400_000),
            ("30m1h", 5_400_000),
            ("10min", 600_000),
            ("1.5h", 5_400_000),
            ("0.0001s", 1),
            ("1d 2h 3s", 93_603_000),
        ] {
            assert_eq!(duration_ms(text), Ok(ms), "{text}");
        }
    }

    #[test]
    fn cores_are_read_exactly_in_every_form_of_a_number() {
        for (text, millicores) in [
            ("500m", 500),
            ("2", 2_000),
            ("+2.", 2_000),
            (".5", 500),
            ("1e1", 10_000),
            ("15E-4", 2),
            ("0", 0),
        ] {
            assert_eq!(cpu_millicores(text), Ok(millicores), "{text}");
        }
        for text in ["", ".", "half", "-1", "1e", "1e99", "inf", "0.5m", "1e3m", "1,5"] {
            assert!(cpu_millicores(text).is_err(), "{text}");
        }
    }

    #[test]
    fn ambiguous_sizes_and_times_are_refused_with_the_units() {
        for text in ["64", "64G", "", "MiB", "1,5GiB", "1..5MiB", "0.3B", "-1MiB", "99999999999TiB"] {
            assert!(size_bytes(text).is_err(), "{text}");
        }
        for text in ["90", "1m30min", "1h1h", "1h30", "h", "0.0001ms", "1e3s"] {
            assert!(duration_ms(text).is_err(), "{text}");
        }
        assert!(size_bytes("64G").unwrap_err().contains("units: B, KiB"));
    }
}
