//! Rules of the workspace: allowed imports between crates and folders, and no leftovers.

mod commands;
mod folder_tests;
mod folders;
mod groups;
mod imports;
mod levels;
mod plumbing;
mod runners;
mod sentences;
mod shells;
mod workflows;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use groups::{crates, member};

/// Crates whose code is a pure function of its inputs.
const PURE: [&str; 4] = ["core", "health", "agent", "replica"];

/// Words that bring a clock, chance, IO, threads, hash order or floats into a crate.
const IMPURE: [&str; 12] = [
    "std::time",
    "SystemTime",
    "Instant",
    "std::fs",
    "std::net",
    "std::thread",
    "HashMap",
    "HashSet",
    "f32",
    "f64",
    "async fn",
    "getrandom",
];

/// The only file of a pure crate that may compute with floats, and it keeps none: phi is the logarithm of a
/// normal tail, and the crate `libm` computes it in software, to the same bits on every platform.
const COMPUTES_WITH_FLOATS: &str = "crates/core/grey-health/src/phi_value.rs";

/// Files of a kind, with those in folders below.
fn files(below: &Path, kind: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![below.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == kind) {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

fn sources(below: &Path) -> Vec<PathBuf> {
    files(below, "rs")
}

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// Whether a file is code of tests. Folders above the checkout do not count.
fn is_test(path: &Path) -> bool {
    path.strip_prefix(root()).unwrap().iter().any(|part| part == "tests" || part == "grey-testkit")
}

fn our_sources() -> Vec<PathBuf> {
    ["src", "tests", "benches", "crates"].iter().flat_map(|folder| sources(&root().join(folder))).collect()
}

/// Crates that run a cluster, which the client-only build must not have.
const CLUSTER: [&str; 22] = [
    "grey-agent",
    "grey-attest",
    "grey-blob",
    "grey-disk",
    "grey-exec",
    "grey-machine",
    "grey-health",
    "grey-hosting",
    "grey-http",
    "grey-node",
    "grey-server",
    "grey-worker",
    "grey-replica",
    "grey-sim",
    "grey-store",
    "grey-image",
    "grey-ui",
    "grey-wire",
    "axum",
    "raft",
    "redb",
    "tonic",
];

#[test]
fn client_only_build_has_no_crates_of_servers_or_other_systems() {
    for (target, foreign) in [
        ("x86_64-unknown-linux-gnu", &["windows-sys"][..]),
        ("aarch64-apple-darwin", &["inotify", "linux-raw-sys", "procfs", "windows-sys"]),
        ("x86_64-pc-windows-msvc", &["inotify", "linux-raw-sys", "nix", "procfs", "rustix"]),
    ] {
        let mut tree = Command::new(std::env::var_os("CARGO").unwrap());
        tree.args(["tree", "--locked", "-p", "grey", "--no-default-features", "--edges", "normal"]);
        let tree = tree.args(["--prefix", "none", "--target", target]).current_dir(root()).output().unwrap();
        let errors = String::from_utf8_lossy(&tree.stderr);
        if errors.contains("failed to download") {
            grey_testkit::missing("crates.io", &format!("the crates for {target} cannot be downloaded"));
            continue;
        }
        assert!(tree.status.success(), "{errors}");
        let text = String::from_utf8_lossy(&tree.stdout);
        let crates: BTreeSet<&str> = text.lines().filter_map(|line| line.split(' ').next()).collect();
        assert!(crates.contains("grey-api") && crates.contains("tokio"), "{text}");
        let wrong: Vec<&&str> =
            CLUSTER.iter().chain(foreign).filter(|name| crates.contains(**name)).collect();
        assert!(wrong.is_empty(), "the client-only build for {target} has {wrong:?}");
    }
}

/// Each crate that a selection of packages and kinds of dependencies builds, with its features.
fn crates_with_features(selection: &[&str]) -> BTreeSet<String> {
    let mut tree = Command::new(std::env::var_os("CARGO").unwrap());
    tree.args(["tree", "--locked", "--prefix", "none", "--format", "{p} [{f}]"]).args(selection);
    let tree = tree.current_dir(root()).output().unwrap();
    assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
    String::from_utf8_lossy(&tree.stdout)
        .lines()
        .map(|line| line.trim_end_matches(" (*)").to_owned())
        .collect()
}

#[test]
fn cargo_test_reuses_every_library_of_cargo_run() {
    let run = crates_with_features(&["--package", "grey", "--edges", "normal,build"]);
    let test = crates_with_features(&["--edges", "normal,build,dev"]);
    assert!(run.len() > 100, "{run:?}");
    let twice: Vec<&String> = run.difference(&test).collect();
    assert!(twice.is_empty(), "tests need further features of {twice:?}; name them in Cargo.toml");
    let manifest: toml::Table = fs::read_to_string(root().join("Cargo.toml")).unwrap().parse().unwrap();
    assert_eq!(manifest["profile"].get("test"), None, "put its settings into `profile.dev`");
}

#[test]
fn libraries_of_the_client_print_nothing_and_read_no_flags() {
    for name in ["autoscale", "client", "inputs", "taskfile", "verify"] {
        for path in sources(&root().join(format!("{}/src", member(name).path()))) {
            let text = fs::read_to_string(&path).unwrap();
            for word in ["print!(", "println!(", "io::stdout()", "io::stderr().lock()", "clap::"] {
                assert!(!text.contains(word), "{} has `{word}`; report a notice instead", path.display());
            }
        }
    }
}

#[test]
fn pure_crates_have_no_clock_chance_io_or_hash_order() {
    for name in PURE {
        for path in sources(&root().join(format!("{}/src", member(name).path()))) {
            let text = fs::read_to_string(&path).unwrap();
            for (number, line) in text.lines().enumerate() {
                let code = line.split("//").next().unwrap();
                for word in IMPURE {
                    if word == "f64" && path.ends_with(COMPUTES_WITH_FLOATS) {
                        continue;
                    }
                    assert!(!code.contains(word), "{}:{}: {word}", path.display(), number + 1);
                }
            }
        }
    }
}

#[test]
fn source_files_have_no_leftovers() {
    // Put together here, so that this file does not contain what it looks for.
    let leftovers =
        [["TO", "DO"].concat(), ["FIX", "ME"].concat(), ["dbg", "!("].concat(), ["#[ign", "ore"].concat()];
    for path in our_sources() {
        let text = fs::read_to_string(&path).unwrap();
        if text.lines().take(2).any(|line| line.contains("@generated")) {
            continue;
        }
        for leftover in &leftovers {
            assert!(!text.contains(leftover.as_str()), "{} contains {leftover}", path.display());
        }
    }
}

/// Beginnings of sentences that hide the subject, with the most that docs and comments may have. Lower a number
/// when you remove some.
const HIDDEN_SUBJECTS: [(&str, usize, usize); 4] =
    [("What ", 0, 0), ("Who ", 0, 0), ("Whoever ", 0, 0), ("That ", 0, 0)];

/// Words that have a standard term, with the most that docs may have.
const PARAPHRASES: [(&str, usize); 4] =
    [("time-out", 1), ("under way", 12), ("whole state", 1), ("let in", 0)];

/// The longest line of a page, outside of tables and code.
const MAX_PAGE_COLUMNS: usize = 120;

fn pages() -> Vec<PathBuf> {
    let mut pages = files(&root().join("docs"), "md");
    pages.extend(
        ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "CHANGELOG.md"].map(|name| root().join(name)),
    );
    pages
}

#[test]
fn pages_have_short_lines() {
    for page in pages() {
        let mut is_code = false;
        for (number, line) in fs::read_to_string(&page).unwrap().lines().enumerate() {
            is_code ^= line.trim_start().starts_with("```");
            let columns = line.chars().count();
            let may_be_long = is_code || line.starts_with('|') || !line.trim_start().contains(' ');
            assert!(
                may_be_long || columns <= MAX_PAGE_COLUMNS,
                "{}:{} has {columns} columns",
                page.display(),
                number + 1
            );
        }
    }
}

#[test]
fn constants_and_tests_are_named_after_their_subject() {
    // `MAX_RETRIES` and `RETRY_INTERVAL` say what is limited, and `MOST_AGAIN` does not.
    let vague = |name: &str| {
        ["MOST_", "LONGEST_", "LARGEST_", "LEAST_", "SHORTEST_"].iter().any(|start| name.starts_with(start))
            || ["_AGAIN", "_WITHIN", "_EVERY", "_AT_ONCE"].iter().any(|end| name.ends_with(end))
    };
    for path in our_sources() {
        let text = fs::read_to_string(&path).unwrap();
        let declared = |keyword: &str| -> Vec<String> {
            let after = text.lines().filter_map(|line| {
                let line = line.trim_start().trim_start_matches("pub(crate) ").trim_start_matches("pub ");
                line.strip_prefix(keyword)
            });
            after.map(|rest| rest.split([':', '(', '<']).next().unwrap().to_owned()).collect()
        };
        for constant in declared("const ") {
            assert!(!vague(&constant), "{}: rename {constant}, see CONTRIBUTING.md", path.display());
        }
        for function in declared("fn ") {
            let hides =
                ["what_", "who_", "whoever_", "that_"].iter().any(|start| function.starts_with(start));
            assert!(!hides, "{}: rename {function}, see CONTRIBUTING.md", path.display());
        }
    }
}

#[test]
fn discouraged_phrases_in_docs_and_comments_stay_within_limits() {
    let ours = our_sources();
    let production = ours.iter().filter(|path| !is_test(path));
    let code = production.map(|path| fs::read_to_string(path).unwrap()).collect::<String>();
    let comments: Vec<&str> =
        code.lines().filter_map(|line| line.split_once("// ").map(|found| found.1)).collect();
    let docs = pages().iter().map(|page| fs::read_to_string(page).unwrap()).collect::<String>();
    let begins = |lines: &[&str], opening: &str| {
        let inside = format!(". {opening}");
        lines
            .iter()
            .map(|line| usize::from(line.starts_with(opening)) + line.matches(&inside).count())
            .sum::<usize>()
    };
    let docs_lines: Vec<&str> = docs.lines().collect();
    for (opening, in_docs, in_comments) in HIDDEN_SUBJECTS {
        let found = (begins(&docs_lines, opening), begins(&comments, opening));
        assert!(found.0 <= in_docs, "{} sentences of the docs begin with `{opening}`, of {in_docs}", found.0);
        assert!(found.1 <= in_comments, "{} comments begin with `{opening}`, of {in_comments}", found.1);
    }
    for (phrase, most) in PARAPHRASES {
        let found = docs.matches(phrase).count();
        assert!(found <= most, "the docs have `{phrase}` {found} times, of {most}; see CONTRIBUTING.md");
    }
}

#[test]
fn every_crate_manifest_has_lints_section() {
    for member in crates() {
        assert!(member.manifest().contains_key("lints"), "{} has no lints", member.path());
    }
}

#[test]
fn generated_node_protocol_matches_its_schema() {
    let read = |name: &str| {
        fs::read_to_string(root().join("crates/node/grey-wire/proto/grey/node/v1").join(name)).unwrap()
    };
    let (schema, generated) = (read("node.proto"), read("node.rs"));
    let (first_line, code) = generated.split_once('\n').unwrap();
    let digest = grey_proof::Digest::of([schema, code.to_owned()].concat().as_bytes());
    assert!(
        first_line.ends_with(&digest.to_string()),
        "`cargo run -p grey-wire --features generate --example generate` writes it anew"
    );
}
