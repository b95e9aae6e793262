//! Patterns, compared with bash.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::*;

const FILES: &str = r"a b ab a.csv é.csv 語.csv .h.csv A1 s01 s02 s10 - ] ^ ! [ a,b {a} {a,b} a*b a\b x[1] d/a.csv d/x.csv
                      d/.h.csv d/b.json d/e/a.csv d/e/f/a d/.g/a.csv .g/a.csv .g/d/b e/d/a";

const WRITTEN: &str = r"d/[^a].csv d/[!a].csv d/*.{csv,json} d/*.csv ** d/** **/*.csv **/a **/d/** **/**/a d/**/ */ */*
                        .* **/.* .g/** **/.g/* [.]h.csv ?h.csv ?.csv [à-ü].csv [!é].csv []] []a] [a-] [!]] [\^] [[] [ x[[]1]
                        [[:digit:]] [[:upper:]][[:digit:]] [![:alpha:]] [[:alpha:]].csv a\*b a[*]b a\\b a[\\]b \{a,b\} {a}
                        {a\,b,b} {a,{b,d/{a,x}.csv}} {,a}b {d,e}/** {d/e,e/d}/a* s{01..10} s{10..01..8} {a..c} {a,b ./d//*
                        *a*b* {{a,b}} d/{**,x}";

/// Random patterns are made of these.
const PIECES: [&str; 16] =
    ["*", "*", "?", "a", "d", "e", "/", "/", "/**/", ".csv", ".g", "[^a]", "[a-e]", "{a,d}", "{,e/}", "é"];

fn tree() -> tempfile::TempDir {
    let top = tempfile::tempdir().unwrap();
    for file in FILES.split_whitespace() {
        let path = top.path().join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "").unwrap();
    }
    top
}

fn generated() -> Vec<String> {
    let mut state = 1_u64;
    let mut piece = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        PIECES[(state >> 60) as usize]
    };
    let texts = (0..4_000).map(|number| (0..1 + number % 5).map(|_| piece()).collect::<String>());
    // The search stays in the directory of the test.
    let is_relative = |pattern: Pattern| pattern.words().iter().all(|word| !word.starts_with('/'));
    texts.filter(|text| Pattern::new(text).is_ok_and(is_relative)).collect()
}

/// The files that bash finds for each pattern.
fn found_by_bash(top: &Path, patterns: &[String], hidden: Hidden) -> Vec<BTreeSet<PathBuf>> {
    let mut script = tempfile::NamedTempFile::new().unwrap();
    let dotglob = if hidden == Hidden::Matched { "dotglob" } else { "" };
    writeln!(script, "shopt -s globstar nullglob {dotglob}").unwrap();
    for pattern in patterns {
        writeln!(script, r#"for f in {pattern}; do [ -f "$f" ] && printf '%s ' "$f"; done; echo"#).unwrap();
    }
    let mut bash = Command::new("bash");
    bash.arg(script.path()).current_dir(top).env("LC_ALL", "C.UTF-8");
    let printed = String::from_utf8(bash.output().unwrap().stdout).unwrap();
    let path = |name: &str| PathBuf::from(name.trim_start_matches("./"));
    printed.lines().map(|line| line.split_whitespace().map(path).collect()).collect()
}

#[test]
fn search_and_match_find_the_same_files_as_bash() {
    let top = tree();
    let patterns: Vec<String> = WRITTEN.split_whitespace().map(str::to_owned).chain(generated()).collect();
    for hidden in [Hidden::Skipped, Hidden::Matched] {
        let expected = found_by_bash(top.path(), &patterns, hidden);
        assert_eq!(expected.len(), patterns.len());
        assert!(expected.iter().filter(|files| !files.is_empty()).count() > 300);
        for (text, expected) in patterns.iter().zip(expected) {
            let pattern = Pattern::new(text).unwrap();
            let mut found = pattern.search(top.path(), hidden).unwrap().files;
            let ends_with_slash = expand_braces(text).unwrap().iter().any(|word| word.ends_with('/'));
            if ends_with_slash {
                // Bash lists directories for `**/`, and Grey the files in them. A path alone is of no kind.
                found.retain(|file| expected.contains(file) || !text.contains("**"));
                assert_eq!(found, expected, "{text} with {hidden:?}");
                continue;
            }
            assert_eq!(found, expected, "{text} with {hidden:?}");
            for file in FILES.split_whitespace() {
                let is_expected = expected.contains(Path::new(file));
                assert_eq!(pattern.matches(file, hidden), is_expected, "{text} and {file} with {hidden:?}");
                if is_expected && let Some((above, _)) = file.rsplit_once('/') {
                    assert_eq!(pattern.may_match_below(above, hidden, &mut 10_000), Ok(true), "{text}");
                }
            }
        }
    }
}

#[test]
fn escaped_path_matches_only_itself() {
    for file in FILES.split_whitespace() {
        for text in [escape(file), format!("{{{},absent}}", escape_in_braces(file))] {
            let pattern = Pattern::new(&text).unwrap();
            let found = FILES.split_whitespace().filter(|other| pattern.matches(other, Hidden::Skipped));
            assert_eq!(Vec::from_iter(found), [file], "{text}");
            assert!(pattern.names(file), "{text}");
        }
    }
}

#[test]
fn globstar_must_be_a_whole_part() {
    for text in ["**.csv", "d/**.csv", "a**", "a**/b", "***", "{**,a}.csv"] {
        assert_eq!(Pattern::new(text), Err(PatternError::PartialGlobstar), "{text}");
    }
}

#[test]
fn directory_without_possible_matches_is_known() {
    let pattern = Pattern::new("d/*/a").unwrap();
    for (directory, expected) in [("d", true), ("d/e", true), ("d/e/a", false), ("e", false)] {
        assert_eq!(
            pattern.may_match_below(directory, Hidden::Matched, &mut 100),
            Ok(expected),
            "{directory}"
        );
    }
}

#[test]
fn costly_pattern_is_refused_or_ends_with_its_budget() {
    let nested = "{a,".repeat(100) + &"}".repeat(100);
    let long = "{a,b}".repeat(10) + &"x".repeat(100);
    for text in ["{a,b}".repeat(11), "{1..9223372036854775807}".to_owned(), nested, long] {
        assert_eq!(Pattern::new(&text), Err(PatternError::TooManyWords), "{text}");
    }
    let pattern = Pattern::new(&format!("*{}b", "a".repeat(500))).unwrap();
    assert_eq!(pattern.matches_within(&"a".repeat(4_000), Hidden::Matched, &mut 10_000), Err(OutOfBudget));
    for (text, path) in
        [("*a".repeat(30) + "b", "a".repeat(200)), ("**/a/".repeat(30) + "b", "a/".repeat(200))]
    {
        assert_eq!(
            Pattern::new(&text).unwrap().matches_within(&path, Hidden::Matched, &mut 100_000),
            Ok(false)
        );
    }
}

#[test]
fn search_follows_symlinks_but_not_in_a_circle() {
    let top = tree();
    for (target, link) in [("..", "e/d/up"), ("d", "e/latest"), ("absent", "e/dangling")] {
        std::os::unix::fs::symlink(target, top.path().join(link)).unwrap();
    }
    let found = Pattern::new("e/**").unwrap().search(top.path(), Hidden::Skipped).unwrap();
    assert_eq!(Vec::from_iter(found.files), ["e/d/a", "e/latest/a"].map(PathBuf::from));
    assert_eq!(Vec::from_iter(found.dangling), [PathBuf::from("e/dangling")]);
}
