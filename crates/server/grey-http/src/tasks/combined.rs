//! The stored streams of an attempt as one, in the order in which its worker has read them.

use axum::body::{Body, BodyDataStream};
use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use grey_agent::StreamOrder;
use grey_api::{ErrorCode, Problem};
use grey_core::limits::STREAM_ORDER_BYTES;
use grey_core::{AttemptResult, Content};
use grey_server::node::Node;
use grey_server::retention::Class;
use grey_server::views::TaskFacts;

use crate::reply::{Refusal, typed};

/// Short turns of the streams are joined to pieces of this size.
const PIECE_BYTES: usize = 64 * 1024;

struct Source {
    pieces: BodyDataStream,
    rest: Bytes,
}

impl Source {
    /// At least 1 byte, and at most `most`.
    async fn take(&mut self, most: u64) -> Result<Bytes, axum::Error> {
        while self.rest.is_empty() {
            self.rest =
                self.pieces.next().await.ok_or_else(|| axum::Error::new("a stream is too short"))??;
        }
        Ok(self.rest.split_to(self.rest.len().min(usize::try_from(most).unwrap_or(usize::MAX))))
    }
}

struct Mixer {
    order: StreamOrder,
    sizes: [u64; 2],
    offset: u64,
    stdout: Source,
    stderr: Source,
}

impl Mixer {
    async fn next(mut self) -> Result<Option<(Vec<u8>, Mixer)>, axum::Error> {
        let mut piece = Vec::new();
        while piece.len() < PIECE_BYTES {
            let part = match self.order.locate(self.sizes, self.offset).1 {
                [0, 0] => break,
                [0, of_errors] => self.stderr.take(of_errors).await?,
                [of_output, _] => self.stdout.take(of_output).await?,
            };
            self.offset += part.len() as u64;
            piece.extend_from_slice(&part);
        }
        Ok((!piece.is_empty()).then_some((piece, self)))
    }
}

pub(super) async fn serve(
    node: &Node,
    facts: &TaskFacts,
    result: &AttemptResult,
    offset: u64,
) -> Result<Response, Refusal> {
    let open =
        async |content: &Content, offset| super::serve(node, facts, Class::Logs, content, offset).await;
    let sizes = [result.stdout.size_bytes(), result.stderr.size_bytes()];
    match sizes {
        [_, 0] => return open(&result.stdout, offset).await,
        [0, _] => return open(&result.stderr, offset).await,
        _ => {}
    }
    let mut order = StreamOrder::default();
    if let Some(list) = &result.added.stream_order {
        let bytes = axum::body::to_bytes(open(list, 0).await?.into_body(), STREAM_ORDER_BYTES as usize).await;
        let bytes = bytes.map_err(|error| {
            Problem::new(
                ErrorCode::Internal,
                format!("the log of task {} cannot be read: {error}", facts.task),
            )
        })?;
        order = StreamOrder::decode(&bytes, sizes);
    }
    let ([in_output, in_errors], _) = order.locate(sizes, offset);
    let source =
        |response: Response| Source { pieces: response.into_body().into_data_stream(), rest: Bytes::new() };
    let stdout = source(open(&result.stdout, in_output).await?);
    let stderr = source(open(&result.stderr, in_errors).await?);
    let mixer = Mixer { order, sizes, offset, stdout, stderr };
    Ok(typed("application/octet-stream", Body::from_stream(stream::try_unfold(mixer, Mixer::next))))
}
