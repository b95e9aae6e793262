//! The tree of a file in any format. Every value has its place and its spelling.

use std::borrow::Cow;
use std::fmt;

use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use serde_saphyr::options::{DuplicateKeyPolicy, NonFiniteFloatPolicy};
use serde_saphyr::{DefaultMessageFormatter, MessageFormatter, Spanned};
use toml::de::{DeTable, DeValue};

use super::typography;

/// The deepest nesting of a JSON document. The parsers of TOML and YAML have such a limit themselves.
const MAX_JSON_DEPTH: usize = 64;
/// The most values of a YAML document: several for each of the tasks that a list may make.
const MAX_YAML_NODES: usize = 8_000_000;

const NO_BREAK_SPACE: char = '\u{a0}';

/// A format of task files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Toml,
    Yaml,
    Json,
}

impl Format {
    /// The format that the name of a file stands for.
    pub fn of(extension: &str) -> Option<Format> {
        match extension.to_ascii_lowercase().as_str() {
            "toml" => Some(Format::Toml),
            "yaml" | "yml" => Some(Format::Yaml),
            "json" => Some(Format::Json),
            _ => None,
        }
    }
}

/// A value, and the byte of the file at which it begins.
#[derive(Debug)]
pub struct Node<'a> {
    pub at: usize,
    pub value: Value<'a>,
}

impl<'a> Node<'a> {
    /// The value at a path of keys.
    pub fn get(&self, path: &[&str]) -> Option<&Node<'a>> {
        path.iter().try_fold(self, |node, name| match &node.value {
            Value::Table(entries) => {
                entries.iter().find(|(key, _)| key.name == **name).map(|(_, value)| value)
            }
            _ => None,
        })
    }
}

