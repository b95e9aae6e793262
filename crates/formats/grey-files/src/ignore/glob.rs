//! Git's wildcards. They match bytes, and braces mean nothing. Matching takes at most the product of both lengths.

use crate::paths::names;

/// A pattern for a whole path.
#[derive(Debug)]
pub(crate) struct Glob {
    parts: Vec<Part>,
    ignores_case: bool,
}

/// The piece of a pattern between 2 slashes.
#[derive(Debug)]
enum Part {
    /// Any number of names, none included.
    AnyNames,
    Name(Vec<Step>),
}

#[derive(Debug)]
enum Step {
    Byte(u8),
    AnyByte,
    Set(Box<[bool; 256]>),
    /// Any number of bytes.
    Star,
}

impl Glob {
    /// `None` for a pattern that matches nothing, such as one with an unclosed `[`.
    pub(crate) fn parse(mut text: &[u8], ignores_case: bool) -> Option<Glob> {
        let (mut parts, mut steps) = (Vec::new(), Vec::new());
        while let Some(&byte) = text.split_off_first() {
            let step = match byte {
                b'\\' => Step::Byte(*text.split_off_first()?),
                b'?' => Step::AnyByte,
                b'[' => Step::Set(set(&mut text, ignores_case)?),
                b'*' => {
                    let further = text.iter().take_while(|byte| **byte == b'*').count();
                    text = text.get(further..)?;
                    if further > 0 && steps.is_empty() && matches!(text, [] | [b'/', ..] | [b'\\', b'/', ..])
                    {
                        parts.push(Part::AnyNames);
                        if let Some(rest) = text.strip_prefix(b"/") {
                            text = rest;
                            continue;
                        }
                        // Otherwise it stands for at least 1 name, so `a/**` does not match `a`.
                    }
                    Step::Star
                }
                _ => Step::Byte(if ignores_case { byte.to_ascii_lowercase() } else { byte }),
            };
            match step {
                Step::Byte(b'/') => parts.push(Part::Name(core::mem::take(&mut steps))),
                _ => steps.push(step),
            }
        }
        parts.push(Part::Name(steps));
        Some(Glob { parts, ignores_case })
    }

    pub(crate) fn matches(&self, path: &[u8]) -> bool {
        // Most patterns end with a fixed byte, and most paths with another one.
        if let (Some(Part::Name(steps)), Some(byte)) = (self.parts.last(), path.last())
            && steps.last().is_some_and(|step| !self.takes(step, *byte))
        {
            return false;
        }
        let is_any = |part: &Part| matches!(part, Part::AnyNames);
        matches_all(&self.parts, names(path), is_any, |part, name| self.takes_name(part, name))
    }

    /// Whether a path below this directory can match. The directory's path is empty, or ends with `/`.
    pub(crate) fn may_match_below(&self, directory: &[u8]) -> bool {
        let mut parts = self.parts.iter();
        for name in names(directory).filter(|name| !name.is_empty()) {
            match parts.next() {
                Some(Part::AnyNames) => return true,
                Some(part) if self.takes_name(part, name) => {}
                _ => return false,
            }
        }
        parts.next().is_some()
    }

    fn takes_name(&self, part: &Part, name: &[u8]) -> bool {
        let Part::Name(steps) = part else { return true };
        matches_all(
            steps,
            name.iter(),
            |step| matches!(step, Step::Star),
            |step, byte| self.takes(step, *byte),
        )
    }

    fn takes(&self, step: &Step, byte: u8) -> bool {
        let byte = if self.ignores_case { byte.to_ascii_lowercase() } else { byte };
        match step {
            Step::Byte(wanted) => *wanted == byte,
            Step::Set(members) => members[usize::from(byte)],
            Step::AnyByte | Step::Star => true,
        }
    }
}

/// Matches a sequence in which a star takes any number of items. After a mismatch, only the last star takes more: all
/// that an earlier one could take in addition, the last one can take as well.
fn matches_all<Element, Item>(
    pattern: &[Element],
    mut items: impl Iterator<Item = Item> + Clone,
    is_star: impl Fn(&Element) -> bool,
    takes: impl Fn(&Element, Item) -> bool,
) -> bool {
    let (mut pattern, mut after_star) = (pattern.iter(), None);
    loop {
        let fits = match pattern.next() {
            Some(element) if is_star(element) => {
                after_star = Some((pattern.clone(), items.clone()));
                true
            }
            Some(element) => items.next().is_some_and(|item| takes(element, item)),
            None if items.next().is_none() => return true,
            None => false,
        };
        if !fits {
            let Some((rest, left)) = &mut after_star else { return false };
            if left.next().is_none() {
                return false;
            }
            (pattern, items) = (rest.clone(), left.clone());
        }
    }
}

