//! Connects this terminal to that of an interactive task.

use std::io;
use std::time::Instant;

use bytes::Bytes;
use grey_api::{Body, Client, ExecFrame, ExecFrames, TaskStatus};
use grey_client::error::Error;
use grey_client::harmless;
use grey_client::inside::inspection::{inspect, once_running};
use grey_client::inside::stream::{PIECES_WAITING, open};
use grey_terminal::HEARTBEAT_INTERVAL;
use tokio::sync::mpsc::{Receiver, Sender, channel};

use super::exec::{RESIZE_POLL_INTERVAL, Raw, send_input, terminal, write};
use crate::cli::output::{Format, Output};

/// The reason for which a connection is over.
pub enum Parting {
    Exited,
    Lost,
    /// The program goes on without this terminal.
    Left(String),
}

/// The typed keys, as frames. It outlives a connection, because a read cannot be interrupted.
#[derive(Default)]
pub struct Keyboard(Option<Receiver<io::Result<Bytes>>>);

impl Keyboard {
    /// `None` once this terminal is closed.
    async fn next(&mut self) -> Option<Bytes> {
        let start = || {
            let (typed, frames) = channel(PIECES_WAITING);
            std::thread::spawn(move || send_input(&typed));
            frames
        };
        self.0.get_or_insert_with(start).recv().await?.ok()
    }
}

pub struct RemoteTerminal {
    input: Sender<io::Result<Bytes>>,
    screen: Body,
}

impl RemoteTerminal {
    /// Waits until the task runs.
    pub async fn connect(client: &Client, task: &str) -> Result<(RemoteTerminal, TaskStatus), Error> {
        let silent = Output::new(Format::Table, true);
        let enter = async |status: TaskStatus| {
            // Unlike the channel, this needs the permission to enter, and marks the task. It also gives a sandbox its
            // pseudo-terminals.
            inspect(client, task, &[], Some(terminal()), async |_| Ok(()), &silent).await?;
            let (input, screen) = open(client, task, &ExecFrame::Channel, &silent).await?;
            Ok((RemoteTerminal { input, screen }, status))
        };
        once_running(client, task, enter).await
    }

    /// Passes on keys and output. This terminal is raw until the future ends or is dropped.
    pub async fn converse(mut self, keyboard: &mut Keyboard, output: &Output) -> Result<Parting, Error> {
        let mut frames = ExecFrames::default();
        let receive = async || loop {
            match frames.next_frame().ok()? {
                Some(ExecFrame::Stdout(piece)) => return Some(piece),
                Some(_) => return None,
                None => frames.push(&self.screen.next().await.ok()??),
            }
        };
        let send = async |frame: Bytes| drop(self.input.send(Ok(ExecFrame::Input(frame).encode())).await);
        converse(receive, send, keyboard, output).await
    }
}

/// Like [`RemoteTerminal::converse`], over any connection. `receive` notices a broken one, after its last output.
pub(super) async fn converse(
    receive: impl AsyncFnMut() -> Option<Bytes>,
    send: impl AsyncFnMut(Bytes),
    keyboard: &mut Keyboard,
    output: &Output,
) -> Result<Parting, Error> {
    let _raw = Raw::new(true)?;
    tokio::select! {
        parting = show(receive, output) => Ok(parting.unwrap_or(Parting::Lost)),
        () = send_keys(send, keyboard) => Ok(closed()),
    }
}

fn closed() -> Parting {
    Parting::Left("this terminal is closed".to_owned())
}

/// Sends keys and sizes until this terminal is closed.
async fn send_keys(mut send: impl AsyncFnMut(Bytes), keyboard: &mut Keyboard) {
    let (mut sent_size, mut sent_at) = (None, Instant::now());
    let mut keys = None;
    loop {
        // A command that is typed after a resize has to see the new size.
        let size = terminal();
        if sent_size.as_ref() != Some(&size) || sent_at.elapsed() >= HEARTBEAT_INTERVAL {
            send(ExecFrame::Resize(size.clone()).encode()).await;
            (sent_size, sent_at) = (Some(size), Instant::now());
        }
        if let Some(keys) = keys {
            send(keys).await;
        }
        keys = match tokio::time::timeout(RESIZE_POLL_INTERVAL, keyboard.next()).await {
            Ok(None) => return,
            typed => typed.ok().flatten(),
        };
    }
}

/// Prints the program's output. `None` if the connection breaks.
async fn show(mut receive: impl AsyncFnMut() -> Option<Bytes>, output: &Output) -> Option<Parting> {
    let mut frames = ExecFrames::default();
    loop {
        match frames.next_frame().ok()? {
            Some(ExecFrame::Stdout(piece)) => {
                output.before_bytes(&piece, true);
                if !write(io::stdout().lock(), &piece).unwrap_or(false) {
                    return Some(closed());
                }
            }
            Some(ExecFrame::End(end)) => {
                return Some(
                    end.problem.map_or(Parting::Exited, |problem| Parting::Left(harmless(&problem))),
                );
            }
            Some(_) => {}
            None => frames.push(&receive().await?),
        }
    }
}
