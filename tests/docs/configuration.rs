//! Generates the example and the reference of the configuration from the table of settings, and compares that table
//! with the parser.

use std::collections::BTreeSet;

use grey_node::config::row::{Fallback, Flag, Row, Table};
use grey_node::config::{Configuration, TABLES};
use grey_testkit::manual::{assert_generated, read};

const INTRODUCTION: &str = "\
# The configuration of a node, with an example of every setting. Flags and variables (GREY_*) override the file.
# `grey server --config FILE` reads all tables but [worker]. `grey worker --config FILE` reads [worker], [log], [traces]
# and [attestation]. `grey config check FILE` prints all its problems at once. Times need a unit: ms, s, m, h or d.
#
# Generated from the table of settings. `GREY_UPDATE_DOCS=1 cargo test --test repository configuration` writes it.
";
const COLUMNS: usize = 120;

fn header(table: &Table) -> String {
    if table.is_repeated { format!("[[{}]]", table.path) } else { format!("[{}]", table.path) }
}

/// Joins the sentences that are not empty.
fn paragraph(sentences: &[&str]) -> String {
    let filled: Vec<&str> = sentences.iter().copied().filter(|text| !text.is_empty()).collect();
    filled.join(" ")
}

/// Breaks a text into lines that begin with `prefix`.
fn wrapped(prefix: &str, text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + word.len() <= COLUMNS => *line += &format!(" {word}"),
            _ => lines.push(format!("{prefix}{word}")),
        }
    }
    lines.into_iter().map(|line| line + "\n").collect()
}

fn example_file() -> String {
    let see = |page: Option<&str>| page.map(|page| format!("See docs/{page}.")).unwrap_or_default();
    let mut file = INTRODUCTION.to_owned();
    for table in TABLES {
        let comment = wrapped("# ", &paragraph(&[table.text, &see(table.page)]));
        file += &format!("\n{comment}{}\n", header(table));
        for row in table.rows {
            let summary = format!("{}.", row.summary);
            let default = row.shown_default().map(|text| format!("Default: {text}.")).unwrap_or_default();
            file += &wrapped("# ", &paragraph(&[&summary, row.details, &default, &see(row.page)]));
            let mark = if row.is_alternative { "# " } else { "" };
            file += &format!("{mark}{} = {}\n", row.key, row.example);
        }
    }
    file
}

fn link(page: Option<&str>) -> String {
    page.map(|page| format!("[More](../{page}).")).unwrap_or_default()
}

fn flag_and_variable(flag: &Flag) -> String {
    format!("`--{}`, `{}`", flag.long, flag.variable)
}

fn reference_row(row: &Row) -> String {
    let default = match row.fallback {
        Fallback::None => "",
        Fallback::Example => "the example",
        Fallback::Described(text) => text,
    };
    let flag = row.flag.as_ref().map(flag_and_variable).unwrap_or_default();
    let meaning = paragraph(&[&format!("{}.", row.summary), row.details, &link(row.page)]);
    format!("| `{}` | `{}` | {default} | {flag} | {meaning} |\n", row.key, row.example)
}

#[test]
fn example_file_is_current() {
    let path = "docs/grey.toml";
    if std::env::var("GREY_UPDATE_DOCS").is_ok_and(|value| value == "1") {
        std::fs::write(grey_testkit::repository().join(path), example_file()).unwrap();
    }
    assert!(read(path) == example_file(), "{path} is stale; run this test with GREY_UPDATE_DOCS=1");
}

#[test]
fn configuration_page_is_current() {
    let mut page = String::new();
    for table in TABLES {
        page += &format!("\n## `{}`\n\n", header(table));
        let entries = table.entry_flag.map(|flag| {
            format!("`--{} {}` and `{}` set single entries.", flag.long, flag.value_name, flag.variable)
        });
        let text = paragraph(&[table.text, &entries.unwrap_or_default(), &link(table.page)]);
        if !text.is_empty() {
            page += &(wrapped("", &text) + "\n");
        }
        page += "| key | example | default | flag, variable | meaning |\n|---|---|---|---|---|\n";
        page.extend(table.rows.iter().map(reference_row));
    }
    assert_generated("docs/reference/configuration.md", &page);
}

#[test]
fn table_of_settings_has_the_keys_that_the_parser_knows() {
    // Operators choose the keys of these tables.
    const FREE_FORM: [&str; 3] = ["worker.labels", "worker.devices", "worker.mounts"];
    const UNKNOWN: &str = "zzzzzzzzzzzzzzzzzzzz = 1";
    let example = example_file();
    // The error for an unknown key lists the known ones.
    let known_keys = |file: String| {
        let error = file.parse::<Configuration>().unwrap().check().unwrap_err().to_string();
        let (_, known) = error.split_once("use one of ").unwrap_or_else(|| panic!("{error}"));
        BTreeSet::from_iter(known.lines().next().unwrap().split(", ").map(str::to_owned))
    };
    let tables_below = |prefix: &str| {
        let below = TABLES.iter().filter_map(|table| table.path.strip_prefix(prefix)?.split('.').next());
        BTreeSet::from_iter(below.map(str::to_owned))
    };
    assert_eq!(known_keys(format!("{UNKNOWN}\n{example}")), tables_below(""));
    for table in TABLES.iter().filter(|table| !FREE_FORM.contains(&table.path)) {
        let line = format!("\n{}\n", header(table));
        let mut listed = tables_below(&format!("{}.", table.path));
        listed.extend(table.rows.iter().map(|row| row.key.to_owned()));
        assert_eq!(known_keys(example.replace(&line, &format!("{line}{UNKNOWN}\n"))), listed, "{line}");
    }
}

#[test]
fn example_that_is_called_the_default_changes_nothing() {
    for table in TABLES {
        for row in table.rows.iter().filter(|row| row.fallback == Fallback::Example) {
            let mut with: Configuration = example_file().parse().unwrap();
            // The timeout has no effect on the other detector.
            if row.key == "heartbeat_timeout" {
                with.set(&["server", "failure_detector"], "heartbeat");
            }
            // Each of these makes a worker ephemeral.
            with.unset(&["worker", "idle_exit"]);
            with.unset(&["worker", "deadline"]);
            let mut without = with.clone();
            without.unset(&Vec::from_iter(table.path.split('.').chain([row.key])));
            assert_eq!(without.server().unwrap(), with.server().unwrap(), "{}.{}", table.path, row.key);
            assert_eq!(without.worker().unwrap(), with.worker().unwrap(), "{}.{}", table.path, row.key);
        }
    }
}
