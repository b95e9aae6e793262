//! Wildcards in paths, with the meaning that they have in bash with `globstar`. Ignore files have Git's rules instead.
//!
//! Braces make *words* of a pattern, and slashes divide a word into *parts*. A part is `**`, or it matches one name.
//!
//! `globset` does not fit: it matches bytes, so that `?` and `[éè]` miss a letter outside of ASCII. It also has no
//! rule for hidden names, cannot tell whether a directory is worth reading, and cannot count its steps.

mod braces;
mod name;
mod search;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;

use std::collections::BTreeSet;

pub use braces::{MAX_WORDS, expand_braces};
pub use name::{escape, escape_in_braces, literal, name_matches};
pub use search::{Matches, SearchError};

/// The part that stands for any number of directories. At the end of a word, it stands for everything below.
pub const ANY_DEPTH: &str = "**";

/// The reason why a text is no pattern.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    #[error(
        "`**` must be a whole part of the path; write `**/*.csv` for any depth, or `*.csv` for one directory"
    )]
    PartialGlobstar,
    #[error(
        "its braces make more than {MAX_WORDS} patterns or 64 KiB, or are nested too deeply; use `*` instead"
    )]
    TooManyWords,
}

/// Matching has used up the steps that its caller allowed.
#[derive(Debug, PartialEq, Eq)]
pub struct OutOfBudget;

/// Whether wildcards match a name that begins with a dot. A written dot always does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hidden {
    Skipped,
    /// As with the option `dotglob` of bash.
    Matched,
}

/// A pattern for paths with `/` between their names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pattern {
    /// Without empty and `.` parts. A `/` remains at the start, and at the end, where it asks for a directory.
    words: Vec<String>,
    /// The paths that the words without wildcards stand for.
    named: BTreeSet<String>,
}

impl Pattern {
    /// # Errors
    /// [`PatternError`].
    pub fn new(text: &str) -> Result<Pattern, PatternError> {
        Pattern::of_words(expand_braces(text)?)
    }

    /// The pattern of words whose braces are already expanded. Remaining braces match themselves.
    ///
    /// # Errors
    /// [`PatternError::PartialGlobstar`].
    pub fn of_words(words: impl IntoIterator<Item = String>) -> Result<Pattern, PatternError> {
        let words = words.into_iter().map(|word| normalized(&word)).collect::<Result<Vec<_>, _>>()?;
        let named = words.iter().filter_map(|word| literal(word)).collect();
        Ok(Pattern { words, named })
    }

    /// The pattern that matches only this path.
    pub fn of_path(path: &str) -> Pattern {
        Pattern { words: vec![escape(path)], named: BTreeSet::from([path.to_owned()]) }
    }

    pub fn words(&self) -> &[String] {
        &self.words
    }

    /// Whether it has this path without a wildcard.
    pub fn names(&self, path: &str) -> bool {
        self.named.contains(path)
    }

    /// Whether a relative path matches. The cost is at most the product of the lengths of the words and of the path.
    pub fn matches(&self, path: &str, hidden: Hidden) -> bool {
        let mut unlimited = u64::MAX;
        self.matches_within(path, hidden, &mut unlimited) == Ok(true)
    }

    /// Like [`Pattern::matches`], for the pattern of a stranger. Each step costs 1 of `budget`.
    ///
    /// # Errors
    /// [`OutOfBudget`].
    pub fn matches_within(&self, path: &str, hidden: Hidden, budget: &mut u64) -> Result<bool, OutOfBudget> {
        for word in &self.words {
            if rests_after(word, path, hidden, budget)?.contains(&"") {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a path below this directory can match.
    ///
    /// # Errors
    /// [`OutOfBudget`].
    pub fn may_match_below(
        &self,
        directory: &str,
        hidden: Hidden,
        budget: &mut u64,
    ) -> Result<bool, OutOfBudget> {
        for word in &self.words {
            if rests_after(word, directory, hidden, budget)?.iter().any(|rest| !rest.is_empty()) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn normalized(word: &str) -> Result<String, PatternError> {
    let mut parts = Vec::new();
    for part in word.split('/') {
        if part != ANY_DEPTH && part.replace(r"\*", " ").contains(ANY_DEPTH) {
            return Err(PatternError::PartialGlobstar);
        }
        let is_repeated = part == ANY_DEPTH && parts.last() == Some(&ANY_DEPTH);
        if !is_repeated && !["", "."].contains(&part) {
            parts.push(part);
        }
    }
    let start = if word.starts_with('/') { "/" } else { "" };
    // The directories of `**/` have the same files as `**`.
    let asks_for_directory = word.ends_with('/') && parts.last().is_some_and(|last| *last != ANY_DEPTH);
    let end = if asks_for_directory { "/" } else { "" };
    Ok(format!("{start}{}{end}", parts.join("/")))
}

/// The first part of a word, and the other parts.
fn first_part(word: &str) -> (&str, &str) {
    word.split_once('/').unwrap_or((word, ""))
}

fn spend(budget: &mut u64, steps: usize) -> Result<(), OutOfBudget> {
    *budget = budget.checked_sub(steps as u64).ok_or(OutOfBudget)?;
    Ok(())
}

/// Each end of a word that can be left after a path. Following all of them at once keeps `**` from backtracking.
fn rests_after<'a>(
    word: &'a str,
    path: &str,
    hidden: Hidden,
    budget: &mut u64,
) -> Result<Vec<&'a str>, OutOfBudget> {
    let mut rests = vec![word];
    for name in path.split('/') {
        let mut next = Vec::new();
        for rest in rests {
            let (mut part, mut after) = first_part(rest);
            if part == ANY_DEPTH {
                if name::matches_within("*", name, hidden, budget)? {
                    next.push(rest);
                    if after.is_empty() {
                        next.push(after);
                    }
                }
                // It may also stand for no directory.
                (part, after) = first_part(after);
            }
            spend(budget, 1 + part.len())?;
            if !part.is_empty() && name::matches_within(part, name, hidden, budget)? {
                next.push(after);
            }
        }
        next.sort_unstable_by_key(|rest| rest.len());
        next.dedup_by_key(|rest| rest.len());
        rests = next;
        if rests.is_empty() {
            break;
        }
    }
    Ok(rests)
}
