//! Elections, durability and membership of a cluster of replicas.

use grey_core::{Answer, Cancel, Command, Resources, Target, TenantId};
use grey_replica::{MemberChange, Membership, Output, Recovered, ReplicaError, Ticket};

use crate::replicas::{Cluster, Disk, bootstrap, forgetful, register, submit};

#[test]
fn a_single_server_leads_at_once_in_term_one() {
    let mut cluster = Cluster::new(1);
    assert!(cluster.replica(1).leads());
    assert_eq!(cluster.replica(1).term(), 1);
}

#[test]
fn proposal_is_acknowledged_only_after_it_is_durable() {
    let mut cluster = Cluster::new(1);
    cluster.found(1);
    cluster.servers.get_mut(&1).unwrap().hold_disk = true;
    let held = cluster.propose(1, submit(3));
    cluster.elapse(1_000);
    assert_eq!(cluster.answer(1, held), None);
    assert_eq!(cluster.replica(1).state().meta().jobs_submitted, 0);

    cluster.servers.get_mut(&1).unwrap().hold_disk = false;
    cluster.settle();
    assert!(matches!(cluster.answer(1, held), Some(Answer::Submitted { .. })));
}

#[test]
fn step_ends_after_the_entry_that_uses_up_its_budget() {
    let mut cluster = Cluster::new(1);
    cluster.found(1);
    let Command::RegisterWorker(mut worker) = register() else { panic!("no registration") };
    worker.slots = 16_000;
    worker.capacity = Resources { cpu_millicores: 2_000_000, memory_bytes: 1 << 30, disk_bytes: 0 };
    cluster.propose(1, Command::RegisterWorker(worker));
    let jobs = [(); 6].map(|()| {
        let ticket = cluster.propose(1, submit(2_500));
        let Some(Answer::Submitted { job, .. }) = cluster.answer(1, ticket) else { panic!("not submitted") };
        job
    });
    // Given: cancels of a few bytes each are committed together.
    cluster.servers.get_mut(&1).unwrap().hold_disk = true;
    for job in jobs {
        cluster.propose(
            1,
            Command::Cancel(Cancel { tenant: TenantId(1), target: Target::Job(job), wall_ms: 1 }),
        );
    }
    let server = cluster.servers.get_mut(&1).unwrap();
    let last = server.unsynced.back().unwrap().number;
    server.unsynced.drain(..).for_each(|batch| server.disk.lock().unwrap().write(batch));
    cluster.replica(1).persisted(last).unwrap();
    assert!(cluster.replica(1).is_behind());
    let is_cancel = |output: &Output| match output {
        Output::Applied { applied, .. } => matches!(applied.answer, Ok(Answer::Cancelled { .. })),
        _ => false,
    };
    assert_eq!(cluster.replica(1).outputs().filter(is_cancel).count(), 1);
}

#[test]
fn restart_keeps_acknowledged_jobs_and_loses_unsynced_ones() {
    let mut cluster = Cluster::new(1);
    cluster.found(1);
    let kept = cluster.propose(1, submit(1));
    assert!(cluster.answer(1, kept).is_some());
    let hash = cluster.replica(1).state().hash();
    cluster.servers.get_mut(&1).unwrap().hold_disk = true;
    cluster.propose(1, submit(1));
    cluster.kill(1);
    cluster.start(1);
    assert_eq!(cluster.replica(1).state().meta().jobs_submitted, 1);
    assert_eq!(cluster.replica(1).term(), 2);
    assert_ne!(cluster.replica(1).state().hash(), hash, "the new term's own entry counts");
}

#[test]
fn checkpoint_with_log_restores_same_state_as_log_alone() {
    let mut plain = Cluster::new(1);
    let mut checkpointed = Cluster::new(1);
    checkpointed.kill(1);
    checkpointed.servers.get_mut(&1).unwrap().disk.lock().unwrap().recovered.hard_state = Default::default();
    *checkpointed.servers[&1].disk.lock().unwrap() = Disk {
        recovered: Recovered {
            membership: Membership { voters: vec![1], ..Membership::default() },
            ..Recovered::default()
        },
        ..Disk::default()
    };
    checkpointed.checkpoint_bytes = 500;
    checkpointed.start(1);
    for cluster in [&mut plain, &mut checkpointed] {
        cluster.found(1);
        cluster.propose(1, register());
        for count in 1..30 {
            cluster.propose(1, submit(count));
        }
        cluster.kill(1);
        cluster.start(1);
    }
    assert!(checkpointed.servers[&1].disk.lock().unwrap().recovered.checkpoint_index > 20);
    assert!(checkpointed.servers[&1].disk.lock().unwrap().log.len() < 20, "the log was truncated");
    assert_eq!(plain.hashes(), checkpointed.hashes());
}

