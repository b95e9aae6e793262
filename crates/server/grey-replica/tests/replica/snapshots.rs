//! Servers that lack dropped entries of the log catch up by snapshots.

use grey_replica::{Output, SnapshotLoader, Ticket};

use crate::replicas::{Cluster, bootstrap, forgetful, submit};

/// The first bytes of a message of the engine that names a snapshot: field 1, with the type 7.
const NAMES_SNAPSHOT: &[u8] = &[8, 7];

#[test]
fn follower_behind_truncated_log_installs_snapshot_and_continues() {
    let mut cluster = forgetful();
    let behind = 1 + cluster.leader() % 3;
    cluster.kill(behind);
    cluster.outrun();
    cluster.start(behind);
    cluster.elapse(2_000);
    assert_eq!(cluster.servers[&behind].installed, 1);
    assert_eq!(cluster.hashes().len(), 1, "{:?}", cluster.hashes());

    // Then: it continues from the log, also after a restart, and votes.
    let leader = cluster.leader();
    cluster.propose(leader, submit(3));
    cluster.kill(behind);
    cluster.start(behind);
    cluster.elapse(500);
    assert_eq!(cluster.servers[&behind].installed, 1, "the rest was in the log");
    assert_eq!(cluster.hashes().len(), 1, "{:?}", cluster.hashes());
    cluster.kill(leader);
    cluster.cut.insert(leader);
    let next = cluster.leader();
    let ticket = cluster.propose(next, submit(1));
    assert!(cluster.answer(next, ticket).is_some(), "with it there is a quorum");
}

/// [`forgetful`], with a follower that has asked for a snapshot.
fn fetching() -> (Cluster, u64) {
    let mut cluster = forgetful();
    cluster.holds_snapshots = true;
    let behind = 1 + cluster.leader() % 3;
    cluster.kill(behind);
    cluster.outrun();
    cluster.start(behind);
    cluster.elapse(500);
    (cluster, behind)
}

#[test]
fn follower_fetches_announced_snapshot_once_and_continues_from_it() {
    let (mut cluster, behind) = fetching();
    assert_eq!(cluster.wanted.len(), 1, "asked once, however often it is named");
    assert_eq!(cluster.servers[&behind].installed, 0);
    // When: the snapshot arrives.
    let leader = cluster.leader();
    cluster.carry_snapshot();
    assert_eq!(cluster.servers[&behind].installed, 1);
    cluster.propose(leader, submit(1));
    cluster.elapse(500);
    assert_eq!(cluster.hashes().len(), 1, "{:?}", cluster.hashes());
    cluster.kill(behind);
    cluster.start(behind);
    cluster.elapse(500);
    assert_eq!((cluster.servers[&behind].installed, cluster.wanted.len()), (1, 0), "the rest was in the log");
    assert_eq!(cluster.hashes().len(), 1, "{:?}", cluster.hashes());
}

#[test]
fn log_after_snapshot_is_kept_until_follower_has_caught_up() {
    let (mut cluster, behind) = fetching();
    // Given: a snapshot of now, whose transfer takes so long that the log grows by many checkpoints.
    let (to, from) = cluster.wanted.pop_front().unwrap();
    let (rows, membership) = {
        let source = cluster.replica(from);
        (source.state().all_rows(), source.membership())
    };
    let leader = cluster.leader();
    let truncated = |cluster: &Cluster| cluster.servers[&leader].disk.lock().unwrap().recovered.truncated.0;
    let before = truncated(&cluster);
    for _ in 0..3 {
        cluster.outrun();
    }
    assert!(truncated(&cluster) <= before + 60, "{} after {before}", truncated(&cluster));
    let mut loader = SnapshotLoader::default();
    rows.iter().for_each(|(key, value)| loader.row(key, value).unwrap());
    cluster.servers[&to].disk.lock().unwrap().fetched = rows.into_iter().collect();
    let snapshot = Box::new(loader.finish(membership).unwrap());
    cluster.replica(to).fetched(Some(snapshot)).unwrap();
    cluster.elapse(7_000);
    assert_eq!((cluster.servers[&behind].installed, cluster.wanted.len()), (1, 0));
    assert_eq!(cluster.hashes().len(), 1, "{:?}", cluster.hashes());
    // Then: the log is truncated again.
    cluster.outrun();
    cluster.outrun();
    assert!(truncated(&cluster) > before + 100, "{} after {before}", truncated(&cluster));
}

#[test]
fn fetched_snapshot_is_installed_after_leader_change() {
    let (mut cluster, behind) = fetching();
    let old = cluster.leader();
    let heir = (1..=3).find(|id| ![old, behind].contains(id)).unwrap();
    cluster.replica(old).transfer_leadership(heir).unwrap();
    cluster.elapse(500);
    assert_eq!(cluster.leader(), heir);
    cluster.carry_snapshot();
    cluster.elapse(7_000);
    assert_eq!((cluster.servers[&behind].installed, cluster.wanted.len()), (1, 0));
    assert_eq!(cluster.hashes().len(), 1, "{:?}", cluster.hashes());
}

