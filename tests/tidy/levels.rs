//! Feature levels below the oldest served one are only replayed, so only the core's `replay` asks about them.

use grey_core::OLDEST_SERVED_LEVEL;

use super::shells::production;
use super::{is_test, root, sources};

/// The rules of old levels, and the constant for the level of a new cluster.
const EXEMPT: [&str; 2] = ["crates/core/grey-core/src/replay/", "crates/core/grey-core/src/model/level.rs"];
const COMPARISONS: [&str; 6] = ["<", "<=", ">", ">=", "==", "!="];

fn is_level(word: &str) -> bool {
    let name = word.trim_matches(|letter: char| !letter.is_alphanumeric()).to_lowercase();
    name.ends_with("level") || name.ends_with("in_force") || name.ends_with("understands")
}

/// Level 0 is that of a cluster that is not founded.
fn is_replayed(word: &str) -> bool {
    let number = word.trim_matches(|letter: char| !letter.is_alphanumeric()).parse::<u16>();
    number.is_ok_and(|number| (1..OLDEST_SERVED_LEVEL).contains(&number))
}

/// The places at which code compares a level with one that is only replayed, or gives such a one a name.
fn old_levels(code: &str) -> Vec<String> {
    let words: Vec<&str> = code.split_whitespace().collect();
    let mut found = Vec::new();
    for three in words.windows(3) {
        let &[left, operator, right] = three else { continue };
        let has_both = (is_level(left) && is_replayed(right)) || (is_replayed(left) && is_level(right));
        if has_both && COMPARISONS.contains(&operator) {
            found.push(three.join(" "));
        }
    }
    for four in words.windows(4) {
        if let &[name, "u16", "=", value] = four
            && name.ends_with("_LEVEL:")
            && is_replayed(value)
        {
            found.push(four.join(" "));
        }
    }
    found
}

#[test]
fn old_levels_finds_comparisons_and_names() {
    for code in [
        "if node.membership().feature_level >= 36 {",
        "if state.feature_level()\n    < 9 {",
        "(13 <= in_force)",
        "const AUDIT_LEVEL: u16 = 10;",
    ] {
        assert_eq!(old_levels(code).len(), 1, "{code}");
    }
    for code in ["if level < 38 {", "if feature_level == 0 {", "const LAB_LEVEL: u16 = 37;", "if count < 9 {"]
    {
        assert!(old_levels(code).is_empty(), "{code}");
    }
}

#[test]
fn only_replay_asks_about_levels_that_are_not_served() {
    let mut found = Vec::new();
    for path in ["src", "crates"].iter().flat_map(|folder| sources(&root().join(folder))) {
        let name = path.strip_prefix(root()).unwrap().to_str().unwrap();
        if is_test(&path) || EXEMPT.iter().any(|exempt| name.starts_with(exempt)) {
            continue;
        }
        found.extend(old_levels(&production(&path)).into_iter().map(|place| format!("{name}: {place}")));
    }
    assert!(found.is_empty(), "add a switch to `replay/switches.rs`, or delete the branch: {found:#?}");
}
