//! Deliberate mistakes. With them the simulator proves that its checkers detect errors. Only the feature `mutants`
//! compiles them, and no binary enables it.

use super::State;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// A batch counts as durable before the disk has synced it.
    AcknowledgeBeforeSync,
    /// Term and vote are not written to disk.
    ForgetVote,
    /// Some servers apply entries that are committed together in the wrong order.
    ApplyOutOfOrder,
    /// Workers without a heartbeat since a late tick are declared lost.
    SuspectWhileLate,
    /// A result counts for the current attempt of the task, whichever attempt it comes from.
    AcceptStaleEpoch,
    /// A placement is not checked when it is applied.
    SkipRecheck,
    /// Attempts that a worker does not hold any more stay assigned to it.
    ForgetRetirement,
    /// A cancel is answered but not applied.
    LoseCancel,
    /// The tenant with the largest share comes first.
    FavourTheRich,
    /// A repeated report counts again.
    ReplayCompletion,
    /// A worker runs attempts that it returned.
    RunRevoked,
    /// A worker continues after its lease has expired.
    OutliveLease,
    /// The leader waits half as long as the tolerance of a disconnected attempt.
    WaitTooBriefly,
    /// A server answers reads at once, without confirming that it is the leader.
    ReadWithoutQuorum,
    /// A suspended tenant can submit.
    ForgetSuspension,
    /// Quotas are not enforced.
    IgnoreQuota,
    /// Quotas of memory, CPU time, devices and concurrent tasks are not enforced.
    IgnoreResourceQuota,
    /// The leader writes entries that an earlier version does not understand, and only applying them refuses them.
    WriteTooEarly,
    /// Reports have no size limit, and a server verifies each one before it does anything else.
    VerifyInTurn,
    /// A full worker prefetches as many tasks as it has free slots.
    PrefetchWithoutBound,
    /// A few tasks that fit nowhere end the plan for their tenant.
    StopAtTheUnfit,
    /// A worker scans all its attempts for each task that it receives.
    LookAtEverything,
}

impl State {
    /// Sets the mistake that this state's code makes.
    pub fn mutate(&mut self, mutant: Option<Mutant>) {
        self.mutant = mutant;
    }

    /// Whether this state's code makes this mistake.
    pub fn makes(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }
}
