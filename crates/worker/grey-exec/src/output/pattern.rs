//! The patterns of output files. Their wildcards also match hidden names: a task's files are gone when it finishes, so
//! a pattern must not lose any.

use grey_io::pattern::{ANY_DEPTH, Hidden, MAX_WORDS, OutOfBudget, Pattern, expand_braces};

pub(crate) struct OutputPattern {
    text: String,
    /// `None` if it has too many words.
    pattern: Option<Pattern>,
}

impl OutputPattern {
    /// Every text is a pattern, because stored tasks can have any.
    pub(crate) fn new(text: &str) -> OutputPattern {
        let mut words = expand_braces(text).unwrap_or_default();
        // Names may have the braces themselves.
        if words != [text] {
            words.push(text.to_owned());
        }
        let pattern =
            with_whole_globstars(words).map(with_directories).and_then(|words| Pattern::of_words(words).ok());
        OutputPattern { text: text.to_owned(), pattern }
    }

    /// The pattern as it was written.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Whether it has this path without a wildcard. A name may also contain the characters of patterns.
    pub(crate) fn names(&self, path: &[u8]) -> bool {
        let is_named = |pattern: &Pattern| str::from_utf8(path).is_ok_and(|path| pattern.names(path));
        self.text.as_bytes() == path || self.pattern.as_ref().is_some_and(is_named)
    }

    /// Whether the whole of `path` matches. Each step costs 1 of `budget`.
    pub(crate) fn matches(&self, path: &[u8], budget: &mut u64) -> Result<bool, OutOfBudget> {
        if self.text.as_bytes() == path {
            return Ok(true);
        }
        let pattern = self.pattern.as_ref().ok_or(OutOfBudget)?;
        // A name that is no UTF-8 text has replacement characters, which only wildcards should match.
        pattern.matches_within(&String::from_utf8_lossy(path), Hidden::Matched, budget)
    }

    /// Whether a path below this directory can match.
    pub(crate) fn may_match_below(&self, directory: &[u8], budget: &mut u64) -> Result<bool, OutOfBudget> {
        if self.text.as_bytes().strip_prefix(directory).is_some_and(|rest| rest.starts_with(b"/")) {
            return Ok(true);
        }
        let pattern = self.pattern.as_ref().ok_or(OutOfBudget)?;
        pattern.may_match_below(&String::from_utf8_lossy(directory), Hidden::Matched, budget)
    }
}

/// As in a shell, a wildcard also matches a directory, which stands for the files in it.
fn with_directories(mut words: Vec<String>) -> Vec<String> {
    let may_match_directory = |word: &&String| word.contains(['*', '?', '[']) && !word.ends_with(ANY_DEPTH);
    let below =
        Vec::from_iter(words.iter().filter(may_match_directory).map(|word| format!("{word}/{ANY_DEPTH}")));
    // A stored task may have as many words as a pattern can hold.
    if words.len() + below.len() <= MAX_WORDS {
        words.extend(below);
    }
    words
}

