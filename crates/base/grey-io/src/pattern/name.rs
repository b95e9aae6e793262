//! The wildcards within one name: `*`, `?` and sets such as `[a-z]`. They match characters, and not bytes.

use super::{Hidden, OutOfBudget, spend};

/// The characters that have a meaning anywhere in a pattern.
const SPECIAL: [char; 5] = ['*', '?', '[', '{', '\\'];
/// The characters that have a meaning between braces.
const SPECIAL_IN_BRACES: [char; 2] = [',', '}'];

type IsMember = fn(char) -> bool;

const CLASSES: [(&str, IsMember); 12] = [
    ("[:alnum:]", char::is_alphanumeric),
    ("[:alpha:]", char::is_alphabetic),
    ("[:blank:]", |letter| letter == ' ' || letter == '\t'),
    ("[:cntrl:]", char::is_control),
    ("[:digit:]", |letter| letter.is_ascii_digit()),
    ("[:graph:]", |letter| !letter.is_control() && !letter.is_whitespace()),
    ("[:lower:]", char::is_lowercase),
    ("[:print:]", |letter| !letter.is_control()),
    ("[:punct:]", |letter| letter.is_ascii_punctuation()),
    ("[:space:]", char::is_whitespace),
    ("[:upper:]", char::is_uppercase),
    ("[:xdigit:]", |letter| letter.is_ascii_hexdigit()),
];

/// The pattern that matches only this text. It has sets such as `[*]`, which the workers of every release know.
pub fn escape(text: &str) -> String {
    escaped(text, &[])
}

/// Like [`escape`], for a text that may stand between braces.
pub fn escape_in_braces(text: &str) -> String {
    escaped(text, &SPECIAL_IN_BRACES)
}

fn escaped(text: &str, further: &[char]) -> String {
    let mut pattern = String::with_capacity(text.len());
    for letter in text.chars() {
        if letter == '\\' {
            pattern.push_str(r"[\\]");
        } else if SPECIAL.contains(&letter) || further.contains(&letter) {
            pattern.extend(['[', letter, ']']);
        } else {
            pattern.push(letter);
        }
    }
    pattern
}

/// The character that [`escape_in_braces`] has put into a set at the start of a text, and the text after that set.
pub(super) fn escaped_character(text: &str) -> Option<(char, &str)> {
    let (letter, after) = character(text.strip_prefix('[')?)?;
    if !SPECIAL.contains(&letter) && !SPECIAL_IN_BRACES.contains(&letter) {
        return None;
    }
    Some((letter, after.strip_prefix(']')?))
}

/// The only text that a word matches, unless it has a wildcard.
pub fn literal(word: &str) -> Option<String> {
    let mut text = String::with_capacity(word.len());
    let mut rest = word;
    while !rest.is_empty() {
        let (letter, after) = match escaped_character(rest) {
            Some(escaped) => escaped,
            None if rest.starts_with(['*', '?', '[']) => return None,
            None => character(rest)?,
        };
        text.push(letter);
        rest = after;
    }
    Some(text)
}

/// Whether a part of a word matches a name.
pub fn name_matches(part: &str, name: &str, hidden: Hidden) -> bool {
    let mut unlimited = u64::MAX;
    matches_within(part, name, hidden, &mut unlimited) == Ok(true)
}

pub(super) fn matches_within(
    part: &str,
    name: &str,
    hidden: Hidden,
    budget: &mut u64,
) -> Result<bool, OutOfBudget> {
    let has_written_dot = matches!(character(part), Some(('.', _)));
    if hidden == Hidden::Skipped && name.starts_with('.') && !has_written_dot {
        return Ok(false);
    }
    let mut pattern = part;
    let mut rest = name.chars();
    // After a mismatch, only the last `*` takes a further character. An earlier one could gain nothing by that.
    let mut last_star = None;
    loop {
        spend(budget, 1)?;
        if let Some(after) = pattern.strip_prefix('*') {
            if after.is_empty() {
                return Ok(true);
            }
            pattern = after;
            last_star = Some((after, rest.clone()));
            continue;
        }
        let Some(letter) = rest.next() else { return Ok(pattern.is_empty()) };
        if let Some(after) = step(pattern, letter, budget)? {
            pattern = after;
            continue;
        }
        let Some((after_star, untaken)) = &mut last_star else { return Ok(false) };
        untaken.next();
        pattern = after_star;
        rest = untaken.clone();
    }
}

/// The pattern after its first piece, if that piece matches the letter.
fn step<'a>(pattern: &'a str, letter: char, budget: &mut u64) -> Result<Option<&'a str>, OutOfBudget> {
    if let Some(after) = pattern.strip_prefix('?') {
        return Ok(Some(after));
    }
    if let Some(members) = pattern.strip_prefix('[') {
        match set(members, letter) {
            Some((is_member, after)) => {
                spend(budget, members.len() - after.len())?;
                return Ok(is_member.then_some(after));
            }
            // Nothing closes it, so it is an ordinary character.
            None => spend(budget, members.len())?,
        }
    }
    match character(pattern) {
        Some((wanted, after)) if wanted == letter => Ok(Some(after)),
        _ => Ok(None),
    }
}

/// The first character of a pattern, without a backslash that protects it, and the text after it.
fn character(pattern: &str) -> Option<(char, &str)> {
    let mut letters = pattern.chars();
    let letter = match letters.next()? {
        '\\' => letters.next().unwrap_or('\\'),
        letter => letter,
    };
    Some((letter, letters.as_str()))
}

/// Reads a set behind its `[`. Returns whether it has the letter, and the text after its `]`.
fn set(text: &str, letter: char) -> Option<(bool, &str)> {
    let negated = text.strip_prefix(['!', '^']);
    let mut rest = negated.unwrap_or(text);
    let mut is_listed = false;
    // The first member may be `]`.
    loop {
        if let Some((name, is_member)) = CLASSES.iter().find(|(name, _)| rest.starts_with(name)) {
            is_listed |= is_member(letter);
            rest = &rest[name.len()..];
        } else {
            let (low, after) = character(rest)?;
            let (high, after) = match after.strip_prefix('-') {
                Some(end) if !end.starts_with(']') => character(end)?,
                _ => (low, after),
            };
            is_listed |= (low..=high).contains(&letter);
            rest = after;
        }
        if let Some(after) = rest.strip_prefix(']') {
            return Some((is_listed != negated.is_some(), after));
        }
    }
}
