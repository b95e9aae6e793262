//! The flags and variables of a node's settings. They follow from the table of settings, and override keys of the file.

use std::marker::PhantomData;
use std::path::Path;

use clap::builder::{BoolishValueParser, TypedValueParser};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use grey_client::units;
use grey_document::Setting;
use grey_node::config::row::{Flag, Form, LocalUse, Row, Table};
use grey_node::config::{ConfigProblem, Configuration, NodeKind, TABLES};

/// A kind of process, which takes some of the flags.
pub trait Process {
    fn takes(table: &Table, flag: &Flag) -> bool;
}

#[derive(Debug)]
pub struct Server;
#[derive(Debug)]
pub struct Worker;
/// The local cluster of `grey dev`.
pub struct Foreground;
/// The local cluster that other commands start.
pub struct Background;

impl Process for Server {
    fn takes(table: &Table, _: &Flag) -> bool {
        table.readers.contains(&NodeKind::Server)
    }
}

impl Process for Worker {
    fn takes(table: &Table, _: &Flag) -> bool {
        table.readers.contains(&NodeKind::Worker)
    }
}

impl Process for Foreground {
    fn takes(_: &Table, flag: &Flag) -> bool {
        flag.local_use != LocalUse::Never
    }
}

impl Process for Background {
    fn takes(_: &Table, flag: &Flag) -> bool {
        flag.local_use == LocalUse::Always
    }
}

/// A flag with its place in the table of settings.
#[derive(Debug, Clone, Copy)]
struct TableFlag {
    table: &'static Table,
    /// `None` if the flag adds entries to the table.
    row: Option<&'static Row>,
    flag: &'static Flag,
}

/// The flags of a process, in the order of the help.
fn flags_of<P: Process>() -> Vec<TableFlag> {
    let mut flags = Vec::new();
    for table in TABLES {
        if let Some(flag) = &table.entry_flag {
            flags.push(TableFlag { table, row: None, flag });
        }
        for row in table.rows {
            if let Some(flag) = &row.flag {
                flags.push(TableFlag { table, row: Some(row), flag });
            }
        }
    }
    flags.retain(|found| P::takes(found.table, found.flag));
    flags.sort_by_key(|found| found.flag.subject);
    flags
}

impl TableFlag {
    fn argument(&self) -> Arg {
        let flag = self.flag;
        let help = flag.help.or(self.row.map(|row| row.summary)).unwrap_or_default();
        // The parser checks no value, so that one error can list all problems.
        let argument = Arg::new(flag.long)
            .long(flag.long)
            .value_parser(clap::value_parser!(String))
            .help_heading(flag.subject.heading());
        let argument = with_variable(argument, flag.variable);
        if flag.form == Form::Switch {
            return argument.action(ArgAction::SetTrue).help(help);
        }
        let argument = match self.row.and_then(Row::shown_default) {
            Some(default) => argument.help(format!("{help} [default: {default}]")),
            None => argument.help(help),
        };
        let argument = argument.value_name(flag.value_name);
        if flag.form.is_repeated() {
            argument.action(ArgAction::Append).value_delimiter(',')
        } else {
            argument
        }
    }

    /// The keys from the top of the file to a key of the flag's table, or to that table.
    fn path(&self, key: Option<&'static str>) -> Vec<&'static str> {
        self.table.path.split('.').chain(key).collect()
    }

    fn key(&self) -> Option<&'static str> {
        self.row.map(|row| row.key)
    }
}

/// Lets an argument take its value from a variable. An empty variable counts as unset, because Compose and templates
/// make those from `${NAME:-}`.
pub fn with_variable(argument: Arg, variable: &'static str) -> Arg {
    if std::env::var_os(variable).is_some_and(|value| value.is_empty()) {
        return argument;
    }
    // The value may be a token.
    argument.env(variable).hide_env_values(true)
}

/// A path as the configuration needs it.
pub fn absolute(path: impl AsRef<Path>) -> Result<String, String> {
    let shown = path.as_ref().display();
    let path = std::path::absolute(&path).map_err(|error| format!("`{shown}` is not a path: {error}"))?;
    path.into_os_string().into_string().map_err(|_| format!("{shown} is not UTF-8 text"))
}

/// The source of a value. A later one overrides an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Variable,
    Flag,
}

/// A flag or a variable that is set.
#[derive(Debug)]
struct Override {
    of: TableFlag,
    source: Source,
    /// One word, unless the flag may be repeated.
    words: Vec<String>,
}

impl Override {
    /// The name under which the user has set it.
    fn name(&self) -> String {
        match self.source {
            Source::Variable => self.of.flag.variable.to_owned(),
            Source::Flag => format!("--{}", self.of.flag.long),
        }
    }

