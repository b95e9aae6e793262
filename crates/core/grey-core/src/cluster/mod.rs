//! The cluster as a whole: its founding, nodes, trust, time, upgrades and recovery.

mod address;
mod authority;
mod bootstrap;
mod certificates;
mod date;
mod expiry;
mod join_tokens;
mod meta;
mod node_rows;
mod nodes;
mod recover;
mod spare;
mod time;
mod trust;
mod upgrade;
mod worker_tokens;

pub use address::SetNodeAddress;
pub use authority::*;
pub use bootstrap::*;
pub use date::*;
pub use expiry::*;
pub use join_tokens::*;
pub use meta::*;
pub use node_rows::*;
pub use nodes::*;
pub use recover::*;
pub use spare::*;
pub use trust::*;
pub use upgrade::*;
pub use worker_tokens::*;