/// Reads a set behind its `[`. If case is ignored, it will be asked about lower-case letters only.
fn set(text: &mut &[u8], ignores_case: bool) -> Option<Box<[bool; 256]>> {
    let is_negated = matches!(text.first(), Some(b'!' | b'^'));
    *text = text.get(usize::from(is_negated)..)?;
    let mut members = Box::new([is_negated; 256]);
    let mut add = |byte: u8| members[usize::from(byte)] = !is_negated;
    let folded = |byte: u8| [byte, if ignores_case { byte.to_ascii_lowercase() } else { byte }];
    // The member at which a range can begin.
    let (mut previous, mut is_first) = (None, true);
    loop {
        previous = match (*text.split_off_first()?, previous) {
            (b']', _) if !is_first => return Some(members),
            (b'\\', _) => Some(*text.split_off_first()?),
            (b'-', Some(low)) if *text.first()? != b']' => {
                let high = match *text.split_off_first()? {
                    b'\\' => *text.split_off_first()?,
                    high => high,
                };
                (low..=high).flat_map(folded).for_each(&mut add);
                None
            }
            (b'[', _) if let Some(name) = class_name(text) => {
                let is_member = class(name)?;
                *text = text.get(name.len() + "::]".len()..)?;
                (0..=u8::MAX).filter(is_member).flat_map(folded).for_each(&mut add);
                None
            }
            (byte, _) => Some(byte),
        };
        previous.into_iter().for_each(&mut add);
        is_first = false;
    }
}

/// The name in `:name:]` at the start of a text.
fn class_name(text: &[u8]) -> Option<&[u8]> {
    let rest = text.strip_prefix(b":")?;
    rest.get(..rest.iter().position(|byte| *byte == b']')?)?.strip_suffix(b":")
}

fn class(name: &[u8]) -> Option<fn(&u8) -> bool> {
    Some(match name {
        b"alnum" => u8::is_ascii_alphanumeric,
        b"alpha" => u8::is_ascii_alphabetic,
        b"blank" => |byte| b" \t".contains(byte),
        b"cntrl" => u8::is_ascii_control,
        b"digit" => u8::is_ascii_digit,
        b"graph" => u8::is_ascii_graphic,
        b"lower" => u8::is_ascii_lowercase,
        b"print" => |byte| byte.is_ascii_graphic() || *byte == b' ',
        b"punct" => u8::is_ascii_punctuation,
        b"space" => |byte| b" \t\n\r".contains(byte),
        b"upper" => u8::is_ascii_uppercase,
        b"xdigit" => u8::is_ascii_hexdigit,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn glob(pattern: &str) -> Option<Glob> {
        Glob::parse(pattern.as_bytes(), false)
    }

    #[test]
    fn wildcards_match_as_in_git() {
        let cases: &[(&str, &[&str], &[&str])] = &[
            ("*.py{}", &["a.py{}"], &["a.py"]),
            ("*.{csv,json}", &["b.{csv,json}"], &["b.csv"]),
            ("run[[:digit:]]", &["run1"], &["runx", "run"]),
            ("[[:nothing:]]", &[], &["n", "[[:nothing:]]"]),
            ("[[:a]", &["[", ":", "a"], &["b"]),
            ("[]a-c-e]", &["]", "b", "-", "e"], &["d"]),
            ("[!a-]", &["b"], &["a", "-"]),
            ("[a", &[], &["[a", "a"]),
            ("a\\", &[], &["a", "a\\"]),
            ("\\*\\ ", &["* "], &["a "]),
            ("?", &["a"], &["é"]),
            ("a/*", &["a/b"], &["a", "a/b/c"]),
            ("a/**", &["a/b", "a/b/c"], &["a"]),
            ("**/a", &["a", "b/c/a"], &["ba"]),
            ("a/**/b/c", &["a/b/c", "a/b/b/c", "a/x/y/b/c"], &["a/b/x/c"]),
            ("a/**b", &["a/xb"], &["a/x/b"]),
        ];
        for (pattern, taken, refused) in cases {
            let matches = |path: &&str| glob(pattern).is_some_and(|glob| glob.matches(path.as_bytes()));
            assert!(taken.iter().all(matches) && !refused.iter().any(matches), "{pattern}");
        }
    }

    #[test]
    fn pattern_with_many_stars_does_not_try_every_split() {
        let pattern = format!("{}b*", "**/*a*a*a*a*a/".repeat(40));
        assert!(!glob(&pattern).unwrap().matches("aaaaaaaaaaaaaaaaaaaa/".repeat(150).as_bytes()));
    }

    #[test]
    fn pattern_may_match_below_only_the_directories_on_its_way() {
        let may = |pattern, directory: &str| glob(pattern).unwrap().may_match_below(directory.as_bytes());
        assert!(may("a/*/c", "") && may("a/*/c", "a/b/") && may("a/**", "a/b/c/"));
        assert!(!may("a/*/c", "b/") && !may("a/*/c", "a/b/c/"));
    }
}
