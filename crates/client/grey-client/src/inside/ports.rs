//! Carries connections from local ports to ports of a running task.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use grey_api::{Client, ExecEnd, ExecFrame, ExecFrames};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::stream::{PIECE_BYTES, open};
use crate::error::Error;
use crate::system::is_own_connection;
use crate::{Reporter, harmless};

/// A local port, and the task's port to which it leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mapping {
    pub local: u16,
    pub port: u16,
}

/// A local socket, and the task's port to which it leads.
pub struct Listener {
    socket: TcpListener,
    pub address: SocketAddr,
    pub port: u16,
}

impl Listener {
    pub async fn bind(host: IpAddr, Mapping { local, port }: Mapping) -> Result<Listener, Error> {
        let wanted = SocketAddr::new(host, local);
        let bound = TcpListener::bind(wanted).await;
        bound.and_then(|socket| Ok(Listener { address: socket.local_addr()?, socket, port })).map_err(
            |error| {
                Error::io("listen at", wanted.to_string(), &error)
                    .hint(format!("`0:{port}` chooses a free local port"))
            },
        )
    }
}

/// Forwards connections until a listener fails, and reports those that fail.
pub async fn serve(
    client: &Client,
    task: &str,
    listeners: Vec<Listener>,
    report: &dyn Fn(&str),
    reporter: &dyn Reporter,
) -> Error {
    let mut accepted = stream::select_all(listeners.into_iter().map(|Listener { socket, address, port }| {
        stream::poll_fn(move |context| {
            socket.poll_accept(context).map(|accepted| Some((accepted, address, port)))
        })
    }));
    // A browser tries again and again.
    let mut said = String::new();
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some((connection, address, port)) = accepted.next() => match connection {
                Ok((connection, peer)) => connections.push(async move {
                    must_be_own(peer, address).await?;
                    carry(client, task, port, connection, reporter).await
                }),
                Err(error) => return Error::io("accept", "a connection", &error),
            },
            Some(carried) = connections.next() => {
                let problem = carried.err().map(|error: Error| harmless(&error.message)).unwrap_or_default();
                if said != problem && !problem.is_empty() {
                    report(&format!("a connection failed: {problem}"));
                }
                said = problem;
            }
            else => return core::future::pending().await,
        }
    }
}

/// Refuses another user of this machine. A user who listens at another address than loopback has invited others.
async fn must_be_own(peer: SocketAddr, address: SocketAddr) -> Result<(), Error> {
    if !address.ip().to_canonical().is_loopback() {
        return Ok(());
    }
    // Reading the kernel's tables must not stall the other connections.
    let is_own = tokio::task::spawn_blocking(move || is_own_connection(peer, address)).await;
    if is_own.unwrap_or(false) {
        return Ok(());
    }
    Err(Error::failed(format!(
        "{address} answers only your own user; `grey task port --address 0.0.0.0` opens a port to everybody"
    )))
}

/// Carries one connection in both directions, until the task closes it or the local program is gone.
async fn carry(
    client: &Client,
    task: &str,
    port: u16,
    mut local: TcpStream,
    reporter: &dyn Reporter,
) -> Result<(), Error> {
    // Without this, small messages would only wait longer.
    drop(local.set_nodelay(true));
    let (pieces, mut body) = open(client, task, &ExecFrame::Connect(port), reporter).await?;
    let (mut reading, mut writing) = local.split();
    let sent = async {
        let mut buffer = vec![0; PIECE_BYTES];
        loop {
            let Ok(length) = reading.read(&mut buffer).await else { return Ok(()) };
            let data = Bytes::copy_from_slice(buffer.get(..length).unwrap_or_default());
            let frame = if length == 0 { ExecFrame::EndOfInput } else { ExecFrame::Input(data) };
            if pieces.send(Ok(frame.encode())).await.is_err() || length == 0 {
                // The task's answer may still be on its way.
                return core::future::pending().await;
            }
        }
    };
    let received = async {
        let mut frames = ExecFrames::default();
        loop {
            while let Some(frame) = frames.next_frame().map_err(|error| Error::failed(error.to_string()))? {
                match frame {
                    ExecFrame::Stdout(data) if writing.write_all(&data).await.is_err() => return Ok(()),
                    ExecFrame::End(ExecEnd { problem, .. }) => {
                        return problem.map_or(Ok(()), |problem| Err(Error::failed(problem)));
                    }
                    _ => {}
                }
            }
            frames.push(&body.next().await?.ok_or_else(|| Error::failed("the server closed it"))?);
        }
    };
    tokio::select! {
        ended = sent => ended,
        ended = received => ended,
    }
}
