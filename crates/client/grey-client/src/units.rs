//! Values of options, and amounts for people.

pub use grey_document::words::*;
use grey_io::units::with_unit;
pub use grey_request::amount::{size as shown_size, time as shown_span};

/// The name of a state, as the API spells it.
pub fn state(text: &str) -> Result<String, std::convert::Infallible> {
    Ok(text.to_lowercase().replace("canceled", "cancelled").replace("succeeded", "completed"))
}

/// The weight of a tenant, in thousandths.
pub fn weight(text: &str) -> Result<u32, String> {
    // The server names its limit, which is far below the largest `u32`.
    let number = text.parse::<u128>().map(|number| u32::try_from(number).unwrap_or(u32::MAX));
    number.map_err(|_| {
        const HELP: &str = "a weight is a whole number of thousandths: 1000 is usual, and 2000 counts double";
        let meant = with_unit(text, &[("", 1_000)], HELP).ok().filter(|meant| *meant > 0);
        meant.map_or_else(|| HELP.to_owned(), |meant| format!("{HELP}; write {meant}"))
    })
}

/// A directory that a worker declares, with its path.
pub fn declared_mount(text: &str) -> Result<Mount, String> {
    mount(text).ok().filter(|mount| mount.path.is_some()).ok_or_else(|| {
        "a directory for tasks is written NAME=PATH, then :rw to let tasks write, such as data=/data:rw"
            .to_owned()
    })
}

/// A time for people.
pub fn shown_time(duration_us: u64) -> String {
    match duration_us {
        0..1_000 => format!("{duration_us} µs"),
        1_000..1_000_000 => format!("{}.{} ms", duration_us / 1_000, duration_us % 1_000 / 100),
        1_000_000..60_000_000 => {
            format!("{}.{:02} s", duration_us / 1_000_000, duration_us % 1_000_000 / 10_000)
        }
        60_000_000..3_600_000_000 => {
            format!("{} min {} s", duration_us / 60_000_000, duration_us / 1_000_000 % 60)
        }
        _ => {
            let seconds = duration_us / 1_000_000;
            format!("{} h {} min {} s", seconds / 3_600, seconds / 60 % 60, seconds % 60)
        }
    }
}

/// Thousandths of a CPU core as a decimal number, such as `0.25` or `2`.
pub fn shown_cores(millicores: u64) -> String {
    let hundredths = millicores.saturating_add(5) / 10;
    let text = format!("{}.{:02}", hundredths / 100, hundredths % 100);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_weight_is_followed_by_the_probable_one() {
        assert_eq!(weight("2000"), Ok(2_000));
        assert_eq!(weight("99999999999"), Ok(u32::MAX), "the server names its limit");
        assert!(weight("0.5").unwrap_err().ends_with("; write 500"));
        assert!(weight("-1").unwrap_err().ends_with("counts double"));
    }

    #[test]
    fn declared_directory_needs_a_path() {
        let expected = Mount { name: "data".to_owned(), path: Some("/a".to_owned()), writable: true };
        assert_eq!(declared_mount("data=/a:rw"), Ok(expected));
        assert!(declared_mount("data").is_err());
    }

    #[test]
    fn figures_are_shown_in_the_unit_that_suits_them() {
        assert_eq!(shown_time(12_345), "12.3 ms");
        assert_eq!(shown_span(90 * 86_400_000), "90 d");
        assert_eq!((shown_span(90_000), shown_span(1_500)), ("90 s".to_owned(), "1500 ms".to_owned()));
        assert_eq!([90_000_000, 3_690_000_000].map(shown_time), ["1 min 30 s", "1 h 1 min 30 s"]);
    }
}
