//! How 0.5.0 chose and read sources. See [`crate::released`].

pub(super) mod conda;
pub(super) mod search;
