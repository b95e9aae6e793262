//! The retention of verdicts and certificates. A cache hit has the proof of an earlier job and can outlive that job's
//! records. The verdicts about its result have to last as long, or a contradicted result would verify again. A certificate
//! belongs to no job, and lasts as long as any report or hit that names it.

use std::collections::{BTreeMap, BTreeSet};

use grey_disk::StoreError;
use grey_proof::Digest;
use grey_store::{HistoryCollector, Rewritten};
use serde::{Deserialize, Serialize};

use crate::history::records::is_evidence;

/// The part of a segment's note that decides on verdicts and certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct VerdictFacts {
    /// The jobs that computed the results about which it has verdicts.
    pub(super) judged: BTreeSet<u64>,
    /// The jobs that computed the results of its cache hits.
    pub(super) reused: BTreeSet<u64>,
    /// The certificates that it stores, and those that its reports and cache hits name.
    pub(super) certificates: BTreeSet<Digest>,
    pub(super) signed_under: BTreeSet<Digest>,
    pub(super) has_other_records: bool,
}

/// The verdicts in the expired segments of a scan, and the results that the other segments have.
#[derive(Default)]
pub(super) struct NeededVerdicts {
    expired: BTreeMap<u32, VerdictFacts>,
    /// The jobs that computed these results, as ranges of first and last.
    retained: BTreeSet<(u64, u64)>,
    /// The certificates of these results.
    signed_under: BTreeSet<Digest>,
}

impl NeededVerdicts {
    pub(super) fn add_expired(&mut self, segment: u32, facts: &VerdictFacts) {
        if !facts.judged.is_empty() || !facts.certificates.is_empty() {
            self.expired.insert(segment, facts.clone());
        }
    }

    /// Adds a segment that stays, with its ranges of jobs.
    pub(super) fn add_retained(&mut self, jobs: &[(u64, u64)], facts: &VerdictFacts) {
        self.signed_under.extend(&facts.signed_under);
        self.retained.extend(jobs.iter().copied().chain(facts.reused.iter().map(|job| (*job, *job))));
    }

    fn needed(&self, segment: u32, has_gap: bool) -> Option<&VerdictFacts> {
        let facts = self.expired.get(&segment)?;
        let is_judged =
            |(first, last): &(u64, u64)| facts.judged.range(first..).next().is_some_and(|job| job <= last);
        // The records in a gap of history can be cache hits of any job.
        (has_gap
            || !facts.certificates.is_disjoint(&self.signed_under)
            || self.retained.iter().any(is_judged))
        .then_some(facts)
    }

    /// Removes an expired segment, and returns whether it is gone. If its verdicts or certificates are needed, only they stay.
    pub(super) fn remove(
        &self,
        history: &HistoryCollector,
        segment: u32,
        has_gap: bool,
    ) -> Result<bool, StoreError> {
        let Some(facts) = self.needed(segment, has_gap) else { return history.remove(segment) };
        if facts.has_other_records {
            let reduced = history.retain(segment, is_evidence).and_then(|rewritten| match rewritten {
                Rewritten::Busy => Ok(()),
                Rewritten::Done | Rewritten::Unchanged => history.put_note(segment, &[]),
            });
            // Continue, because the removal of other data matters most when the disk is full.
            if let Err(error) = reduced {
                tracing::warn!(segment, %error, "expired records stay in history until the next scan");
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_stays_while_a_retained_result_names_it() {
        let (mut scan, ids) =
            (NeededVerdicts::default(), [1, 2].map(|seed| BTreeSet::from([Digest([seed; 32])])));
        for (segment, id) in (0..).zip(ids.clone()) {
            scan.add_expired(
                segment,
                &VerdictFacts { certificates: id.clone(), signed_under: id, ..VerdictFacts::default() },
            );
        }
        scan.add_retained(&[], &VerdictFacts { signed_under: ids[1].clone(), ..VerdictFacts::default() });
        let needed = |has_gap| [0, 1].map(|segment| scan.needed(segment, has_gap).is_some());
        assert_eq!([needed(false), needed(true)], [[false, true], [true, true]]);
    }

    #[test]
    fn verdicts_stay_while_their_result_is_retained_as_a_cache_hit_or_in_its_own_job() {
        let mut scan = NeededVerdicts::default();
        for (segment, judged) in [(0, vec![]), (1, vec![2, 3]), (2, vec![4, 10]), (3, vec![9])] {
            let facts = VerdictFacts {
                judged: judged.into_iter().collect(),
                reused: [4].into(),
                has_other_records: true,
                ..VerdictFacts::default()
            };
            scan.add_expired(segment, &facts);
        }
        scan.add_retained(&[(7, 9)], &VerdictFacts { reused: [3].into(), ..VerdictFacts::default() });
        let needed = |has_gap| [0, 1, 2, 3].map(|segment| scan.needed(segment, has_gap).is_some());
        assert_eq!(needed(false), [false, true, false, true]);
        assert_eq!(needed(true), [false, true, true, true]);
    }
}
