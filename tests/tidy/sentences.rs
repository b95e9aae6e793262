//! Behaviour does not depend on the wording of Grey's own messages. The search goes by the usual names of their
//! variables.

use std::fs;
use std::path::PathBuf;

use super::shells::production;
use super::{files, is_test, root, sources};

/// The only modules that find facts in Grey's sentences, for stored results and log entries.
const OF_RELEASES: [&str; 2] =
    ["crates/server/grey-server/src/views/results/notes.rs", "crates/core/grey-core/src/replay/sentences.rs"];
/// Files that search the message of a foreign program, or only reword one.
const OF_OTHERS: &[&str] = &[
    // Errors of the parsers of TOML, YAML and JSON.
    "crates/base/grey-document/src/settings.rs",
    "crates/server/grey-http/src/reply.rs",
    // An error of an identity provider, and the signed part of its token.
    "crates/client/grey-client/src/login/provider.rs",
    "crates/server/grey-server/src/oidc/mod.rs",
    "crates/server/grey-server/src/oidc/token.rs",
    // The name of a field gives way to its key or flag. A test compares messages.
    "src/cli/commands/work/run/arguments.rs",
    "crates/client/grey-taskfile/src/job/builder/mod.rs",
    "src/cli/usage/field_options.rs",
    "crates/client/grey-taskfile/src/job/agreement.rs",
];
/// Folders that are not checked.
const UNCHECKED: [&str; 2] = ["crates/testing/grey-fuzz/", "crates/testing/grey-sim/"];

/// The ends of names that hold a sentence.
const SENTENCES: [&str; 9] =
    ["message", "detail", "reason", "because", "sentence", "failure", "refusal", "hint", "error.to_string()"];
const RUST_SEARCHES: [&str; 9] = [
    "contains",
    "starts_with",
    "ends_with",
    "strip_prefix",
    "strip_suffix",
    "split_once",
    "rsplit_once",
    "split",
    "find",
];
const PYTHON_SEARCHES: [&str; 6] = ["startswith", "endswith", "partition", "split", "find", "index"];

fn is_sentence(expression: &str) -> bool {
    let name = expression.to_lowercase();
    SENTENCES
        .iter()
        .any(|end| name.ends_with(end) || name.trim_end_matches(['"', ']', ')', ':']).ends_with(end))
}

fn calls_on_sentence(code: &str, methods: &[&str]) -> bool {
    let joined: String = code.lines().map(str::trim).collect();
    methods
        .iter()
        .any(|method| joined.match_indices(&format!(".{method}(")).any(|(at, _)| is_sentence(&joined[..at])))
}

fn rust_searches(code: &str) -> bool {
    let lines = code.lines().filter(|line| !line.trim_start().starts_with("assert"));
    calls_on_sentence(&lines.collect::<Vec<_>>().join("\n"), &RUST_SEARCHES)
}

fn python_searches(code: &str) -> bool {
    let is_search = |line: &str| {
        let words: Vec<&str> = [""].into_iter().chain(line.split_whitespace()).collect();
        // The `in` of a loop follows its variable, which follows `for`.
        let has_test =
            words.windows(4).any(|four| four[0] != "for" && four[2] == "in" && is_sentence(four[3]));
        let has_pattern = line.contains("re.search(") || line.contains("re.match(");
        has_test || (has_pattern && words.iter().any(|word| is_sentence(word)))
    };
    calls_on_sentence(code, &PYTHON_SEARCHES)
        || code.lines().filter(|line| !line.trim().starts_with('#')).any(is_search)
}

fn go_searches(code: &str) -> bool {
    let calls = code.split("strings.").skip(1).filter_map(|call| call.split_once('('));
    calls
        .filter_map(|(_, arguments)| arguments.lines().next()?.split_once(','))
        .any(|(first, _)| is_sentence(first))
}

#[test]
fn only_the_modules_for_releases_search_the_words_of_messages() {
    let text = |path: &PathBuf| fs::read_to_string(path).unwrap();
    let rust = ["src", "crates"].iter().flat_map(|folder| sources(&root().join(folder)));
    let python = files(&root().join("clients/python/src"), "py").into_iter();
    let go = files(&root().join("clients/go"), "go").into_iter();
    let mut found: Vec<String> = rust
        .filter(|path| !is_test(path) && !path.to_str().unwrap().ends_with("tests.rs"))
        .filter(|path| rust_searches(&production(path)))
        .chain(python.filter(|path| python_searches(&text(path))))
        .chain(go.filter(|path| !path.to_str().unwrap().ends_with("_test.go") && go_searches(&text(path))))
        .map(|path| path.strip_prefix(root()).unwrap().to_str().unwrap().to_owned())
        .filter(|path| !UNCHECKED.iter().any(|folder| path.starts_with(folder)))
        .collect();
    found.sort();
    let mut allowed = [&OF_RELEASES[..], OF_OTHERS].concat();
    allowed.sort_unstable();
    assert_eq!(found, allowed, "give the result a note, the refusal a reason, or the error a variant");
}

#[test]
fn search_for_words_finds_the_usual_forms_of_each_language() {
    assert!(rust_searches("error.message.ends_with(\"was not sent\")"));
    assert!(rust_searches("problem\n    .detail\n    .split(' ')"));
    assert!(rust_searches("error.to_string().contains(TOO_LARGE)"));
    assert!(!rust_searches("path.ends_with(\"a\") && message.is_empty()"));
    assert!(python_searches("any(mark in self._message for mark in MARKS)"));
    assert!(python_searches("if \"unknown field\" in problem[\"detail\"]:"));
    assert!(python_searches("error.message.endswith(\"was not sent\")"));
    assert!(!python_searches("for line in message:"));
    assert!(go_searches("strings.Contains(refusal.Detail, \"was not sent\")"));
    assert!(!go_searches("strings.Cut(text, \"://\")"));
}
