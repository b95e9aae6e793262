//! Influences on a running attempt that its manifest does not show.

use serde::{Deserialize, Serialize};

/// Whether somebody has entered an attempt, a member of its gang, or an attempt from whose checkpoint it goes on. Of 2
/// findings, the greater one counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Entered {
    No,
    /// A part of the work ran before the cluster kept track.
    Unknown,
    Yes,
}

/// The influences that a worker signs as flags of a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Influences {
    pub entered: Entered,
    pub has_channel: bool,
    pub has_warning: bool,
}

impl Influences {
    /// The report of an executor about an entered attempt. The agent adds the rest.
    pub const ENTERED: Influences =
        Influences { entered: Entered::Yes, has_channel: false, has_warning: false };
}
