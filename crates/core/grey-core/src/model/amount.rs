//! Sizes, times and shares of CPUs in messages, in units that people use.

/// Bytes, exactly if a unit allows it with one decimal: `900 GiB`, `1.5 MB`; else rounded down: `23.5 GiB`.
#[must_use]
pub fn size(bytes: u64) -> String {
    const BINARY: [(&str, u64); 4] = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    const DECIMAL: [(&str, u64); 4] =
        [("TB", 1_000_000_000_000), ("GB", 1_000_000_000), ("MB", 1_000_000), ("kB", 1_000)];
    let largest = |units: [(&'static str, u64); 4]| units.into_iter().find(|(_, unit)| bytes >= *unit);
    let is_exact = |(_, unit): &(&str, u64)| (bytes % unit * 10).is_multiple_of(*unit);
    let binary = largest(BINARY);
    let shown = binary.filter(is_exact).or_else(|| largest(DECIMAL).filter(is_exact)).or(binary);
    let Some((name, unit)) = shown else { return format!("{bytes} B") };
    match (bytes / unit, bytes % unit * 10 / unit) {
        (whole, 0) => format!("{whole} {name}"),
        (whole, tenths) => format!("{whole}.{tenths} {name}"),
    }
}

/// Milliseconds, in the largest unit in which they are a whole number: `30 s`, `200 ms`.
#[must_use]
pub fn time(time_ms: u64) -> String {
    const UNITS: [(&str, u64); 4] = [("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1_000)];
    let unit = UNITS.into_iter().find(|(_, unit_ms)| time_ms >= *unit_ms && time_ms.is_multiple_of(*unit_ms));
    unit.map_or_else(|| format!("{time_ms} ms"), |(name, unit_ms)| format!("{} {name}", time_ms / unit_ms))
}

/// A value of a field, by the unit that ends the field's name.
#[must_use]
pub fn of_field(field: &str, value: u64) -> String {
    if field.ends_with("_bytes") {
        size(value)
    } else if field.ends_with("_ms") {
        time(value)
    } else if field.ends_with("cpu_millicores") {
        let (cores, rest) = (value / 1_000, value % 1_000);
        let text = format!("{cores}.{rest:03}");
        let unit = if value == 1_000 { "CPU" } else { "CPUs" };
        format!("{} {unit}", text.trim_end_matches('0').trim_end_matches('.'))
    } else {
        value.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_have_the_unit_of_their_field() {
        for (field, value, shown) in [
            ("tasks[0].memory_bytes", 966_367_641_600, "900 GiB"),
            ("memory_bytes", 25_276_178_432, "23.5 GiB"),
            ("disk_bytes", 0, "0 B"),
            ("disk_bytes", 1_023, "1023 B"),
            ("disk_bytes", 3 << 29, "1.5 GiB"),
            ("disk_bytes", 100_000, "100 kB"),
            ("disk_bytes", 1_500_000, "1.5 MB"),
            ("output_limit_bytes", u64::MAX, "16777215.9 TiB"),
            ("tasks[2].cpu_millicores", 2_000, "2 CPUs"),
            ("cpu_millicores", 1_250, "1.25 CPUs"),
            ("cpu_millicores", 1_000, "1 CPU"),
            ("cpu_millicores", 500, "0.5 CPUs"),
            ("timeout_ms", 90_000, "90 s"),
            ("timeout_ms", 200, "200 ms"),
            ("timeout_ms", 0, "0 ms"),
            ("stop_grace_ms", 7_200_000, "2 h"),
            ("name", 64, "64"),
        ] {
            assert_eq!(of_field(field, value), shown, "{field}");
        }
    }
}