#[derive(Debug)]
pub enum Value<'a> {
    /// `null`, `~`, or nothing at all, as the file has it.
    Null(&'a str),
    /// A number, a truth value or a date without quotes, as the file has it.
    Bare(&'a str),
    Text(Cow<'a, str>),
    List(Vec<Node<'a>>),
    /// Keys and values in the order of the file.
    Table(Vec<(Key<'a>, Node<'a>)>),
}

#[derive(Debug)]
pub struct Key<'a> {
    pub at: usize,
    pub name: Cow<'a, str>,
}

/// A problem at a byte of the file.
#[derive(Debug)]
pub struct Problem {
    pub at: usize,
    /// The field, for people; empty for a syntax error.
    pub field: String,
    pub message: String,
}

impl Problem {
    pub fn at(at: usize, message: impl Into<String>) -> Problem {
        Problem { at, field: String::new(), message: message.into() }
    }
}

/// Parses a document.
///
/// # Errors
/// All syntax errors that the format's parser finds.
pub fn parse(format: Format, text: &str) -> Result<Node<'_>, Vec<Problem>> {
    let parsed = match format {
        Format::Toml => toml(text),
        Format::Yaml => yaml(text).map_err(|problem| vec![problem]),
        Format::Json => json(text).map_err(|problem| vec![problem]),
    };
    let with_causes = |problems: Vec<Problem>| -> Vec<Problem> {
        if text.trim_start().starts_with("```") {
            return vec![Problem::at(0, "the file begins with a Markdown fence; remove the lines with ```")];
        }
        let line_start = |problem: &Problem| Some(text.get(..problem.at)?.rfind('\n')? + 1);
        if let Some(at) = problems.iter().filter_map(line_start).find(|at| text[*at..].starts_with("```")) {
            return vec![Problem::at(at, "this is a Markdown fence; remove the lines with ```")];
        }
        problems.into_iter().map(|problem| with_cause(format, text, problem)).collect()
    };
    parsed.map_err(with_causes).map_err(|mut problems| {
        if let Some(first) = problems.first_mut()
            && !line_at(text, first.at).contains(NO_BREAK_SPACE)
            && let Some(found) = typography::found_near(text, first.at)
        {
            first.message.push_str(&format!("; the text there has {found}"));
        }
        problems
    })
}

/// The line that has this byte.
fn line_at(text: &str, at: usize) -> &str {
    let begins = text.get(..at).unwrap_or(text).rfind('\n').map_or(0, |end| end + 1);
    text[begins..].lines().next().unwrap_or_default()
}

/// Adds the cause of a syntax error, if the text at its place shows one.
fn with_cause(format: Format, text: &str, problem: Problem) -> Problem {
    let (before, after) = text.split_at_checked(problem.at).unwrap_or((text, ""));
    let line = line_at(text, problem.at);
    let indentation = &line[..line.len() - line.trim_start().len()];
    let cause = match format {
        _ if line.contains(NO_BREAK_SPACE) => {
            "the line has a no-break space, which looks like an ordinary one; write a normal space"
        }
        Format::Json if after.starts_with('}') && before.trim_end().ends_with(',') => {
            "remove the comma before `}`"
        }
        Format::Json if after.starts_with(['/', '#']) => "JSON has no comments",
        Format::Toml if before.ends_with('\\') => "write the text in single quotes, or each `\\` twice",
        Format::Yaml if indentation.contains('\t') => "indent with spaces",
        // The parser of YAML often names only the line.
        Format::Yaml if line.split([' ', '[', ',']).any(|word| word.starts_with(['*', '&', '!'])) => {
            "a text that begins with `*`, `&` or `!` needs quotes, such as \"*.csv\""
        }
        Format::Yaml if !indentation.is_empty() || line.matches(": ").count() > 1 => {
            "compare the indentation with the line above, or quote a text with `: `"
        }
        _ => return problem,
    };
    Problem { message: format!("{}; {cause}", problem.message), ..problem }
}

fn toml(text: &str) -> Result<Node<'_>, Vec<Problem>> {
    let (table, errors) = DeTable::parse_recoverable(text);
    if errors.is_empty() {
        return Ok(toml_node(text, 0, DeValue::Table(table.into_inner())));
    }
    // Keys of both tables would be duplicates, too.
    let mut tables = text.match_indices("\n[task]").map(|(at, _)| at + 1);
    let first = if text.starts_with("[task]") { Some(0) } else { tables.next() };
    if let (Some(_), Some(second)) = (first, tables.next()) {
        return Err(vec![Problem::at(
            second,
            "`[task]` is a single table; write `[[task]]` before each task",
        )]);
    }
    let problem = |error: toml::de::Error| {
        let at = error.span().map_or(0, |span| span.start);
        Problem::at(at, error.message())
    };
    Err(errors.into_iter().map(problem).collect())
}

fn toml_node<'a>(text: &'a str, at: usize, value: DeValue<'a>) -> Node<'a> {
    let node = |value: toml::Spanned<DeValue<'a>>| {
        let span = value.span();
        match value.into_inner() {
            value @ (DeValue::String(_) | DeValue::Array(_) | DeValue::Table(_)) => {
                toml_node(text, span.start, value)
            }
            _ => Node { at: span.start, value: Value::Bare(text.get(span).unwrap_or_default()) },
        }
    };
    let value = match value {
        DeValue::String(text) => Value::Text(text),
        DeValue::Array(items) => Value::List(items.into_iter().map(node).collect()),
        DeValue::Table(entries) => {
            let entries = entries.into_iter();
            let mut entries: Vec<(Key, Node)> = entries
                .map(|(key, value)| (Key { at: key.span().start, name: key.into_inner() }, node(value)))
                .collect();
            entries.sort_by_key(|(key, _)| key.at);
            Value::Table(entries)
        }
        _ => Value::Null(""),
    };
    Node { at, value }
}

/// A YAML value. The text of a bare one is still to be taken from the document.
struct Yaml<'a> {
    at: usize,
    length: usize,
    value: YamlValue<'a>,
}

