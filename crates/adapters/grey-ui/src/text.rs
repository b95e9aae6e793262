//! Numbers, sizes and times as people read them.

use std::time::{SystemTime, UNIX_EPOCH};

use grey_io::shell::shell_line;
pub(crate) use grey_request::amount::size;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

/// The present time in milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// A text as a part of an address.
pub(crate) fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

/// A number with separators: `1,234,567`.
pub(crate) fn number(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A number with its noun, which gets an `s` unless there is one.
pub(crate) fn count(amount: u64, noun: &str) -> String {
    format!("{} {noun}{}", number(amount), if amount == 1 { "" } else { "s" })
}

/// CPU in thousandths of a core: `1.5 cores`.
pub(crate) fn cores(millicores: u64) -> String {
    let text = thousandths(millicores);
    if text == "1" { "1 core".to_owned() } else { format!("{text} cores") }
}

/// A number of thousandths without needless digits.
pub(crate) fn thousandths(number: u64) -> String {
    let text = format!("{}.{:03}", number / 1_000, number % 1_000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// A duration in its 2 largest units: `1 h 5 min`.
pub(crate) fn duration(time_ms: u64) -> String {
    let two = |large: u64, unit: &str, small: u64, smaller: &str| match small {
        0 => format!("{large} {unit}"),
        small => format!("{large} {unit} {small} {smaller}"),
    };
    match time_ms {
        0..1_000 => format!("{time_ms} ms"),
        1_000..10_000 => format!("{}.{} s", time_ms / 1_000, time_ms % 1_000 / 100),
        10_000..60_000 => format!("{} s", time_ms / 1_000),
        60_000..3_600_000 => two(time_ms / 60_000, "min", time_ms / 1_000 % 60, "s"),
        3_600_000..86_400_000 => two(time_ms / 3_600_000, "h", time_ms / 60_000 % 60, "min"),
        _ => two(time_ms / 86_400_000, "d", time_ms / 3_600_000 % 24, "h"),
    }
}

/// A duration below a second with its digits: `0.8 ms`.
pub(crate) fn short(time_us: u64) -> String {
    match time_us {
        0..10_000 => format!("{}.{} ms", time_us / 1_000, time_us % 1_000 / 100),
        _ => duration(time_us / 1_000),
    }
}

/// A moment, with its distance from now.
pub(crate) struct Moment {
    /// Such as `2026-12-18T19:18:44.000Z`, for programs.
    pub(crate) exact: String,
    /// Such as `5 min ago`.
    pub(crate) ago: String,
}

impl Moment {
    pub(crate) fn new(at_ms: u64) -> Moment {
        let passed_ms = now_ms().saturating_sub(at_ms);
        let ago = match passed_ms / 1_000 {
            0..5 => "just now".to_owned(),
            seconds @ 5..60 => format!("{seconds} s ago"),
            seconds @ 60..3_600 => format!("{} min ago", seconds / 60),
            seconds @ 3_600..86_400 => format!("{} h ago", seconds / 3_600),
            seconds => format!("{} d ago", seconds / 86_400),
        };
        Moment { exact: grey_proof::utc(at_ms).unwrap_or_default(), ago }
    }
}

/// A `grey` command with words that users wrote.
pub(crate) fn grey(words: &[&str]) -> String {
    let words: Vec<String> =
        core::iter::once("grey").chain(words.iter().copied()).map(str::to_owned).collect();
    shell_line(&words)
}

/// A `grey` command with further words, such as options.
pub(crate) fn grey_with(command: &[&str], more: Vec<String>) -> String {
    let mut words = command.to_vec();
    words.extend(more.iter().map(String::as_str));
    grey(&words)
}

/// A text with a capital first letter.
pub(crate) fn capitalised(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

/// The beginning of a text, with a mark if it goes on.
pub(crate) fn cut(text: &str, most_letters: usize) -> String {
    match text.char_indices().nth(most_letters) {
        None => text.to_owned(),
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default().trim_end()),
    }
}

/// A text without its middle, if it is too long. Names often differ only at their end, and an output ends with its result.
pub(crate) fn shortened(text: &str, most_letters: usize) -> String {
    let letters = text.chars().count();
    if letters <= most_letters {
        return text.to_owned();
    }
    let half = most_letters / 2;
    text.chars().take(half).chain(['…']).chain(text.chars().skip(letters - half)).collect()
}

/// The last lines of a text that are not empty, within a number of bytes.
pub(crate) fn last_lines(text: &str, most_lines: usize, most_bytes: usize) -> String {
    let mut from = text.len().saturating_sub(most_bytes);
    while !text.is_char_boundary(from) {
        from += 1;
    }
    let lines: Vec<&str> = text.get(from..).unwrap_or_default().trim_end().lines().collect();
    lines.get(lines.len().saturating_sub(most_lines)..).unwrap_or_default().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_short_and_exact_enough() {
        assert_eq!(["7", "1,000", "12,345,678"], [7, 1_000, 12_345_678].map(number).as_slice());
        assert_eq!(["0 B", "1.5 KiB", "2 GiB"], [0, 1_536, 2 << 30].map(size).as_slice());
        assert_eq!(["1 core", "0.5 cores", "2 cores"], [1_000, 500, 2_000].map(cores).as_slice());
        for (time_ms, expected) in [
            (7, "7 ms"),
            (1_250, "1.2 s"),
            (59_999, "59 s"),
            (60_000, "1 min"),
            (3_725_000, "1 h 2 min"),
            (90_000_000, "1 d 1 h"),
        ] {
            assert_eq!(duration(time_ms), expected);
        }
        assert_eq!((count(1, "task"), count(2_000, "task")), ("1 task".to_owned(), "2,000 tasks".to_owned()));
    }

    #[test]
    fn command_can_be_pasted_into_a_shell() {
        let line = grey(&["job", "list", "--search", "it's $HOME; rm <b>"]);
        assert_eq!(line, r"grey job list --search 'it'\''s $HOME; rm <b>'");
        assert_eq!(shell_line(&[String::new(), "a=b".to_owned()]), "'' a=b");
    }

    #[test]
    fn last_lines_begin_between_letters() {
        assert_eq!(last_lines("a\nb\nc\n\n", 2, 100), "b\nc");
        assert_eq!(last_lines("ääää", 2, 3), "ä");
        assert_eq!(last_lines("", 2, 3), "");
    }

    #[test]
    fn text_is_cut_between_letters() {
        assert_eq!((cut("äöü", 2), cut("äöü", 3)), ("äö…".to_owned(), "äöü".to_owned()));
    }
}
