//! The models that TLC checks: sizes, properties and deliberate mistakes.

/// The expected result of a model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expected {
    /// All properties hold, and every action of the specification is taken.
    Holds,
    /// The mistake breaks this invariant or property of liveness.
    Breaks(&'static str),
}

/// A specification with the size of its world.
#[derive(Debug, Clone, Copy)]
pub struct Model {
    pub name: &'static str,
    /// The module in `specs/`.
    pub module: &'static str,
    pub constants: &'static [(&'static str, &'static str)],
    /// The value of `Mistake`.
    pub mistake: &'static str,
    pub invariants: &'static [&'static str],
    /// Properties of liveness. TLC 2.15 checks them correctly only with 1 worker and without symmetry.
    pub properties: &'static [&'static str],
    /// The line of TLC's configuration that merges equivalent states, for invariants only.
    pub reduction: &'static str,
    pub expected: Expected,
    /// Actions that this size excludes.
    pub excluded: &'static [&'static str],
    /// Whether only `--extended` checks it.
    pub is_large: bool,
}

const CONSENSUS: &[&str] =
    &["ElectionSafety", "LogMatching", "Agreement", "LeaderCompleteness", "VotesAreCounted"];
const REPLICATION: &[&str] = &["Durability", "Consistency"];
const SCHEDULER: &[&str] = &["NoQuotaViolation", "OneCompletion", "NoTaskLost", "OneRuns"];

const SMALL_LOGS: &[(&str, &str)] =
    &[("Servers", "{s1, s2, s3}"), ("Nobody", "Nobody"), ("MaxTerm", "2"), ("MaxLength", "2")];
/// The smallest size in which an entry of an earlier term can be committed and lost.
const FOUR_TERMS: &[(&str, &str)] =
    &[("Servers", "{s1, s2, s3}"), ("Nobody", "Nobody"), ("MaxTerm", "4"), ("MaxLength", "2")];
const FIVE_SERVERS: &[(&str, &str)] =
    &[("Servers", "{s1, s2, s3, s4, s5}"), ("Nobody", "Nobody"), ("MaxTerm", "2"), ("MaxLength", "2")];
const FIVE_OF_ALL: &[(&str, &str)] =
    &[("Servers", "{s1, s2, s3, s4, s5}"), ("Nobody", "Nobody"), ("MaxTerm", "5"), ("MaxLength", "5")];
const DISKS: &[(&str, &str)] = &[("Servers", "{s1, s2, s3}"), ("Results", "{r1, r2}")];
const ONE_RESULT: &[(&str, &str)] = &[("Servers", "{s1, s2, s3}"), ("Results", "{r1}")];
const TASKS: &[(&str, &str)] = &[
    ("Tasks", "{t1, t2}"),
    ("Workers", "{w1, w2}"),
    ("Tenants", "{a}"),
    ("Nobody", "Nobody"),
    ("Quota", "1"),
    ("MaxLosses", "1"),
    ("MaxReturns", "1"),
    ("MaxEpoch", "2"),
    ("MaxGrants", "1"),
    ("Deliveries", "{TRUE, FALSE}"),
];
/// The quota lets one task wait on a worker behind the other one.
const PREFETCH: &[(&str, &str)] = &[
    ("Tasks", "{t1, t2}"),
    ("Workers", "{w1, w2}"),
    ("Tenants", "{a}"),
    ("Nobody", "Nobody"),
    ("Quota", "2"),
    ("MaxLosses", "1"),
    ("MaxReturns", "1"),
    ("MaxEpoch", "3"),
    ("MaxGrants", "1"),
    ("Deliveries", "{TRUE, FALSE}"),
];
const SHARES: &[(&str, &str)] = &[
    ("Tasks", "{t1, t2, t3, t4, t5, t6}"),
    ("Workers", "{w1}"),
    ("Tenants", "{a, b}"),
    ("Nobody", "Nobody"),
    ("Quota", "6"),
    ("MaxLosses", "0"),
    ("MaxReturns", "0"),
    ("MaxEpoch", "1"),
    ("MaxGrants", "0"),
    ("Deliveries", "{TRUE}"),
];
/// `MaxEpoch` leaves each task an attempt after all losses and revocations.
const ONE_WORKER: &[(&str, &str)] = &[
    ("Tasks", "{t1, t2}"),
    ("Workers", "{w1}"),
    ("Tenants", "{a}"),
    ("Nobody", "Nobody"),
    ("Quota", "2"),
    ("MaxLosses", "1"),
    ("MaxReturns", "1"),
    ("MaxEpoch", "4"),
    ("MaxGrants", "1"),
    ("Deliveries", "{TRUE}"),
];

