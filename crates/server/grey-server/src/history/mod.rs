//! The records of ended work, and the retention times that decide which of them are shown.

pub(crate) mod applied_retention;
pub(crate) mod cache_index;
pub(crate) mod outputs;
pub mod records;
pub mod reports;
