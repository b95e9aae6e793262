//! Settings in TOML, such as the configuration of a node: a file, whose values flags and variables may override.

use std::borrow::Cow;
use std::cell::RefCell;
use std::fmt;
use std::str::FromStr;

use serde::de::DeserializeOwned;

use super::problems::Problems;
use super::section::Section;
use super::syntax::{self, Format, Key, Node, Problem, Value};
use super::typography;

/// The place of a value that is not in the file.
const NOWHERE: usize = usize::MAX;

/// One problem of the settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SettingProblem {
    /// The line of the file, unless the value comes from elsewhere.
    pub line: Option<usize>,
    /// The field, such as `server.listen`; empty if the problem concerns no single one.
    pub field: String,
    /// The problem, and a valid value.
    pub problem: String,
}

impl SettingProblem {
    fn of(text: &str, found: Problem) -> SettingProblem {
        let before = text.as_bytes().get(..found.at);
        SettingProblem {
            line: before.map(|before| before.split(|byte| *byte == b'\n').count()),
            field: found.field.trim_matches('`').to_owned(),
            problem: found.message,
        }
    }
}

impl fmt::Display for SettingProblem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SettingProblem { line, field, problem } = self;
        match (line, field.is_empty()) {
            (None, true) => write!(formatter, "{problem}"),
            (None, false) => write!(formatter, "`{field}`: {problem}"),
            (Some(line), true) => write!(formatter, "line {line}: {problem}"),
            (Some(line), false) => write!(formatter, "line {line}, `{field}`: {problem}"),
        }
    }
}

/// All problems of the settings.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
pub struct SettingsError(pub Vec<SettingProblem>);

impl SettingsError {
    /// A problem of the settings as a whole.
    pub fn whole(problem: impl Into<String>) -> SettingsError {
        SettingsError(vec![SettingProblem { line: None, field: String::new(), problem: problem.into() }])
    }

    fn of(text: &str, (found, more): (Vec<Problem>, usize)) -> SettingsError {
        let others = (more > 0).then(|| Problem::at(NOWHERE, format!("and {more} more problem(s)")));
        SettingsError(found.into_iter().chain(others).map(|found| SettingProblem::of(text, found)).collect())
    }
}

/// The value of a flag or a variable.
#[derive(Debug, Clone)]
pub enum Setting {
    Text(String),
    /// A number or a boolean, as TOML spells it.
    Bare(String),
    Texts(Vec<String>),
}

impl From<&str> for Setting {
    fn from(text: &str) -> Setting {
        Setting::Text(text.to_owned())
    }
}

impl From<String> for Setting {
    fn from(text: String) -> Setting {
        Setting::Text(text)
    }
}

impl From<bool> for Setting {
    fn from(flag: bool) -> Setting {
        Setting::Bare(flag.to_string())
    }
}

impl From<i64> for Setting {
    fn from(number: i64) -> Setting {
        Setting::Bare(number.to_string())
    }
}

impl From<f64> for Setting {
    fn from(number: f64) -> Setting {
        Setting::Bare(number.to_string())
    }
}

impl<T: Into<String>> From<Vec<T>> for Setting {
    fn from(texts: Vec<T>) -> Setting {
        Setting::Texts(texts.into_iter().map(T::into).collect())
    }
}

impl Setting {
    fn node(&self) -> Node<'_> {
        let placed = |value| Node { at: NOWHERE, value };
        placed(match self {
            Setting::Text(text) => Value::Text(Cow::Borrowed(text)),
            Setting::Bare(text) => Value::Bare(text),
            Setting::Texts(texts) => {
                Value::List(texts.iter().map(|text| placed(Value::Text(Cow::Borrowed(text)))).collect())
            }
        })
    }
}

/// The text of a file, and the values that replace or remove some of its own.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    text: String,
    overrides: Vec<(Vec<String>, Option<Setting>)>,
}

impl FromStr for Settings {
    type Err = SettingsError;

    /// Checks the syntax. [`Settings::read`] checks the values.
    fn from_str(text: &str) -> Result<Settings, SettingsError> {
        let settings = Settings { text: text.to_owned(), overrides: Vec::new() };
        settings.document()?;
        Ok(settings)
    }
}

impl Settings {
    /// Sets the value at a path of keys, or removes it.
    pub fn replace(&mut self, path: &[&str], value: Option<Setting>) {
        self.overrides.push((path.iter().map(|key| (*key).to_owned()).collect(), value));
    }

    /// Whether there is a value at a path of keys, valid or not.
    pub fn has(&self, path: &[&str]) -> bool {
        self.document().is_ok_and(|document| document.get(path).is_some())
    }

    /// The text at a path of keys.
    pub fn text(&self, path: &[&str]) -> Option<String> {
        match &self.document().ok()?.get(path)?.value {
            Value::Text(text) => Some(text.to_string()),
            _ => None,
        }
    }

    /// Whether there are only comments and empty tables.
    pub fn is_empty(&self) -> bool {
        fn is_empty(node: &Node) -> bool {
            matches!(&node.value, Value::Table(entries) if entries.iter().all(|(_, value)| is_empty(value)))
        }
        self.document().is_ok_and(|document| is_empty(&document))
    }

    /// Calls `read` with the outermost table. It may return `None` only after it has recorded a problem.
    ///
    /// # Errors
    /// All problems that it has recorded.
    pub fn read<T>(&self, read: impl FnOnce(Section<'_>) -> Option<T>) -> Result<T, SettingsError> {
        let document = self.document()?;
        let problems = RefCell::new(Problems::new(&document));
        let found = read(Section::root(&document, &problems));
        let problems = problems.borrow_mut().take();
        found.filter(|_| problems.0.is_empty()).ok_or_else(|| SettingsError::of(&self.text, problems))
    }

    fn document(&self) -> Result<Node<'_>, SettingsError> {
        let parsed = syntax::parse(Format::Toml, &self.text);
        let mut document =
            parsed.map_err(|problems| SettingsError::of(&self.text, Problems::first(problems)))?;
        // A missing table has no line.
        document.at = NOWHERE;
        for (path, value) in &self.overrides {
            replace(&mut document, path, value.as_ref());
        }
        Ok(document)
    }
}

