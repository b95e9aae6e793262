//! Work on attempts that the server shares with the worker. The server of a local cluster does it in its own process,
//! and any other server asks a worker.

pub mod items;
pub mod live_output;
pub mod local_executor;
pub mod messages;
pub mod read_list;
pub mod room_wait;
pub mod task_token;

use grey_agent::OutputStream;
use grey_core::AttemptId;

/// A first frame to an attempt with this port only marks the attempt as entered. Servers take it from no client.
pub const MARK_PORT: u16 = 0;
/// The exit code of that request if the executor does not have the attempt.
pub const NOT_MARKED: u8 = 1;

/// An output stream of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId {
    pub attempt: AttemptId,
    pub stream: OutputStream,
}
