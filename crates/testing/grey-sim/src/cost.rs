//! The virtual time that work takes: counts times constants. The CPU's own time would differ from run to run.
//!
//! The constants describe a slow machine without SHA extensions and with other load. A run with smaller limits
//! ([`crate::swarm::Limits`]) handles fewer units at a time, and each unit takes longer by the same factor. So the work
//! that fills a limit takes the same time in every run.

use grey_core::{Applied, Content, Effect, Event, EventKind, HistoryRecord, Report};

/// Stating, hashing and comparing one byte of a worker's report, in nanoseconds.
const STATED_BYTE_NS: u64 = 15;
/// Size of a statement without the output of its attempt.
const STATEMENT_BYTES: u64 = 1_050;
/// Making or checking a signature, in nanoseconds.
const SIGNATURE_NS: u64 = 100_000;
/// Applying an entry that changes nothing, in nanoseconds.
const ENTRY_NS: u64 = 5_000;
/// Changing the row of one task, in nanoseconds.
const ROW_NS: u64 = 2_000;
/// Finding a worker for one attempt, in nanoseconds.
const PLANNED_NS: u64 = 1_000;
/// Encoding or decoding one byte of a message or of a record, in nanoseconds.
const CODED_BYTE_NS: u64 = 2;
/// Reading one entry of a table, in nanoseconds.
const READ_ENTRY_NS: u64 = 100;
/// Size of a history record without the part that it copies from a result, in bytes.
const RECORD_BYTES: u64 = 200;
/// A turn that finds nothing to do, in nanoseconds.
const TURN_NS: u64 = 10_000;

/// First bytes of an engine message with a snapshot: its type, in protobuf.
const WHOLE_STATE: [u8; 2] = [8, 7];

/// The cost of units of work in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cost {
    /// Factor by which limits are smaller than real ones; 0 if work costs nothing.
    scale: u64,
}

impl Cost {
    /// Work costs nothing. Scenarios use this, because they set all times themselves.
    pub const FREE: Cost = Cost { scale: 0 };

    /// The cost in a run whose limits are smaller than real ones by this factor.
    pub fn at_scale(scale: u64) -> Cost {
        Cost { scale: scale.max(1) }
    }

    fn turn_ns(self) -> u64 {
        TURN_NS * self.scale.min(1)
    }

    fn units_ns(self, count: u64, each_ns: u64) -> u64 {
        count.saturating_mul(each_ns).saturating_mul(self.scale)
    }

    /// Time to state and sign a report, or to check both, in microseconds.
    pub fn stated_us(self, bytes: u64) -> u64 {
        (self.units_ns(bytes, STATED_BYTE_NS) + SIGNATURE_NS * self.scale.min(1)) / 1_000
    }

    /// Time to encode this many bytes, in microseconds.
    pub fn coded_us(self, bytes: u64) -> u64 {
        self.units_ns(bytes, CODED_BYTE_NS) / 1_000
    }
}

/// Measures the work of a thread in its present turn.
#[derive(Debug)]
pub struct Meter {
    cost: Cost,
    worked_ns: u64,
    /// Work that the limit of a turn does not count: signed reports, and messages of the engine.
    aside_ns: u64,
    /// Cost of the largest entry of the turn, which the limit does not count either.
    largest_ns: u64,
}

impl Meter {
    pub fn new(cost: Cost) -> Meter {
        Meter { cost, worked_ns: 0, aside_ns: 0, largest_ns: 0 }
    }

    /// Counts an engine message that was encoded or decoded. Snapshots are not counted: each is one message of any
    /// size.
    pub fn coded(&mut self, message: &[u8]) {
        if !message.starts_with(&WHOLE_STATE) {
            self.aside_ns += self.cost.units_ns(message.len() as u64, CODED_BYTE_NS);
        }
    }

