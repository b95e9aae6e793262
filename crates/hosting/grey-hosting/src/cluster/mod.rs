//! Nodes of a real cluster: several servers and workers, each a process with a directory of its own.

mod addresses;
mod content_move;
mod health_log;
mod incarnation;
mod listener;
mod own_address;
mod place;
pub(crate) mod recover;
pub(crate) mod restore;
mod server;
mod worker;
mod worker_end;

pub use content_move::{BucketAccess, Moved, move_content};
pub use recover::{Recovery, recover};
pub use restore::{Restored, restore};
pub use server::{ServerReady, run_server};
pub use worker::{WorkerReady, run_worker};
