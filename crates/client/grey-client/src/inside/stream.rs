//! The streams to and from a running task.

use std::io;

use bytes::Bytes;
use grey_api::{Body, Client, ErrorCode, ExecFrame, calls};
use tokio::sync::mpsc::{Sender, channel};

use crate::Reporter;
use crate::connection::retry::again;
use crate::error::Error;

/// The consequence of entering a task.
pub const ENTERED_RESULT: &str = "its result is not cached, and does not verify against a task file";

/// The most bytes of input in a frame, and the pieces that wait to be sent.
pub const PIECE_BYTES: usize = 32 * 1024;
pub const PIECES_WAITING: usize = 4;

pub fn broken() -> Error {
    Error::failed("the connection closed before the program exited")
}

/// Opens the streams to and from a task, and sends the first frame.
pub async fn open(
    client: &Client,
    task: &str,
    first: &ExecFrame,
    reporter: &dyn Reporter,
) -> Result<(Sender<io::Result<Bytes>>, Body), Error> {
    let mut tries = 0;
    loop {
        let (pieces, waiting) = channel(PIECES_WAITING);
        pieces.send(Ok(first.encode())).await.map_err(|_| broken())?;
        match client.exchange(calls::exec_in_task(task), waiting).await {
            // After other errors, the program may have started.
            Err(error) if error.problem().is_some_and(|problem| problem.code == ErrorCode::Unavailable) => {
                again(client, &mut tries, error, reporter).await?;
            }
            opened => return Ok((pieces, opened?)),
        }
    }
}
