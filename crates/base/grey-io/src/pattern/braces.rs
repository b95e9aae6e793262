//! The expansion of `{a,b}` and `{1..3}`. Other braces are ordinary characters.

use super::PatternError;
use super::name::escaped_character;

/// The most words of one pattern.
pub const MAX_WORDS: usize = 1_024;
/// The most bytes of all those words.
const MAX_WORDS_BYTES: usize = 64 * 1024;
/// The most groups within each other. Each level copies its words once.
const MAX_DEPTH: usize = 8;
/// Enough for 3 numbers of 64 bits.
const MAX_SEQUENCE_BYTES: usize = 64;

/// A character of a pattern that has a meaning for the expansion.
enum Sign {
    Open,
    Comma,
    Close,
    /// A whole sequence with its braces, by its length in bytes.
    Sequence(Sequence, usize),
}

/// `{1..9}`, `{01..20..2}` or `{a..f}`.
struct Sequence {
    first: i64,
    last: i64,
    step: u64,
    /// The least number of digits, or `None` for letters.
    width: Option<usize>,
}

impl Sequence {
    fn parse(text: &str) -> Option<Sequence> {
        if text.len() > MAX_SEQUENCE_BYTES {
            return None;
        }
        let (first, rest) = text.split_once("..")?;
        let (last, step) = rest.split_once("..").unwrap_or((rest, "1"));
        let step = step.parse::<i64>().ok()?.unsigned_abs().max(1);
        if let ([first], [last]) = (first.as_bytes(), last.as_bytes())
            && first.is_ascii_alphabetic()
            && last.is_ascii_alphabetic()
        {
            return Some(Sequence { first: (*first).into(), last: (*last).into(), step, width: None });
        }
        let is_padded = |end: &str| {
            let digits = end.trim_start_matches('-');
            digits.len() > 1 && digits.starts_with('0')
        };
        let width = if is_padded(first) || is_padded(last) { first.len().max(last.len()) } else { 0 };
        Some(Sequence { first: first.parse().ok()?, last: last.parse().ok()?, step, width: Some(width) })
    }

    fn words(&self) -> Result<Vec<String>, PatternError> {
        let steps = self.first.abs_diff(self.last) / self.step;
        check_size(usize::try_from(steps).unwrap_or(usize::MAX).saturating_add(1), 0)?;
        let step = if self.first <= self.last { i128::from(self.step) } else { -i128::from(self.step) };
        let word = |position: u64| {
            let value = i128::from(self.first) + step * i128::from(position);
            match self.width {
                Some(width) => format!("{value:0width$}"),
                None => char::from(value as u8).to_string(),
            }
        };
        Ok((0..=steps).map(word).collect())
    }
}

/// The words that the braces of a pattern stand for.
///
/// # Errors
/// [`PatternError::TooManyWords`].
pub fn expand_braces(text: &str) -> Result<Vec<String>, PatternError> {
    let mut words = vec![String::new()];
    // For each open group: the words before it, and its finished alternatives.
    let mut open: Vec<(Vec<String>, Vec<String>)> = Vec::new();
    let mut done = 0;
    for (at, sign) in signs(text) {
        append(&mut words, &text[done..at])?;
        done = at + 1;
        match sign {
            Sign::Sequence(sequence, length) => {
                words = product(&words, &sequence.words()?)?;
                done = at + length;
            }
            Sign::Open if open.len() == MAX_DEPTH => return Err(PatternError::TooManyWords),
            Sign::Open => open.push((std::mem::replace(&mut words, vec![String::new()]), Vec::new())),
            Sign::Comma => {
                let Some((_, alternatives)) = open.last_mut() else { continue };
                alternatives.append(&mut words);
                check_size(alternatives.len(), 0)?;
                words.push(String::new());
            }
            Sign::Close => {
                let Some((before, mut alternatives)) = open.pop() else { continue };
                alternatives.append(&mut words);
                words = product(&before, &alternatives)?;
            }
        }
    }
    append(&mut words, &text[done..])?;
    Ok(words)
}

/// The signs of a pattern, in the order of their positions. Only its end shows whether a group is one.
fn signs(text: &str) -> Vec<(usize, Sign)> {
    let mut signs = Vec::new();
    // For each open brace: its position, and those of its commas.
    let mut open: Vec<(usize, Vec<usize>)> = Vec::new();
    let mut letters = text.chars();
    loop {
        if let Some((_, after)) = escaped_character(letters.as_str()) {
            letters = after.chars();
            continue;
        }
        let at = text.len() - letters.as_str().len();
        match letters.next() {
            None => break,
            Some('\\') => _ = letters.next(),
            Some('{') => open.push((at, Vec::new())),
            Some(',') => {
                if let Some((_, commas)) = open.last_mut() {
                    commas.push(at);
                }
            }
            Some('}') => {
                let Some((start, commas)) = open.pop() else { continue };
                if !commas.is_empty() {
                    signs.extend([(start, Sign::Open), (at, Sign::Close)]);
                    signs.extend(commas.into_iter().map(|comma| (comma, Sign::Comma)));
                } else if let Some(sequence) = Sequence::parse(&text[start + 1..at]) {
                    signs.push((start, Sign::Sequence(sequence, at + 1 - start)));
                }
            }
            Some(_) => {}
        }
    }
    signs.sort_by_key(|(at, _)| *at);
    signs
}

fn check_size(words: usize, bytes: usize) -> Result<(), PatternError> {
    if words > MAX_WORDS || bytes > MAX_WORDS_BYTES {
        return Err(PatternError::TooManyWords);
    }
    Ok(())
}

fn bytes_of(words: &[String]) -> usize {
    words.iter().map(String::len).sum()
}

fn append(words: &mut [String], text: &str) -> Result<(), PatternError> {
    check_size(words.len(), bytes_of(words) + words.len().saturating_mul(text.len()))?;
    for word in words {
        word.push_str(text);
    }
    Ok(())
}

/// Each start with each end.
fn product(starts: &[String], ends: &[String]) -> Result<Vec<String>, PatternError> {
    check_size(starts.len() * ends.len(), 0)?;
    check_size(0, bytes_of(starts) * ends.len() + bytes_of(ends) * starts.len())?;
    Ok(starts.iter().flat_map(|start| ends.iter().map(move |end| format!("{start}{end}"))).collect())
}
