//! Generates the reference of the configuration from docs/grey.toml, and compares that file with the parser.

use grey_testkit::Home;
use grey_testkit::manual::{assert_generated, read};

/// Turns each `(docs/PAGE)` of a comment into a link from `docs/reference`.
fn with_links(comment: &str) -> String {
    let Some((before, rest)) = comment.split_once("(docs/") else { return comment.to_owned() };
    let (page, after) = rest.split_once(')').unwrap();
    format!("{before}([more](../{page})){}", with_links(after))
}

#[test]
fn configuration_page_has_every_key_of_the_example() {
    let example = read("docs/grey.toml");
    let (_introduction, tables) = example.split_once("\n\n").unwrap();
    let (mut lines, mut comment) = (Vec::new(), Vec::new());
    for line in tables.lines().filter(|line| !line.is_empty()) {
        if let Some(text) = line.strip_prefix("# ") {
            comment.push(text);
            continue;
        }
        let meaning = with_links(&std::mem::take(&mut comment).join(" "));
        if let Some((key, value)) = line.split_once(" = ") {
            lines.push(format!("| `{key}` | `{value}` | {meaning} |"));
        } else {
            lines.push(format!("\n## `{line}`\n"));
            if !meaning.is_empty() {
                // A line for each sentence keeps the page within its width.
                lines.push(meaning.replace(". ", ".\n") + "\n");
            }
            lines.push("| key | example | meaning |\n|---|---|---|".to_owned());
        }
    }
    assert_generated("docs/reference/configuration.md", &lines.join("\n"));
}

#[test]
fn example_names_every_key_that_the_parser_knows() {
    // Operators choose the keys of these tables.
    const FREE_FORM: [&str; 3] = ["[worker.labels]", "[worker.devices]", "[worker.mounts]"];
    let (example, home) = (read("docs/grey.toml"), Home::new());
    for table in example.split("\n[").skip(1) {
        let header = format!("[{}", table.lines().next().unwrap());
        if FREE_FORM.contains(&header.as_str()) {
            continue;
        }
        // The error for an unknown key lists the known ones.
        let wrong =
            example.replace(&format!("\n{header}\n"), &format!("\n{header}\nzzzzzzzzzzzzzzzzzzzz = 1\n"));
        std::fs::write(home.path("grey.toml"), wrong).unwrap();
        let errors = home.grey(&["config", "check", "grey.toml"]).errors;
        let (_, known) = errors.split_once("use one of ").unwrap_or_else(|| panic!("{header}: {errors}"));
        for key in known.lines().next().unwrap().split(", ") {
            let is_explained = table.contains(&format!("{key} = ")) || table.contains(&format!("`{key}`"));
            let is_table = example.contains(&format!("[{}.{key}]", header.trim_matches(['[', ']'])));
            assert!(is_explained || is_table, "docs/grey.toml lacks `{key}` in {header}");
        }
    }
}
