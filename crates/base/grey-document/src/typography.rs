//! Characters that web pages and word processors put in place of those that programs read.

/// The name of such a character and its replacement; `None` for all others.
fn replacement(letter: char) -> Option<(&'static str, &'static str)> {
    Some(match letter {
        '\u{a0}' | '\u{2007}' | '\u{202f}' | '\u{3000}' => ("a no-break space", "a normal space"),
        '\u{201c}'..='\u{201f}' => ("a curly quote", "\""),
        '\u{2018}'..='\u{201b}' => ("a curly quote", "'"),
        '\u{2013}' | '\u{2014}' => ("a long dash", "- or --"),
        _ => return None,
    })
}

/// The first such character of a text, with advice.
pub fn found(text: &str) -> Option<String> {
    let (name, instead) = text.chars().find_map(replacement)?;
    Some(format!("{name}, as web pages and word processors write it; write {instead}"))
}

/// The same for the place of a syntax error: its line, or the one before it, which the error may have ended.
pub fn found_near(text: &str, at: usize) -> Option<String> {
    let (before, after) = text.split_at_checked(at).unwrap_or((text, ""));
    let begin = before.rmatch_indices('\n').nth(1).map_or(0, |(place, _)| place + 1);
    let end = after.find('\n').unwrap_or(after.len());
    found(before.get(begin..)?).or_else(|| found(after.get(..end)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typographic_character_is_found_near_an_error() {
        let text = "a\u{2019}s\nb\u{a0}c\nd e\nf\n\u{201c}g\u{201d}";
        for (at, name) in
            [(0, "curly"), (6, "curly"), (12, "no-break"), (15, ""), (17, "curly"), (99, "curly")]
        {
            let found = found_near(text, at).unwrap_or_default();
            assert!(found.contains(name) && found.is_empty() == name.is_empty(), "{at}: {found}");
        }
        assert_eq!(found("plain - text's \"end\""), None);
    }
}
