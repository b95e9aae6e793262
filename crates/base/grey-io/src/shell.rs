//! Command lines that a user can copy into a shell.
//!
//! `shlex` would quote every word with `=`, `,` or `%`, such as `--epochs=3`, and so make most lines hard to read.

/// A word as a shell reads it back.
pub fn shell_word(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./=:,+@%".contains(letter);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// A command as a shell reads it.
pub fn shell_line(words: &[String]) -> String {
    words.iter().map(|word| shell_word(word)).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn word_is_quoted_if_a_shell_would_change_it() {
        for (word, expected) in [
            ("a/b.sh", "a/b.sh"),
            ("my script.sh", "'my script.sh'"),
            ("it's", "'it'\\''s'"),
            ("$HOME", "'$HOME'"),
            ("", "''"),
        ] {
            assert_eq!(shell_word(word), expected);
        }
    }
}
