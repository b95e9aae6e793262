//! Values as the file of a user has them.

use std::fmt::Write;

use grey_io::suggest::closest_match;
use serde_json::{Value as Json, json};

use super::syntax::{Format, Node, Value};

/// A key and its value as the file's format has them.
pub fn written(format: Format, key: &str, value: &Json) -> String {
    let mut text = match format {
        Format::Toml => format!("{key} = "),
        Format::Yaml => format!("{key}: "),
        Format::Json => format!("\"{key}\": "),
    };
    write_value(format, value, &mut text);
    text
}

fn write_value(format: Format, value: &Json, text: &mut String) {
    match value {
        Json::Array(items) => {
            text.push('[');
            for (position, item) in items.iter().enumerate() {
                text.push_str(if position > 0 { ", " } else { "" });
                write_value(format, item, text);
            }
            text.push(']');
        }
        Json::Object(entries) => {
            text.push_str("{ ");
            for (position, (key, value)) in entries.iter().enumerate() {
                text.push_str(if position > 0 { ", " } else { "" });
                let is_plain =
                    !key.is_empty() && key.chars().all(|letter| letter.is_alphanumeric() || letter == '_');
                let key =
                    if is_plain || format == Format::Json { key.clone() } else { json!(key).to_string() };
                text.push_str(&written(format, &key, value));
            }
            text.push_str(" }");
        }
        // Writing to a `String` does not fail.
        scalar => drop(write!(text, "{scalar}")),
    }
}

/// The text of a value without list or table.
pub fn scalar<'n>(node: &'n Node) -> Option<&'n str> {
    match &node.value {
        Value::Text(text) => Some(text),
        Value::Bare(text) => Some(text),
        _ => None,
    }
}

/// The kind of a value, for messages.
pub fn kind(node: &Node) -> &'static str {
    match &node.value {
        Value::Null(_) => "nothing",
        Value::Bare(text)
            if text.starts_with(|letter: char| letter.is_ascii_digit() || "+-.".contains(letter)) =>
        {
            "a number"
        }
        Value::Bare(_) => "a boolean",
        Value::Text(_) => "a text",
        Value::List(_) => "a list",
        Value::Table(_) => "a table",
    }
}

/// The most letters of a key that are compared.
const MAX_COMPARED_CHARS: usize = 100;

/// The known key that a misspelt one probably means.
pub fn meant_key<'k>(key: &str, known: impl Iterator<Item = &'k str> + Clone) -> Option<&'k str> {
    // Letters in another order are the most likely mistake.
    let letters = |text: &str| {
        let mut letters: Vec<char> = text.chars().take(MAX_COMPARED_CHARS).collect();
        letters.sort_unstable();
        letters
    };
    known.clone().find(|name| letters(name) == letters(key)).or_else(|| closest_match(key, known))
}
