//! The settings in which runs differ: the parameters of their items, the arguments of their commands, and their variables.
//!
//! `--lr {lr}` in a sweep and `--lr 0.3` in a single run are the same setting, so they share a column.

use std::collections::{BTreeMap, BTreeSet};

use super::Row;
use crate::items::columns_of;

/// The name of an item that has no columns.
const ITEM: &str = "item";
/// The name of all words without an option, if commands have different numbers of them.
const COMMAND: &str = "command";
const SHELLS: [&str; 4] = ["sh", "bash", "dash", "zsh"];

/// Names with their values, in the order of a command.
pub(super) type Settings = Vec<(String, String)>;

/// A command, taken apart as most programs would.
#[derive(Default)]
struct Arguments {
    named: Settings,
    positional: Vec<String>,
}

fn is_option(word: &str) -> bool {
    let name = word.trim_start_matches('-');
    name.len() < word.len() && name.starts_with(char::is_alphabetic)
}

/// Whether a text is a key as Hydra and `make` take them in `KEY=VALUE`.
fn is_key(text: &str) -> bool {
    text.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && text.chars().all(|letter| letter.is_alphanumeric() || "_.-/@".contains(letter))
}

impl Arguments {
    fn of(command: &[String]) -> Arguments {
        let words: Vec<&str> = match command {
            [shell, option, line] if SHELLS.contains(&shell.as_str()) && option == "-c" => {
                line.split_whitespace().collect()
            }
            _ => command.iter().map(String::as_str).collect(),
        };
        let mut arguments = Arguments::default();
        let mut words = words.into_iter().peekable();
        while let Some(word) = words.next() {
            let bare = word.trim_start_matches(['-', '+']);
            if let Some((name, value)) = bare.split_once('=').filter(|(name, _)| is_key(name)) {
                arguments.add(name, value);
            } else if is_option(word) {
                let is_value = |next: &&str| !is_option(next) && !next.starts_with(['&', '|', ';', '<', '>']);
                arguments.add(bare, words.next_if(is_value).unwrap_or("true"));
            } else {
                arguments.positional.push(word.to_owned());
            }
        }
        arguments
    }

    fn add(&mut self, name: &str, value: &str) {
        match self.named.iter_mut().find(|(known, _)| known == name) {
            Some((_, earlier)) => earlier.extend([" ", value]),
            None => self.named.push((name.to_owned(), value.to_owned())),
        }
    }

    /// Gives each word a name. Positions mean the same only if all compared commands have as many words.
    fn named(&self, has_positions: bool) -> Settings {
        let mut settings = Settings::new();
        if has_positions {
            for (position, word) in self.positional.iter().enumerate() {
                settings.push((format!("arg{position}"), word.clone()));
            }
        } else {
            settings.push((COMMAND.to_owned(), self.positional.join(" ")));
        }
        settings.extend_from_slice(&self.named);
        settings
    }
}

fn parameters_of(row: &Row) -> Settings {
    let Some(item) = &row.item else { return Settings::new() };
    columns_of(item).unwrap_or_else(|| vec![(ITEM.to_owned(), item.clone())])
}

/// The parameter for which a value is the placeholder, or its variable in a line of shell.
fn parameter_behind<'a>(value: &str, parameters: &'a Settings) -> Option<&'a String> {
    let mut names = parameters.iter().map(|(name, _)| name);
    if let Some(inner) = value.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) {
        let wanted = if inner.is_empty() { ITEM } else { inner };
        return names.find(|name| *name == wanted);
    }
    let variable = value.trim_matches('"').strip_prefix('$')?.trim_matches(['{', '}']);
    let column = variable.strip_prefix(grey_variables::ITEM)?;
    let letters =
        |text: &str| String::from_iter(text.chars().filter(char::is_ascii_alphanumeric)).to_lowercase();
    let wanted = if column.is_empty() { ITEM.to_owned() } else { letters(column) };
    names.find(|name| letters(name) == wanted)
}

/// The positions of the rows that are compared with each other: the same stage of pipelines, or else all single stages.
fn groups(rows: &[Row]) -> Vec<Vec<usize>> {
    let mut stages = BTreeMap::<&str, BTreeSet<&str>>::new();
    for row in rows {
        stages.entry(&row.job).or_default().insert(&row.name);
    }
    let mut of_pipelines = BTreeSet::new();
    for names in stages.values().filter(|names| names.len() > 1) {
        of_pipelines.extend(names);
    }
    let mut groups = BTreeMap::<Option<&str>, Vec<usize>>::new();
    for (position, row) in rows.iter().enumerate() {
        groups.entry(of_pipelines.get(row.name.as_str()).copied()).or_default().push(position);
    }
    groups.into_values().collect()
}

