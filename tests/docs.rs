//! Checks of the documentation: every error code has its page, every page a valid example, and every link a target.

mod configuration;
mod limits;
mod specification;
mod structure;
mod variables;

use grey_api::{ErrorCode, Problem};
use grey_testkit::manual::{assert_generated, pages, read};
use grey_testkit::repository;

fn all_pages() -> Vec<String> {
    let mut all = pages("docs");
    all.extend(["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "CHANGELOG.md"].map(str::to_owned));
    all
}

fn page_of(code: ErrorCode) -> String {
    read(&format!("docs/errors/{code}.md"))
}

/// Targets of the links in a text: the part between `](` and `)`. Ignores code, where brackets are no links.
fn links(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut in_code = false;
    for line in text.lines() {
        if line.trim_start().starts_with("```") {
            in_code = !in_code;
        }
        if !in_code {
            let targets = line.split("](").skip(1).filter_map(|part| part.split(')').next());
            found.extend(targets.map(str::to_owned));
        }
    }
    found
}

/// The anchor of a heading: lowercase, without punctuation, hyphens for spaces.
fn anchors(text: &str) -> Vec<String> {
    let outside_of_code = text.split("\n```").step_by(2).flat_map(str::lines);
    let headings = outside_of_code.filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| -> String {
        let kept = heading.trim_start_matches('#').trim().to_lowercase();
        let kept = kept.chars().filter(|character| character.is_alphanumeric() || " -_".contains(*character));
        kept.map(|character| if character == ' ' { '-' } else { character }).collect()
    };
    headings.map(anchor).collect()
}

#[test]
fn every_error_code_has_page_and_every_page_has_code() {
    for code in ErrorCode::ALL {
        let page = page_of(*code);
        assert_eq!(page.lines().next(), Some(format!("# {code}").as_str()), "the page's title");
        assert!(page.contains(&format!("HTTP status {}.", code.status())), "{code} has another status");
    }
    for page in pages("docs/errors") {
        let name = page.strip_prefix("docs/errors/").unwrap().strip_suffix(".md").unwrap();
        let known = ErrorCode::ALL.iter().any(|code| code.name() == name);
        assert!(known || name == "README", "{name} is no code");
    }
}

#[test]
fn error_code_table_lists_every_code_with_status() {
    let mut codes = ErrorCode::ALL.to_vec();
    codes.sort_by_key(|code| (code.status(), code.name()));
    let mut lines = vec!["| code | status | meaning |\n|---|---|---|".to_owned()];
    lines.extend(
        codes.iter().map(|code| format!("| [{code}]({code}.md) | {} | {} |", code.status(), code.title())),
    );
    assert_generated("docs/errors/README.md", &lines.join("\n"));
}

#[test]
fn error_page_example_matches_its_code() {
    for code in ErrorCode::ALL {
        let page = page_of(*code);
        let example = page.split("```json\n").nth(1).and_then(|rest| rest.split("```").next());
        let example = example.unwrap_or_else(|| panic!("{code} has no example"));
        let read: Problem = serde_json::from_str(example).unwrap_or_else(|error| panic!("{code}: {error}"));
        let expected = Problem { detail: String::new(), ..Problem::new(*code, "") };
        let common = Problem {
            detail: String::new(),
            reason: None,
            job: None,
            line: None,
            field: None,
            limit: None,
            usage: None,
            hint: None,
            retry_after_ms: None,
            ..read.clone()
        };
        assert_eq!(common, expected, "type, title, status and code of {code}");
        assert!(!read.detail.is_empty(), "{code} says nothing in particular");
        // Every member of the example must be one that a refusal has.
        let shown: serde_json::Value = serde_json::from_str(example).unwrap();
        assert_eq!(shown, serde_json::to_value(&read).unwrap(), "{code} shows a member that is not there");
    }
}

#[test]
fn every_link_leads_to_a_file_and_to_a_heading_of_it() {
    let mut followed = 0;
    for path in all_pages() {
        let (page, text) = (repository().join(&path), read(&path));
        for link in links(&text).iter().filter(|link| !link.contains("://")) {
            followed += 1;
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.parent().unwrap().join(file) };
            assert!(target.exists(), "{}: {link} leads nowhere", page.display());
            if !anchor.is_empty() {
                let headings = anchors(&std::fs::read_to_string(&target).unwrap());
                assert!(headings.iter().any(|heading| heading == anchor), "{}: {link}", page.display());
            }
        }
    }
    assert!(followed > 20, "only {followed} links were found");
}
