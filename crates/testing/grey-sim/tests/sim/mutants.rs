//! The checkers detect deliberate mistakes, each within a limited number of seeds.

use grey_sim::{Fault, NodeMutant, Options, run};
#[cfg(feature = "mutants")]
use grey_sim::{Mutant, shrink};

/// The first seed to try.
const FIRST_SEED: u64 = 1;

/// The first seed that detects a mistake, and the promise that it breaks.
fn seen(make: impl Fn(&mut Options), seeds: u64) -> Option<(u64, &'static str)> {
    (FIRST_SEED..FIRST_SEED + seeds).find_map(|seed| {
        let mut options = Options { seconds: 15, ..Options::new(seed) };
        make(&mut options);
        run(&options, None).unwrap().broken.map(|broken| (seed, broken.promise))
    })
}

macro_rules! mutants {
    ($make:expr, $kind:ident: $($name:ident: $mutant:ident within $seeds:literal breaks $promises:expr,)*) => {$(
        #[test]
        fn $name() {
            let found = seen(|options| ($make)(options, $kind::$mutant), $seeds);
            let (seed, promise) = found.unwrap_or_else(|| panic!("not seen in {} seeds", $seeds));
            println!("{:?}: {promise} in seed {seed} of {}", $kind::$mutant, $seeds);
            assert!($promises.contains(&promise), "seed {seed} breaks another promise: {promise}");
        }
    )*};
}

#[cfg(feature = "mutants")]
mutants! { |options: &mut Options, mutant| options.mutant = Some(mutant), Mutant:
    // The engine would panic when a leader commits missing entries. The server refuses such messages, and never catches
    // up.
    acknowledging_before_a_sync_is_seen: AcknowledgeBeforeSync within 100
        breaks ["replicas-agree", "acknowledged-stays", "one-leader-a-term", "recovers", "replica-goes-on"],
    a_forgotten_vote_is_seen: ForgetVote within 30
        // A server with entries of both leaders of a term may notice that they do not follow each other.
        breaks [
            "replicas-agree", "one-leader-a-term", "acknowledged-stays", "never-panics", "replica-goes-on",
            "invariants-hold",
        ],
    entries_in_the_wrong_order_are_seen: ApplyOutOfOrder within 10
        // An entry that is applied before its feature level is in force also halts a server.
        breaks ["replicas-agree", "replica-goes-on"],
    suspicion_by_an_observer_that_is_late_is_seen: SuspectWhileLate within 200 breaks ["leases-hold"],
    a_result_of_a_stale_epoch_is_seen: AcceptStaleEpoch within 60
        // Registration does not return unknown attempts to the worker either, so the worker keeps them. A later stop
        // may then concern an attempt for which no task waits.
        breaks ["one-completion", "tasks-are-conserved", "leases-hold", "recovers"],
    a_placement_that_is_not_checked_again_is_seen: SkipRecheck within 20
        // The worker may be full or cordoned since the plan was made.
        breaks ["within-capacity", "who-is-shut-out-rests"],
    a_retirement_that_is_forgotten_is_seen: ForgetRetirement within 10
        // A worker that starts again may report the attempt that it was not asked to give up.
        breaks ["recovers", "one-completion"],
    a_lost_cancel_is_seen: LoseCancel within 10 breaks ["clients-see-one-order", "recovers"],
    favouring_the_rich_is_seen: FavourTheRich within 30 breaks ["fair-and-nobody-starves"],
    a_completion_that_counts_twice_is_seen: ReplayCompletion within 10 breaks ["one-completion"],
    running_what_was_given_back_is_seen: RunRevoked within 20 breaks ["leases-hold"],
    outliving_a_lease_is_seen: OutliveLease within 20 breaks ["leases-hold"],
    a_read_without_a_quorum_is_seen: ReadWithoutQuorum within 60 breaks ["clients-see-one-order"],
    a_forgotten_suspension_is_seen: ForgetSuspension within 20 breaks ["who-is-shut-out-rests"],
    a_quota_that_is_not_checked_again_is_seen: IgnoreQuota within 40 breaks ["quotas-hold"],
    a_resource_quota_that_is_not_enforced_is_seen: IgnoreResourceQuota within 40 breaks ["held-quotas-hold"],
    what_is_written_too_early_is_seen: WriteTooEarly within 20 breaks ["replica-goes-on"],
    verifying_reports_between_heartbeats_is_seen: VerifyInTurn within 30 breaks ["turns-are-short", "leadership-stays"],
    prefetching_without_a_bound_is_seen: PrefetchWithoutBound within 60 breaks ["starts-in-turn"],
    stopping_at_tasks_that_nothing_has_room_for_is_seen: StopAtTheUnfit within 60
        breaks ["starts-in-turn", "fair-and-nobody-starves"],
    work_that_grows_with_what_a_worker_has_is_seen: LookAtEverything within 60 breaks ["turns-are-short"],
}