/// A value with those of the row's parameters in place of their placeholders.
fn filled_in(value: &str, parameters: &Settings) -> String {
    let whole = parameter_behind(value, parameters);
    let mut text = value.to_owned();
    for (name, own) in parameters {
        if whole == Some(name) {
            return own.clone();
        }
        text = text.replace(&format!("{{{name}}}"), own);
    }
    text
}

/// Leaves out the settings that all rows have with the same value.
fn drop_common(rows: &mut [Settings]) {
    // Only the settings of the first row can be the same in all.
    let mut counts = BTreeMap::from_iter(rows.iter().take(1).flatten().map(|setting| (setting.clone(), 0)));
    for setting in rows.iter().flatten() {
        if let Some(count) = counts.get_mut(setting) {
            *count += 1;
        }
    }
    let all = rows.len();
    for settings in rows {
        settings.retain(|setting| counts.get(setting) != Some(&all));
    }
}

/// The arguments and variables of each row that are not written alike in all, with their placeholders.
fn written_differently(rows: &[&Row]) -> Vec<Settings> {
    // The tasks of an array have one command.
    let mut commands = BTreeMap::new();
    for row in rows {
        commands.entry(&row.command).or_insert_with(|| Arguments::of(&row.command));
    }
    let lengths = BTreeSet::from_iter(commands.values().map(|arguments| arguments.positional.len()));
    let named =
        commands.into_iter().map(|(command, arguments)| (command, arguments.named(lengths.len() == 1)));
    let commands = BTreeMap::from_iter(named);
    let options = BTreeSet::from_iter(commands.values().flatten().map(|(name, _)| name));
    let mut all = Vec::new();
    for row in rows {
        let mut settings = commands.get(&row.command).cloned().unwrap_or_default();
        for (name, value) in &row.variables {
            let prefix = if options.contains(name) { "env." } else { "" };
            settings.push((format!("{prefix}{name}"), value.clone()));
        }
        all.push(settings);
    }
    drop_common(&mut all);
    all
}

fn value_of<'a>(settings: &'a Settings, wanted: &str) -> Option<&'a String> {
    settings.iter().find(|(name, _)| name == wanted).map(|(_, value)| value)
}

/// For each row of a group, the settings that another one lacks, or has with another value.
fn of_group(rows: &[&Row]) -> Vec<Settings> {
    let mut all = Vec::from_iter(rows.iter().map(|row| parameters_of(row)));
    let parameters = BTreeSet::from_iter(all.iter().flatten().map(|(name, _)| name.clone()));
    let mut arguments = written_differently(rows);
    let mut passed = Vec::new();
    for (settings, own) in arguments.iter_mut().zip(&all) {
        for (name, value) in settings {
            if let Some(parameter) = parameter_behind(value, own)
                && !passed.iter().any(|(known, _)| known == name)
            {
                passed.push((name.clone(), parameter.clone()));
            }
            *value = filled_in(value, own);
        }
    }
    // An argument shares the column of a parameter only if no row tells them apart.
    for (name, parameter) in passed {
        let agrees = |(own, settings): (&Settings, &Settings)| {
            value_of(own, &parameter).is_none_or(|value| value_of(settings, &name) == Some(value))
        };
        if !all.iter().zip(&arguments).all(agrees) {
            continue;
        }
        for (own, settings) in all.iter_mut().zip(&mut arguments) {
            for (_, value) in settings.extract_if(.., |(other, _)| *other == name) {
                if value_of(own, &parameter).is_none() {
                    own.push((parameter.clone(), value));
                }
            }
        }
    }
    for (own, settings) in all.iter_mut().zip(arguments) {
        for (name, value) in settings {
            let prefix = if parameters.contains(&name) { "arg." } else { "" };
            own.push((format!("{prefix}{name}"), value));
        }
    }
    drop_common(&mut all);
    all
}

/// The same for all rows.
pub(super) fn differing(rows: &[Row]) -> Vec<Settings> {
    // A single run differs from nothing, and its item still tells which one it is.
    if let [row] = rows {
        return vec![parameters_of(row)];
    }
    let mut found = vec![Settings::new(); rows.len()];
    for positions in groups(rows) {
        let group = of_group(&Vec::from_iter(positions.iter().filter_map(|position| rows.get(*position))));
        for (position, settings) in positions.iter().zip(group) {
            if let Some(place) = found.get_mut(*position) {
                *place = settings;
            }
        }
    }
    found
}
