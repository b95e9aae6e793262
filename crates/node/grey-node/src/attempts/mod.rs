//! Work on attempts that the server shares with the worker. The server of a local cluster does it in its own process,
//! and any other server asks a worker.

pub mod items;
pub mod messages;
pub mod programs;
pub mod read_check;
pub mod room_wait;
pub mod task_token;

use grey_agent::OutputStream;
use grey_core::AttemptId;

/// An output stream of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId {
    pub attempt: AttemptId,
    pub stream: OutputStream,
}