enum YamlValue<'a> {
    Null,
    Bare,
    Text(Cow<'a, str>),
    List(Vec<Yaml<'a>>),
    Table(Vec<(Key<'a>, Yaml<'a>)>),
}

fn yaml(text: &str) -> Result<Node<'_>, Problem> {
    // A mark at the end begins no other document. The line break before it can belong to a block text.
    let before_mark = text.trim_end().strip_suffix("---").filter(|before| before.ends_with('\n'));
    let text = before_mark.unwrap_or(text);
    let options = serde_saphyr::options! {
        duplicate_keys: DuplicateKeyPolicy::PassThrough,
        non_finite_float_policy: NonFiniteFloatPolicy::PassThrough,
        budget: serde_saphyr::budget! {
            max_nodes: MAX_YAML_NODES,
            max_events: 2 * MAX_YAML_NODES,
            max_aliases: MAX_YAML_NODES,
            max_anchors: MAX_YAML_NODES,
            max_merge_keys: MAX_YAML_NODES,
            // All tasks of a file may use one anchor. The limit on replayed events bounds their size.
            enforce_alias_anchor_ratio: false,
        },
    };
    let document = serde_saphyr::from_str_with_options::<Yaml>(text, options);
    document.map(|document| yaml_node(text, document)).map_err(|error| {
        let place = error.location();
        let at = place.map_or(0, |place| match place.span().byte_offset() {
            Some(at) => usize::try_from(at).unwrap_or(0),
            None => line_start(text, place.line()),
        });
        match error.without_snippet() {
            serde_saphyr::Error::MultipleDocuments { .. } => {
                Problem::at(at, "a second document begins here; write each job into a file of its own")
            }
            serde_saphyr::Error::NullIntoString { .. } => {
                Problem::at(at, "a key is missing or null; write it in quotes")
            }
            other => Problem::at(at, DefaultMessageFormatter.format_message(other)),
        }
    })
}

/// The first byte of a line, which counts from 1.
fn line_start(text: &str, line: u64) -> usize {
    let before = usize::try_from(line.saturating_sub(1)).unwrap_or(usize::MAX);
    text.split_inclusive('\n').take(before).map(str::len).sum()
}

fn yaml_node<'a>(text: &'a str, node: Yaml<'a>) -> Node<'a> {
    let spelled = || text.get(node.at..node.at.saturating_add(node.length)).unwrap_or_default().trim();
    let value = match node.value {
        YamlValue::Null => Value::Null(spelled()),
        // A tag such as `!!int` makes a number of a text in quotes.
        YamlValue::Bare => Value::Bare(spelled().trim_matches(['"', '\''])),
        YamlValue::Text(text) => Value::Text(text),
        YamlValue::List(items) => Value::List(items.into_iter().map(|item| yaml_node(text, item)).collect()),
        YamlValue::Table(entries) => {
            Value::Table(entries.into_iter().map(|(key, value)| (key, yaml_node(text, value))).collect())
        }
    };
    Node { at: node.at, value }
}

impl<'de> Deserialize<'de> for Yaml<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Yaml<'de>, D::Error> {
        let found = Spanned::<YamlValue>::deserialize(deserializer)?;
        let span = found.defined.span();
        let number =
            |number: Option<u64>| number.and_then(|number| usize::try_from(number).ok()).unwrap_or(0);
        Ok(Yaml { at: number(span.byte_offset()), length: number(span.byte_len()), value: found.value })
    }
}

impl<'de> Deserialize<'de> for YamlValue<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<YamlValue<'de>, D::Error> {
        deserializer.deserialize_any(YamlVisitor)
    }
}

struct YamlVisitor;