#[test]
fn fetched_snapshot_of_a_term_that_the_follower_does_not_know_waits_for_its_leader() {
    let (mut cluster, behind) = fetching();
    let old = cluster.leader();
    // The follower hears nothing of the next term, whose entries are in the snapshot of the earlier leader.
    let paused = cluster.servers.get_mut(&behind).unwrap().replica.take();
    let heir = (1..=3).find(|id| ![old, behind].contains(id)).unwrap();
    cluster.replica(old).transfer_leadership(heir).unwrap();
    cluster.elapse(500);
    assert_eq!(cluster.leader(), heir);
    cluster.servers.get_mut(&behind).unwrap().replica = paused;
    cluster.carry_snapshot();
    cluster.elapse(7_000);
    assert_eq!((cluster.servers[&behind].installed, cluster.wanted.len()), (1, 0));
    assert_eq!(cluster.hashes().len(), 1, "{:?}", cluster.hashes());
}

#[test]
fn failed_snapshot_fetch_is_retried() {
    let (mut cluster, behind) = fetching();
    assert!(cluster.wanted.pop_front().is_some());
    cluster.replica(behind).fetched(None).unwrap();
    cluster.elapse(7_000);
    assert_eq!(cluster.wanted.len(), 1);
    cluster.carry_snapshot();
    cluster.elapse(1_000);
    assert_eq!(cluster.hashes().len(), 1, "{:?}", cluster.hashes());
}

#[test]
fn slightly_lagging_follower_gets_entries_despite_new_checkpoint() {
    let mut cluster = forgetful();
    let behind = 1 + cluster.leader() % 3;
    cluster.kill(behind);
    // Given: less log than causes a checkpoint, and a requested checkpoint right after it, as for a snapshot.
    let leader = cluster.leader();
    cluster.propose(leader, submit(1));
    cluster.elapse(200);
    for id in [leader, 1 + (behind % 3)] {
        assert!(cluster.replica(id).request_checkpoint());
    }
    cluster.settle();
    cluster.start(behind);
    cluster.elapse(2_000);
    assert_eq!(cluster.servers[&behind].installed, 0);
    assert_eq!(cluster.hashes().len(), 1, "{:?}", cluster.hashes());
}

#[test]
fn requested_checkpoint_follows_the_effects_of_the_entries_that_it_covers() {
    let mut cluster = Cluster::new(1);
    let leader = cluster.leader();
    let replica = cluster.replica(leader);
    replica.propose(Ticket(1_000), bootstrap()).unwrap();
    let Some(Output::Persist(batch)) = replica.outputs().next() else { panic!("the entry is not written") };
    // When: the entry is applied, and a snapshot is asked for before anything has taken its effects.
    replica.persisted(batch.number).unwrap();
    assert!(replica.request_checkpoint());
    let index = replica.state().applied_index();
    let order = replica.outputs().filter_map(|output| match output {
        Output::Applied { index, .. } => Some(("effects", index)),
        Output::Checkpoint(checkpoint) => Some(("checkpoint", checkpoint.encode().index)),
        _ => None,
    });
    assert_eq!(order.collect::<Vec<_>>(), [("effects", index), ("checkpoint", index)]);
}

#[test]
fn snapshot_not_durable_before_kill_is_installed_again() {
    let mut cluster = forgetful();
    let behind = 1 + cluster.leader() % 3;
    let applied = cluster.replica(behind).state().applied_index();
    cluster.kill(behind);
    cluster.outrun();
    cluster.start(behind);
    cluster.servers.get_mut(&behind).unwrap().hold_disk = true;
    cluster.elapse(2_000);
    assert_eq!(cluster.servers[&behind].installed, 0, "nothing is applied before it is durable");
    assert!((1..=applied).contains(&cluster.replica(behind).state().applied_index()));
    assert!(!cluster.replica(behind).request_checkpoint(), "the old state would overwrite the snapshot");
    cluster.kill(behind);
    cluster.start(behind);
    cluster.elapse(12_000);
    assert_eq!(cluster.servers[&behind].installed, 1);
    assert_eq!(cluster.hashes().len(), 1, "{:?}", cluster.hashes());
}

#[test]
fn lost_snapshot_message_is_sent_again() {
    let mut cluster = forgetful();
    let behind = 1 + cluster.leader() % 3;
    cluster.kill(behind);
    cluster.outrun();
    cluster.start(behind);
    // Given: the link loses the message that names the snapshot.
    let mut is_lost = false;
    for _ in 0..40 {
        let leader = cluster.leader();
        cluster.replica(leader).elapse(50).unwrap();
        cluster.drain(leader);
        let named = cluster
            .links
            .iter()
            .position(|(_, to, bytes)| *to == behind && bytes.starts_with(NAMES_SNAPSHOT));
        if let Some(named) = named {
            cluster.links.remove(named);
            is_lost = true;
            break;
        }
        // One hop at a time, so that each message is seen on the link.
        for (_, to, bytes) in core::mem::take(&mut cluster.links) {
            cluster.replica(to).receive(&bytes).unwrap();
            cluster.drain(to);
        }
    }
    assert!(is_lost);
    cluster.elapse(12_000);
    assert_eq!(cluster.servers[&behind].installed, 1);
    assert_eq!(cluster.hashes().len(), 1, "{:?}", cluster.hashes());
}
