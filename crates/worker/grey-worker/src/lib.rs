//! The worker: its thread, the inputs and outputs of attempts, and its connection to the leader.

mod blob_cache;
mod connection;
pub mod date;
pub mod devices;
mod disk_pause;
mod inputs;
pub mod inspection;
mod labels;
mod local_executor;
mod local_logs;
mod local_server;
mod outbox;
mod outputs;
mod own_binary;
mod programs;
mod progress;
mod read_check;
mod resources;
mod saver;
mod start;
mod thread;
mod trouble_reports;
mod xargs;

pub use blob_cache::BlobCache;
pub use connection::leader_link::{Here, follow_renewal_calls, link_to_leader};
pub use connection::server_list::{find_servers, follow_server_file, listed_server};
pub use inputs::api_access::{ApiAccess, ApiRoute};
pub use labels::OwnAddress;
pub use local_executor::SharedExecutor;
pub use local_logs::LocalLogs;
pub use local_server::LocalServer;
pub use resources::offered_resources;
pub use start::{
    DOWNLOAD_CACHE_PART, Executors, WorkerKind, WorkerOptions, process_options, separation_options,
    start_worker,
};
pub use thread::Lifetime;
pub use trouble_reports::report_troubles;
