//! Randomness of the operating system.

use crate::error::NodeError;

/// Random bytes of the operating system.
pub fn random() -> Result<[u8; 32], NodeError> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| {
        NodeError::io("read", "the system's random source")(std::io::Error::other(error.to_string()))
    })?;
    Ok(bytes)
}

/// A random number to seed a generator.
pub fn seed() -> Result<u64, NodeError> {
    let [a, b, c, d, e, f, g, h, ..] = random()?;
    Ok(u64::from_le_bytes([a, b, c, d, e, f, g, h]))
}
