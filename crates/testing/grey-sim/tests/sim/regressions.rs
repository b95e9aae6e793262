//! Seeds that found a bug, each with its description. The run of a seed changes with the code, so each bug also has its
//! own test in the crate that had it.

use grey_sim::{Options, run};

fn holds(options: &Options) {
    let outcome = run(options, None).unwrap();
    assert_eq!(outcome.broken, None, "again: grey sim {}", options.arguments());
}

/// A worker queued an attempt twice and started it twice, after it had returned it and received it again. `grey-agent`
/// has the test that reproduces this.
#[test]
fn returned_and_reassigned_attempt_starts_once() {
    holds(&Options::new(1_236));
}

/// A worker returned an attempt and its answer was lost. It did not answer the repeated request, because it did not
/// hold the attempt any more. So the attempt never ran.
#[test]
fn attempt_with_lost_return_is_returned_again() {
    holds(&Options::new(20_016));
}

/// The same loss, but without an idle worker afterwards. So the leader never requested the attempt again.
#[test]
fn attempt_with_lost_return_is_requested_again_without_idle_worker() {
    holds(&Options::new(30_942));
}

/// The simulator considered a membership settled when the leader had applied it. Two of 5 servers were lost before the
/// others had applied the last change. Those needed a majority of the previous 4 voters, and 2 are none.
#[test]
fn server_loss_waits_until_all_voters_know_membership() {
    holds(&Options::new(45_324));
}

/// A worker that had ended many short attempts a second received a dozen of 5 s each, which it runs one at a time. The
/// leader revoked none of them for idle workers, because the worker's resources were not exceeded.
#[test]
fn worker_with_surplus_attempts_returns_them_for_idle_workers() {
    holds(&Options::new(11));
}

/// The assignments of a worker did not fit into its outbox, so each session ended with its registration. `grey-replica`
/// has the test that reproduces this with large tasks.
#[test]
fn worker_with_many_missed_assignments_registers_again() {
    holds(&Options { seconds: 10, ..Options::new(693) });
}

/// Content is deleted after its release, a shortened timeout has passed, and more attempts fit on a worker than it runs.
#[test]
fn checkers_accept_rare_orders_of_correct_events() {
    for seed in [192, 240, 310] {
        holds(&Options { seconds: 10, ..Options::new(seed) });
    }
}

/// A server had fetched a snapshot that it did not need. Later it needed one, and resumed the outdated one each time.
#[test]
fn server_with_rows_of_an_outdated_snapshot_gets_a_new_one() {
    holds(&Options { seconds: 10, ..Options::new(657) });
}

/// A follower fetched a snapshot while its source became the leader of another term, and refused its own message.
#[test]
fn follower_keeps_a_snapshot_of_a_later_term() {
    holds(&Options { seconds: 10, ..Options::new(1_498) });
}

/// A lossy link ended each session of a worker before the revocations of its prefetched attempts arrived.
#[test]
fn worker_without_a_lasting_session_may_start_what_it_has_prefetched() {
    holds(&Options { seconds: 10, ..Options::new(1_328) });
}

/// Short tasks of a tenant with more service kept a worker full, because only the first 8 kinds of waiting tasks could stop
/// their prefetching. `grey-core` has the test that reproduces this.
#[test]
fn short_tasks_give_way_to_a_task_behind_many_larger_ones() {
    holds(&Options::new(9_200_006));
}

/// A former leader installed a snapshot, and was then asked to resume one of its own. The simulator ended it for that.
#[test]
fn server_outlives_a_request_for_a_snapshot_that_it_has_replaced() {
    holds(&Options::new(7_200_027));
}
