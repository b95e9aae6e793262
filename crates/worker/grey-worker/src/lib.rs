//! The worker: its thread, the inputs and outputs of attempts, and its connection to the leader.

mod blob_cache;
mod contact;
pub mod date;
pub mod devices;
mod disk_pause;
mod inputs;
pub mod inspection;
mod labels;
mod leader_link;
mod local_executor;
mod local_logs;
mod local_server;
mod outbox;
mod outputs;
mod own_binary;
mod programs;
mod progress;
mod read_check;
mod reroute;
mod resources;
mod saver;
mod server_list;
mod silence;
mod start;
mod thread;
mod trouble_reports;
mod xargs;

pub use blob_cache::BlobCache;
pub use inputs::api_access::{ApiAccess, ApiRoute};
pub use labels::OwnAddress;
pub use leader_link::{Here, follow_renewal_calls, link_to_leader};
pub use local_executor::SharedExecutor;
pub use local_logs::LocalLogs;
pub use local_server::LocalServer;
pub use resources::offered_resources;
pub use server_list::find_servers;
pub use start::{
    DOWNLOAD_CACHE_PART, Executors, WorkerKind, WorkerOptions, process_options, separation_options,
    start_worker,
};
pub use trouble_reports::report_troubles;
