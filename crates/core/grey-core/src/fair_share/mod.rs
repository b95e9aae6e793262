//! Fair share: the service that each tenant has received, and the queues that compete for more.

mod charges;
mod contention;
mod gaps;
mod pool;
mod pool_floor;
mod returns;
mod running;
mod service;
mod waiting;

pub(crate) use contention::*;
pub(crate) use pool::*;
pub(crate) use pool_floor::*;
pub(crate) use running::*;
pub use service::*;
pub use waiting::*;

pub(crate) use returns::*;
