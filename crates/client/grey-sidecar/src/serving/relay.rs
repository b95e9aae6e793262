//! Passes requests of the HTTP API to the cluster.

use std::io;

use bytes::{Bytes, BytesMut};
use grey_api::{Body, RelayedRequest, StreamName};
use grey_client::connection::retry::await_cluster;
use grey_client::waiting::events::{Event, EventFollower, Heard};
use grey_client::waiting::logs::{LogEvent, LogFollower};
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::connection::{Reader, Reply};
use super::{Collected, Route, Sidecar};
use crate::failure::Failure;

const PIECE_BYTES: usize = 512 << 10;
const PIECES_WAITING: usize = 4;

#[derive(Deserialize)]
pub(super) struct Request {
    route: Route,
    head: RelayedRequest,
    /// Whether the response is passed on as it arrives.
    is_streamed: bool,
    /// Whether it waits for work, and so outlasts an outage of any length.
    is_patient: bool,
}

pub(super) async fn request(
    sidecar: &Sidecar,
    Request { route, head, is_streamed, is_patient }: Request,
    body: Bytes,
    reply: &mut Reply,
) -> Result<(), Failure> {
    let client = sidecar.client(&route)?;
    let mut tries = 0;
    loop {
        let error = if is_streamed {
            match client.relay_stream(&head, body.clone()).await {
                Ok(response) => return stream(response, reply).await,
                Err(error) => error,
            }
        } else {
            match client.relay(&head, body.clone()).await {
                Ok(response) => {
                    reply.answer(&json!({}));
                    reply.data(&response);
                    return Ok(());
                }
                Err(error) => error,
            }
        };
        if !is_patient {
            return Err(error.into());
        }
        await_cluster(&client, &mut tries, error, &Collected::default()).await?;
    }
}

async fn stream(mut response: Body, reply: &mut Reply) -> Result<(), Failure> {
    reply.answer(&json!({ "link": response.header("link") }));
    reply.flush().await?;
    while let Some(piece) = response.next().await? {
        reply.data(&piece);
        reply.flush().await?;
    }
    Ok(())
}

#[derive(Deserialize)]
pub(super) struct Follow {
    route: Route,
    task: String,
    stream: StreamName,
    /// The attempt to which the offset belongs. By default, it is the latest one.
    attempt: Option<u32>,
    offset: u64,
    /// Whether it goes on with later attempts.
    until_end_of_task: bool,
}

pub(super) async fn follow(sidecar: &Sidecar, follow: Follow, reply: &mut Reply) -> Result<(), Failure> {
    let client = sidecar.client(&follow.route)?;
    let mut follower = LogFollower::new(&client, &follow.task, follow.stream);
    follower.begin_at(follow.attempt, follow.offset);
    // The answer comes when the task has started, so that a wrong name fails before it.
    let mut event = follower.next().await?;
    reply.answer(&json!({}));
    loop {
        match event {
            None => return Ok(()),
            Some(LogEvent::Ended) if !follow.until_end_of_task => return Ok(()),
            Some(LogEvent::Piece(piece)) => reply.data(&piece),
            Some(LogEvent::Began(attempt)) => reply.notice(&json!({ "attempt": attempt })),
            Some(LogEvent::Ended) => {}
        }
        reply.flush().await?;
        event = follower.next().await?;
    }
}

#[derive(Deserialize)]
pub(super) struct Events {
    route: Route,
    job: Option<String>,
    after: Option<String>,
    /// Whether the cluster has answered this program before.
    was_reached: bool,
}

/// Sends each event as one piece of data.
pub(super) async fn events(sidecar: &Sidecar, events: Events, reply: &mut Reply) -> Result<(), Failure> {
    let client = sidecar.client(&events.route)?;
    let mut follower = EventFollower::new(&client, events.job.as_deref(), events.after, events.was_reached);
    // The answer comes when a server has accepted the stream, so that a wrong name fails before it.
    follower.next(&Collected::default()).await?;
    reply.answer(&json!({}));
    reply.flush().await?;
    while let Some(heard) = follower.next(&Collected::default()).await? {
        if let Heard::Event(Event { kind, id, data }) = heard {
            reply.data(json!([kind, id, data]).to_string().as_bytes());
            reply.flush().await?;
        }
    }
    Ok(())
}

/// A request whose body goes on while its response arrives. Both are plain bytes, without frames, apart from the answer.
#[derive(Deserialize)]
pub(super) struct Exchange {
    route: Route,
    target: String,
}

pub(super) async fn exchange(
    sidecar: &Sidecar,
    Exchange { route, target }: Exchange,
    mut reader: Reader,
    mut reply: Reply,
) -> io::Result<()> {
    let (pieces, coming) = tokio::sync::mpsc::channel(PIECES_WAITING);
    let sending = async {
        let mut buffer = BytesMut::new();
        loop {
            if buffer.capacity() < PIECE_BYTES / 2 {
                buffer.reserve(PIECE_BYTES);
            }
            if reader.read_buf(&mut buffer).await? == 0 {
                return Ok(());
            }
            // After the end of the request, the rest of its response may still arrive.
            drop(pieces.send(Ok(buffer.split().freeze())).await);
        }
    };
    let receiving = async {
        let opening = async {
            let client = sidecar.client(&route)?;
            Ok(client.post_pieces(&target, "application/octet-stream", coming, None).await?)
        };
        let mut response = match opening.await {
            Ok(response) => response,
            Err(failure) => return reply.end(Err(failure)).await,
        };
        reply.answer(&json!({}));
        reply.flush().await?;
        let mut writer = reply.into_writer();
        while let Ok(Some(piece)) = response.next().await {
            writer.write_all(&piece).await?;
        }
        Ok(())
    };
    tokio::select! {
        sent = sending => sent,
        received = receiving => received,
    }
}
