//! The connections within a job. They carry its environment, so they are encrypted with a key that only this job has.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::hmac;
use serde::{Deserialize, Serialize};

use super::allocation::{Slot, StepSize};
use crate::error::{self, Result, SlurmError, refuse};
use crate::limits::Limits;
use crate::plan::Streams;
use crate::text::variable;

/// The variable with the path of the file that has the [`Roster`]. Scripts often print their variables.
pub(crate) const ROSTER_VARIABLE: &str = grey_variables::SLURM_ROSTER;
/// The most bytes of a message: a command and an environment fit.
const MAX_MESSAGE_BYTES: usize = 8 << 20;
/// The time in which a peer has to prove that it has the key.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether this process belongs to a job.
pub fn is_inside_job() -> bool {
    variable(ROSTER_VARIABLE).is_some()
}

fn random() -> io::Result<[u8; 32]> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(bytes)
}

pub(crate) fn random_key() -> Result<String> {
    Ok(hex::encode(random().map_err(error::io("get", "random bytes"))?))
}

/// The nodes of a running job.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Roster {
    pub(super) key: String,
    /// The ids by which the job may name itself.
    pub(super) ids: Vec<String>,
    /// The name of each node, and the address of its runner.
    pub(super) nodes: Vec<(String, SocketAddr)>,
}

/// The processes that get a signal.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Receivers {
    Script,
    Steps,
    Step(u32),
    /// The script with its children, and the steps.
    All,
}

/// A task of a step.
#[derive(Serialize, Deserialize)]
pub(super) struct Launch {
    pub(super) step: u32,
    pub(super) command: Vec<String>,
    pub(super) directory: String,
    pub(super) variables: BTreeMap<String, String>,
    /// The files of its streams. The others pass through the connection.
    pub(super) files: Streams,
    /// Positions among the GPUs of the node; `None` for all.
    pub(super) cards: Option<Vec<u32>>,
    pub(super) services: Services,
}

/// The help that a task gets from its runner.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Services {
    /// Its rank, if it gets PMI.
    pub(super) rank: Option<usize>,
    /// Whether it has a terminal, whose frames replace its input and output.
    pub(super) has_terminal: bool,
    pub(super) limits: Limits,
    /// Whether its `srun` is in the process group of the script or of a task, and so passes their signals on.
    pub(super) has_relay: bool,
}

/// The workers of a job may differ in version, so new variants and fields come last.
#[derive(Serialize, Deserialize)]
pub(super) enum Message {
    /// A node tells the first one its position and its address, and gets the `Roster`. It ends with this connection.
    Join(usize, SocketAddr),
    Roster(Roster),
    /// Asks the first node for room. The step has it, and its tasks live, until the connection ends.
    Reserve(StepSize),
    Granted(u32, Vec<Slot>),
    Launch(Launch),
    /// Bytes of the standard stream with this number. No bytes end the input.
    Data(u8, Vec<u8>),
    /// The wait status of a task.
    Ended(i32),
    Signal(u8, Receivers),
    Requeue,
    Done,
    /// The reason, and whether it is that a step is larger than the job.
    Refused(String, bool),
    /// Replaces `Done` as the answer to a launch that has PMI or a terminal.
    Serving,
    /// Bytes that a task has sent to PMI.
    Request(Vec<u8>),
    /// Opens the way back for the PMI of a step. On a task's own connection, unread input could block it.
    Responses(u32),
    Response(usize, Vec<u8>),
    NeedsPmix,
}

/// One direction of a connection.
pub(super) struct Half {
    stream: TcpStream,
    key: LessSafeKey,
    messages: u64,
}

impl Half {
    fn next_nonce(&mut self) -> Nonce {
        self.messages += 1;
        let [nonce @ .., _, _, _, _] = u128::from(self.messages).to_le_bytes();
        Nonce::assume_unique_for_key(nonce)
    }

    pub(super) fn send(&mut self, message: &Message) -> io::Result<()> {
        let (mut bytes, nonce) = (postcard::to_vec(message).map_err(io::Error::other)?, self.next_nonce());
        self.key
            .seal_in_place_append_tag(nonce, Aad::empty(), &mut bytes)
            .map_err(|_| io::ErrorKind::InvalidInput)?;
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        self.stream.write_all(&[&length.to_le_bytes(), bytes.as_slice()].concat())
    }

    pub(super) fn receive(&mut self) -> io::Result<Message> {
        self.receive_at_most(MAX_MESSAGE_BYTES)
    }

