//! Pages of the manual, their examples and their generated parts. docs/internals/manual.md has the conventions.

use std::fs;

use crate::repository;

/// The text of a file, by its path in the repository.
pub fn read(path: &str) -> String {
    fs::read_to_string(repository().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Paths of the Markdown files in a folder of the repository and below it, sorted.
pub fn pages(folder: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(repository().join(folder)).unwrap().map(Result::unwrap) {
        let path = format!("{folder}/{}", entry.file_name().to_str().unwrap());
        if entry.path().is_dir() {
            found.extend(pages(&path));
        } else if entry.path().extension().is_some_and(|extension| extension == "md") {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// A part of a page that tests act on.
#[derive(Debug, PartialEq, Eq)]
pub enum Block {
    /// Fenced code. `kind` is the text behind the opening fence.
    Code { kind: String, text: String },
    /// An HTML comment on a line of its own.
    Comment(String),
}

/// The blocks of a page, in their order.
pub fn blocks(page: &str) -> Vec<Block> {
    let (mut found, mut lines) = (Vec::new(), page.lines());
    while let Some(line) = lines.next() {
        if let Some(kind) = line.trim_start().strip_prefix("```") {
            let code = lines.by_ref().take_while(|line| line.trim() != "```");
            let text = code.flat_map(|line| [line, "\n"]).collect();
            found.push(Block::Code { kind: kind.to_owned(), text });
        } else if let Some(text) = line.strip_prefix("<!-- ").and_then(|line| line.strip_suffix(" -->")) {
            found.push(Block::Comment(text.to_owned()));
        }
    }
    found
}

/// The texts of a page's code blocks of one kind.
pub fn code(path: &str, wanted: &str) -> Vec<String> {
    let text_of = |block| match block {
        Block::Code { kind, text } if kind == wanted => Some(text),
        _ => None,
    };
    blocks(&read(path)).into_iter().filter_map(text_of).collect()
}

/// Whether a page's commands are typed on the machines of a cluster.
pub fn needs_machines(path: &str) -> bool {
    code(path, "sh").iter().any(|text| text.starts_with("# on "))
}

/// Fails unless the generated part of a page is `expected`. With `GREY_UPDATE_DOCS=1`, writes that part instead.
pub fn assert_generated(path: &str, expected: &str) {
    const BEGIN: &str = "<!-- generated -->\n";
    const END: &str = "<!-- end -->\n";
    let page = read(path);
    let (before, rest) = page.split_once(BEGIN).unwrap_or_else(|| panic!("{path} lacks {BEGIN}"));
    let (_, after) = rest.split_once(END).unwrap_or_else(|| panic!("{path} lacks {END}"));
    let current = format!("{before}{BEGIN}\n{}\n\n{END}{after}", expected.trim());
    if page != current {
        let may_update = std::env::var("GREY_UPDATE_DOCS").is_ok_and(|value| value == "1");
        assert!(may_update, "{path} is stale; run this test with GREY_UPDATE_DOCS=1");
        fs::write(repository().join(path), current).unwrap();
    }
}
