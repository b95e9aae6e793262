//! `grey task port`: forwards local ports to ports of a running task.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use bytes::Bytes;
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use grey_api::{Client, ExecEnd, ExecFrame, ExecFrames, calls};
use grey_client::connection::retry::get_patiently;
use grey_client::error::{Error, INTERRUPTED};
use grey_client::system::interrupts;
use grey_client::{NoticeKind, Reporter, harmless};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::exec::{ENTERED_RESULT, PIECE_BYTES, open};
use crate::cli::output::Output;

pub const PORT_EXAMPLES: &str = "\
Examples:
  grey task port t42 8888
  grey task port t42 16006:6006 0:8000

LOCAL:PORT chooses another local port, and 0 any free one. The task must listen on localhost or on all addresses.
Forwarding stops when the task finishes or you press Ctrl-C. You need the same rights as for `grey task exec`, and the
audit log records each connection.
After the first one, the task counts as entered: its result is not cached, and does not verify against a task file.";

/// A local port, and the task's port to which it leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mapping {
    pub local: u16,
    pub port: u16,
}

pub fn mapping(text: &str) -> Result<Mapping, String> {
    let (local, port) = text.split_once(':').unwrap_or((text, text));
    let local = if local.is_empty() { Ok(0) } else { local.parse() };
    match (local, port.parse()) {
        (Ok(local), Ok(port @ 1..)) => Ok(Mapping { local, port }),
        _ => Err("write the task's port from 1 to 65535, such as 8888, or LOCAL:PORT, such as 9999:8888"
            .to_owned()),
    }
}

/// Arguments of `grey task port`.
#[derive(clap::Args)]
pub struct PortArguments {
    /// The task
    pub task: String,
    /// Ports of the task
    #[arg(required = true, value_parser = mapping, value_name = "[LOCAL:]PORT")]
    ports: Vec<Mapping>,
    /// Local address to listen on. Anyone who can connect to it can reach the task
    #[arg(long, default_value_t = Ipv4Addr::LOCALHOST.into(), value_name = "IP")]
    address: IpAddr,
}

#[derive(Serialize)]
struct Forwarded<'a> {
    address: SocketAddr,
    task: &'a str,
    port: u16,
}

/// Forwards connections until the task has ended.
pub async fn port(
    client: &Client,
    task: &str,
    arguments: &PortArguments,
    output: &Output,
) -> Result<u8, Error> {
    let mut status = client.call(calls::get_task(task)).await?;
    if status.ended() {
        return Err(Error::failed(format!(
            "task {task} has finished, so it has no ports: it is {}",
            status.state
        )));
    }
    let mut interrupts = interrupts()?;
    let mut listeners = Vec::new();
    for mapping in &arguments.ports {
        let listener = Listener::bind(arguments.address, *mapping).await?;
        let (address, port) = (listener.address, listener.port);
        output.item(&Forwarded { address, task, port }, || {
            format!("{address} leads to port {port} of {task}\n")
        })?;
        listeners.push(listener);
    }
    output.note(&format!("the first connection enters {task}: then {ENTERED_RESULT}"));
    if status.state != "running" {
        output.note(&format!("{task} is {}; connections fail until it runs", status.state));
    }
    let ended = async {
        while !status.ended() {
            status = get_patiently(client, calls::get_task(task).wait_ms(30_000), output).await?;
        }
        Ok::<_, Error>(status.state)
    };
    let report = |problem: &str| output.notify(NoticeKind::Failure, problem);
    tokio::select! {
        error = serve(client, task, listeners, &report, output) => Err(error),
        state = ended => {
            output.note(&format!("{task} is {}", state?));
            Ok(0)
        }
        _ = interrupts.recv() => Ok(INTERRUPTED),
    }
}

/// A local socket, and the task's port to which it leads.
pub(super) struct Listener {
    socket: TcpListener,
    pub(super) address: SocketAddr,
    pub(super) port: u16,
}

impl Listener {
    pub(super) async fn bind(host: IpAddr, Mapping { local, port }: Mapping) -> Result<Listener, Error> {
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
pub(super) async fn serve(
    client: &Client,
    task: &str,
    listeners: Vec<Listener>,
    report: &dyn Fn(&str),
    output: &Output,
) -> Error {
    let mut accepted = stream::select_all(listeners.into_iter().map(|Listener { socket, port, .. }| {
        stream::poll_fn(move |context| socket.poll_accept(context).map(|accepted| Some((accepted, port))))
    }));
    // A browser tries again and again.
    let (mut connections, mut said) = (FuturesUnordered::new(), String::new());
    loop {
        tokio::select! {
            Some((connection, port)) = accepted.next() => match connection {
                Ok((connection, _)) => connections.push(carry(client, task, port, connection, output)),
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

/// Carries one connection in both directions, until the task closes it or the local program is gone.
async fn carry(
    client: &Client,
    task: &str,
    port: u16,
    mut local: TcpStream,
    output: &Output,
) -> Result<(), Error> {
    // Without this, small messages would only wait longer.
    drop(local.set_nodelay(true));
    let (pieces, mut body) = open(client, task, &ExecFrame::Connect(port), output).await?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mapping_has_the_same_local_port_unless_it_names_one() {
        for (text, local) in [("8888", 8888), ("9999:8888", 9999), ("0:8888", 0), (":8888", 0)] {
            assert_eq!(mapping(text), Ok(Mapping { local, port: 8888 }));
        }
        for wrong in ["", "0", "80:0", "65536", "http", "1:2:3"] {
            assert!(mapping(wrong).is_err(), "{wrong}");
        }
    }
}
