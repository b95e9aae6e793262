//! The texts of `-h` and `--help`. clap cannot group subcommands, or shorten its help to a screen.

use clap::Command;
use clap::builder::styling::Style;

use super::page::{Entry, Page, Section, wrapped};
use crate::cli::commands::work::run::COMMON_FLAGS;

/// The screen that `-h` fits, with a row left for the prompt.
const SCREEN_COLUMNS: usize = 80;
const SCREEN_ROWS: usize = 23;
/// The width of `--help`, which its examples have, too.
const FULL_COLUMNS: usize = 110;
/// The longest name that has its text on the same line.
const MAX_NAME_COLUMNS: usize = 32;

/// Gives a built command and all below it their help. It visits every command, so only a request for help calls it.
pub fn with_help(mut command: Command) -> Command {
    set_help(&mut command);
    command
}

fn set_help(command: &mut Command) {
    let page = Page::of(command);
    let style = *command.get_styles().get_header();
    let with_texts =
        std::mem::take(command).before_help(short(&page, &style)).before_long_help(full(&page, &style));
    *command = with_texts.help_template("{before-help}");
    // clap's own `help` has a copy of all commands below it.
    for below in command.get_subcommands_mut().filter(|below| below.get_name() != "help") {
        set_help(below);
    }
}

fn head(about: &str, page: &Page, style: &Style, columns: usize) -> String {
    let about: Vec<String> = about.split("\n\n").map(|paragraph| wrapped(paragraph, 0, 0, columns)).collect();
    let usage: Vec<String> = page.usage.lines().map(|line| wrapped(line, 7, 9, columns)).collect();
    format!("{}\n{style}Usage:{style:#} {}", about.join("\n"), usage.join("       "))
}

/// A section with a text beside each name.
fn explained(section: &Section, style: &Style, columns: usize, text: fn(&Entry) -> &str) -> String {
    let widths = section.entries.iter().map(|entry| entry.name.len());
    let width = widths.filter(|width| *width <= MAX_NAME_COLUMNS).max().unwrap_or(0);
    let (indent, mut lines) = (width + 4, format!("\n{style}{}:{style:#}\n", section.heading));
    for entry in &section.entries {
        let (name, text) = (&entry.name, wrapped(text(entry), indent, indent, columns));
        let gap = if name.len() > width { format!("\n{:indent$}", "") } else { "  ".to_owned() };
        lines += &format!("  {name:width$}{gap}{text}");
    }
    lines
}

/// A section with its names alone.
fn listed(section: &Section, style: &Style) -> String {
    let words: Vec<&str> = section.entries.iter().map(|entry| entry.word.as_str()).collect();
    let words = wrapped(&words.join(" "), section.heading.len() + 2, 2, SCREEN_COLUMNS);
    format!("{style}{}:{style:#} {words}", section.heading)
}

fn whole_text(entry: &Entry) -> &str {
    &entry.text
}

/// The text of an entry without its details.
fn first_clause(entry: &Entry) -> &str {
    let marks =
        ["; ", ". ", ": ", " [", ", such as"].into_iter().flat_map(|mark| entry.text.match_indices(mark));
    let is_in_code = |at: usize| entry.text.bytes().take(at).filter(|byte| *byte == b'`').count() % 2 == 1;
    let ends = marks.map(|(at, _)| at).filter(|at| !is_in_code(*at));
    ends.min().and_then(|end| entry.text.get(..end)).unwrap_or(&entry.text)
}

/// The text of `--help`.
fn full(page: &Page, style: &Style) -> String {
    let sections = page.sections.iter().chain([&page.global]);
    let sections: String =
        sections.map(|section| explained(section, style, FULL_COLUMNS, whole_text)).collect();
    format!("{}{sections}\n{}", head(&page.about, page, style, FULL_COLUMNS), page.examples)
}

/// The example of a command that has too many options to name them all on a screen.
fn short_example(page: &Page) -> Option<&'static str> {
    match page.path.as_str() {
        "grey run" => Some("grey run --project . --environment auto --results . python train.py"),
        "grey shell" => Some("grey shell --project . --environment auto --gpu 1"),
        _ => None,
    }
}