/// A mistake of the simulated node shows in few classes of fault. Runs with only these are short.
fn makes(options: &mut Options, mutant: NodeMutant) {
    let faults = [
        Fault::MixedTenants,
        Fault::LyingWorker,
        Fault::StolenCertificate,
        Fault::ReplayedJoin,
        Fault::ForkedLog,
    ];
    (options.node_mutant, options.faults) = (Some(mutant), Some(faults.into()));
}

mutants! { makes, NodeMutant:
    service_for_less_than_tasks_used_is_seen: UnderstateUsage within 5 breaks ["service-follows-use"],
    a_cancel_by_another_tenant_is_seen: TrustSender within 5 breaks ["tenants-stay-apart"],
    a_deletion_in_the_name_of_another_tenant_is_seen: DeleteForAnother within 10 breaks ["content-is-charged"],
    a_report_that_nobody_verified_is_seen: TrustReports within 5
        // A forged result can also end a task a second time.
        breaks ["forgeries-are-refused", "one-completion"],
    a_registration_with_a_stolen_certificate_is_seen: TrustCertificate within 5 breaks ["forgeries-are-refused"],
    a_join_with_a_used_challenge_is_seen: RenewChallenge within 5 breaks ["forgeries-are-refused"],
    a_signature_under_a_forked_history_is_seen: SignAnything within 5 breaks ["forgeries-are-refused"],
}

#[test]
fn retention_by_one_clock_is_seen_in_runs_that_confirmed_time_survives() {
    let mut unseen = vec!["results-are-retained", "cache-takes-new-results"];
    // The first 2 seeds break one promise each, until a change of the simulator moves their events.
    for seed in [1, 13].into_iter().chain(14..80) {
        let broken = |node_mutant| {
            let faults = Some([Fault::ClockJump].into());
            run(&Options { seconds: 15, node_mutant, faults, ..Options::new(seed) }, None).unwrap().broken
        };
        let promise = broken(Some(NodeMutant::ReleaseByOwnClock)).map(|broken| broken.promise);
        if let Some(place) = unseen.iter().position(|unseen| Some(*unseen) == promise) {
            println!("{} in seed {seed}", unseen.remove(place));
            if unseen.is_empty() || grey_testkit::is_thorough() {
                assert_eq!(broken(None), None, "seed {seed}");
            }
        }
        if unseen.is_empty() {
            return;
        }
    }
    panic!("no seed breaks {unseen:?}");
}

#[cfg(feature = "mutants")]
mod shrinking {
    use super::*;

    /// Maximum number of runs of a search.
    const SHRINK_RUNS: u32 = 120;

    /// Checks that a failing run becomes much smaller and still breaks the same promise, even when the printed command
    /// repeats it.
    fn becomes_smaller(mutant: Mutant, mut seeds: std::ops::Range<u64>, operations: usize) {
        // Skip runs that broke after few operations: they are already small.
        let (options, whole, promise) = seeds
            .find_map(|seed| {
                let options = Options { mutant: Some(mutant), seconds: 15, ..Options::new(seed) };
                let whole = run(&options, None).unwrap();
                let promise = whole.broken.as_ref()?.promise;
                (whole.begun.len() >= operations).then_some((options, whole, promise))
            })
            .unwrap();
        let seed = options.seed;
        let smaller = shrink(&options, SHRINK_RUNS, &mut |_, _| {}).unwrap().unwrap();
        let again = run(&smaller.options, None).unwrap();
        println!("{mutant:?} in seed {seed}: {} in {} runs", smaller.options.arguments(), smaller.runs);
        assert!(smaller.runs <= SHRINK_RUNS);
        assert_eq!(again.broken.as_ref().map(|broken| broken.promise), Some(promise));
        assert_eq!((again.trace_hash, again.events), (smaller.outcome.trace_hash, smaller.outcome.events));
        let (classes, operations) = (again.faults.len(), again.begun.len());
        let least = (whole.faults.len() / 3, (whole.begun.len() / 2).max(2));
        assert!(classes <= least.0, "{classes} of {} classes are left", whole.faults.len());
        assert!(operations <= least.1, "{operations} of {} operations are left", whole.begun.len());
        assert!(smaller.options.seconds <= options.seconds);
    }

    #[test]
    fn shrink_reduces_run_that_breaks_agreement() {
        becomes_smaller(Mutant::ApplyOutOfOrder, 1..11, 0);
    }

    #[test]
    fn shrink_reduces_run_that_breaks_completions() {
        becomes_smaller(Mutant::ReplayCompletion, 1..101, 8);
    }

    #[test]
    fn shrink_reduces_run_that_breaks_lease() {
        // Seed 3 breaks it, too, but only with many of its faults.
        becomes_smaller(Mutant::OutliveLease, 22..42, 0);
    }
}
