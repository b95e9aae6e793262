//! Bodies of responses, and the one type of all bodies that transports carry.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Frame, SizeHint};
use hyper::{HeaderMap, Response};
use parking_lot::Mutex;

use super::ClientError;

/// Any body. With one type, the code for a connection is compiled once.
pub type HttpBody = UnsyncBoxBody<Bytes, io::Error>;

pub(crate) fn boxed<B>(body: B) -> HttpBody
where
    B: hyper::body::Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static,
{
    body.map_err(io::Error::other).boxed_unsync()
}

/// A body that is read piece by piece.
#[derive(Debug)]
pub struct Body {
    /// The mutex only makes the type `Sync`.
    frames: Mutex<HttpBody>,
    address: String,
    status: u16,
    headers: HeaderMap,
}

impl Body {
    pub(super) fn of(response: Response<HttpBody>, address: String) -> Body {
        let (head, frames) = response.into_parts();
        Body { frames: Mutex::new(frames), address, status: head.status.as_u16(), headers: head.headers }
    }

    /// The status of the response: 200, or 204 if a stream has nothing more to send.
    pub fn status(&self) -> u16 {
        self.status
    }

    /// The task's attempt that produced the body, if any.
    pub fn attempt(&self) -> Option<u32> {
        self.header("grey-attempt")?.parse().ok()
    }

    /// The value of a header of the response, if it is text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The next piece; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        while let Some(frame) = self.frame().await {
            if let Ok(data) = frame?.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = ClientError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ClientError>>> {
        let Body { frames, address, .. } = self.get_mut();
        Pin::new(frames.get_mut())
            .poll_frame(context)
            .map_err(|error| ClientError::Broken { address: address.clone(), reason: error.to_string() })
    }

    fn size_hint(&self) -> SizeHint {
        self.frames.lock().size_hint()
    }
}
