//! The facts about a command that its help and the manual show.

use clap::{Arg, Command};

/// The commands of `grey`, by who uses them.
const GROUPS: [(&str, &[&str]); 6] = [
    (
        "Run work (users)",
        &[
            "run", "shell", "attach", "map", "submit", "task", "job", "schedule", "data", "secret", "events",
            "ui",
        ],
    ),
    (
        "Set up (users)",
        &[
            "init",
            "environment",
            "download-cache",
            "login",
            "context",
            "dev",
            "down",
            "doctor",
            "slurm",
            "image",
            "completions",
            "schema",
        ],
    ),
    ("Check results (auditors)", &["verify", "audit"]),
    ("Manage tenants (administrators)", &["tenant", "token", "user", "whatif"]),
    (
        "Run a cluster (operators)",
        &["cluster", "server", "worker", "node", "partition", "autoscale", "top", "trust", "config"],
    ),
    ("Measure and test (developers)", &["bench", "sim"]),
];

/// A subcommand, an argument or an option.
pub struct Entry {
    /// As it is typed, with its value: `-e, --env <NAME[=VALUE]>`.
    pub name: String,
    /// The word alone: `--env`.
    pub word: String,
    pub text: String,
}

/// Entries about one subject.
pub struct Section {
    pub heading: String,
    pub entries: Vec<Entry>,
}

pub struct Page {
    /// The words of the command: `grey task logs`.
    pub path: String,
    pub summary: String,
    /// The summary, and further paragraphs.
    pub about: String,
    pub usage: String,
    /// The subcommands, the arguments, and the options by subject.
    pub sections: Vec<Section>,
    /// The options that every command takes.
    pub global: Section,
    pub examples: String,
}

/// The subcommands that users see.
pub fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|below| !below.is_hide_set() && below.get_name() != "help")
}

fn text(styled: Option<&clap::builder::StyledStr>) -> String {
    styled.map(ToString::to_string).unwrap_or_default()
}

fn argument_entry(argument: &Arg) -> Entry {
    let mut text = text(argument.get_help());
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let values = values.iter().filter(|value| !value.is_hide_set()).map(|value| match value.get_help() {
            Some(help) => format!("{} ({help})", value.get_name()),
            None => value.get_name().to_owned(),
        });
        let defaults = argument.get_default_values().iter().filter(|_| !argument.is_hide_default_value_set());
        let defaults = defaults.map(|value| value.to_string_lossy().into_owned());
        for (label, values) in
            [("possible values", Vec::from_iter(values)), ("default", Vec::from_iter(defaults))]
        {
            if !values.is_empty() {
                text += &format!(" [{label}: {}]", values.join(", "));
            }
        }
    }
    if let Some(variable) = argument.get_env() {
        text += &format!(" [env: {}]", variable.to_string_lossy());
    }
    let short = argument.get_short().map(|letter| format!("-{letter}, ")).unwrap_or_default();
    let word = argument.get_long().map_or_else(|| argument.to_string(), |long| format!("--{long}"));
    Entry { name: format!("{short}{argument}"), word, text }
}

fn command_entry(command: &Command) -> Entry {
    let name = command.get_name().to_owned();
    Entry { word: name.clone(), name, text: text(command.get_about()) }
}

impl Page {
    /// The page of a command that is part of a built one.
    pub fn of(command: &Command) -> Page {
        let path = command.get_bin_name().unwrap_or(command.get_name()).to_owned();
        let mut page = Page {
            summary: text(command.get_about()),
            about: text(command.get_long_about().or(command.get_about())),
            usage: command.clone().render_usage().to_string().trim_start_matches("Usage: ").to_owned(),
            sections: Vec::new(),
            global: Section { heading: "Global options".to_owned(), entries: Vec::new() },
            examples: text(command.get_after_help()),
            path,
        };
        let mut ungrouped: Vec<&Command> = visible(command).collect();
        for (heading, names) in GROUPS.iter().filter(|_| command.get_name() == "grey") {
            for name in *names {
                let grouped = ungrouped.extract_if(.., |below| below.get_name() == *name);
                grouped.for_each(|below| page.add(heading, command_entry(below)));
            }
        }
        ungrouped.into_iter().for_each(|below| page.add("Commands", command_entry(below)));
        let shown = command.get_arguments().filter(|argument| !argument.is_hide_set());
        let (arguments, options): (Vec<&Arg>, Vec<&Arg>) =
            shown.partition(|argument| argument.is_positional());
        arguments.into_iter().for_each(|argument| page.add("Arguments", argument_entry(argument)));
        for option in options {
            let mut entry = argument_entry(option);
            if option.get_id() == "help" {
                "Print help: -h a summary, --help all of it".clone_into(&mut entry.text);
            }
            if option.is_global_set() || option.get_id() == "help" {
                page.global.entries.push(entry);
            } else {
                page.add(option.get_help_heading().unwrap_or("Options"), entry);
            }
        }
        page
    }

    fn add(&mut self, heading: &str, entry: Entry) {
        match self.sections.iter_mut().find(|section| section.heading == heading) {
            Some(section) => section.entries.push(entry),
            None => self.sections.push(Section { heading: heading.to_owned(), entries: vec![entry] }),
        }
    }
}

/// Breaks a text between words, so that no line exceeds `columns`. The first line already has `used` columns, and
/// each further one begins with `indent` spaces.
pub fn wrapped(text: &str, mut used: usize, indent: usize, columns: usize) -> String {
    let mut lines = String::new();
    for word in text.split_whitespace() {
        let width = word.chars().count();
        if !lines.is_empty() {
            let is_full = used + 1 + width > columns;
            lines += &if is_full { format!("\n{:indent$}", "") } else { " ".to_owned() };
            used = if is_full { indent } else { used + 1 };
        }
        lines += word;
        used += width;
    }
    lines + "\n"
}

/// The pages of `grey` and of all its commands, in the order of the help.
#[cfg(test)]
pub fn all_pages() -> Vec<Page> {
    fn add(command: &Command, pages: &mut Vec<Page>) {
        let page = Page::of(command);
        let entries = page.sections.iter().flat_map(|section| &section.entries);
        let below: Vec<&Command> = entries.filter_map(|entry| command.find_subcommand(&entry.word)).collect();
        pages.push(page);
        below.into_iter().for_each(|below| add(below, pages));
    }
    let mut pages = Vec::new();
    add(&super::arguments::Arguments::definition(), &mut pages);
    pages
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The most options of a command that need no subjects.
    const MAX_PLAIN_OPTIONS: usize = 6;

    #[test]
    fn every_command_of_grey_is_in_one_group() {
        let root = crate::cli::usage::arguments::Arguments::definition();
        let grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        assert!(grouped.iter().all(|name| root.find_subcommand(name).is_some()));
        for command in visible(&root).map(Command::get_name) {
            assert_eq!(grouped.iter().filter(|name| **name == command).count(), 1, "{command}");
        }
    }

    #[test]
    fn many_options_of_a_command_have_subjects() {
        for page in all_pages() {
            let options = |section: &Section| {
                section.entries.iter().filter(|entry| entry.word.starts_with('-')).count()
            };
            let plain = page.sections.iter().find(|section| section.heading == "Options").map_or(0, options);
            let all: usize = page.sections.iter().map(options).sum();
            assert!(
                all <= MAX_PLAIN_OPTIONS || plain <= 1,
                "give the options of `{}` a `help_heading`",
                page.path
            );
        }
    }
}
