//! The worker: its thread, the inputs and outputs of attempts, and its connection to the leader.

mod blob_cache;
mod contact;
pub(crate) mod date;
pub(crate) mod devices;
mod disk_pause;
mod inputs;
pub(crate) mod inspection;
mod labels;
mod leader_link;
mod local_logs;
mod outbox;
mod outputs;
mod own_binary;
mod programs;
mod progress;
mod read_check;
mod reroute;
mod room_wait;
mod saver;
mod server_list;
mod silence;
mod start;
mod thread;
mod xargs;

pub(crate) use blob_cache::BlobCache;
pub(crate) use inputs::api_access::{ApiAccess, ApiRoute};
pub(crate) use inputs::gather::Gatherer;
pub(crate) use inputs::items::{ItemLists, List};
pub(crate) use labels::OwnAddress;
pub(crate) use leader_link::{Here, follow_renewal_calls, link_to_leader};
pub(crate) use local_logs::LocalLogs;
pub(crate) use programs::{MARK_PORT, NOT_MARKED, attend};
pub(crate) use read_check::{first_change, with_read_list};
pub(crate) use room_wait::is_waiting_for_room;
pub(crate) use server_list::find_servers;
pub(crate) use start::{Executors, WorkerKind, WorkerOptions, process_options, start_worker};