impl<'de> Visitor<'de> for YamlVisitor {
    type Value = YamlValue<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<YamlValue<'de>, E> {
        Ok(YamlValue::Null)
    }

    fn visit_bool<E>(self, _: bool) -> Result<YamlValue<'de>, E> {
        Ok(YamlValue::Bare)
    }

    fn visit_i64<E>(self, _: i64) -> Result<YamlValue<'de>, E> {
        Ok(YamlValue::Bare)
    }

    fn visit_u64<E>(self, _: u64) -> Result<YamlValue<'de>, E> {
        Ok(YamlValue::Bare)
    }

    fn visit_i128<E>(self, _: i128) -> Result<YamlValue<'de>, E> {
        Ok(YamlValue::Bare)
    }

    fn visit_u128<E>(self, _: u128) -> Result<YamlValue<'de>, E> {
        Ok(YamlValue::Bare)
    }

    fn visit_f64<E>(self, _: f64) -> Result<YamlValue<'de>, E> {
        Ok(YamlValue::Bare)
    }

    fn visit_str<E>(self, text: &str) -> Result<YamlValue<'de>, E> {
        Ok(YamlValue::Text(Cow::Owned(text.to_owned())))
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<YamlValue<'de>, E> {
        Ok(YamlValue::Text(Cow::Borrowed(text)))
    }

    fn visit_string<E>(self, text: String) -> Result<YamlValue<'de>, E> {
        Ok(YamlValue::Text(Cow::Owned(text)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<YamlValue<'de>, A::Error> {
        let mut found = Vec::new();
        while let Some(item) = items.next_element()? {
            found.push(item);
        }
        Ok(YamlValue::List(found))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<YamlValue<'de>, A::Error> {
        let mut found = Vec::new();
        while let Some(key) = entries.next_key::<Spanned<String>>()? {
            let at = key.defined.span().byte_offset().and_then(|at| usize::try_from(at).ok());
            found.push((Key { at: at.unwrap_or(0), name: Cow::Owned(key.value) }, entries.next_value()?));
        }
        Ok(YamlValue::Table(found))
    }
}

fn json(text: &str) -> Result<Node<'_>, Problem> {
    let document: &RawValue = serde_json::from_str(text).map_err(|error| json_problem(text, &error))?;
    json_node(text, document, 0)
}

/// The problem that an error of the parser of JSON has found in a text.
pub fn json_problem(text: &str, error: &serde_json::Error) -> Problem {
    // `serde_json` only shows its message together with the place, which a problem has apart.
    let mut message = error.to_string();
    if error.line() > 0 {
        let place = format!(" at line {} column {}", error.line(), error.column());
        message.truncate(message.len().saturating_sub(place.len()));
    }
    Problem::at(line_start(text, error.line() as u64) + error.column().saturating_sub(1), message)
}

/// The entries of an object, also those whose key it has already.
struct Entries<'a>(Vec<(&'a RawValue, &'a RawValue)>);

impl<'de: 'a, 'a> Deserialize<'de> for Entries<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Entries<'a>, D::Error> {
        struct EntriesVisitor;

        impl<'de> Visitor<'de> for EntriesVisitor {
            type Value = Entries<'de>;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Entries<'de>, A::Error> {
                let mut found = Vec::new();
                while let Some(entry) = entries.next_entry()? {
                    found.push(entry);
                }
                Ok(Entries(found))
            }
        }

        deserializer.deserialize_map(EntriesVisitor)
    }
}