/// The options of such a command that most people need.
fn common_options(page: &Page) -> Section {
    let has = |word: &str| {
        page.sections.iter().flat_map(|section| &section.entries).any(|entry| entry.word == word)
    };
    let entries = COMMON_FLAGS.map(|(long, name, text)| Entry {
        word: format!("--{long}"),
        name: name.into(),
        text: text.into(),
    });
    Section {
        heading: "Common options".to_owned(),
        entries: entries.into_iter().filter(|entry| has(&entry.word)).collect(),
    }
}

/// The text of `-h`: the most detailed form that fits the screen.
fn short(page: &Page, style: &Style) -> String {
    let head = head(&page.summary, page, style, SCREEN_COLUMNS);
    if let Some(example) = short_example(page) {
        let options = explained(&common_options(page), style, SCREEN_COLUMNS, whole_text);
        return format!(
            "{head}{options}\n{style}Example:{style:#} {example}\n\
             In a Git work tree, your files and packages go along without these options.\n\
             `{} --help` has more options and examples.",
            page.path
        );
    }
    let more = match page.path.as_str() {
        "grey" => "Begin with `grey run echo hello`. `grey --help` explains every command.".to_owned(),
        path if page.examples.is_empty() => format!("`{path} --help` has the details."),
        path => format!("`{path} --help` has the details and examples."),
    };
    let around = |body: String| format!("{head}{body}\n{}{more}", listed(&page.global, style));
    let with = |text: fn(&Entry) -> &str| {
        around(page.sections.iter().map(|section| explained(section, style, SCREEN_COLUMNS, text)).collect())
    };
    let mut forms = [whole_text, first_clause].into_iter().map(with);
    forms.find(|form| form.lines().count() <= SCREEN_ROWS).unwrap_or_else(|| {
        // The usage names the arguments.
        let sections = page.sections.iter().filter(|section| section.heading != "Arguments");
        around(sections.fold("\n".to_owned(), |body, section| body + &listed(section, style)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::cli::usage::arguments::Arguments;
    use crate::cli::usage::page::all_pages;

    /// The help of every command as the parser prints it, with the page of the command.
    fn printed(flag: &str) -> Vec<(Page, String)> {
        let mut root = with_help(Arguments::definition());
        let pages = all_pages();
        assert!(pages.iter().any(|page| page.path == "grey trust policy set"));
        let print = |page: Page| {
            let help = root.try_get_matches_from_mut(page.path.split(' ').chain([flag])).unwrap_err();
            (page, help.to_string())
        };
        pages.into_iter().map(print).collect()
    }

    #[test]
    fn full_help_of_every_command_explains_the_global_options() {
        for (page, help) in printed("--help") {
            assert!(help.contains("--data-dir <DIR>"), "{}", page.path);
        }
    }

    #[test]
    fn short_help_of_every_command_fits_one_screen_and_names_everything() {
        for (page, help) in printed("-h") {
            assert!(help.lines().count() <= SCREEN_ROWS, "{help}");
            assert!(help.lines().all(|line| line.chars().count() <= SCREEN_COLUMNS), "{help}");
            if let Some(example) = short_example(&page) {
                assert!(<Arguments as clap::Parser>::try_parse_from(example.split(' ')).is_ok(), "{example}");
                let explained = COMMON_FLAGS.iter().filter(|(.., text)| help.contains(text)).count();
                // A shell always has a terminal, and is neither detached nor a sweep.
                assert_eq!(
                    COMMON_FLAGS.len() - explained,
                    if page.path == "grey run" { 0 } else { 3 },
                    "{help}"
                );
                continue;
            }
            let named = page.sections.iter().filter(|section| section.heading != "Arguments");
            for entry in named.chain([&page.global]).flat_map(|section| &section.entries) {
                assert!(
                    help.split([' ', '\n', '[']).any(|word| word == entry.word),
                    "{}: {help}",
                    entry.word
                );
            }
        }
    }

    #[test]
    fn full_help_of_every_command_explains_its_own_options_before_the_global_ones() {
        for (page, help) in printed("--help") {
            let (own, global) = help.split_once("\nGlobal options:\n").expect(&help);
            assert!(global.starts_with("  --data-dir <DIR>") && !own.contains("--json "), "{help}");
            let own = own.split_whitespace().collect::<Vec<_>>().join(" ");
            for Entry { name, text, .. } in page.sections.iter().flat_map(|section| &section.entries) {
                assert!(!text.is_empty() && own.contains(&format!("{name} {text}")), "{name}: {help}");
            }
        }
    }
}