    fn receive_at_most(&mut self, limit_bytes: usize) -> io::Result<Message> {
        let foreign = || io::Error::other("the other side does not belong to this job");
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let length = Some(u32::from_le_bytes(length) as usize).filter(|length| *length <= limit_bytes);
        let (mut bytes, nonce) = (vec![0; length.ok_or_else(foreign)?], self.next_nonce());
        self.stream.read_exact(&mut bytes)?;
        postcard::from_bytes(self.key.open_in_place(nonce, Aad::empty(), &mut bytes).map_err(|_| foreign())?)
            .map_err(io::Error::other)
    }
}

pub(super) struct Channel {
    pub(super) outgoing: Half,
    pub(super) incoming: Half,
}

impl Channel {
    /// Both sides add random bytes to the keys, so that no recorded message is valid again.
    pub(super) fn over(mut stream: TcpStream, key: &str, is_caller: bool) -> io::Result<Channel> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
        let (ours, mut theirs) = (random()?, [0; 32]);
        stream.write_all(&ours)?;
        stream.read_exact(&mut theirs)?;
        let half = |is_from_caller: bool, sender: &[u8], receiver: &[u8]| {
            let context = [&[u8::from(is_from_caller)], sender, receiver].concat();
            let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), &context);
            let key = UnboundKey::new(&CHACHA20_POLY1305, derived.as_ref())
                .map_err(|_| io::ErrorKind::InvalidInput)?;
            io::Result::Ok(Half { stream: stream.try_clone()?, key: LessSafeKey::new(key), messages: 0 })
        };
        let (mut outgoing, mut incoming) =
            (half(is_caller, &ours, &theirs)?, half(!is_caller, &theirs, &ours)?);
        outgoing.send(&Message::Done)?;
        incoming.receive_at_most(64)?;
        stream.set_read_timeout(None)?;
        Ok(Channel { outgoing, incoming })
    }

    /// Sends the first message of a new connection, and waits for its answer.
    pub(super) fn ask(
        address: impl ToSocketAddrs,
        key: &str,
        message: &Message,
    ) -> io::Result<(Message, Channel)> {
        let mut channel = Channel::over(TcpStream::connect(address)?, key, true)?;
        channel.outgoing.send(message)?;
        Ok((channel.incoming.receive()?, channel))
    }

    pub(super) fn wait_for_end(&mut self) {
        while self.incoming.receive().is_ok() {}
    }
}

impl Roster {
    /// The job to which this process belongs.
    pub(crate) fn of_this_job() -> Result<Option<Roster>> {
        let read = |path: String| {
            std::fs::read(&path)
                .and_then(|text| Ok(serde_json::from_slice(&text)?))
                .map_err(error::io("read", path))
        };
        variable(ROSTER_VARIABLE).map(read).transpose()
    }

    pub(crate) fn has_id(&self, id: &str) -> bool {
        self.ids.iter().any(|own| own == id)
    }

    pub(super) fn name(&self, node: usize) -> &str {
        self.nodes.get(node).map_or("", |(name, _)| name)
    }

    pub(super) fn ask(&self, node: usize, message: &Message) -> Result<(Message, Channel)> {
        let Some((name, address)) = self.nodes.get(node) else {
            return refuse(format!("the job has no node {node}"));
        };
        match Channel::ask(address, &self.key, message).map_err(error::io("reach the node", name))? {
            (Message::Refused(reason, true), _) => Err(SlurmError::TooLarge(reason)),
            (Message::Refused(reason, false), _) => refuse(reason),
            answer => Ok(answer),
        }
    }

    pub(crate) fn signal(&self, signal: u8, receivers: Receivers) -> Result<()> {
        // The job may end with its script, so the first node comes last.
        let mut sent = Ok(());
        for node in (0..self.nodes.len()).rev() {
            sent = sent.and(self.ask(node, &Message::Signal(signal, receivers)).map(drop));
        }
        sent
    }

    /// Returns the job to the queue. It stops once this process has exited, so that the caller sees its success.
    pub(crate) fn requeue(&self) -> Result<()> {
        self.ask(0, &Message::Requeue).map(std::mem::forget)
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn channel_opens_only_with_the_key_of_the_job() {
        for (key, opens) in [("ours", true), ("theirs", false)] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let caller = std::thread::spawn(move || Channel::over(stream, key, true).is_ok());
            let accepted = Channel::over(listener.accept().unwrap().0, "ours", false);
            assert_eq!((accepted.is_ok(), caller.join().unwrap()), (opens, opens));
        }
    }
}
