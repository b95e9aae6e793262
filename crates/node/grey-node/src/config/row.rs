//! The parts of the [table of settings](super::TABLES).

use super::NodeKind;

/// A table of the configuration file.
#[derive(Debug, Clone, Copy)]
pub struct Table {
    /// Its keys from the top of the file, with dots.
    pub path: &'static str,
    /// The kinds of node that read it.
    pub readers: &'static [NodeKind],
    /// Sentences about the whole table; may be empty.
    pub text: &'static str,
    /// The page with more about it, from `docs`.
    pub page: Option<&'static str>,
    /// Whether the file has a list of such tables.
    pub is_repeated: bool,
    /// The flag that adds entries, if operators choose the keys.
    pub entry_flag: Option<Flag>,
    pub rows: &'static [Row],
}

pub(super) const fn table(path: &'static str, readers: &'static [NodeKind], text: &'static str) -> Table {
    Table { path, readers, text, page: None, is_repeated: false, entry_flag: None, rows: &[] }
}

impl Table {
    pub(super) const fn page(self, page: &'static str) -> Table {
        Table { page: Some(page), ..self }
    }

    pub(super) const fn repeated(self) -> Table {
        Table { is_repeated: true, ..self }
    }

    pub(super) const fn entry_flag(self, flag: Flag) -> Table {
        Table { entry_flag: Some(flag), ..self }
    }

    pub(super) const fn rows(self, rows: &'static [Row]) -> Table {
        Table { rows, ..self }
    }
}

/// One setting.
#[derive(Debug, Clone, Copy)]
pub struct Row {
    pub key: &'static str,
    /// A value in TOML.
    pub example: &'static str,
    /// The meaning without a full stop, for the help and the manual.
    pub summary: &'static str,
    /// Further sentences for the manual; may be empty.
    pub details: &'static str,
    pub fallback: Fallback,
    /// The page with more about it, from `docs`.
    pub page: Option<&'static str>,
    /// Whether it excludes the key before it, so that the example file has it as a comment.
    pub is_alternative: bool,
    pub flag: Option<Flag>,
}

/// The behaviour without a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fallback {
    /// The setting is required, or does nothing unless it is set.
    None,
    /// The example applies. A test compares it with the value that a node takes.
    Example,
    Described(&'static str),
}

pub(super) const fn row(key: &'static str, example: &'static str, summary: &'static str) -> Row {
    Row {
        key,
        example,
        summary,
        details: "",
        fallback: Fallback::None,
        page: None,
        is_alternative: false,
        flag: None,
    }
}

impl Row {
    /// The default for people.
    pub fn shown_default(&self) -> Option<&'static str> {
        match self.fallback {
            Fallback::None => None,
            Fallback::Example => Some(self.example.trim_matches('"')),
            Fallback::Described(text) => Some(text),
        }
    }

    pub(super) const fn example(self, example: &'static str) -> Row {
        Row { example, ..self }
    }

    pub(super) const fn details(self, details: &'static str) -> Row {
        Row { details, ..self }
    }

    pub(super) const fn example_is_default(self) -> Row {
        Row { fallback: Fallback::Example, ..self }
    }

    pub(super) const fn by_default(self, text: &'static str) -> Row {
        Row { fallback: Fallback::Described(text), ..self }
    }

    pub(super) const fn page(self, page: &'static str) -> Row {
        Row { page: Some(page), ..self }
    }

    pub(super) const fn alternative(self) -> Row {
        Row { is_alternative: true, ..self }
    }

    pub(super) const fn flag(self, flag: Flag) -> Row {
        Row { flag: Some(flag), ..self }
    }
}

/// The flag and the variable of a setting.
#[derive(Debug, Clone, Copy)]
pub struct Flag {
    /// The name without its dashes.
    pub long: &'static str,
    pub variable: &'static str,
    /// The name of its value in the help; empty for a switch.
    pub value_name: &'static str,
    pub subject: Subject,
    pub form: Form,
    /// The help, if the row's summary does not suit a flag.
    pub help: Option<&'static str>,
    /// Another key of the same table, which this flag removes from the file.
    pub replaces: Option<&'static str>,
    pub local_use: LocalUse,
}

/// The headings of flags in the help, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Node,
    Joining,
    Monitoring,
    Resources,
    Retention,
    Tenants,
    Replication,
    Backups,
}

impl Subject {
    pub fn heading(self) -> &'static str {
        match self {
            Subject::Node => "Node",
            Subject::Joining => "Joining",
            Subject::Monitoring => "Monitoring",
            Subject::Resources => "Resources for tasks",
            Subject::Retention => "Retention",
            Subject::Tenants => "Tenants",
            Subject::Replication => "Replication",
            Subject::Backups => "Backups",
        }
    }
}

/// The way from the words of a flag to a value of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Text,
    Number,
    /// It takes no value, and turns the setting on.
    Switch,
    /// A path, which may be relative.
    Path,
    /// Texts, which replace the list of the file.
    Texts,
    /// Paths, which replace the list of the file.
    Paths,
    /// Entries of a table, as `KEY=VALUE`.
    Pairs,
    /// Entries of a table, as `KIND=COUNT` or `auto`.
    Devices,
    /// Entries of a table, as `NAME=PATH[:rw]`.
    Mounts,
}

impl Form {
    /// Whether the flag may be repeated, and commas separate its values.
    pub fn is_repeated(self) -> bool {
        match self {
            Form::Text | Form::Number | Form::Switch | Form::Path => false,
            Form::Texts | Form::Paths | Form::Pairs | Form::Devices | Form::Mounts => true,
        }
    }
}

/// The local clusters that take a flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalUse {
    Never,
    /// Only `grey dev`. The background process outlives the shell whose variables it has.
    Foreground,
    Always,
}

pub(super) const fn flag(
    long: &'static str,
    variable: &'static str,
    value_name: &'static str,
    subject: Subject,
) -> Flag {
    Flag {
        long,
        variable,
        value_name,
        subject,
        form: Form::Text,
        help: None,
        replaces: None,
        local_use: LocalUse::Never,
    }
}

pub(super) const fn switch(long: &'static str, variable: &'static str, subject: Subject) -> Flag {
    flag(long, variable, "", subject).form(Form::Switch)
}

impl Flag {
    pub(super) const fn form(self, form: Form) -> Flag {
        Flag { form, ..self }
    }

    pub(super) const fn help(self, help: &'static str) -> Flag {
        Flag { help: Some(help), ..self }
    }

    pub(super) const fn replaces(self, key: &'static str) -> Flag {
        Flag { replaces: Some(key), ..self }
    }

    pub(super) const fn local(self) -> Flag {
        Flag { local_use: LocalUse::Always, ..self }
    }

    pub(super) const fn foreground(self) -> Flag {
        Flag { local_use: LocalUse::Foreground, ..self }
    }
}