#[test]
fn log_is_truncated_although_every_run_is_too_short_for_a_checkpoint() {
    let mut cluster = Cluster::new(1);
    cluster.found(1);
    cluster.checkpoint_bytes = 2_000;
    for count in 1..100 {
        cluster.propose(1, submit(count));
        // As at a stop.
        cluster.replica(1).request_checkpoint();
        cluster.elapse(1);
        cluster.kill(1);
        cluster.start(1);
    }
    let entries = cluster.servers[&1].disk.lock().unwrap().log.len();
    assert!((10..70).contains(&entries), "{entries} of about 200 entries are left");
}

#[test]
fn the_leader_places_waiting_tasks_by_itself() {
    let mut cluster = Cluster::new(1);
    cluster.found(1);
    cluster.propose(1, submit(250));
    assert_eq!(cluster.replica(1).state().live().len(), 0);
    cluster.propose(1, register());
    assert_eq!(cluster.replica(1).state().live().len(), 11, "10 fit, and 1 is prefetched");
}

#[test]
fn leader_takes_no_work_and_lets_no_time_pass_until_the_level_is_served() {
    let mut cluster = Cluster::new(1);
    cluster.propose(1, bootstrap());
    let index = cluster.replica(1).commit_index();
    for command in [submit(1), register(), Command::Tick] {
        let refused = cluster.replica(1).propose(Ticket(900), command);
        assert!(matches!(refused, Err(ReplicaError::NotRaised { .. })), "{refused:?}");
    }
    cluster.elapse(5_000);
    assert_eq!((cluster.replica(1).commit_index(), cluster.replica(1).cluster_ms()), (index, 0));
    cluster.raise(1);
    let ticket = cluster.propose(1, submit(1));
    assert!(matches!(cluster.answer(1, ticket), Some(Answer::Submitted { .. })));
}

#[test]
fn three_servers_elect_one_leader_and_hold_the_same_state() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.leader();
    cluster.found(leader);
    cluster.propose(leader, register());
    cluster.propose(leader, submit(10));
    cluster.elapse(200);
    assert_eq!(cluster.hashes().len(), 1, "{:?}", cluster.hashes());
    let leaders = cluster.servers.values().filter(|server| server.replica.as_ref().unwrap().leads()).count();
    assert_eq!(leaders, 1);
}

#[test]
fn a_follower_refuses_proposals_and_names_the_leader() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.leader();
    cluster.elapse(100);
    let follower = 1 + leader % 3;
    let refused = cluster.replica(follower).propose(Ticket(9), bootstrap());
    assert!(matches!(refused, Err(ReplicaError::NotLeader { leader: named }) if named == leader));
}

#[test]
fn new_leader_has_acknowledged_jobs_and_pending_proposal_is_unknown() {
    let mut cluster = Cluster::new(3);
    let old = cluster.leader();
    cluster.found(old);
    let kept = cluster.propose(old, submit(5));
    assert!(cluster.answer(old, kept).is_some());

    cluster.cut.insert(old);
    let lost = cluster.propose(old, submit(7));
    let new = cluster.leader();
    assert_ne!(new, old);
    assert_eq!(cluster.replica(new).state().meta().jobs_submitted, 1);
    let term = cluster.replica(new).term();

    cluster.cut.clear();
    cluster.elapse(2_000);
    assert_eq!(cluster.servers[&old].answers.get(&lost), Some(&None), "unknown, never failed");
    assert_eq!(cluster.hashes().len(), 1, "{:?}", cluster.hashes());
    assert!(cluster.replica(old).term() >= term);
}

#[test]
fn a_leader_cut_off_from_the_others_serves_no_read() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.leader();
    cluster.found(leader);
    cluster.replica(leader).read(Ticket(501)).unwrap();
    cluster.settle();
    assert!(cluster.servers[&leader].readable.contains(&501));

    cluster.cut.insert(leader);
    let asked = cluster.replica(leader).read(Ticket(502));
    cluster.elapse(3_000);
    assert!(asked.is_ok(), "it still believes that it leads when asked");
    assert!(!cluster.servers[&leader].readable.contains(&502));
    assert!(!cluster.replica(leader).leads(), "it steps down without a quorum");
}

/// Cuts the leader off for a time. Returns whether it still leads in the same term afterwards.
fn survives_silence(cluster: &mut Cluster, silence_ms: u64) -> bool {
    let leader = cluster.leader();
    let term = cluster.replica(leader).term();
    cluster.cut.insert(leader);
    cluster.elapse(silence_ms);
    cluster.cut.clear();
    cluster.elapse(200);
    cluster.replica(leader).leads() && cluster.replica(leader).term() == term
}

