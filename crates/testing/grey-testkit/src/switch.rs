//! A switch between nodes, in this process. It forwards connections at its ports to the nodes behind them, or
//! delays, cuts or holds them.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::owner_of_socket;

/// Delay of lost bytes, as a connection's own retransmission would cause it.
const MAX_RESENDS: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Only files make a connection carry this much in one direction.
const TRANSFER_BYTES: usize = 1 << 20;

/// Faults of a link.
#[derive(Debug, Clone, Copy, Default)]
pub struct Weather {
    /// Drops all data to the node, but not from it.
    pub cut_inwards: bool,
    /// Drops all data from the node.
    pub cut_outwards: bool,
    /// The longest delay. Each piece is late by a random part of it.
    pub jitter_ms: u64,
    /// Percentage of the pieces that are lost, and sent again.
    pub loss_percent: u64,
}

/// A kind of transfer of files, by the command of `grey` that opened its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transfer {
    SentBy(&'static str),
    FetchedBy(&'static str),
}

/// Transfers that stop in their middle until the test releases them.
#[derive(Default)]
struct Holds {
    wanted: Vec<Transfer>,
    /// A connection breaks when it has carried this much in one direction.
    breaks_after_bytes: Option<usize>,
    breaks: usize,
    /// The transfers that stand still, each with the node that its connection leads to.
    held: Vec<(Transfer, usize)>,
}

/// One direction of a connection.
struct Flow {
    from: TcpStream,
    to: TcpStream,
    inwards: bool,
    node: usize,
    link: Arc<Mutex<Weather>>,
    holds: Arc<Mutex<Holds>>,
}

pub struct Switch {
    ports: Vec<u16>,
    holds: Arc<Mutex<Holds>>,
    links: Vec<Arc<Mutex<Weather>>>,
}

fn random(state: &mut u64) -> u64 {
    *state ^= *state << 13;
    *state ^= *state >> 7;
    *state ^= *state << 17;
    *state
}

/// The command of the process that opened a connection to the switch, such as `worker`.
fn caller(accepted: &TcpStream) -> Option<String> {
    let ends =
        [accepted.peer_addr().ok()?, accepted.local_addr().ok()?].map(|end| format!(":{:04X}", end.port()));
    let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let mut rows = sockets.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let row = rows.find(|row| row[1].ends_with(&ends[0]) && row[2].ends_with(&ends[1]))?;
    let words = std::fs::read_to_string(format!("/proc/{}/cmdline", owner_of_socket(row[9])?)).ok()?;
    words.split('\0').nth(1).map(str::to_owned)
}

impl Flow {
    /// Carries bytes until either end is gone.
    fn carry(mut self, mut chance: u64) {
        let (mut bytes, mut carried, mut total) = (vec![0; 16 * 1024], 0, 0);
        while let Ok(read @ 1..) = self.from.read(&mut bytes) {
            carried += read;
            if carried >= TRANSFER_BYTES {
                total += std::mem::take(&mut carried);
                if self.breaks_at(total) {
                    break;
                }
                self.wait_for_release();
            }
            loop {
                let weather = *self.link.lock().unwrap();
                if !(if self.inwards { weather.cut_inwards } else { weather.cut_outwards }) {
                    let lost = random(&mut chance) % 100 < weather.loss_percent;
                    let late = Duration::from_millis(random(&mut chance) % (weather.jitter_ms + 1));
                    std::thread::sleep(late + if lost { MAX_RESENDS } else { Duration::ZERO });
                    break;
                }
                std::thread::sleep(POLL_INTERVAL);
            }
            if self.to.write_all(&bytes[..read]).is_err() {
                break;
            }
        }
        drop(self.from.shutdown(Shutdown::Both));
        drop(self.to.shutdown(Shutdown::Both));
    }

    fn breaks_at(&self, total_bytes: usize) -> bool {
        let mut holds = self.holds.lock().unwrap();
        let breaks = holds.breaks_after_bytes.is_some_and(|limit| total_bytes >= limit);
        holds.breaks += usize::from(breaks);
        breaks
    }

    /// Stands still while the test holds transfers of this kind.
    fn wait_for_release(&self) {
        let wanted = || self.holds.lock().unwrap().wanted.clone();
        if wanted().is_empty() {
            return;
        }
        let Some(caller) = caller(if self.inwards { &self.from } else { &self.to }) else { return };
        let is_this = |transfer: &Transfer| match *transfer {
            Transfer::SentBy(command) => self.inwards && command == caller,
            Transfer::FetchedBy(command) => !self.inwards && command == caller,
        };
        let Some(transfer) = wanted().into_iter().find(is_this) else { return };
        self.holds.lock().unwrap().held.push((transfer, self.node));
        while wanted().contains(&transfer) {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Switch {
    /// A switch in front of nodes at these ports.
    pub fn before(nodes: &[u16]) -> Switch {
        let (mut ports, mut links) = (Vec::new(), Vec::new());
        let holds = Arc::<Mutex<Holds>>::default();
        for (node, port) in (1..).zip(nodes.iter().copied()) {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            ports.push(listener.local_addr().unwrap().port());
            let link = Arc::new(Mutex::new(Weather::default()));
            links.push(link.clone());
            let holds = holds.clone();
            std::thread::spawn(move || {
                let mut chance = 0x9E37_79B9_7F4A_7C15 ^ u64::from(port);
                for dialled in listener.incoming().flatten() {
                    let Ok(reached) = TcpStream::connect(("127.0.0.1", port)) else { continue };
                    let _ = (dialled.set_nodelay(true), reached.set_nodelay(true));
                    for inwards in [true, false] {
                        let (from, to) = if inwards { (&dialled, &reached) } else { (&reached, &dialled) };
                        let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                        let flow = Flow { from, to, inwards, node, link: link.clone(), holds: holds.clone() };
                        let chance = random(&mut chance);
                        std::thread::spawn(move || flow.carry(chance));
                    }
                }
            });
        }
        Switch { ports, holds, links }
    }

    pub fn ports(&self) -> &[u16] {
        &self.ports
    }

    /// Sets the faults of a link. `node` counts from 1.
    pub fn set(&self, node: usize, weather: Weather) {
        *self.links[node - 1].lock().unwrap() = weather;
    }

    /// Closes each connection when it has carried so many MiB in one direction.
    pub fn break_after(&self, mib: usize) {
        self.holds.lock().unwrap().breaks_after_bytes = Some(mib << 20);
    }

    /// The connections that were closed in this way since the last call.
    pub fn take_breaks(&self) -> usize {
        std::mem::take(&mut self.holds.lock().unwrap().breaks)
    }

    /// Stops all transfers of these kinds in their middle, until their release.
    pub fn hold(&self, transfers: &[Transfer]) {
        self.holds.lock().unwrap().wanted.extend(transfers);
    }

    /// A transfer that stands still, and the node that its connection leads to.
    pub fn held(&self) -> Option<(Transfer, usize)> {
        let holds = self.holds.lock().unwrap();
        holds.held.iter().copied().find(|(transfer, _)| holds.wanted.contains(transfer))
    }

    /// Lets transfers of this kind pass from now on.
    pub fn release(&self, transfer: Transfer) {
        self.holds.lock().unwrap().wanted.retain(|wanted| *wanted != transfer);
    }

    /// Sets the faults of all links.
    pub fn set_all(&self, weather: Weather) {
        (1..=self.links.len()).for_each(|node| self.set(node, weather));
    }
}
