//! `grey task port`: forwards local ports to ports of a running task.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use grey_api::{Client, calls};
use grey_client::connection::retry::get_patiently;
use grey_client::error::{Error, INTERRUPTED};
use grey_client::inside::ports::{Listener, Mapping, serve};
use grey_client::inside::stream::ENTERED_RESULT;
use grey_client::system::interrupts;
use grey_client::{NoticeKind, Reporter};
use serde::Serialize;

use crate::cli::output::Output;

pub const PORT_EXAMPLES: &str = "\
Examples:
  grey task port t42 8888
  grey task port t42 16006:6006 0:8000

LOCAL:PORT chooses another local port, and 0 any free one. The task must listen on localhost or on all addresses.
Forwarding stops when the task finishes or you press Ctrl-C. You need the same rights as for `grey task exec`, and the
audit log records each connection.
After the first one, the task counts as entered: its result is not cached, and does not verify against a task file.";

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
    /// Local address to listen on. Loopback answers only your user, and any other address everybody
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