#[test]
fn stalls_lengthen_the_election_timeout_up_to_a_limit_and_for_a_while() {
    for (calm_ms, silence_ms, survives) in [(0, 1_600, true), (0, 2_800, false), (30_000, 1_000, false)] {
        let mut cluster = Cluster::new(3);
        for stall_ms in [200, 400, 800, 1_500] {
            assert!(survives_silence(&mut cluster, stall_ms), "{stall_ms}");
        }
        cluster.elapse(calm_ms);
        assert_eq!(survives_silence(&mut cluster, silence_ms), survives, "{calm_ms}, {silence_ms}");
    }
}

#[test]
fn first_stall_costs_no_election_if_the_leader_answers_probes_as_the_leader() {
    for (names_leader, silence_ms, survives) in
        [(true, 1_250, true), (true, 2_800, false), (false, 1_250, false)]
    {
        let mut cluster = Cluster::new(3);
        let leader = cluster.leader();
        let (follower, named) = (1 + leader % 3, if names_leader { leader } else { 0 });
        let term = cluster.replica(leader).term();
        assert!(!cluster.replica(follower).wants_probe(leader));
        cluster.cut.insert(leader);
        cluster.elapse(150);
        cluster.replica(follower).probed(leader, named);
        cluster.replica(leader).probed(follower, named);
        cluster.elapse(silence_ms);
        let stays = (cluster.replica(leader).leads(), cluster.replica(follower).term() == term);
        assert_eq!(stays, (survives, survives), "{names_leader}, {silence_ms}");
    }
}

#[test]
fn a_pause_of_the_process_starts_no_election() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.leader();
    let term = cluster.replica(leader).term();
    let follower = 1 + leader % 3;
    cluster.replica(follower).elapse(60_000).unwrap();
    cluster.settle();
    cluster.elapse(500);
    assert_eq!(cluster.replica(leader).term(), term);
    assert!(cluster.replica(leader).leads());
}

#[test]
fn replica_refuses_malformed_message() {
    let mut cluster = Cluster::new(1);
    assert!(matches!(cluster.replica(1).receive(&[0xff; 9]), Err(ReplicaError::BadMessage)));
}

#[test]
fn the_same_seeds_give_the_same_history() {
    let history = || {
        let mut cluster = Cluster::new(3);
        let leader = cluster.leader();
        cluster.found(leader);
        cluster.cut.insert(leader);
        let next = cluster.leader();
        let term = cluster.replica(next).term();
        (leader, next, term, cluster.hashes())
    };
    assert_eq!(history(), history());
}

#[test]
fn a_server_enters_as_a_learner_catches_up_and_then_votes() {
    let mut cluster = forgetful();
    cluster.outrun();
    cluster.add_blank(4);
    assert_eq!(cluster.reconfigure(&[MemberChange::AddLearner(4)]), Some(true));
    cluster.elapse(2_000);
    assert_eq!(cluster.hashes().len(), 1, "{:?}", cluster.hashes());
    let leader = cluster.leader();
    assert!(cluster.replica(leader).has_caught_up(4));
    assert_eq!(cluster.replica(4).membership().learners, [4]);

    // When: it replaces another voter, in one step.
    let replaced = 1 + leader % 3;
    let step = [MemberChange::Promote(4), MemberChange::Remove(replaced)];
    assert_eq!(cluster.reconfigure(&step), Some(true));
    let membership = cluster.replica(leader).membership();
    assert!(membership.voters.contains(&4) && !membership.voters.contains(&replaced));
    assert!(membership.voters_outgoing.is_empty(), "the joint configuration was left");
}

#[test]
fn removed_leader_steps_down_and_remaining_servers_elect_another() {
    let mut cluster = forgetful();
    let old = cluster.leader();
    cluster.reconfigure(&[MemberChange::Remove(old)]);
    assert!(!cluster.replica(old).leads());
    cluster.cut.insert(old);
    let new = cluster.leader();
    assert_ne!(new, old);
    let ticket = cluster.propose(new, submit(1));
    assert!(cluster.answer(new, ticket).is_some());
}

#[test]
fn leadership_transfers_on_request() {
    let mut cluster = forgetful();
    let old = cluster.leader();
    let heir = 1 + old % 3;
    cluster.replica(old).transfer_leadership(heir).unwrap();
    cluster.elapse(300);
    assert_eq!(cluster.leader(), heir);
}

#[test]
fn reconfiguration_that_is_empty_or_leaves_no_voter_is_refused() {
    let mut cluster = Cluster::new(1);
    for changes in
        [&[][..], &[MemberChange::Remove(1)], &[MemberChange::AddLearner(1)], &[MemberChange::Promote(0)]]
    {
        let refused = cluster.replica(1).reconfigure(Ticket(5), changes);
        assert!(matches!(refused, Err(ReplicaError::BadReconfiguration)), "{changes:?}");
    }
}