    /// Counts an applied entry. `leads` is set if this server is the leader, which also made the plan.
    pub fn applied(&mut self, applied: &Applied, leads: bool) {
        let placed = match &applied.answer {
            Ok(grey_core::Answer::Planned { placed, .. }) => *placed,
            _ => 0,
        };
        // Each attempt that ends has an event. Its start changes no further row.
        let starts = |event: &Event| matches!(event.kind, EventKind::AttemptStarted(_));
        let events =
            applied.effects.iter().filter(|effect| matches!(effect, Effect::Event(event) if !starts(event)));
        let rows = placed + events.count() as u64;
        self.worked_ns += ENTRY_NS * self.cost.scale.min(1);
        let entry_ns = self.cost.units_ns(rows, ROW_NS);
        // The limit does not count the largest entry, because an entry is applied as a whole.
        let (counted, largest) = (entry_ns.min(self.largest_ns), entry_ns.max(self.largest_ns));
        self.worked_ns += counted;
        self.aside_ns += largest - self.largest_ns;
        self.largest_ns = largest;
        self.worked_ns += self.cost.units_ns(placed * u64::from(leads), PLANNED_NS);
    }

    /// Counts a report that a server checked.
    #[cfg(feature = "mutants")]
    pub fn checked(&mut self, bytes: u64) {
        self.worked_ns += self.cost.stated_us(bytes) * 1_000;
    }

    /// Counts a report that a worker stated and signed.
    pub fn stated(&mut self, bytes: u64) {
        self.aside_ns += self.cost.stated_us(bytes) * 1_000;
    }

    /// Counts table entries that were read. Tables are smaller by the scale as well, so the scale counts twice.
    pub fn looked_at(&mut self, places: u64) {
        self.worked_ns += self.cost.units_ns(places, READ_ENTRY_NS).saturating_mul(self.cost.scale);
    }

    /// Ends the turn. Returns its duration, and the part that counts against the limit, in microseconds.
    pub fn end_turn(&mut self) -> (u64, u64) {
        self.largest_ns = 0;
        let worked_ns = std::mem::take(&mut self.worked_ns) + self.cost.turn_ns();
        ((worked_ns + std::mem::take(&mut self.aside_ns)) / 1_000, worked_ns / 1_000)
    }
}

/// Size of the history record of an effect.
pub fn recorded_bytes(effect: &Effect) -> u64 {
    match effect {
        Effect::History(HistoryRecord::Report(report)) => {
            report.runs.iter().map(|run| RECORD_BYTES + 16 * run.finished.usage.len() as u64).sum()
        }
        _ => RECORD_BYTES,
    }
}

/// Number of bytes to hash for a report.
pub fn stated_bytes(report: &Report) -> u64 {
    let length = |content: &Content| match content {
        Content::Inline(bytes) => bytes.len() as u64,
        Content::Blob(_) | Content::Directory(_) => 0,
    };
    let runs = report.finished.iter().map(|run| {
        let outputs = length(&run.result.stdout) + length(&run.result.stderr);
        u64::from(run.tasks.count) * (STATEMENT_BYTES + outputs)
    });
    runs.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_limit_costs_same_time_at_every_scale_and_free_work_none() {
        const MIB: u64 = 1024 * 1024;
        let whole_us = Cost::at_scale(1).stated_us(MIB);
        assert!((15_000..20_000).contains(&whole_us), "{whole_us}");
        assert_eq!(Cost::at_scale(64).stated_us(MIB / 64), whole_us);
        let mut meter = Meter::new(Cost::FREE);
        meter.coded(&[0; 9_000]);
        meter.stated(MIB);
        assert_eq!(meter.end_turn(), (0, 0));
    }

    #[test]
    fn meter_resets_work_at_end_of_turn() {
        let mut meter = Meter::new(Cost::at_scale(2));
        meter.coded(&[0; 1_000]);
        meter.stated(0);
        assert_eq!(meter.end_turn(), (114, 10));
        assert_eq!(meter.end_turn(), (10, 10));
    }
}