    /// Sets the value in a configuration. Returns the problems of the words that have the wrong form.
    fn apply(&self, configuration: &mut Configuration) -> Vec<String> {
        if let Some(other) = self.of.flag.replaces {
            configuration.unset(&self.of.path(Some(other)));
        }
        let path = self.of.path(self.of.key());
        let mut set = |below: &[&str], value: Setting| configuration.set(&[&path, below].concat(), value);
        let mut items = Vec::new();
        let mut take = |word: &str| -> Result<(), String> {
            match self.of.flag.form {
                Form::Text => set(&[], word.into()),
                Form::Number if word.parse::<f64>().is_ok() => set(&[], Setting::Bare(word.to_owned())),
                Form::Number => return Err(format!("a number is expected, not `{word}`")),
                Form::Switch if is_on(word)? => set(&[], true.into()),
                // A variable that is off leaves the file's value, as an absent flag does.
                Form::Switch => {}
                Form::Path => set(&[], absolute(word)?.into()),
                Form::Texts => items.push(word.trim().to_owned()),
                Form::Paths => items.push(absolute(word)?),
                Form::Pairs => {
                    let wrong = |_| format!("`{word}` is not written {}", self.of.flag.value_name);
                    let (key, value) = units::variable(word).map_err(wrong)?;
                    set(&[&key], value.into());
                }
                Form::Devices => match units::offered_devices(word)? {
                    (kind, Some(count)) => set(&[&kind], i64::from(count).into()),
                    (kind, None) => set(&[&kind], "auto".into()),
                },
                Form::Mounts => {
                    // The file's `tenants` of this directory still apply.
                    let mount = units::declared_mount(word)?;
                    set(&[&mount.name, "path"], mount.path.unwrap_or_default().into());
                    set(&[&mount.name, "writable"], mount.writable.into());
                }
            }
            Ok(())
        };
        let problems = self.words.iter().filter_map(|word| take(word).err()).collect();
        if !items.is_empty() {
            set(&[], items.into());
        }
        problems
    }

    /// Whether this and another value exclude each other, and neither overrides the other.
    fn conflicts_with(&self, other: &Override) -> bool {
        let replaced = self.of.flag.replaces.map(|key| self.of.path(Some(key)));
        self.source == other.source && replaced == Some(other.of.path(other.of.key()))
    }

    /// Whether a problem concerns this value.
    fn causes(&self, problem: &ConfigProblem) -> bool {
        let field = self.of.path(self.of.key()).join(".");
        match problem.field.strip_prefix(&field) {
            Some("") => true,
            // An entry with a line is one of the file.
            Some(below) => below.starts_with(['.', '[']) && problem.line.is_none(),
            None => false,
        }
    }
}

fn is_on(word: &str) -> Result<bool, String> {
    let parsed = BoolishValueParser::new().parse_ref(&Command::default(), None, word.as_ref());
    parsed.map_err(|_| format!("1, 0, true or false is expected, not `{word}`"))
}

/// The flags and variables that are set for a process.
#[derive(Debug)]
pub struct NodeFlags<P> {
    /// In the order in which they apply.
    overrides: Vec<Override>,
    process: PhantomData<P>,
}

impl<P> NodeFlags<P> {
    /// Overrides the keys of a configuration. Returns a line for each value that has the wrong form.
    pub fn apply(&self, configuration: &mut Configuration) -> Vec<String> {
        let mut problems = Vec::new();
        for (position, one) in self.overrides.iter().enumerate() {
            for problem in one.apply(configuration) {
                problems.push(format!("{}: {problem}", one.name()));
            }
            if let Some(other) = self.overrides.iter().take(position).find(|other| one.conflicts_with(other))
            {
                problems.push(format!(
                    "{} and {} exclude one another; set only one",
                    other.name(),
                    one.name()
                ));
            }
        }
        problems
    }

    /// The line for a problem of the configuration, with the flag or variable from which the value came.
    pub fn explain(&self, problem: &ConfigProblem) -> String {
        match self.overrides.iter().find(|one| one.causes(problem)) {
            Some(cause) => format!("{}, {problem}", cause.name()),
            None => problem.to_string(),
        }
    }
}

impl<P: Process> clap::Args for NodeFlags<P> {
    fn augment_args(command: Command) -> Command {
        command.args(flags_of::<P>().iter().map(TableFlag::argument))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<P: Process> clap::FromArgMatches for NodeFlags<P> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<NodeFlags<P>, clap::Error> {
        let mut overrides = Vec::new();
        for of in flags_of::<P>() {
            let source = match matches.value_source(of.flag.long) {
                Some(ValueSource::CommandLine) => Source::Flag,
                Some(ValueSource::EnvVariable) => Source::Variable,
                _ => continue,
            };
            let words = matches.get_many::<String>(of.flag.long).unwrap_or_default().cloned().collect();
            overrides.push(Override { of, source, words });
        }
        // The flag for a join token replaces the variable for its file, and the reverse.
        overrides.sort_by_key(|one| one.source);
        Ok(NodeFlags { overrides, process: PhantomData })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
