//! Usage and fair shares of tenants, computed from history. Every server computes the same from the same records.

mod attempts;
pub mod fairness;
mod gpu_use;
mod jobs;
pub mod request_use;
mod timeline;
pub mod usage;

pub use attempts::{REPORTS_READ, ReportScan, accepted_or_cancelled};
pub use fairness::fairness;
use grey_api::Problem;
pub use jobs::JobFinder;
pub use usage::{Grouping, Tariff, UsageQuery, usage};

use crate::history::records::Records;
use crate::problems::unreadable;

/// A period of the wall clock, in milliseconds since 1970. Its end does not belong to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period {
    pub from_ms: u64,
    pub until_ms: u64,
}

impl Period {
    fn contains(&self, time_ms: u64) -> bool {
        (self.from_ms..self.until_ms).contains(&time_ms)
    }

    /// The part of a span that lies in the period, in milliseconds.
    fn overlap_ms(&self, from_ms: u64, until_ms: u64) -> u64 {
        until_ms.min(self.until_ms).saturating_sub(from_ms.max(self.from_ms))
    }
}

/// The time before which records of the period may be missing, if there is one.
fn incomplete_before(records: &Records, period: Period) -> Option<u64> {
    Some(records.incomplete_until_ms()).filter(|horizon_ms| *horizon_ms > period.from_ms)
}

fn damaged(error: grey_disk::StoreError) -> Problem {
    unreadable(&error)
}

fn narrow(amount: u128) -> u64 {
    u64::try_from(amount).unwrap_or(u64::MAX)
}