/// Rewrites each `**` within a name, which only tasks and schedules that were stored before level 38 have. For them it
/// stands for any characters, also `/`. So `a**b` becomes `a*b` and `a*/**/*b`.
fn with_whole_globstars(mut open: Vec<String>) -> Option<Vec<String>> {
    let mut words = Vec::new();
    while let Some(word) = open.pop() {
        let is_within_name = |at: &usize| {
            let starts_part = *at == 0 || word[..*at].ends_with('/');
            let after = &word[at + ANY_DEPTH.len()..];
            !(starts_part && (after.is_empty() || after.starts_with('/')))
        };
        let Some(at) = word.match_indices(ANY_DEPTH).map(|(at, _)| at).find(is_within_name) else {
            words.push(word);
            continue;
        };
        let before = &word[..at];
        let after = word[at..].trim_start_matches('*');
        if (before.is_empty() || before.ends_with('/')) && (after.is_empty() || after.starts_with('/')) {
            // It is a whole part, with further stars.
            open.push(format!("{before}**{after}"));
            continue;
        }
        open.push(format!("{before}*{after}"));
        open.push(format!("{before}*/**/*{after}"));
        if words.len() + open.len() > MAX_WORDS + 1 {
            return None;
        }
    }
    Some(words)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn matches(pattern: &str, path: &str) -> bool {
        OutputPattern::new(pattern).matches(path.as_bytes(), &mut 1_000_000).unwrap()
    }

    #[test]
    fn output_pattern_matches_hidden_names_alternatives_and_itself() {
        let cases: &[(&str, &[&str], &[&str])] = &[
            ("*.gz", &["a.gz", ".gz", ".a.gz"], &["d/a.gz", "a.gzz"]),
            ("**/a", &["a", ".d/e/a", "d/a/b"], &["da", "da/d"]),
            ("run_*", &["run_1.log", "run_1/d/m.pt"], &["d/run_1"]),
            ("d/*.{csv,json}", &["d/a.csv", "d/b.json", "d/c.{csv,json}"], &["d/a.txt"]),
            ("d/[^a].csv", &["d/x.csv", "d/é.csv"], &["d/a.csv"]),
            (r"a[1]\b", &[r"a[1]\b", "a1b"], &["ab"]),
        ];
        for (pattern, taken, refused) in cases {
            for path in *taken {
                assert!(matches(pattern, path), "`{pattern}` refused `{path}`");
            }
            for path in *refused {
                assert!(!matches(pattern, path), "`{pattern}` took `{path}`");
            }
        }
        assert!(OutputPattern::new("{dist,docs}").names(b"docs"));
    }

    #[test]
    fn wildcards_match_non_utf8_bytes() {
        assert_eq!(OutputPattern::new("*.bin").matches(b"\xfa\xfb.bin", &mut 100), Ok(true));
    }

    #[test]
    fn costly_pattern_ends_with_its_budget() {
        for text in [format!("*{}b", "a".repeat(500)), "**a".repeat(300)] {
            assert_eq!(OutputPattern::new(&text).matches(&[b'a'; 4_000], &mut 10_000), Err(OutOfBudget));
        }
    }

    proptest! {
        #[test]
        fn stored_pattern_keeps_its_meaning(
            pattern in r"([ab*?]|\*\*){1,2}(/([ab?]|\*\*?[ab]?){1,2}){0,2}",
            path in "[ab]{1,2}(/[ab]{1,2}){0,2}",
        ) {
            // A wildcard now also keeps the files of a directory that it matches.
            let directories = path.match_indices('/').map(|(end, _)| &path[..end]).filter(|_| pattern.contains(['*', '?']));
            let mut candidates = directories.chain([path.as_str()]);
            let expected = candidates.any(|path| tried(pattern.as_bytes(), path.as_bytes(), true));
            prop_assert_eq!(matches(&pattern, &path), expected);
        }
    }

    /// The definition of patterns up to level 37.
    fn tried(pattern: &[u8], path: &[u8], part_start: bool) -> bool {
        match pattern {
            [] => path.is_empty(),
            [b'*', b'*', rest @ ..] => {
                let stars = rest.iter().take_while(|byte| **byte == b'*').count();
                match &rest[stars..] {
                    [b'/', after @ ..] if part_start => (0..=path.len())
                        .any(|end| (end == 0 || path[end - 1] == b'/') && tried(after, &path[end..], true)),
                    after => (0..=path.len()).any(|end| tried(after, &path[end..], false)),
                }
            }
            [b'*', rest @ ..] => (0..=path.len())
                .take_while(|end| *end == 0 || path[end - 1] != b'/')
                .any(|end| tried(rest, &path[end..], false)),
            [first, rest @ ..] => path.split_first().is_some_and(|(byte, after)| {
                let taken = if *first == b'?' { *byte != b'/' } else { first == byte };
                taken && tried(rest, after, *first == b'/')
            }),
        }
    }
}
