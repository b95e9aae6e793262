//! The prices of the cluster, and the meter of stored content.

mod prices;
mod storage_meter;

pub use prices::*;
pub use storage_meter::*;
