//! Recovery of a cluster from 1 remaining server, after the others were lost permanently.

use std::net::{TcpStream, ToSocketAddrs};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use grey_core::{Command, Entry, NodeRole, NodeStanding, Recover, RecoverySource, SetNodeStanding};
use grey_disk::{DirectoryDisk, DirectoryLock, Disk};
use grey_node::clock::wall_ms;
use grey_node::config::CHECKPOINT_BYTES;
use grey_node::credentials::NodeCredentials;
use grey_node::error::NodeError;
use grey_node::format::check_format;
use grey_proof::Digest;
use grey_replica::{Replica, ServerOptions};
use grey_server::catch_up::initial_sync::is_entering;
use grey_server::messages::Message;
use grey_server::threads::agreement::must_not_have_diverged;
use grey_server::threads::{
    Peers, ServerThreads, ServerThreadsOptions, end, own_version, start_server_threads,
};
use grey_store::{Storage, StorageOptions};
use tokio::sync::mpsc::unbounded_channel;
use tokio::sync::oneshot;

use crate::startup::runtime;

/// Timeout for the check whether another server is alive.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval at which the progress of the log is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The result of a recovery.
#[derive(Debug, Clone)]
pub struct Recovery {
    pub cluster: Digest,
    /// The server with which the cluster continues.
    pub server: u64,
    /// Index of its last entry. Later entries are lost, even if they were committed.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// Names of the other nodes, which the cluster forgets.
    pub forgotten: Vec<String>,
}

/// The state after the server's own log was applied.
struct Found {
    applied: u64,
    committed: u64,
    term: u64,
    time_ms: u64,
    voters: Vec<u64>,
    nodes: Vec<(Digest, String, NodeStanding)>,
    /// Whether it has installed a snapshot, and not yet received the history before it.
    lacks_history: bool,
}

fn look(threads: &ServerThreads) -> Result<Found, NodeError> {
    let (reply, answer) = oneshot::channel();
    let gap = threads.gap.subscribe();
    let read = Box::new(move |replica: &Replica| {
        let state = replica.state();
        let nodes = state.nodes().map(|row| (row.node, row.name.clone(), row.standing));
        drop(reply.send(Found {
            applied: state.applied_index(),
            committed: replica.commit_index(),
            term: state.applied_term(),
            time_ms: state.meta().time_ms,
            voters: replica.membership().voters,
            nodes: nodes.collect(),
            lacks_history: gap.borrow().index > 0,
        }));
    });
    let gone = || NodeError::ThreadEnded("control");
    threads.control.send(Message::ReadLocal(read)).map_err(|_| gone())?;
    answer.blocking_recv().map_err(|_| gone())
}

/// Applies the whole log, and writes a checkpoint.
fn apply_all(
    directory: &Path,
    disk: &Arc<dyn Disk>,
    credentials: &NodeCredentials,
) -> Result<Found, NodeError> {
    let (dial, _nobody) = unbounded_channel();
    let own = credentials.number();
    let options = ServerThreadsOptions {
        server: own,
        cluster: credentials.cluster(),
        checkpoint_bytes: CHECKPOINT_BYTES,
        version: own_version(None),
        behaviour: ServerOptions::default(),
        worker_key: None,
        peers: Some(Peers::new(own, dial, Vec::new())),
        blobs_to_fetch: None,
        snapshots: None,
        commits_entire_log: true,
    };
    let threads = start_server_threads(disk.clone(), directory, options)?;
    let found = loop {
        match look(&threads) {
            Ok(found) if found.applied >= found.committed => break Ok(found),
            Ok(_) => std::thread::sleep(POLL_INTERVAL),
            Err(error) => break Err(error),
        }
    };
    let ended = end(threads);
    let found = found?;
    ended.map(|()| found)
}

