//! The shell around the core: threads, files and HTTP, with access rules and retention.

mod accounting;
mod attestation;
mod audit;
mod auth;
mod backup;
mod blobs;
mod cache;
mod catch_up;
mod clock;
mod cluster;
mod concurrency_limit;
pub mod config;
mod confirmations;
mod control_client;
mod credentials;
mod error;
mod files;
mod followers;
mod format;
#[doc(hidden)]
pub mod fuzzing;
mod health;
mod history;
mod http;
mod leader;
mod local;
mod membership;
mod memory;
mod messages;
mod metrics;
mod node;
mod node_client;
mod node_rpc;
mod oidc;
mod outbound;
mod problems;
mod proofs;
mod provenance;
mod random;
mod remote_logs;
mod retention;
mod samples;
mod schedules;
mod secrets;
mod server;
mod spawn;
mod startup;
mod submission;
mod task_ranges;
mod traces;
mod troubles;
mod views;
mod webhooks;
mod worker;

pub use backup::{SnapshotSummary, check_snapshot};
pub use blobs::{BucketKeys, KeySource};
pub use cluster::{
    BucketAccess, Founded, Moved, Recovery, Restored, ServerReady, WorkerReady, found, move_content, recover,
    restore, run_server, run_worker,
};
pub use config::{Intake, Retention};
pub use credentials::certify;
pub use error::NodeError;
pub use format::{check_local_directory, is_node_directory};
pub use grey_store::{StoreError, lacks_inodes};
pub use local::{LocalOptions, Ready, SOCKET_FILE, run_local};
pub use server::disk_floor_bytes;
pub use worker::devices::gpus::{Gpu, find_gpus};
pub use worker::inspection::Inspection;
