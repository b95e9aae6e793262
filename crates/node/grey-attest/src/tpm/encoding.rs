//! Structures of the specification in a node's evidence. The crate `tpm2-protocol` knows their fields.

use tpm2_protocol::TpmUnmarshal;

use super::message::MAX_STRUCTURE_BYTES;
use crate::refusal::Refusal;

/// Reads a part of a node's evidence, which must be exactly one structure.
///
/// # Errors
/// [`Refusal::TooLarge`] and [`Refusal::Malformed`], which names the part by `name`.
pub(super) fn decode<T: TpmUnmarshal>(name: &str, bytes: &[u8]) -> Result<T, Refusal> {
    if bytes.len() > MAX_STRUCTURE_BYTES {
        return Err(Refusal::TooLarge { limit: MAX_STRUCTURE_BYTES });
    }
    let (structure, rest) =
        T::unmarshal(bytes).map_err(|error| Refusal::Malformed(format!("{name}: {error}")))?;
    if !rest.is_empty() {
        return Err(Refusal::Malformed(format!("{name}: {} bytes follow its end", rest.len())));
    }
    Ok(structure)
}
