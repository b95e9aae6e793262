//! Deliberate mistakes of the code around the core, for which the simulator stands in. [`grey_core::Mutant`] has those
//! of the core, the replica and the agent.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeMutant {
    /// A worker reports a tenth of the time that its attempts ran.
    UnderstateUsage,
    /// A server takes the owner of a job for the sender of each request about it.
    TrustSender,
    /// A server names another tenant when it deletes the content of a job.
    DeleteForAnother,
    /// The leader proposes reports without verifying them.
    TrustReports,
    /// The leader takes the owner of the named certificate for the sender of a registration.
    TrustCertificate,
    /// A server replaces the answered challenge of a joining node by a new one.
    RenewChallenge,
    /// Servers sign any checkpoint of the log that another one shows.
    SignAnything,
    /// The leader ends retention by its own clock, without confirmed time.
    ReleaseByOwnClock,
}
