//! The flags of a statement: influences on an attempt that no digest covers.

/// The beginning of the flag with the Unix user of an attempt, as in `process+not-entered+user=ada:1500`.
pub const USER_FLAG: &str = "user=";

/// A fact that follows the name of the executor in a statement, as in `process+not-entered`. Released verifiers refuse
/// further members, and accept any name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Flag {
    /// Somebody entered the attempt, or an earlier one from whose checkpoint it went on.
    Entered,
    /// Nobody did. A statement with neither flag is from a worker that does not keep track.
    NotEntered,
    /// The task had a channel, over which its tenant could send it data.
    Channel,
    /// The task had asked for a signal before its timeout, on which a program may finish early.
    Warning,
    /// The attempt was seen to use files of its worker, beside those of the distribution. Only cached tasks are watched.
    UndeclaredReads,
}

impl Flag {
    /// All flags, in their order in a statement.
    pub const ALL: &[Flag] =
        &[Flag::Entered, Flag::NotEntered, Flag::Channel, Flag::Warning, Flag::UndeclaredReads];

    /// The name in a statement, where `+` precedes it.
    pub fn name(self) -> &'static str {
        match self {
            Flag::Entered => "entered",
            Flag::NotEntered => "not-entered",
            Flag::Channel => "channel",
            Flag::Warning => "warning",
            Flag::UndeclaredReads => "undeclared-reads",
        }
    }
}
