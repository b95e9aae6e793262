//! The messages of a call reach their decoder only when they are whole, within their limits, and charged to the
//! sender. The decoder would reserve the length that 5 bytes announce.

use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use futures_util::{TryStreamExt, stream};
use grey_request::memory::Account;
use tonic::Status;

use crate::bounds::{Bounds, MAX_CALL_BYTES};
use crate::status::{Result, of_problem};

/// The flag of compression, and the length.
const HEADER_BYTES: usize = 5;
/// The copies of a message: this buffer, that of the decoder, the decoded texts, and those in the answer.
const COPIES: usize = 4;
/// The longest pause of a sender.
const PIECE_TIMEOUT: Duration = Duration::from_secs(60);

struct Frames {
    pieces: BodyDataStream,
    rest: Bytes,
    bounds: Bounds,
    account: Account,
    /// The memory of the most expensive message so far. The messages of a stream replace each other.
    taken_bytes: usize,
}

impl Frames {
    fn raise_to(&mut self, bytes: usize) -> Result<()> {
        if bytes > self.taken_bytes {
            self.account.take(bytes - self.taken_bytes).map_err(of_problem)?;
            self.taken_bytes = bytes;
        }
        Ok(())
    }

    /// Reads until `frame` has `length` bytes. Returns false if the body ends before.
    async fn fill(&mut self, frame: &mut Vec<u8>, length: usize) -> Result<bool> {
        while frame.len() < length {
            if self.rest.is_empty() {
                let piece =
                    tokio::time::timeout(PIECE_TIMEOUT, self.pieces.try_next()).await.map_err(|_| {
                        Status::deadline_exceeded(format!(
                            "the call has paused for {} s",
                            PIECE_TIMEOUT.as_secs()
                        ))
                    })?;
                match piece.map_err(|error| Status::from_error(error.into_inner()))? {
                    Some(piece) => self.rest = piece,
                    None => return Ok(false),
                }
            }
            let part = self.rest.split_to(self.rest.len().min(length - frame.len()));
            self.raise_to(COPIES * (frame.len() + part.len()))?;
            frame.extend_from_slice(&part);
        }
        Ok(true)
    }

    async fn next(&mut self) -> Result<Option<Vec<u8>>> {
        let (mut frame, cut) = (Vec::new(), || Status::internal("the call ends inside of a message"));
        self.fill(&mut frame, HEADER_BYTES).await?;
        let Some(&[compression, ref length @ ..]) = frame.first_chunk::<HEADER_BYTES>() else {
            return if frame.is_empty() { Ok(None) } else { Err(cut()) };
        };
        let length = u32::from_be_bytes(*length) as usize;
        if compression != 0 {
            return Err(Status::unimplemented("messages cannot be compressed"));
        }
        if length > MAX_CALL_BYTES {
            return Err(Status::out_of_range(format!(
                "the request has {length} bytes, and the limit is {MAX_CALL_BYTES}; divide it"
            )));
        }
        if !self.fill(&mut frame, HEADER_BYTES + length).await? {
            return Err(cut());
        }
        let entries_bytes = self.bounds.entries_bytes(frame.get(HEADER_BYTES..).unwrap_or_default())?;
        self.raise_to(COPIES * frame.len() + entries_bytes).map(|()| Some(frame))
    }
}

/// The body of a call to the method at `path`.
pub(crate) fn checked(path: &str, body: Body, account: Account) -> Body {
    let (pieces, bounds) = (body.into_data_stream(), Bounds::of_call(path));
    let frames = Frames { pieces, rest: Bytes::new(), bounds, account, taken_bytes: 0 };
    Body::from_stream(stream::try_unfold(frames, |mut frames| async move {
        Result::Ok(frames.next().await?.map(|frame| (frame, frames)))
    }))
}
