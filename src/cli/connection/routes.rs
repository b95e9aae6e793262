//! Names and identifiers as parts of the paths of the API.

use crate::cli::error::CliError;
use crate::cli::output::harmless;

/// The API path of a named item. Refuses names that would lead to another path.
pub fn path_of(collection: &str, name: &str, what: &str) -> Result<String, CliError> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if !name.is_empty() && name.bytes().all(plain) && name != "." && name != ".." {
        return Ok(format!("/v1/{collection}/{name}"));
    }
    Err(CliError::usage(format!("`{}` is not {what}", harmless(name))))
}

/// Checks an identifier for use as a path segment.
pub fn segment(text: &str) -> Result<&str, CliError> {
    let plain = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if plain { Ok(text) } else { Err(CliError::usage(format!("`{}` is not an identifier", harmless(text)))) }
}
