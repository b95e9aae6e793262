//! Strict reading of JSON documents: one spelling for each structure.

use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::Value;

/// Reads a document whose type refuses unknown members. `serde` would also take an array of its values for an object.
pub(crate) fn from_json<T: DeserializeOwned + Serialize>(bytes: &[u8]) -> Result<T, serde_json::Error> {
    let document: T = serde_json::from_slice(bytes)?;
    let given: Value = serde_json::from_slice(bytes)?;
    if has_structure(&given, &serde_json::to_value(&document)?) {
        Ok(document)
    } else {
        Err(serde_json::Error::custom("it has an array in the place of an object"))
    }
}

/// Whether objects and arrays stand where the written document has them. Values may have other spellings.
fn has_structure(given: &Value, written: &Value) -> bool {
    match (given, written) {
        (Value::Object(given), Value::Object(written)) => {
            // A member that the writer leaves out is empty, and has no structure.
            given
                .iter()
                .all(|(name, given)| written.get(name).is_none_or(|written| has_structure(given, written)))
        }
        (Value::Array(given), Value::Array(written)) => {
            given.len() == written.len()
                && given.iter().zip(written).all(|(given, written)| has_structure(given, written))
        }
        (Value::Object(_) | Value::Array(_), _) | (_, Value::Object(_) | Value::Array(_)) => false,
        _ => true,
    }
}