const SHARING: &[(&str, &str)] = &[
    ("Jobs", "{j1, j2, j3, j4}"),
    ("Tenants", "{a, b, c}"),
    ("Slots", "4"),
    ("Quota", "3"),
    ("MaxFailures", "1"),
];

const fn safety(
    name: &'static str,
    module: &'static str,
    constants: &'static [(&'static str, &'static str)],
    invariants: &'static [&'static str],
) -> Model {
    Model {
        name,
        module,
        constants,
        mistake: "none",
        invariants,
        properties: &[],
        reduction: "SYMMETRY Symmetry",
        expected: Expected::Holds,
        excluded: &[],
        is_large: false,
    }
}

const fn liveness(
    name: &'static str,
    module: &'static str,
    constants: &'static [(&'static str, &'static str)],
    properties: &'static [&'static str],
) -> Model {
    Model { properties, reduction: "", ..safety(name, module, constants, &[]) }
}

/// A size of `GreyConsensus` that is too slow with permutations of the servers.
const fn nameless(name: &'static str, constants: &'static [(&'static str, &'static str)]) -> Model {
    Model { reduction: "VIEW Nameless", ..safety(name, "GreyConsensus", constants, CONSENSUS) }
}

impl Model {
    const fn with(self, name: &'static str, mistake: &'static str, broken: &'static str) -> Model {
        Model { name, mistake, expected: Expected::Breaks(broken), ..self }
    }

    const fn large(self) -> Model {
        Model { is_large: true, ..self }
    }
}

const CONSENSUS_MODEL: Model = safety("consensus", "GreyConsensus", SMALL_LOGS, CONSENSUS);
const FOUR_TERMS_MODEL: Model = nameless("consensus, 4 terms", FOUR_TERMS);
const REPLICATION_MODEL: Model = safety("replication", "GreyReplication", DISKS, REPLICATION);
const SCHEDULER_MODEL: Model = safety("scheduler", "GreyScheduler", TASKS, SCHEDULER);
const PREFETCH_MODEL: Model = safety("prefetch", "GreyScheduler", PREFETCH, SCHEDULER);
const TERMINATION_MODEL: Model =
    liveness("consensus, liveness", "GreyConsensus", SMALL_LOGS, &["Termination"]);
const CONVERGENCE_MODEL: Model =
    liveness("replication, liveness", "GreyReplication", ONE_RESULT, &["Convergence"]);
const STARVATION_MODEL: Model =
    liveness("scheduler, liveness", "GreyScheduler", ONE_WORKER, &["NoStarvation"]);
/// No worker is lost and nothing is revoked: a tenant whose tasks return to the queue may be behind for a while.
const SHARES_MODEL: Model = Model {
    excluded: &[
        "EndLease",
        "Lose",
        "Register",
        "Revoke",
        "ReportReturned",
        "Grant",
        "EndTolerance",
        "GiveUp",
    ],
    ..safety("shares", "GreyScheduler", SHARES, &["Fairness", "OneCompletion"])
};

/// Only a mistake lets a claim end.
const GANGS_MODEL: Model = Model {
    excluded: &["EndClaim"],
    ..safety("gangs", "GreySharing", SHARING, &["NoQuotaViolation", "GangsRunWhole", "OneGeneration"])
};
const PREEMPTION_MODEL: Model = Model {
    excluded: &["EndClaim"],
    ..liveness("preemption", "GreySharing", SHARING, &["NoPreemptionLoop"])
};

