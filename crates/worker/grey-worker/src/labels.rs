//! The labels that change while a worker runs: those of its directories, and its address for gangs.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use grey_core::{ADDRESS_LABEL, label_value, limits};
use grey_node::attempts::messages::WorkerMessage;
use grey_node::config::{HostPort, MountConfig, all_labels};
use grey_node::error::NodeError;
use grey_node::membership::ServerPlace;
use grey_node::spawn::spawn;
use tokio::sync::watch;

use super::inputs::mounts::Mounts;

/// Shorter than the timeout of a link, so that a worker returns to the cluster with its new address.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The address from which this machine reaches the servers. Other workers most likely reach it there.
#[derive(Clone)]
pub struct OwnAddress {
    servers: watch::Receiver<Vec<ServerPlace>>,
    /// The addresses of `--join`. Behind a proxy, only these have a route.
    configured: Vec<String>,
    known: Option<IpAddr>,
}

impl OwnAddress {
    pub fn new(servers: watch::Receiver<Vec<ServerPlace>>, configured: &[HostPort]) -> OwnAddress {
        OwnAddress { servers, configured: configured.iter().map(ToString::to_string).collect(), known: None }
    }

    /// The address stays while the machine has it, so that an idle worker asks no name server.
    fn current(&mut self) -> Option<IpAddr> {
        let is_gone = |known: IpAddr| {
            UdpSocket::bind((known, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
        };
        if self.known.is_none_or(is_gone) {
            let servers: Vec<String> =
                self.servers.borrow().iter().map(|server| server.address.clone()).collect();
            self.known = source_for(&servers).or_else(|| source_for(&self.configured)).or(self.known);
        }
        self.known
    }
}

/// The address from which packets to these servers would come. Sends nothing to them.
fn source_for(servers: &[String]) -> Option<IpAddr> {
    let source = |server: SocketAddr| {
        let any =
            if server.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect(server).and_then(|()| socket.local_addr()).ok().map(|address| address.ip())
    };
    let resolved = servers.iter().filter_map(|server| server.to_socket_addrs().ok()).flatten();
    let mut sources = resolved.filter_map(source).peekable();
    let first = sources.peek().copied();
    sources.find(|source| !source.is_loopback()).or(first)
}

/// Returns the worker's labels, and tells its thread of each change. `own` are those of its operator.
pub(crate) fn follow_labels(
    own: Vec<(String, String)>,
    (declared, mounts): (&[MountConfig], Arc<Mounts>),
    address: Option<OwnAddress>,
    worker: Sender<WorkerMessage>,
) -> Result<Vec<(String, String)>, NodeError> {
    let has_room = all_labels(declared, &own).len() < limits::LABELS;
    let mut address = address.filter(|_| has_room && label_value(&own, ADDRESS_LABEL).is_none());
    let may_change = address.is_some() || !declared.is_empty();
    let mut current = move || {
        let found = address.as_mut().and_then(OwnAddress::current);
        let label = found.map(|found| (ADDRESS_LABEL.to_owned(), found.to_string()));
        mounts.labels(&Vec::from_iter(own.iter().cloned().chain(label)))
    };
    let first = current();
    if may_change {
        let mut told = first.clone();
        spawn("labels", move || {
            loop {
                std::thread::sleep(POLL_INTERVAL);
                let is_new = std::mem::replace(&mut told, current()) != told;
                if is_new && worker.send(WorkerMessage::Labels(told.clone())).is_err() {
                    return;
                }
            }
        })?;
    }
    Ok(first)
}
