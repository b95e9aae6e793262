//! Names and identifiers as parts of the paths of the API.

use crate::error::Error;
use crate::harmless;

/// Checks a name for use as a path segment. `what` describes a valid one.
pub fn checked_name<'a>(name: &'a str, what: &str) -> Result<&'a str, Error> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if !name.is_empty() && name.bytes().all(plain) && name != "." && name != ".." {
        return Ok(name);
    }
    Err(Error::usage(format!("`{}` is not {what}", harmless(name))))
}

/// Checks the name or the alias of a tenant. Calls encode the further characters of an alias.
pub fn tenant_name(name: &str) -> Result<&str, Error> {
    if !matches!(name, "" | "." | "..") && name.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(name);
    }
    Err(Error::usage(format!("`{}` is not a tenant's name", harmless(name))))
}

/// Checks an identifier for use as a path segment.
pub fn segment(text: &str) -> Result<&str, Error> {
    let plain = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if plain { Ok(text) } else { Err(Error::usage(format!("`{}` is not an identifier", harmless(text)))) }
}