/// This size has about 10¹² states. Random runs visit some of them.
pub const LARGEST: Model = Model {
    reduction: "",
    ..safety("consensus, 5 servers, 5 terms, 5 entries", "GreyConsensus", FIVE_OF_ALL, CONSENSUS)
};

pub const MODELS: &[Model] = &[
    CONSENSUS_MODEL,
    CONSENSUS_MODEL.with("second vote", "vote_twice", "ElectionSafety"),
    CONSENSUS_MODEL.with("vote that 2 candidates count", "vote_twice", "VotesAreCounted"),
    CONSENSUS_MODEL.with("vote for an old log", "vote_for_an_old_log", "LeaderCompleteness"),
    CONSENSUS_MODEL.with("half a quorum", "half_is_a_quorum", "ElectionSafety"),
    CONSENSUS_MODEL.with("append after any entry", "append_after_any_entry", "LogMatching"),
    CONSENSUS_MODEL.with("commit without a comparison", "commit_entries_that_were_not_compared", "Agreement"),
    FOUR_TERMS_MODEL.with("commit of an earlier term", "commit_an_earlier_term", "LeaderCompleteness"),
    FOUR_TERMS_MODEL.large(),
    nameless("consensus, 5 servers", FIVE_SERVERS).large(),
    TERMINATION_MODEL,
    TERMINATION_MODEL.with("leader without an own entry", "lead_without_an_own_entry", "Termination"),
    REPLICATION_MODEL,
    REPLICATION_MODEL.with("completion before the content", "complete_before_the_content", "Consistency"),
    REPLICATION_MODEL.with("vote before the content", "vote_before_the_content", "Consistency"),
    REPLICATION_MODEL.with("commit on one server", "commit_on_one_server", "Durability"),
    CONVERGENCE_MODEL,
    CONVERGENCE_MODEL.with("no fetch after the commit", "fetch_only_until_the_commit", "Convergence"),
    SCHEDULER_MODEL,
    SCHEDULER_MODEL.with("no quota", "ignore_the_quota", "NoQuotaViolation"),
    SCHEDULER_MODEL.with("old epoch", "accept_an_old_epoch", "OneCompletion"),
    SCHEDULER_MODEL.with("early loss of a worker", "lose_a_worker_too_early", "OneRuns"),
    SCHEDULER_MODEL.with("too brief a wait", "wait_too_briefly", "OneRuns"),
    SCHEDULER_MODEL.with("tolerance without a grant", "rely_without_a_grant", "OneRuns"),
    SCHEDULER_MODEL.with("tasks on a lost worker", "leave_tasks_on_a_lost_worker", "NoTaskLost"),
    PREFETCH_MODEL,
    PREFETCH_MODEL.with("return of a running attempt", "return_a_running_attempt", "OneRuns"),
    PREFETCH_MODEL.with("start after the lease", "start_after_the_lease", "OneRuns"),
    SHARES_MODEL,
    SHARES_MODEL.with("no shares", "ignore_the_shares", "Fairness"),
    STARVATION_MODEL,
    STARVATION_MODEL.with("missing attempts", "ignore_missing_attempts", "NoStarvation"),
    GANGS_MODEL,
    GANGS_MODEL.with("claim beyond the quota", "ignore_the_quota", "NoQuotaViolation"),
    GANGS_MODEL.with("part of a gang", "start_a_gang_in_part", "GangsRunWhole"),
    GANGS_MODEL.with("early generation", "queue_a_gang_early", "OneGeneration"),
    PREEMPTION_MODEL,
    PREEMPTION_MODEL.with("present shares", "compare_present_shares", "NoPreemptionLoop"),
    PREEMPTION_MODEL.with("unbound room", "leave_the_room_unbound", "NoPreemptionLoop"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_property_holds_in_one_small_model_and_breaks_in_another() {
        let properties = |model: &Model| [model.invariants, model.properties].concat();
        for property in MODELS.iter().flat_map(properties) {
            for expected in [Expected::Holds, Expected::Breaks(property)] {
                let mut small = MODELS.iter().filter(|model| !model.is_large && model.expected == expected);
                assert!(small.any(|model| properties(model).contains(&property)), "{property}: {expected:?}");
            }
        }
    }
}
