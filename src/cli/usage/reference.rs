//! Writes the page of the manual with all commands and their flags.

use super::page::{Page, Section, all_pages, wrapped};

const INTRODUCTION: &str = "# Commands

<!-- Generated from the help of `grey`. `GREY_UPDATE_DOCS=1 cargo test -p grey --lib` writes it. -->

`grey COMMAND --help` prints the section of a command, and `grey COMMAND -h` a summary. Every command takes the global
options of [grey](#grey).
";
const COLUMNS: usize = 120;

/// A text of the help as Markdown. Its code stays as it is.
fn escaped(text: &str) -> String {
    let parts = text.split('`').enumerate().map(|(number, part)| match number % 2 {
        0 => part.replace('<', "&lt;").replace('*', "\\*").replace('[', "\\["),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}

fn table(page: &Page, section: &Section, pages: &[Page]) -> String {
    let mut table = format!("\n| {} | |\n|---|---|\n", section.heading);
    for entry in &section.entries {
        let path = format!("{} {}", page.path, entry.word);
        let name = match pages.iter().any(|below| below.path == path) {
            true => format!("[`{}`](#{})", entry.name, path.replace(' ', "-")),
            false => format!("`{}`", entry.name),
        };
        let [name, text] = [name, escaped(&entry.text)].map(|cell| cell.replace('|', "\\|"));
        table += &format!("| {name} | {text} |\n");
    }
    table
}

fn reference() -> String {
    let (pages, mut text) = (all_pages(), INTRODUCTION.to_owned());
    for page in &pages {
        let depth = page.path.split(' ').count();
        text += &format!("\n{} {}\n", "#".repeat(depth.max(2)), page.path);
        for paragraph in page.about.split("\n\n") {
            text += &format!(
                "\n{}",
                wrapped(&format!("{}.", escaped(paragraph.trim_end_matches('.'))), 0, 0, COLUMNS)
            );
        }
        text += &format!("\n```text\n{}\n```\n", page.usage);
        for section in page.sections.iter().chain((depth == 1).then_some(&page.global)) {
            text += &table(page, section, &pages);
        }
        if !page.examples.is_empty() {
            text += &format!("\n```text\n{}\n```\n", page.examples);
        }
    }
    text
}

#[test]
fn reference_of_commands_is_current() {
    let (path, page) = (concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/commands.md"), reference());
    if std::env::var("GREY_UPDATE_DOCS").is_ok_and(|value| value == "1") {
        std::fs::write(path, &page).unwrap();
    }
    let is_current = std::fs::read_to_string(path).is_ok_and(|published| published == page);
    assert!(is_current, "{path} is stale; run this test with GREY_UPDATE_DOCS=1");
}
