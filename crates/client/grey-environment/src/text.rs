//! Reads the text files of projects and tools.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use toml::{Table, Value};

use crate::error::EnvironmentError;

/// The largest public lock files have about 10 MiB.
const MAX_TEXT_MIB: u64 = 64;

/// Reads a text file. Each line of the result ends with `\n` alone.
pub(crate) fn read(path: &Path) -> Result<String, EnvironmentError> {
    // A published study can have a `requirements.txt` with a comment in Latin-1.
    if crate::released::apply() {
        return read_for_search(path);
    }
    let text = grey_io::text::decode(bytes_of(path)?);
    Ok(with_plain_line_ends(&text.map_err(|error| EnvironmentError::invalid(path, error.to_string()))?))
}

/// Like [`read`], for a search in a file that can have any encoding, such as a Python script.
pub(crate) fn read_for_search(path: &Path) -> Result<String, EnvironmentError> {
    Ok(with_plain_line_ends(&grey_io::text::for_search(&bytes_of(path)?)))
}

fn with_plain_line_ends(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

fn bytes_of(path: &Path) -> Result<Vec<u8>, EnvironmentError> {
    // A named pipe would block.
    let metadata = path.metadata().map_err(EnvironmentError::io(path))?;
    if !metadata.is_file() || metadata.len() > MAX_TEXT_MIB << 20 {
        return Err(EnvironmentError::invalid(
            path,
            format!("expected a file of at most {MAX_TEXT_MIB} MiB"),
        ));
    }
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(MAX_TEXT_MIB << 20).read_to_end(&mut bytes))
        .map_err(EnvironmentError::io(path))?;
    Ok(bytes)
}

/// Reads a TOML file.
pub(crate) fn table(path: &Path) -> Result<Table, EnvironmentError> {
    parse(&read(path)?, path)
}

/// The same, with an empty table for a missing file.
pub(crate) fn optional_table(path: &Path) -> Result<Table, EnvironmentError> {
    if path.is_file() { table(path) } else { Ok(Table::new()) }
}

/// Parses TOML. The error does not quote the line, which may have a password.
pub(crate) fn parse(text: &str, path: &Path) -> Result<Table, EnvironmentError> {
    text.parse().map_err(|error: toml::de::Error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        EnvironmentError::invalid(path, format!("line {}: {}", before.split('\n').count(), error.message()))
    })
}

/// The value of a dotted key.
pub(crate) fn get<'a>(table: &'a Table, key: &str) -> Option<&'a Value> {
    let mut parts = key.split('.');
    let first = table.get(parts.next()?)?;
    parts.try_fold(first, |value, part| value.get(part))
}

/// The items of an array, or else the value itself.
pub(crate) fn items(value: Option<&Value>) -> &[Value] {
    match value {
        Some(Value::Array(items)) => items,
        Some(value) => std::slice::from_ref(value),
        None => &[],
    }
}

/// The strings among [`items`].
pub(crate) fn strings(value: Option<&Value>) -> impl Iterator<Item = &str> {
    items(value).iter().filter_map(Value::as_str)
}

/// The entries of a value that is a table.
pub(crate) fn entries(value: Option<&Value>) -> impl Iterator<Item = (&String, &Value)> {
    value.and_then(Value::as_table).into_iter().flatten()
}

/// The entries with these keys.
pub(crate) fn only(value: Option<&Value>, keys: &[&str]) -> Table {
    let kept = entries(value).filter(|(key, _)| keys.contains(&key.as_str()));
    kept.map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// The name at the start of a requirement, in the normal form of PEP 503.
pub(crate) fn package_name(requirement: &str) -> String {
    let is_end = |character: char| !character.is_ascii_alphanumeric() && !"-_.".contains(character);
    let name = requirement.trim().split(is_end).next().unwrap_or_default().to_ascii_lowercase();
    name.split(['-', '_', '.']).filter(|part| !part.is_empty()).collect::<Vec<_>>().join("-")
}

/// The backend of PyTorch in settings of uv.
pub(crate) fn torch_backend(settings: &Table) -> Option<String> {
    ["pip.torch-backend", "torch-backend"]
        .iter()
        .find_map(|key| get(settings, key)?.as_str())
        .map(str::to_owned)
}

/// Writes JSON.
pub(crate) fn json(value: &impl serde::Serialize) -> Result<String, EnvironmentError> {
    serde_json::to_string(value).map_err(|error| EnvironmentError::Unsupported(error.to_string()))
}
