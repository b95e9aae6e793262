//! Texts by the columns that they take on a terminal. A Chinese character takes 2, and a combining accent none.

use unicode_width::UnicodeWidthStr;

/// The longest start of a text that fits so many columns.
pub fn clipped(text: &str, columns: usize) -> &str {
    let mut fitting = "";
    for (start, letter) in text.char_indices() {
        // The width of a sequence, such as an emoji, is not the sum of its characters.
        let longer = text.get(..start + letter.len_utf8()).unwrap_or(text);
        if longer.width() > columns {
            break;
        }
        fitting = longer;
    }
    fitting
}

/// A text of at most so many columns, with a mark if it goes on.
pub fn shortened(text: &str, columns: usize) -> String {
    if text.width() <= columns {
        return text.to_owned();
    }
    format!("{}…", clipped(text, columns.saturating_sub(1)))
}

/// A text with spaces up to so many columns.
pub fn padded(text: &str, columns: usize) -> String {
    format!("{text}{}", " ".repeat(columns.saturating_sub(text.width())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_cut_and_padded_by_its_columns() {
        assert_eq!(shortened("学習する", 8), "学習する");
        assert_eq!(shortened("学習する", 6), "学習…");
        assert_eq!(shortened("cafe\u{301} noir", 5), "cafe\u{301}…");
        assert_eq!(padded("学習", 5), "学習 ");
    }
}
