//! Output of programs as plain text.

/// The text without escape sequences of terminals, such as colours, and without other control characters.
pub fn plain(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '\u{1b}' => match letters.next() {
                // A control sequence ends with a letter or one of a few signs (ECMA-48, section 5.4).
                Some('[') => drop(letters.by_ref().find(|letter| ('\u{40}'..='\u{7e}').contains(letter))),
                // An operating system command, such as a window's title, ends with a bell or ESC \.
                Some(']') => {
                    let end = letters.by_ref().find(|letter| matches!(letter, '\u{7}' | '\u{1b}'));
                    letters.next_if(|letter| end == Some('\u{1b}') && *letter == '\\');
                }
                // Other sequences, such as the choice of a character set, end after their intermediate signs.
                Some(' '..='/') => drop(letters.by_ref().find(|letter| !(' '..='/').contains(letter))),
                _ => {}
            },
            '\r' if !matches!(letters.peek(), Some('\n' | '\r')) => {
                // The program writes over this line, as progress bars do.
                let start = plain.rfind('\n').map_or(0, |end| end + 1);
                if letters.peek().is_some() {
                    plain.truncate(start);
                }
            }
            '\n' | '\t' => plain.push(letter),
            letter if letter.is_control() => {}
            letter => plain.push(letter),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_titles_and_overwritten_lines_disappear() {
        for (text, expected) in [
            ("\u{1b}[1;31merror\u{1b}[0m: no\n", "error: no\n"),
            ("\u{1b}]0;title\u{7}a\u{0}b", "ab"),
            ("ok\n10 %\r20 %\r30 %\r\n", "ok\n30 %\n"),
            ("one\r\r\n1 %\r\r2 %", "one\n2 %"),
            ("\u{1b}[", ""),
            ("PASS\u{1b}(B\u{1b}[m ok", "PASS ok"),
            ("\u{1b}]8;;\u{1b}\\a", "a"),
            ("<script>", "<script>"),
        ] {
            assert_eq!(plain(text), expected, "{text:?}");
        }
    }
}
