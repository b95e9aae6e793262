//! The shapes of a task file's values. The reader and the JSON Schema both follow them, so that they agree.

use serde_json::Value as Json;

/// The shape of a value.
pub enum Shape {
    /// A text. Numbers, truth values and dates keep their spelling.
    Text(&'static Rule),
    /// One of several words.
    Word(&'static [&'static str]),
    /// A whole number, both ends included.
    Whole(u64, u64),
    /// `true` or `false`.
    Flag,
    /// `true` or `false`, which become `on` and `off`, or one of these words.
    Switch(&'static [&'static str]),
    Amount(&'static Amount),
    /// Program and arguments. A single text could mean a program or a line of shell.
    Command,
    /// A list with these limits of its length. One value may stand for a list of its own.
    List(&'static Shape, usize, usize),
    /// The user's own keys, at most this many.
    Map(&'static Rule, &'static Shape, usize),
    Table(&'static Table),
    /// Any values. Each becomes a text.
    Items,
    /// Names with their values, in the order of the file.
    Grid,
}

/// A rule for texts.
pub struct Rule {
    pub accepts: fn(&str) -> bool,
    /// The rule, to follow "it must".
    pub must: &'static str,
    /// The rule as keywords of a JSON Schema.
    pub schema: fn() -> Json,
}

/// A quantity with a unit.
pub struct Amount {
    /// Its name in the manual.
    #[cfg_attr(not(test), expect(dead_code, reason = "a test writes the manual"))]
    pub kind: &'static str,
    pub parse: fn(&str) -> Result<u64, String>,
    /// The least and the largest amount, in the smallest unit.
    pub from: u64,
    pub to: u64,
    /// Writes an amount as `parse` reads it.
    pub written: fn(u64) -> String,
    /// Whether a number without a unit has a meaning.
    pub may_be_number: bool,
    pub example: &'static str,
    /// The texts that `parse` reads, as a regular expression for the schema.
    pub pattern: &'static str,
    /// Texts that match `pattern` and are still refused.
    pub except: Option<&'static str>,
}

/// A key of a table.
pub struct Field {
    pub name: &'static str,
    pub about: &'static str,
    pub shape: Shape,
    /// Its name in the HTTP API.
    pub api: &'static str,
    pub merge: Merge,
    /// Its flag of `grey run`.
    pub flag: Option<Flag>,
}

/// A key that has the same name in the HTTP API, replaces its default, and has no flag.
pub const fn field(name: &'static str, about: &'static str, shape: Shape) -> Field {
    Field { name, about, shape, api: name, merge: Merge::Replace, flag: None }
}

impl Field {
    pub const fn api(self, api: &'static str) -> Field {
        Field { api, ..self }
    }

    pub const fn merge(self, merge: Merge) -> Field {
        Field { merge, ..self }
    }

    pub const fn flag(self, flag: Flag) -> Field {
        Field { flag: Some(flag), ..self }
    }
}

/// How the value of a task and that of `defaults` combine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Merge {
    Replace,
    /// The task's table replaces the default one, and a note names the keys that it loses.
    ReplaceWithNote,
    /// The task's list or table adds to the default one.
    Add,
}

/// A flag of `grey run`. One for a list or a table may be repeated.
#[derive(Clone, Copy)]
pub struct Flag {
    pub long: &'static str,
    pub short: Option<char>,
    pub value_name: &'static str,
    /// Its heading in the help.
    pub subject: &'static str,
    /// Its help, if that of the key does not fit.
    pub help: Option<&'static str>,
    pub form: Form,
    /// The reason why 2 values for one key of a table are refused. Without one, the last value counts.
    pub conflict: Option<&'static str>,
}

/// The form of a flag's value.
#[derive(Clone, Copy)]
pub enum Form {
    /// As in a task file.
    Plain,
    /// A path of this machine, which need not be UTF-8.
    Path,
    /// The function makes 1 or several items of the key's list, or a table with one of its entries.
    Own(fn(&str) -> Result<Json, String>),
}

/// A flag with the value and the help of its key.
pub const fn flag(long: &'static str, value_name: &'static str, subject: &'static str) -> Flag {
    Flag { long, short: None, value_name, subject, help: None, form: Form::Plain, conflict: None }
}

impl Flag {
    pub const fn short(self, letter: char) -> Flag {
        Flag { short: Some(letter), ..self }
    }

    pub const fn help(self, help: &'static str) -> Flag {
        Flag { help: Some(help), ..self }
    }

    pub const fn form(self, form: Form) -> Flag {
        Flag { form, ..self }
    }

    pub const fn conflict(self, reason: &'static str) -> Flag {
        Flag { conflict: Some(reason), ..self }
    }
}

/// A table with known keys.
pub struct Table {
    pub name: &'static str,
    pub about: &'static str,
    pub fields: &'static [&'static [Field]],
    /// Keys that must be there.
    pub required: &'static [&'static str],
    /// Keys of which exactly one must be there.
    pub one_of: &'static [&'static str],
    /// Keys of which at most one may be there.
    pub exclusive: &'static [&'static str],
    /// The key that a value without a table stands for.
    pub short_for: Option<&'static str>,
    /// Whether the table may be null, which equals a missing one.
    pub may_be_null: bool,
    /// Whether the right keys are checked further when others are wrong.
    pub is_useful_in_part: bool,
    /// Further keywords of the JSON Schema.
    pub schema: Option<fn() -> Json>,
}

impl Table {
    pub fn fields(&self) -> impl Iterator<Item = &'static Field> + Clone {
        self.fields.iter().copied().flatten()
    }

    pub fn field(&self, name: &str) -> Option<&'static Field> {
        self.fields().find(|field| field.name == name)
    }

    /// The shape that a value without a table has.
    pub fn short(&self) -> Option<&'static Field> {
        self.short_for.and_then(|name| self.field(name))
    }
}

impl Shape {
    /// The JSON types of the shape and of its short forms.
    pub fn types(&self) -> Vec<&'static str> {
        match self {
            Shape::Text(_) => vec!["string", "number", "boolean"],
            Shape::Word(_) => vec!["string"],
            Shape::Whole(..) => vec!["integer", "string"],
            Shape::Flag => vec!["boolean"],
            Shape::Amount(amount) if amount.may_be_number => vec!["string", "number"],
            Shape::Amount(_) => vec!["string"],
            Shape::Command => vec!["array", "string"],
            Shape::Items => vec!["array"],
            Shape::List(of, ..) => [vec!["array"], of.types()].concat(),
            Shape::Switch(_) => vec!["boolean", "string"],
            Shape::Map(..) | Shape::Grid => vec!["object"],
            Shape::Table(table) => {
                let short = table.short().map(|field| field.shape.types());
                [vec!["object"], short.unwrap_or_default()].concat()
            }
        }
    }
}
