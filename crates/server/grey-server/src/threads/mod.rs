//! The threads of a server: control, log and history, and the data that they publish.

pub mod agreement;
pub mod clocks;
mod control;
mod disk_room;
mod end_rate;
mod event_log;
mod feature_level;
mod peers;
mod pressure;
pub mod refusal_recorder;
mod report_checkers;
mod rest;
mod snapshot_replay;
mod snapshot_source;
mod start;
mod turn;
pub(crate) mod waiters;
pub(crate) mod worker_versions;
mod writers;

pub use control::event_message;
pub(crate) use disk_room::DiskRoom;
pub use disk_room::disk_floor_bytes;
pub(crate) use end_rate::EndRate;
pub use event_log::EventId;
pub(crate) use event_log::EventLog;
pub use feature_level::raise;
pub use peers::Peers;
pub(crate) use pressure::Pressure;
pub use snapshot_source::SnapshotSource;
pub(crate) use snapshot_source::{Pieces, stream};
pub use start::{ServerThreads, ServerThreadsOptions, ask, end, own_version, start_server_threads};
