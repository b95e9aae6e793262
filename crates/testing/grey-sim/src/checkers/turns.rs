//! No turn exceeds its limit. The control thread of a server and a worker's thread work for at most 20 ms before they
//! send anything, heartbeats included (docs/design/replication.md). The limit does not count the
//! signing of reports and the encoding of engine messages, of which up to 8 and 64 may leave at once. It does not count
//! the largest entry of a turn either, because an entry is applied as a whole.

use super::Checker;
use crate::fact::Fact;

/// Maximum duration of a turn, in microseconds.
const TURN_US: u64 = 20_000;

#[derive(Default)]
pub struct Turns;

impl Checker for Turns {
    fn promise(&self) -> &'static str {
        "turns-are-short"
    }

    fn observe(&mut self, _at_us: u64, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::Turned { name, worked_us } if *worked_us > TURN_US => {
                Err(format!("{name} worked for {worked_us} µs in one turn, of {TURN_US} that it may"))
            }
            _ => Ok(()),
        }
    }
}
