//! Sends the standard input of `grey run` to each attempt of its task, over the task's channel.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use grey_api::streamed_input::{Header, Progress};
use grey_api::{Body, Client, ExecFrame, ExecFrames};
use tokio::sync::mpsc::Sender;
use tokio::sync::watch;

use super::input_source::{InputSource, Next};
use crate::inside::inspection::once_running;
use crate::inside::stream::{PIECE_BYTES, open};
use crate::{NoticeKind, Reporter};

/// An idle pipe costs no connection for this long. After that, the worker has to learn that the client is still there.
const IDLE_TIME: Duration = Duration::from_secs(60);
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// Feeds a task until the caller drops the future. `silent` takes the notes about connections.
pub async fn feed<T>(
    client: &Client,
    task: &str,
    source: &mut InputSource,
    reporter: &dyn Reporter,
    silent: &dyn Reporter,
) -> T {
    drop(tokio::time::timeout(IDLE_TIME, source.until_written()).await);
    loop {
        let connect = async |_| open(client, task, &ExecFrame::Channel, silent).await;
        let (input, answers) = match once_running(client, task, connect).await {
            Ok(connection) => connection,
            Err(error) => {
                let text = format!(
                    "standard input cannot be sent, so {task} fails if it reads it: {}",
                    error.message
                );
                reporter.notify(NoticeKind::Failure, &text);
                return core::future::pending().await;
            }
        };
        let (told, progress) = watch::channel(None);
        tokio::select! {
            () = listen(answers, told) => {}
            () = send(source, &input, progress, reporter) => {}
        }
        tokio::time::sleep(RECONNECT_PAUSE).await;
    }
}

/// Passes on the worker's answers until the connection ends.
async fn listen(mut answers: Body, told: watch::Sender<Option<Progress>>) {
    let mut frames = ExecFrames::default();
    let mut received = Vec::new();
    loop {
        match frames.next_frame() {
            Ok(Some(ExecFrame::Stdout(piece))) => received.extend_from_slice(&piece),
            Ok(None) => match answers.next().await {
                Ok(Some(piece)) => frames.push(&piece),
                Ok(None) | Err(_) => return,
            },
            Ok(Some(_)) | Err(_) => return,
        }
        let (complete, rest) = received.as_chunks::<{ Progress::BYTES }>();
        if let Some(latest) = complete.last() {
            told.send_replace(Some(Progress::decode(*latest)));
            received = rest.to_vec();
        }
    }
}

/// Sends the input from where the attempt stands. Returns if the connection is lost.
async fn send(
    source: &mut InputSource,
    input: &Sender<io::Result<Bytes>>,
    mut progress: watch::Receiver<Option<Progress>>,
    reporter: &dyn Reporter,
) {
    let Ok(first) = progress.wait_for(Option::is_some).await.map(|first| first.unwrap_or_default()) else {
        return;
    };
    let mut offset = first.written_bytes;
    let mut has_ended = false;
    loop {
        let read_bytes = progress.borrow_and_update().unwrap_or_default().read_bytes;
        let consumed = source.consume(read_bytes);
        let next = if has_ended { Ok(Next::Hidden) } else { consumed.and_then(|()| source.at(offset)) };
        let next = next.unwrap_or_else(|error| {
            reporter.notify(NoticeKind::Failure, &format!("standard input cannot be read: {error}"));
            Next::Lost
        });
        let is_connected = match next {
            Next::Data(bytes) => {
                offset += bytes.len() as u64;
                send_data(input, &bytes).await
            }
            Next::End | Next::Lost => {
                has_ended = true;
                send_piece(input, if next == Next::End { Header::End } else { Header::Lost }, &[]).await
            }
            Next::Hidden => progress.changed().await.is_ok(),
            Next::Unwritten => source.until_written().await.is_ok(),
        };
        if !is_connected {
            return;
        }
    }
}

async fn send_data(input: &Sender<io::Result<Bytes>>, bytes: &[u8]) -> bool {
    for piece in bytes.chunks(PIECE_BYTES - Header::BYTES) {
        if !send_piece(input, Header::Piece(piece.len() as u32), piece).await {
            return false;
        }
    }
    true
}

async fn send_piece(input: &Sender<io::Result<Bytes>>, header: Header, data: &[u8]) -> bool {
    let frame = ExecFrame::Input([&header.encode()[..], data].concat().into());
    input.send(Ok(frame.encode())).await.is_ok()
}