fn json_node<'a>(text: &'a str, raw: &'a RawValue, depth: usize) -> Result<Node<'a>, Problem> {
    let source = raw.get();
    let at = (source.as_ptr() as usize).saturating_sub(text.as_ptr() as usize);
    let wrong = |error: serde_json::Error| {
        let problem = json_problem(source, &error);
        Problem { at: at + problem.at, ..problem }
    };
    if depth > MAX_JSON_DEPTH {
        return Err(Problem::at(at, format!("the values are nested more than {MAX_JSON_DEPTH} times")));
    }
    let value = match source.as_bytes().first() {
        Some(b'{') => {
            let Entries(entries) = serde_json::from_str(source).map_err(wrong)?;
            let entry = |(key, value): (&'a RawValue, &'a RawValue)| {
                let key = json_node(text, key, depth + 1)?;
                let name = if let Value::Text(name) = key.value { name } else { Cow::Borrowed("") };
                Ok((Key { at: key.at, name }, json_node(text, value, depth + 1)?))
            };
            Value::Table(entries.into_iter().map(entry).collect::<Result<_, Problem>>()?)
        }
        Some(b'[') => {
            let items: Vec<&RawValue> = serde_json::from_str(source).map_err(wrong)?;
            let items = items.into_iter().map(|item| json_node(text, item, depth + 1));
            Value::List(items.collect::<Result<_, Problem>>()?)
        }
        Some(b'"') => Value::Text(match serde_json::from_str::<&str>(source) {
            Ok(text) => Cow::Borrowed(text),
            Err(_) => Cow::Owned(serde_json::from_str(source).map_err(wrong)?),
        }),
        Some(b'n') => Value::Null(source),
        _ => Value::Bare(source),
    };
    Ok(Node { at, value })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The value at a key of the only task's `each`.
    fn items(format: Format, text: &str) -> Vec<String> {
        let document = parse(format, text).unwrap();
        let Value::Table(entries) = document.value else { panic!("a table was expected") };
        let Some((_, Node { value: Value::List(items), .. })) = entries.into_iter().next_back() else {
            panic!("a list was expected")
        };
        let spelled = |node: Node| match node.value {
            Value::Bare(text) => format!("{text} at {}", node.at),
            Value::Text(text) => format!("'{text}' at {}", node.at),
            Value::Null(text) => format!("null {text}"),
            _ => "more".to_owned(),
        };
        items.into_iter().map(spelled).collect()
    }

    #[test]
    fn document_keeps_spelling_and_place_of_values() {
        assert_eq!(
            items(Format::Yaml, "a: 1\nb: [007, no, \"3.10\", 1e999, .inf, ~, 2026-12-17, !!int \"3\"]"),
            [
                "007 at 9",
                "no at 14",
                "'3.10' at 18",
                "1e999 at 26",
                ".inf at 33",
                "null ~",
                "'2026-12-17' at 42",
                "3 at 60"
            ]
        );
        assert_eq!(
            items(Format::Toml, "a = 1\nb = [0x10, 1_0, 3.10, 2026-12-17, 'x']"),
            ["0x10 at 11", "1_0 at 17", "3.10 at 22", "2026-12-17 at 28", "'x' at 40"]
        );
        assert_eq!(
            items(Format::Json, "{\"a\": 1,\n \"b\": [1.10, \"\\u00e4\", null, 1E2]}"),
            ["1.10 at 16", "'ä' at 22", "null null", "1E2 at 38"]
        );
    }

    #[test]
    fn syntax_errors_name_causes_that_cannot_be_seen() {
        for (format, text, said) in [
            (Format::Yaml, "```yaml\na: 1\n```\n", "Markdown fence"),
            (Format::Toml, "a = 1\nb =\u{a0}1\n", "no-break space"),
            (Format::Json, "{\"a\": 1,\n}", "remove the comma"),
            (Format::Json, "{\"a\": // one\n1}", "no comments"),
            (Format::Yaml, "a:\n  - b\n c: 1\n", "compare the indentation"),
            (Format::Yaml, "a: 1\n---\nb: 1\n", "a second document"),
        ] {
            let problems = parse(format, text).unwrap_err();
            assert!(problems[0].message.contains(said), "{text}: {problems:?}");
        }
    }

    #[test]
    fn syntax_errors_have_their_place() {
        for (format, text, at) in [
            (Format::Toml, "a = 1\nb = yes\n", 10),
            (Format::Yaml, "a: 1\nb: [\n", 8),
            (Format::Yaml, "a: 1\n---\nb: 1\n", 9),
            (Format::Json, "{\"a\": 1,\n}", 9),
            (Format::Json, "{\"a\": [\"\\ud800\"]}", 14),
        ] {
            let problems = parse(format, text).unwrap_err();
            assert_eq!(problems.first().unwrap().at, at, "{text}: {problems:?}");
        }
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        assert!(parse(Format::Json, &deep).unwrap_err()[0].message.contains("nested"));
    }
}
