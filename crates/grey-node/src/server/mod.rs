//! The threads of a server: control, log and history, and the data that they publish.

pub(crate) mod agreement;
pub(crate) mod clocks;
mod control;
mod disk_room;
mod end_rate;
mod event_log;
mod feature_level;
pub(crate) mod machine_pools;
mod peers;
mod pressure;
pub(crate) mod refusal_recorder;
mod report_checkers;
mod snapshot_replay;
mod snapshot_source;
mod threads;
mod turn;
pub(crate) mod waiters;
pub(crate) mod worker_versions;
mod writers;

pub(crate) use control::event_message;
pub(crate) use disk_room::DiskRoom;
pub use disk_room::disk_floor_bytes;
pub(crate) use end_rate::EndRate;
pub(crate) use event_log::{EventId, EventLog};
pub(crate) use feature_level::raise;
pub(crate) use peers::Peers;
pub(crate) use pressure::Pressure;
pub(crate) use snapshot_source::{Pieces, SnapshotSource, stream};
pub(crate) use threads::{
    FOUNDER, ServerThreads, ServerThreadsOptions, ask, end, own_version, start_server_threads,
};
