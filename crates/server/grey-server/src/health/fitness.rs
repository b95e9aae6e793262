//! The comparison of servers by the conditions that make them unfit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use grey_api::health::Condition;
use grey_node::troubles::Trouble;

/// A condition counts against a successor for this long after its end. Otherwise a fault that comes and goes would pass
/// leadership back and forth.
const REMEMBERED_FOR: Duration = Duration::from_secs(30);

/// The conditions that make a server unfit.
pub(super) type Defects = BTreeSet<Condition>;

pub(super) fn defects(troubles: &[Trouble]) -> Defects {
    troubles.iter().map(|one| one.condition).filter(|condition| condition.makes_unfit()).collect()
}

/// A strict partial order: leadership cannot go round in a circle, and some server always has no fitter one.
pub(super) fn is_fitter(one: &Defects, other: &Defects) -> bool {
    one.len() < other.len() && one.is_subset(other)
}

/// The time at which this server last had each defect.
#[derive(Default)]
pub(super) struct RecentDefects(BTreeMap<Condition, Instant>);

impl RecentDefects {
    /// Adds the current defects, and returns all recent ones.
    pub(super) fn with(&mut self, current: Defects, now: Instant) -> Defects {
        self.0.extend(current.into_iter().map(|condition| (condition, now)));
        self.0.retain(|_, at| now.saturating_duration_since(*at) < REMEMBERED_FOR);
        self.0.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use grey_api::health::Condition::{BucketUnreachable, ClockSkew, DiskFull};

    use super::*;

    #[test]
    fn fitter_server_lacks_a_defect_and_adds_none() {
        assert!(is_fitter(&[].into(), &[DiskFull].into()));
        assert!(is_fitter(&[BucketUnreachable].into(), &[BucketUnreachable, ClockSkew].into()));
        assert!(!is_fitter(&[BucketUnreachable].into(), &[BucketUnreachable].into()));
        assert!(!is_fitter(&[DiskFull].into(), &[BucketUnreachable, ClockSkew].into()));
    }

    #[test]
    fn server_whose_fault_comes_and_goes_is_no_successor() {
        let (mut recent, begun, leader) =
            (RecentDefects::default(), Instant::now(), Defects::from([DiskFull]));
        let first = (0..200).find(|second| {
            let current = if *second <= 100 && second % 20 == 0 { leader.clone() } else { Defects::new() };
            is_fitter(&recent.with(current, begun + Duration::from_secs(*second)), &leader)
        });
        assert_eq!(first, Some(100 + REMEMBERED_FOR.as_secs()));
    }
}