/// The commands that make a server the only one.
fn commands(found: &Found, survivor: Digest, accepts_gap: bool) -> Result<Vec<Command>, NodeError> {
    let own = found.nodes.iter().find(|(node, ..)| *node == survivor);
    let (.., standing) =
        own.ok_or(NodeError::NoSurvivor("the cluster has removed it, or had not admitted it yet"))?;
    if found.lacks_history && !accepts_gap {
        return Err(NodeError::NoSurvivor(
            "it had not received all records of finished jobs (`--without-history` accepts that, but proofs and \
             audit exports can then fail)",
        ));
    }
    let mut commands =
        vec![Command::Recover(Recover { keeper: RecoverySource::Survivor(survivor), wall_ms: wall_ms() })];
    // A leader that is leaving adds no voters.
    if *standing != NodeStanding::Admitted {
        commands.push(Command::SetNodeStanding(SetNodeStanding {
            node: survivor,
            standing: NodeStanding::Admitted,
        }));
    }
    Ok(commands)
}

/// Continues a cluster with only the server in this directory. All entries of its log count as committed. Entries that
/// only other servers had are lost. `accepts_gap` allows a server that lacks a part of the history.
///
/// # Errors
/// When the directory belongs to no server, another server answers, this one is the only voter or has incomplete
/// data, or the disk fails.
pub fn recover(directory: &Path, accepts_gap: bool) -> Result<Recovery, NodeError> {
    let _lock = DirectoryLock::take(directory)?;
    check_format(directory)?;
    must_not_have_diverged(directory)?;
    let credentials =
        NodeCredentials::open(directory, NodeRole::Server)?.ok_or_else(|| NodeError::NoCluster {
            directory: directory.display().to_string(),
            hint: "give the data directory of a server of the cluster to recover",
        })?;
    let own = credentials.number();
    for place in credentials.servers().into_iter().filter(|place| place.number != own) {
        let addresses = place.address.to_socket_addrs().into_iter().flatten();
        for address in addresses {
            if TcpStream::connect_timeout(&address, ANSWER_TIMEOUT).is_ok() {
                let (server, address) = (place.number, place.address);
                return Err(NodeError::AnotherLives { server, address });
            }
        }
    }
    let runtime = runtime()?;
    let _entered = runtime.enter();
    let disk: Arc<dyn Disk> =
        Arc::new(DirectoryDisk::open(directory).map_err(NodeError::io("open", directory.display()))?);
    if is_entering(disk.as_ref())? {
        return Err(NodeError::NoSurvivor("it had not received the cluster's state"));
    }
    let found = apply_all(directory, &disk, &credentials)?;
    if found.voters == [own] {
        return Err(NodeError::Alone { directory: directory.display().to_string() });
    }
    let survivor = credentials.proof_key().verifying_key().id();
    let encode = |command| Entry { time_ms: found.time_ms, command }.encode();
    let entries: Result<_, _> = commands(&found, survivor, accepts_gap)?.into_iter().map(encode).collect();
    let entries = entries.map_err(|error| NodeError::Config(error.to_string()))?;
    Storage::go_on_alone(disk, &StorageOptions::default(), own, entries)?;
    let mut credentials = credentials;
    let places = credentials.servers();
    let left: Vec<_> = places.into_iter().filter(|place| place.number == own).collect();
    credentials.know(&left)?;
    let others = found.nodes.into_iter().filter(|(node, ..)| *node != survivor);
    Ok(Recovery {
        cluster: credentials.cluster(),
        server: own,
        index: found.applied,
        term: found.term,
        forgotten: others.map(|(_, name, _)| name).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(standing: NodeStanding, lacks_history: bool) -> Found {
        let nodes = vec![(Digest::ZERO, "s1".to_owned(), standing)];
        Found { applied: 9, committed: 9, term: 1, time_ms: 0, voters: vec![1, 2], nodes, lacks_history }
    }

    #[test]
    fn survivor_needs_its_row_and_all_history_or_the_consent_of_the_operator() {
        let incomplete = found(NodeStanding::Admitted, true);
        assert!(
            commands(&incomplete, Digest::ZERO, false).unwrap_err().to_string().contains("--without-history")
        );
        assert_eq!(commands(&incomplete, Digest::ZERO, true).unwrap().len(), 1);
        assert!(commands(&incomplete, Digest::of(b"other"), true).is_err());
    }

    #[test]
    fn survivor_that_was_leaving_stays() {
        let commands = commands(&found(NodeStanding::Leaving, false), Digest::ZERO, false).unwrap();
        let stays = SetNodeStanding { node: Digest::ZERO, standing: NodeStanding::Admitted };
        assert_eq!(commands.get(1), Some(&Command::SetNodeStanding(stays)));
    }
}