/// Reads TOML into a type that declares its keys itself, with the diagnosis of task files.
///
/// # Errors
/// The problems of the syntax, or the first one of a value.
pub fn typed_toml<T: DeserializeOwned>(text: &str) -> Result<T, SettingsError> {
    text.parse::<Settings>()?;
    toml::from_str(text).map_err(|error| {
        let at = error.span().map_or(NOWHERE, |span| span.start);
        let message = match typography::found_near(text, at) {
            Some(found) => format!("{}; the text there has {found}", plain(error.message())),
            None => plain(error.message()),
        };
        SettingsError::of(text, (vec![Problem::at(at, message)], 0))
    })
}

/// A message of the deserializer without the names of Rust's types.
fn plain(message: &str) -> String {
    let refused = message.strip_prefix("invalid type: ").or(message.strip_prefix("invalid value: "));
    let Some((found, expected)) = refused.and_then(|rest| rest.rsplit_once(", expected ")) else {
        return message.replace("unknown field", "unknown key").replace("unknown variant", "unknown value");
    };
    let expected = match expected {
        "u8" => "a whole number from 0 to 255",
        "u16" => "a whole number from 0 to 65535",
        "u32" | "u64" => "a whole number from 0",
        "a string" => "a text",
        "a boolean" => "true or false",
        "a sequence" => "a list",
        other if other == "a map" || other.starts_with("struct ") => "a table",
        other => other,
    };
    // The value is left out, because it can be a token.
    let found = match found.split(' ').next().unwrap_or_default() {
        "string" => "this text",
        "integer" | "floating" => "this number",
        "boolean" => "a boolean",
        "sequence" => "a list",
        "map" => "a table",
        _ => "this value",
    };
    format!("{expected} is expected, not {found}")
}

/// Sets or removes the value at a path below a node. A new value makes the tables on its way.
fn replace<'a>(node: &mut Node<'a>, path: &'a [String], value: Option<&'a Setting>) {
    let Some((name, rest)) = path.split_first() else { return };
    let empty = || Node { at: NOWHERE, value: Value::Table(Vec::new()) };
    if value.is_some() && !matches!(node.value, Value::Table(_)) {
        *node = empty();
    }
    let Value::Table(entries) = &mut node.value else { return };
    let key = Key { at: NOWHERE, name: Cow::Borrowed(name) };
    if rest.is_empty() {
        entries.retain(|(other, _)| other.name != key.name);
        entries.extend(value.map(|value| (key, value.node())));
    } else if let Some((_, inner)) = entries.iter_mut().find(|(other, _)| other.name == key.name) {
        replace(inner, rest, value);
    } else if value.is_some() {
        let mut inner = empty();
        replace(&mut inner, rest, value);
        entries.push((key, inner));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(settings: &Settings) -> Result<u64, String> {
        let read = settings.read(|mut root| {
            let mut server = root.section("server");
            let port = server.number("port");
            server.end();
            Some(port.unwrap_or_default())
        });
        read.map_err(|error| error.to_string())
    }

    #[test]
    fn problem_has_a_line_only_if_its_value_is_in_the_file() {
        let mut settings: Settings = "# A node.\n[server]\nport = -1\n".parse().unwrap();
        assert_eq!(port(&settings).unwrap_err(), "line 3, `server.port`: it is -1; it must not be negative");
        settings.replace(&["server", "port"], Some((-2).into()));
        assert_eq!(port(&settings).unwrap_err(), "`server.port`: it is -2; it must not be negative");
        settings.replace(&["server", "port"], Some(7.into()));
        assert_eq!(port(&settings), Ok(7));
        settings.replace(&["server", "port"], None);
        settings.replace(&["worker", "port"], None);
        assert!(settings.is_empty() && settings.has(&["server"]) && !settings.has(&["worker"]));
    }

    #[test]
    fn whole_numbers_have_every_spelling_of_toml() {
        let read = |text: &str| port(&format!("server.port = {text}").parse().unwrap());
        for text in ["1000", "+1_000", "0x3e8", "0o1750", "0b11_1110_1000"] {
            assert_eq!(read(text), Ok(1_000), "{text}");
        }
        for text in ["1e3", "1000.0", "'1000'", "true", "2026-12-17", "[1]", "9223372036854775808"] {
            assert!(read(text).unwrap_err().contains("a whole number is expected"), "{text}");
        }
    }

    #[test]
    fn mistakes_that_cannot_be_seen_are_named_as_in_task_files() {
        for (text, said) in [
            ("[server]\nport\u{a0}= 1\n", "no-break space"),
            ("```toml\n[server]\n```\n", "line 1: the file begins with a Markdown fence"),
            ("[server]\nname = \u{201c}a\u{201d}\n", "curly quote"),
        ] {
            let error = text.parse::<Settings>().unwrap_err().to_string();
            assert!(error.contains(said), "{error}");
        }
        assert!(port(&"server.trop = 1".parse().unwrap()).unwrap_err().ends_with("did you mean `port`?"));
    }

    #[test]
    fn problems_beyond_the_limit_are_counted() {
        let keys: String = (0..60).map(|number| format!("server.key{number} = 1\n")).collect();
        assert!(port(&keys.parse().unwrap()).unwrap_err().ends_with("\nand 10 more problem(s)"));
    }
}
