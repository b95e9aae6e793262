//! Random keys.

use crate::error::Error;

/// A random idempotency key.
pub fn fresh_key() -> Result<String, Error> {
    let mut bytes = [0u8; 16];
    getrandom::fill(&mut bytes)
        .map_err(|error| Error::failed(format!("cannot generate a random key: {error}")))?;
    Ok(hex::encode(bytes))
}
