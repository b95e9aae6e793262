//! Starts and stops servers, workers and local clusters, and repairs their data directories.

mod cluster;
mod local;
mod startup;

pub use cluster::{
    BucketAccess, Moved, Recovery, Restored, ServerReady, WorkerReady, move_content, recover, restore,
    run_server, run_worker,
};
pub use local::{LocalOptions, Ready, SOCKET_FILE, run_local};
pub use startup::keep_from_tasks;
