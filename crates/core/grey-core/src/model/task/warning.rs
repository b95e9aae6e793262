//! The signal that tells a task of its coming timeout.

use serde::{Deserialize, Serialize};

/// A signal for the main process of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeoutWarning {
    /// Its number on Linux.
    pub signal: u8,
    /// The time from the signal to the timeout, in milliseconds.
    pub before_ms: u64,
}

impl TimeoutWarning {
    /// The signals that a task can choose, with their numbers.
    pub const SIGNALS: [(&str, u8); 5] = [("USR1", 10), ("USR2", 12), ("HUP", 1), ("INT", 2), ("TERM", 15)];

    /// The values for the one that a task leaves out.
    pub const DEFAULT: TimeoutWarning = TimeoutWarning { signal: 10, before_ms: 60_000 };
}
